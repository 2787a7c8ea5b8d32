//! Tests lease renewal and expiry while the member's core thread, which runs Raft and applies
//! entries, is idle.

use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_server::Config;

use crate::api_semantics::member::Member;

#[tokio::test]
async fn rule_6_13_a_renewal_after_an_idle_period_confirms_leadership_first() {
    let mut config = Config::default();
    config.member.heartbeat_interval = Duration::from_millis(1);
    config.member.election_timeout = Duration::from_millis(5);
    let member = Member::start_with(config).await;
    let grant = pb::LeaseGrantRequest { id: 5, ttl: 60 };
    member.lease().lease_grant(grant).await.unwrap();
    for _ in 0..3 {
        // Nothing wakes the core for longer than three heartbeats. After that, it must confirm its
        // leadership.
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(member.handle.keep_alive(5).await, Ok(Some(60)));
    }
    assert_eq!(member.handle.keep_alive(6).await, Ok(None));
}

#[tokio::test]
async fn a_lease_expires_without_a_call_that_wakes_the_core() {
    let member = Member::start().await;
    let grant = pb::LeaseGrantRequest { id: 5, ttl: 2 };
    member.lease().lease_grant(grant).await.unwrap();
    let put = pb::PutRequest { lease: 5, ..super::requests::put("a", "1") };
    member.kv().put(put).await.unwrap();
    // Reads the published state, which does not wake the core.
    while member.handle.view().revision().0 < 3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(member.handle.lease_ids().await, Ok(Vec::new()));
}
