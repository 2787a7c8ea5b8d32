//! Members that are not where the cluster believes them to be take part through the connections
//! that they make themselves.

pub mod names;
mod upgrade;

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::support;
use crate::support::cluster::{Cluster, PATIENCE, put_at_last};

/// The peer URLs of a member, as another one knows them.
async fn peer_urls(cluster: &mut Cluster, through: usize, id: u64) -> Vec<String> {
    let listed = cluster.list(through).await;
    listed.into_iter().find(|member| member.id == id).expect("a member").peer_urls
}

fn log(cluster: &Cluster, n: usize) -> String {
    std::fs::read_to_string(cluster.members[n].dir.path().join("server.log")).expect("a log")
}

#[tokio::test]
async fn a_member_with_a_new_address_takes_part_and_the_cluster_follows() {
    let mut cluster = Cluster::start(3);
    put_at_last(&mut cluster.kv(0).await, "k", "v").await;
    let id = cluster.id(2).await;
    cluster.kill(2);
    cluster.members[2].ports.1 = support::free_port();
    cluster.bring_up(2);
    put_at_last(&mut cluster.kv(2).await, "k", "w").await;
    let (new, start) = (cluster.members[2].peer_url(), Instant::now());
    while peer_urls(&mut cluster, 0, id).await != [new.clone()] {
        assert!(start.elapsed() < PATIENCE, "the cluster does not follow:\n{}", log(&cluster, 2));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The settings of an operator who has changed the URLs alone are out of date, and stay so.
    cluster.kill(2);
    cluster.bring_up_with(2, &["--initial-advertise-peer-urls=http://127.0.0.1:1"]);
    put_at_last(&mut cluster.kv(2).await, "k", "x").await;
    let start = Instant::now();
    while !log(&cluster, 2).contains("so those of its settings are ignored") {
        assert!(start.elapsed() < PATIENCE, "no word:\n{}", log(&cluster, 2));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(peer_urls(&mut cluster, 0, id).await, [new]);
}

#[tokio::test]
async fn a_member_that_nobody_can_dial_takes_part_and_can_lead() {
    let mut cluster = Cluster::start(3);
    put_at_last(&mut cluster.kv(0).await, "k", "v").await;
    let id = cluster.id(2).await;
    cluster.kill(2);
    // It listens where nobody looks for it.
    let hidden = format!("--listen-peer-urls=http://127.0.0.1:{}", support::free_port());
    cluster.bring_up_with(2, &[&hidden]);
    put_at_last(&mut cluster.kv(2).await, "k", "w").await;
    let start = Instant::now();
    loop {
        let leader = cluster.leader().await;
        if leader == 2 {
            break;
        }
        let mut client = MaintenanceClient::new(cluster.connect(leader).await);
        // The leader may change meanwhile.
        let _ = client.move_leader(pb::MoveLeaderRequest { target_id: id }).await;
        assert!(start.elapsed() < PATIENCE, "it does not get to lead:\n{}", log(&cluster, 2));
    }
    // Only the leader knows how long a lease has left, so the follower has to ask it.
    let mut leases = LeaseClient::new(cluster.connect(0).await);
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 7 };
    leases.lease_grant(grant).await.expect("a lease");
    let ask = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
    let left = leases.lease_time_to_live(ask).await.expect("an answer").into_inner();
    assert_eq!((left.granted_ttl, left.ttl > 0), (100, true), "{left:?}");
    put_at_last(&mut cluster.kv(1).await, "k", "x").await;
    assert_eq!(cluster.leader().await, 2, "it still leads");
}
