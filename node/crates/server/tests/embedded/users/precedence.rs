//! Tests that auth checks run in the same order as in etcd, and do not block lease expiry.

use std::time::{Duration, Instant};

use revd_api::authpb::permission::Type;
use revd_api::etcdserverpb::{self as pb};

use super::world::{INVALID_TOKEN, World};

const PATH: &str = "/etcdserverpb.KV/Range";

fn range(key: &'static str, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), revision, ..Default::default() }
}

#[tokio::test]
async fn rule_2_23_checks_run_in_the_order_fields_permissions_revision() {
    let world = World::with_auth(&[(Type::Read, "a", "")]).await;
    let ada = world.token("ada").await;
    for (request, token, error) in [
        (range("", 0), INVALID_TOKEN, "etcdserver: key is not provided"),
        (range("a", 99), INVALID_TOKEN, "etcdserver: invalid auth token"),
        (range("b", 99), &ada, "etcdserver: permission denied"),
        (range("a", 99), &ada, "etcdserver: mvcc: required revision is a future revision"),
    ] {
        let outcome = world.outcome(PATH, &request, Some(token)).await;
        assert_eq!(outcome, Err(error.to_owned()), "{request:?}");
    }
    world.server.stop().await;
}

/// In etcd, no lease expires in this configuration, because the server cannot issue itself a token.
#[tokio::test]
async fn rule_6_21_leases_expire_without_a_token_provider() {
    let world = World::on(revd_disk::Sim::new(1), |config| config.auth.token.clear()).await;
    let grant = pb::LeaseGrantRequest { ttl: 1, id: 7 };
    world.outcome("/etcdserverpb.Lease/LeaseGrant", &grant, None).await.unwrap();
    let put = pb::PutRequest { key: "a".into(), lease: 7, ..Default::default() };
    world.outcome("/etcdserverpb.KV/Put", &put, None).await.unwrap();
    world.enable_auth(&[]).await;
    assert!(world.log_in("root", "root's password").await.is_err());
    let member = world.server.member();
    let start = Instant::now();
    while member.view().key_count() > 0 {
        assert!(start.elapsed() < Duration::from_secs(30), "the lease does not expire");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    world.server.stop().await;
}
