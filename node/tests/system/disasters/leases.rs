//! Leases while the leader changes more often than their TTL.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;

use super::*;
use crate::support::cluster::WAIT_TIMEOUT;

const TTL: i64 = 4;
const ABANDONED: i64 = 1;
const RENEWED: i64 = 2;

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn only_the_lease_that_is_not_renewed_ends() {
    let mut cluster = Cluster::start(3);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let (mut leases, start) = (LeaseClient::new(cluster.connect(0).await), Instant::now());
    for id in [ABANDONED, RENEWED] {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl: TTL }).await.unwrap();
    }
    let mut transfers = tokio::time::interval(Duration::from_millis(600));
    for round in 0.. {
        transfers.tick().await;
        let leader = cluster.leader().await;
        let target_id = cluster.id((leader + 1) % 3).await;
        let mut maintenance = MaintenanceClient::new(cluster.connect(leader).await);
        // On a busy machine, the leader may have changed anyway.
        drop(maintenance.move_leader(pb::MoveLeaderRequest { target_id }).await);
        if round % 2 == 0 {
            let line = format!("lease keep-alive --once {RENEWED}");
            assert!(revctl_at(&cluster, 0, &line).unwrap().contains("keepalived"));
        }
        let ask = pb::LeaseTimeToLiveRequest { id: ABANDONED, keys: false };
        if eventually(async || leases.lease_time_to_live(ask).await).await.into_inner().ttl < 0 {
            break;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "the lease has not ended");
    }
    assert!(start.elapsed().as_secs() >= TTL.unsigned_abs());
}
