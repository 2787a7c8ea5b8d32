//! Who may call what: each method with each kind of caller (rules 14 and 16).

use prost_reflect::DescriptorPool;
use revd_api::FILE_DESCRIPTOR_SET;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;

use super::world::{BAD, World};

const EMPTY: &str = "etcdserver: user name is empty";
const INVALID: &str = "etcdserver: invalid auth token";
const DENIED: &str = "etcdserver: permission denied";

/// Methods that everybody may call, and those that every user may call. Requests on keys are judged
/// by their keys, and all other methods are for admins.
const ANYBODY: [&str; 8] = [
    "AuthStatus",
    "Authenticate",
    "Check",
    "Health.Watch",
    // The cluster that is followed judges who may ask these.
    "Progress",
    "TakeOver",
    "MigrationStatus",
    "Cutover",
];
const USERS: [&str; 7] = [
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseTimeToLive",
    "LeaseLeases",
    "MemberList",
    "Status",
    "Alarm",
];
const KEYS: [&str; 15] = [
    "Range",
    "RangeStream",
    "Put",
    "DeleteRange",
    "Txn",
    "Watch.Watch",
    "LeaseKeepAlive",
    "Lock",
    "Unlock",
    "Campaign",
    "Proclaim",
    "Leader",
    "Observe",
    "Resign",
    // One's own, or else for admins.
    "UserGet",
];

/// Calls that would change what the next ones see, if they were allowed.
const HARMFUL: [&str; 4] = ["AuthDisable", "MoveLeader", "Defragment", "RotateKeys"];

fn is_any(names: &[&str], service: &str, method: &str) -> bool {
    names.contains(&method) || names.contains(&&*format!("{service}.{method}"))
}

#[tokio::test]
async fn cve_2026_33413_each_method_has_its_level() {
    let world = World::closed(&[(Type::Readwrite, "a", "b")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
    let mut seen = 0;
    for service in pool.services() {
        for method in service.methods() {
            let (of, name) = (service.name(), method.name());
            if is_any(&KEYS, of, name) || name == "RoleGet" {
                continue;
            }
            let path = format!("/{}/{name}", service.full_name());
            let ask = async |token: Option<&str>| {
                let outcome = world.outcome(&path, &(), token).await;
                let refused = outcome.err().unwrap_or_default();
                [EMPTY, INVALID, DENIED].contains(&&*refused).then_some(refused)
            };
            let level =
                [ask(None).await, ask(Some(BAD)).await, ask(Some("")).await, ask(Some(&ada)).await];
            let refused = |text: &str| Some(text.to_owned());
            let expected = if is_any(&ANYBODY, of, name) {
                [None, None, None, None]
            } else if is_any(&USERS, of, name) {
                [refused(EMPTY), refused(INVALID), refused(INVALID), None]
            } else {
                [refused(EMPTY), refused(INVALID), refused(INVALID), refused(DENIED)]
            };
            assert_eq!(level, expected, "{path}");
            if !HARMFUL.contains(&name) {
                // An empty name is refused in the same words as an anonymous caller.
                let refused = ask(Some(&root)).await.filter(|text| text != EMPTY);
                assert_eq!(refused, None, "{path} for root");
            }
            seen += 1;
        }
    }
    assert!(seen >= 35, "{seen} methods");
    world.server.stop().await;
}

#[tokio::test]
async fn requests_on_keys_are_judged_by_their_keys() {
    let world = World::closed(&[(Type::Readwrite, "a", "b")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let range = |key: &'static str| pb::RangeRequest { key: key.into(), ..Default::default() };
    let put = |key: &'static str| pb::PutRequest { key: key.into(), ..Default::default() };
    let delete =
        |key: &'static str| pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
    for (token, near, far) in [
        (None, Err(EMPTY), Err(EMPTY)),
        (Some(BAD), Err(INVALID), Err(INVALID)),
        (Some(&*ada), Ok(()), Err(DENIED)),
        (Some(&*root), Ok(()), Ok(())),
    ] {
        for (key, expected) in [("a1", near), ("b1", far)] {
            let expected = expected.map_err(str::to_owned);
            for outcome in [
                world.outcome("/etcdserverpb.KV/Put", &put(key), token).await,
                world.outcome("/etcdserverpb.KV/Range", &range(key), token).await,
                world.outcome("/etcdserverpb.KV/RangeStream", &range(key), token).await,
                world.outcome("/etcdserverpb.KV/DeleteRange", &delete(key), token).await,
            ] {
                assert_eq!(outcome, expected, "{key} {token:?}");
            }
        }
    }
    // Rule 8.18: users and roles may be seen by those whom they concern.
    for (path, own, other) in [("UserGet", "ada", "root"), ("RoleGet", "role", "root")] {
        let path = format!("/etcdserverpb.Auth/{path}");
        let named = |name: &str| pb::AuthUserGetRequest { name: name.to_owned() };
        assert_eq!(world.outcome(&path, &named(own), Some(&ada)).await, Ok(()));
        let refused = world.outcome(&path, &named(other), Some(&ada)).await;
        assert_eq!(refused, Err(DENIED.to_owned()));
        assert_eq!(world.outcome(&path, &named(own), None).await, Err(EMPTY.to_owned()));
    }
    world.server.stop().await;
}
