//! Regression tests for etcd's auth vulnerabilities since 2018. Each test is named after the
//! advisory, or after the etcd release with the fix.

use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb::request_op::Request as Op;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{self as pb};
use revd_disk::{Disk, Open, Sim};

use super::world::{NO_PASSWORD, World, grant};

const DENIED: &str = "etcdserver: permission denied";

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn txn(success: Vec<Op>, failure: Vec<Op>) -> pb::TxnRequest {
    let [success, failure] = [success, failure].map(|ops| ops.into_iter().map(op).collect());
    pb::TxnRequest { success, failure, ..Default::default() }
}

fn put(key: &'static str, lease: i64, prev_kv: bool) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), lease, prev_kv, ..Default::default() }
}

async fn lease_with(world: &World, keys: &[&'static str], root: &str) -> i64 {
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 0 };
    let granted: pb::LeaseGrantResponse =
        world.call("/etcdserverpb.Lease/LeaseGrant", &grant, Some(root)).await.unwrap();
    for key in keys {
        let put = put(key, granted.id, false);
        world.outcome("/etcdserverpb.KV/Put", &put, Some(root)).await.unwrap();
    }
    granted.id
}

#[tokio::test]
async fn cve_2023_32082_listing_the_keys_of_a_lease_needs_read_permission() {
    let world = World::with_auth(&[(Type::Read, "a", "")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let path = "/etcdserverpb.Lease/LeaseTimeToLive";
    let (readable, partly_readable) =
        (lease_with(&world, &["a"], &root).await, lease_with(&world, &["a", "b"], &root).await);
    for (id, keys, expected) in [
        (readable, true, Ok(())),
        (partly_readable, false, Ok(())),
        (partly_readable, true, Err(DENIED.to_owned())),
    ] {
        let request = pb::LeaseTimeToLiveRequest { id, keys };
        assert_eq!(world.outcome(path, &request, Some(&ada)).await, expected, "{keys}");
    }
    let all = world
        .outcome("/etcdserverpb.Lease/LeaseLeases", &pb::LeaseLeasesRequest {}, Some(&ada))
        .await;
    assert_eq!(all, Err(DENIED.to_owned()));
    world.server.stop().await;
}

#[tokio::test]
async fn cve_2026_33343_nested_operations_are_checked() {
    let world = World::with_auth(&[(Type::Readwrite, "a", "")]).await;
    let ada = world.token("ada").await;
    let range = |key: &'static str| {
        Op::RequestRange(pb::RangeRequest { key: key.into(), ..Default::default() })
    };
    for inner in [range("k"), Op::RequestPut(put("k", 0, false))] {
        let nested = || vec![Op::RequestTxn(txn(vec![range("a"), inner.clone()], vec![]))];
        for outer in [txn(nested(), vec![]), txn(vec![], nested())] {
            let outcome = world.outcome("/etcdserverpb.KV/Txn", &outer, Some(&ada)).await;
            assert_eq!(outcome, Err(DENIED.to_owned()), "{outer:?}");
        }
    }
    let harmless = txn(vec![Op::RequestTxn(txn(vec![range("a")], vec![]))], vec![]);
    assert_eq!(world.outcome("/etcdserverpb.KV/Txn", &harmless, Some(&ada)).await, Ok(()));
    world.server.stop().await;
}

#[tokio::test]
async fn cve_2026_44283_a_put_in_a_transaction_needs_what_a_plain_one_needs() {
    let world = World::with_auth(&[(Type::Write, "a", "")]).await;
    let (ada, root) = (world.token("ada").await, world.token("root").await);
    let foreign = lease_with(&world, &["b"], &root).await;
    for (put, expected) in [
        (put("a", 0, false), Ok(())),
        (put("a", 0, true), Err(DENIED.to_owned())),
        (put("a", foreign, false), Err(DENIED.to_owned())),
    ] {
        let plain = world.outcome("/etcdserverpb.KV/Put", &put, Some(&ada)).await;
        assert_eq!(plain, expected, "{put:?}");
        let within = txn(vec![Op::RequestPut(put)], vec![]);
        let within = world.outcome("/etcdserverpb.KV/Txn", &within, Some(&ada)).await;
        assert_eq!(within, expected);
    }
    world.server.stop().await;
}

#[tokio::test]
async fn rule_5_48_cve_2026_73499_permission_for_a_key_allows_no_open_ended_watch() {
    let world = World::with_auth(&[(Type::Read, "a", "")]).await;
    let ada = world.token("ada").await;
    let watch = |range_end: &'static str| {
        let (key, range_end) = ("a".into(), range_end.into());
        let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let path = "/etcdserverpb.Watch/Watch";
    for (range_end, token, reason) in [
        ("", &*ada, ""),
        ("\0", &*ada, "rpc error: code = PermissionDenied desc = etcdserver: permission denied"),
        ("", "x", "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"),
    ] {
        let response: pb::WatchResponse =
            world.call(path, &watch(range_end), Some(token)).await.unwrap();
        assert!(response.created);
        assert_eq!((response.canceled, &*response.cancel_reason), (!reason.is_empty(), reason));
    }
    let response: pb::WatchResponse = world.call(path, &watch(""), None).await.unwrap();
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    assert_eq!(response.cancel_reason, reason);
    world.server.stop().await;
}

#[tokio::test]
async fn etcd_3_5_8_no_permission_is_stored_for_an_interval_without_keys() {
    let world = World::without_auth().await;
    world
        .outcome(
            "/etcdserverpb.Auth/RoleAdd",
            &pb::AuthRoleAddRequest { name: "role".into() },
            None,
        )
        .await
        .unwrap();
    for (key, end) in [("", ""), ("", "b"), ("b", "a"), ("a", "a")] {
        let granted = grant(Type::Read, key, end);
        let outcome = world.outcome("/etcdserverpb.Auth/RoleGrantPermission", &granted, None).await;
        assert_eq!(outcome, Err("etcdserver: invalid auth management".to_owned()), "{key} {end}");
    }
    world.server.stop().await;
}

#[tokio::test]
async fn etcd_3_5_6_the_first_request_after_a_restart_is_authorized() {
    let world = World::with_auth(&[(Type::Read, "a", "")]).await;
    let ada = world.token("ada").await;
    let disk = world.disk.clone();
    world.server.stop().await;
    let world = World::on(disk, |_| {}).await;
    let range = |key: &'static str| pb::RangeRequest {
        key: key.into(),
        serializable: true,
        ..Default::default()
    };
    let path = "/etcdserverpb.KV/Range";
    let anonymous = world.outcome(path, &range("a"), None).await;
    assert_eq!(anonymous, Err("etcdserver: user name is empty".to_owned()));
    // The token from before the restart is still valid, with the same permissions.
    assert_eq!(world.outcome(path, &range("a"), Some(&ada)).await, Ok(()));
    assert_eq!(world.outcome(path, &range("b"), Some(&ada)).await, Err(DENIED.to_owned()));
    world.server.stop().await;
}

