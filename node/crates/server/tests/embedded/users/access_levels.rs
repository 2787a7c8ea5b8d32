//! RBAC tests: calls each gRPC method anonymously, with an invalid token, as a user, and as root.

use prost_reflect::DescriptorPool;
use revd_api::FILE_DESCRIPTOR_SET;
use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb as pb;

use super::world::{INVALID_TOKEN, World};

const EMPTY: &str = "etcdserver: user name is empty";
const INVALID: &str = "etcdserver: invalid auth token";
const DENIED: &str = "etcdserver: permission denied";

/// Methods that need no token. Those in `ANY_USER` need a valid token, those in `PER_KEY` are
/// authorized by their keys, and all others need the root role.
const UNAUTHENTICATED: [&str; 8] = [
    "AuthStatus",
    "Authenticate",
    "Check",
    "Health.Watch",
    // The source cluster of a live migration authorizes these.
    "Progress",
    "TakeOver",
    "MigrationStatus",
    "Cutover",
];
const ANY_USER: [&str; 7] = [
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseTimeToLive",
    "LeaseLeases",
    "MemberList",
    "Status",
    "Alarm",
];
const PER_KEY: [&str; 15] = [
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
    // Allowed for the user itself and for root.
    "UserGet",
];

/// Methods that are not called as root, because they would affect later calls.
const DISRUPTIVE: [&str; 4] = ["AuthDisable", "MoveLeader", "Defragment", "RotateKeys"];

fn is_any(names: &[&str], service: &str, method: &str) -> bool {
    names.contains(&method) || names.contains(&&*format!("{service}.{method}"))
}

#[tokio::test]
async fn cve_2026_33413_each_method_has_its_level() {
    let world = World::with_auth(&[(Type::Readwrite, "a", "b")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
    let mut seen = 0;
    for service in pool.services() {
        for method in service.methods() {
            let (of, name) = (service.name(), method.name());
            if is_any(&PER_KEY, of, name) || name == "RoleGet" {
                continue;
            }
            let path = format!("/{}/{name}", service.full_name());
            let auth_error = async |token: Option<&str>| {
                let outcome = world.outcome(&path, &(), token).await;
                let error = outcome.err().unwrap_or_default();
                [EMPTY, INVALID, DENIED].contains(&&*error).then_some(error)
            };
            let level = [
                auth_error(None).await,
                auth_error(Some(INVALID_TOKEN)).await,
                auth_error(Some("")).await,
                auth_error(Some(&ada)).await,
            ];
            let error = |text: &str| Some(text.to_owned());
            let expected = if is_any(&UNAUTHENTICATED, of, name) {
                [None, None, None, None]
            } else if is_any(&ANY_USER, of, name) {
                [error(EMPTY), error(INVALID), error(INVALID), None]
            } else {
                [error(EMPTY), error(INVALID), error(INVALID), error(DENIED)]
            };
            assert_eq!(level, expected, "{path}");
            if !DISRUPTIVE.contains(&name) {
                // An empty name in the request gets the same error as an anonymous caller.
                let error = auth_error(Some(&root)).await.filter(|text| text != EMPTY);
                assert_eq!(error, None, "{path} for root");
            }
            seen += 1;
        }
    }
    assert!(seen >= 35, "{seen} methods");
    world.server.stop().await;
}

#[tokio::test]
async fn kv_requests_are_authorized_per_key() {
    let world = World::with_auth(&[(Type::Readwrite, "a", "b")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let range = |key: &'static str| pb::RangeRequest { key: key.into(), ..Default::default() };
    let put = |key: &'static str| pb::PutRequest { key: key.into(), ..Default::default() };
    let delete =
        |key: &'static str| pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
    for (token, inside, outside) in [
        (None, Err(EMPTY), Err(EMPTY)),
        (Some(INVALID_TOKEN), Err(INVALID), Err(INVALID)),
        (Some(&*ada), Ok(()), Err(DENIED)),
        (Some(&*root), Ok(()), Ok(())),
    ] {
        for (key, expected) in [("a1", inside), ("b1", outside)] {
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
    // A user may read its own record and its own roles, but no others.
    for (path, own, other) in [("UserGet", "ada", "root"), ("RoleGet", "role", "root")] {
        let path = format!("/etcdserverpb.Auth/{path}");
        let named = |name: &str| pb::AuthUserGetRequest { name: name.to_owned() };
        assert_eq!(world.outcome(&path, &named(own), Some(&ada)).await, Ok(()));
        let error = world.outcome(&path, &named(other), Some(&ada)).await;
        assert_eq!(error, Err(DENIED.to_owned()));
        assert_eq!(world.outcome(&path, &named(own), None).await, Err(EMPTY.to_owned()));
    }
    world.server.stop().await;
}
