//! Tests that the members of a cluster, and the runs of one member, use different IDs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_api::etcdserverpb::LeaseGrantRequest;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_disk::Sim;
use revd_server::internal::member_id;
use revd_server::{Config, Server};

use crate::ports::member;

/// Counters that start from the clock are closer than this if they start within four hours. Two
/// random ones are so with a probability of at most 2^-29.
const DISTANCE_MIN: u64 = 1 << 32;

/// A cluster of two members whose IDs end in the same 16 bits.
fn similar_members(dir: &Path) -> [Config; 2] {
    let mut by_low_bits = BTreeMap::new();
    let pair = (0..).map(|n| member(dir, n, 0)).find_map(|config| {
        let id = member_id(&config.initial_advertise_peer_urls, &config.initial_cluster_token);
        Some([by_low_bits.insert(id as u16, config.clone())?, config])
    });
    let mut pair = pair.unwrap();
    let listed = pair.each_ref().map(|it| format!("{}={}", it.name, it.listen_peer_urls));
    pair.iter_mut().for_each(|it| it.initial_cluster = listed.join(","));
    pair
}

/// Takes an ID from each such member, before and after a restart. No two counters may meet.
async fn assert_far_apart(next_id: impl AsyncFn(&Server) -> u64) {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let (configs, disks) = (similar_members(dir.path()), [1, 2].map(|it| Arc::new(Sim::new(it))));
    let start = async |n: usize| {
        let disk = Arc::clone(&disks[n]);
        Server::start_on(disk, configs[n].clone()).await.unwrap()
    };
    let mut ids = Vec::new();
    for _ in 0..2 {
        let (first, second) = tokio::join!(start(0), start(1));
        let [one, other] = [&first, &second].map(|it| it.member().status().member_id as u16);
        assert_eq!(one, other);
        ids.extend([next_id(&first).await, next_id(&second).await]);
        first.stop().await;
        second.stop().await;
    }
    ids.sort_unstable();
    assert!(ids.windows(2).all(|pair| pair[1] - pair[0] >= DISTANCE_MIN), "{ids:x?}");
}

#[tokio::test]
async fn rule_1_24_request_ids_depend_on_neither_member_id_nor_time() {
    assert_far_apart(async |server| server.member().next_request_id().0).await;
}

#[tokio::test]
async fn rule_1_24_lease_ids_depend_on_neither_member_id_nor_time() {
    assert_far_apart(async |server| {
        let grant = LeaseGrantRequest { id: 0, ttl: 60 };
        let granted = LeaseClient::new(server.channel()).lease_grant(grant).await.unwrap();
        u64::try_from(granted.into_inner().id).unwrap()
    })
    .await;
}