/// Appends the contents of all files under `dir` to `found`.
fn files(disk: &Sim, dir: &std::path::Path, found: &mut Vec<u8>) {
    for name in disk.list(dir).unwrap() {
        let path = dir.join(name);
        match disk.list(&path) {
            Ok(_) => files(disk, &path, found),
            Err(_) => {
                let file = disk.open(&path, Open::read()).unwrap();
                let mut bytes = vec![0; file.len().unwrap() as usize];
                file.read_exact_at(&mut bytes, 0).unwrap();
                found.extend(bytes);
            }
        }
    }
}

#[tokio::test]
async fn ghsa_528j_9r78_wffx_no_file_has_a_password_or_token() {
    let world = World::with_auth(&[]).await;
    let token = world.token("ada").await;
    let disk = world.disk.clone();
    world.server.stop().await;
    let mut found = Vec::new();
    files(&disk, std::path::Path::new("data"), &mut found);
    let found = String::from_utf8_lossy(&found);
    let has = |text: &str| found.contains(text);
    assert!(has("$2a$10$"), "the hash is there");
    for secret in ["ada's password", "root's password", &*token] {
        assert!(!has(secret), "{secret}");
    }
}

#[tokio::test]
async fn ghsa_vjg6_93fv_qv64_a_passwordless_user_gets_a_distinct_login_error() {
    let world = World::with_auth(&[]).await;
    let root = world.token("root").await;
    let add =
        pb::AuthUserAddRequest { name: "cert".into(), options: NO_PASSWORD, ..Default::default() };
    world.outcome("/etcdserverpb.Auth/UserAdd", &add, Some(&root)).await.unwrap();
    for (user, text) in [
        ("cert", "auth: authentication failed, password was given for no password user"),
        ("ada", "etcdserver: authentication failed, invalid user ID or password"),
        ("nobody", "etcdserver: authentication failed, invalid user ID or password"),
    ] {
        assert_eq!(world.log_in(user, "x").await.unwrap_err().message(), text);
    }
    world.server.stop().await;
}
