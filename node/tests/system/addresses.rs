//! Tests members that are unreachable at their registered peer URLs, as after a move or behind NAT.
//! They take part through reverse connections that they open themselves.

pub mod dns;
mod http_proxy;
mod slow_connections;

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::support;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, put_with_retry};

/// The peer URLs of member `id`, as listed by member `through`.
async fn peer_urls(cluster: &mut Cluster, through: usize, id: u64) -> Vec<String> {
    let listed = cluster.list(through).await;
    listed.into_iter().find(|member| member.id == id).expect("a member").peer_urls
}

fn log(cluster: &Cluster, n: usize) -> String {
    std::fs::read_to_string(cluster.members[n].dir.join("server.log")).expect("a log")
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_with_a_new_address_takes_part_and_updates_its_peer_urls() {
    let mut cluster = Cluster::start(3);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let id = cluster.id(2).await;
    cluster.kill(2);
    cluster.members[2].ports.1 = support::free_port();
    cluster.start_member(2);
    put_with_retry(&mut cluster.kv(2).await, "k", "w").await;
    let (new, start) = (cluster.members[2].peer_url(), Instant::now());
    while peer_urls(&mut cluster, 0, id).await != [new.clone()] {
        assert!(
            start.elapsed() < WAIT_TIMEOUT,
            "the cluster does not follow:\n{}",
            log(&cluster, 2)
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Only the advertised URL changes, and peers still reach the member at the registered one. The
    // member list must not change.
    cluster.kill(2);
    cluster.start_member_with(2, &["--initial-advertise-peer-urls=http://127.0.0.1:1"]);
    put_with_retry(&mut cluster.kv(2).await, "k", "x").await;
    let start = Instant::now();
    while !log(&cluster, 2).contains("because peers reach this member at the URLs in") {
        assert!(start.elapsed() < WAIT_TIMEOUT, "no warning:\n{}", log(&cluster, 2));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(peer_urls(&mut cluster, 0, id).await, [new]);
}

#[tokio::test]
async fn a_member_that_no_peer_can_dial_takes_part_and_can_lead() {
    let mut cluster = Cluster::start(3);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let id = cluster.id(2).await;
    cluster.kill(2);
    // The member listens on a port that its peers do not know.
    let hidden = format!("--listen-peer-urls=http://127.0.0.1:{}", support::free_port());
    cluster.start_member_with(2, &[&hidden]);
    put_with_retry(&mut cluster.kv(2).await, "k", "w").await;
    let start = Instant::now();
    loop {
        let leader = cluster.leader().await;
        if leader == 2 {
            break;
        }
        let mut client = MaintenanceClient::new(cluster.connect(leader).await);
        // The leader may change meanwhile.
        let _ = client.move_leader(pb::MoveLeaderRequest { target_id: id }).await;
        assert!(
            start.elapsed() < WAIT_TIMEOUT,
            "it never becomes the leader:\n{}",
            log(&cluster, 2)
        );
    }
    // Only the leader knows a lease's remaining TTL, so the follower must send it a peer RPC.
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 7 };
    leases.lease_grant(grant).await.expect("a lease");
    let request = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
    let left = leases.lease_time_to_live(request).await.expect("a response").into_inner();
    assert_eq!((left.granted_ttl, left.ttl > 0), (100, true), "{left:?}");
    put_with_retry(&mut cluster.kv(1).await, "k", "x").await;
    assert_eq!(cluster.leader().await, 2, "it still leads");
}
