//! What an error says about a write. etcd's Go client repeats any call that ends with
//! `DEADLINE_EXCEEDED` or `CANCELLED` before its own deadline, so a write that may be applied must
//! get neither.

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::{MemberAddRequest, RangeRequest};
use rustix::process::Signal;
use tonic::{Code, Status};

use crate::support::cluster::{Cluster, eventually, put, put_with_retry};

const OUTCOME_UNKNOWN: (Code, &str) = (Code::Unavailable, "etcdserver: request timed out");
const NOT_APPLIED: (Code, &str) = (Code::DeadlineExceeded, "context deadline exceeded");

fn assert_error(status: &Status, expected: (Code, &str)) {
    assert_eq!((status.code(), status.message()), expected);
}

/// Returns the cluster and its leader.
async fn with_paused_followers(election_timeout_ms: u32) -> (Cluster, usize) {
    let timeout = format!("--election-timeout={election_timeout_ms}");
    let flags = [&timeout, "--strict-reconfig-check=false"];
    let mut cluster = Cluster::start_with(3, &flags);
    for n in 0..3 {
        put_with_retry(&mut cluster.kv(n).await, "before", "x").await;
    }
    let leader = cluster.leader().await;
    (1..3).for_each(|n| cluster.server((leader + n) % 3).signal(Signal::STOP));
    (cluster, leader)
}

async fn await_no_leader(cluster: &mut Cluster, n: usize) {
    eventually(async || match cluster.status(n).await.leader {
        0 => Ok(()),
        _ => Err("it still leads"),
    })
    .await;
}

/// How often a key was put, once all earlier writes at member `n` have been applied or lost.
async fn version(cluster: &mut Cluster, n: usize, key: &'static str) -> i64 {
    let mut kv = cluster.kv(n).await;
    put_with_retry(&mut kv, "after", "x").await;
    let range = kv.range(RangeRequest { key: key.into(), ..Default::default() }).await.unwrap();
    range.into_inner().kvs.into_iter().next().map_or(0, |kv| kv.unwrap().version)
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn only_a_write_that_was_never_proposed_gets_an_error_that_clients_retry() {
    // The first writes must reach the leader before it steps down.
    let (mut cluster, n) = with_paused_followers(2_000).await;
    let (mut kv, mut members) = (cluster.kv(n).await, ClusterClient::new(cluster.connect(n).await));
    let peer_urls = vec![cluster.next_member().unwrap().peer_url()];
    let (proposed, change, queued) = tokio::join!(
        put(&mut kv, "proposed", "x"),
        members.member_add(MemberAddRequest { peer_urls, is_learner: true }),
        async {
            await_no_leader(&mut cluster, n).await;
            put(&mut cluster.kv(n).await, "queued", "x").await
        }
    );
    assert_error(&proposed.unwrap_err(), OUTCOME_UNKNOWN);
    assert_error(&change.unwrap_err(), OUTCOME_UNKNOWN);
    assert_error(&queued.unwrap_err(), NOT_APPLIED);

    (0..3).for_each(|n| cluster.server(n).signal(Signal::CONT));
    assert!(version(&mut cluster, n, "proposed").await <= 1);
    assert_eq!(version(&mut cluster, n, "queued").await, 0);
}

#[tokio::test]
async fn a_write_and_a_read_outlast_a_short_loss_of_the_quorum() {
    // The request timeout must leave time for several elections.
    let (mut cluster, n) = with_paused_followers(500).await;
    let (mut writer, mut reader) = (cluster.kv(n).await, cluster.kv(n).await);
    let (write, read, ()) = tokio::join!(
        put(&mut writer, "k", "v"),
        reader.range(RangeRequest { key: "before".into(), ..Default::default() }),
        async {
            await_no_leader(&mut cluster, n).await;
            (0..3).for_each(|n| cluster.server(n).signal(Signal::CONT));
        }
    );
    write.unwrap();
    assert_eq!(read.unwrap().into_inner().count, 1);
    assert_eq!(version(&mut cluster, n, "k").await, 1);
}
