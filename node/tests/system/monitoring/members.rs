//! Tests the metrics for member versions and learner promotions.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb::MemberPromoteRequest;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_requires::requires;
use revd_server::internal::PREVIOUS_RELEASE;

use super::get;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, put_with_retry, wait_or_fail};
use crate::support::etcds::{Release, last_release};
use crate::support::users::add_users;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A member's nonzero samples with this prefix.
fn samples(cluster: &Cluster, n: usize, start: &str) -> Vec<String> {
    let (_, page) = get(cluster.members[n].ports.0, "/metrics");
    let lines = page.lines().filter(|line| line.starts_with(start) && !line.ends_with(" 0"));
    lines.map(str::to_owned).collect()
}

async fn wait_for_version(cluster: &Cluster, name: &str, version: &str) {
    let (start, end) = (Instant::now(), format!(r#"name="{name}",version="{version}"}} 1"#));
    loop {
        let samples = samples(cluster, 0, "revd_member_info");
        if samples.iter().any(|sample| sample.ends_with(&end)) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "{end} is not in {samples:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[requires(last_release)]
#[tokio::test]
async fn the_version_of_each_member_is_visible_during_an_upgrade() {
    let mut cluster = Cluster::configure(3, "http", &[]);
    (0..2).for_each(|n| cluster.start_member(n));
    cluster.start_program(2, last_release());
    for n in 0..3 {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
    let build = format!(r#"revd_build_info{{version="{VERSION}",etcd_version="3.7.0"}} 1"#);
    assert_eq!(samples(&cluster, 0, "revd_build_info"), [build]);
    for (name, version) in [("m0", VERSION), ("m1", VERSION), ("m2", PREVIOUS_RELEASE)] {
        wait_for_version(&cluster, name, version).await;
    }
    let logged =
        format!(r#""remote-peer-revd-version":"{PREVIOUS_RELEASE}","remote-peer-name":"m2""#);
    cluster.server(0).logs(&logged).await;
    cluster.kill(2);
    wait_for_version(&cluster, "m2", "unknown").await;
    cluster.start_member(2);
    wait_for_version(&cluster, "m2", VERSION).await;
}

/// Makes promotions through a follower fail in four ways. Returns the samples of the leader and of
/// that follower.
async fn fail_promotions(mut cluster: Cluster) -> [Vec<String>; 2] {
    for n in 0..2 {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
    let start = Instant::now();
    let learner = loop {
        match cluster.add(0, true).await {
            Ok((_, id)) => break id,
            Err(status) => wait_or_fail(start, &status).await,
        }
    };
    let leader = cluster.leader().await;
    let (follower, voter) = (1 - leader, cluster.id(leader).await);
    for id in [learner, learner, voter, 1] {
        cluster.promote(follower, id).await.unwrap_err();
    }
    cluster.remove_with_retry(follower, learner).await;
    add_users(cluster.connect(follower).await, "ada", "a").await.unwrap();
    let mut anonymous = ClusterClient::new(cluster.connect(follower).await);
    anonymous.member_promote(MemberPromoteRequest { id: learner }).await.unwrap_err();
    [leader, follower].map(|n| samples(&cluster, n, "etcd_server_learner_promote_"))
}

#[requires(newest_etcd)]
#[tokio::test]
async fn failed_promotions_are_counted_as_in_etcd() {
    // With a long election timeout, the leader stays the same.
    let found = || {
        let mut cluster = Cluster::configure(2, "http", &[]);
        let flags = ["--strict-reconfig-check=false", "--election-timeout=3000", "--bcrypt-cost=4"];
        cluster.members.iter_mut().for_each(|member| member.flags.extend(flags.map(str::to_owned)));
        cluster
    };
    let (mut etcd, mut revd) = (found(), found());
    for n in 0..2 {
        etcd.start_program(n, Release::Newest.program("etcd"));
        revd.start_member(n);
    }
    let (theirs, ours) = tokio::join!(fail_promotions(etcd), fail_promotions(revd));
    assert_eq!(ours, theirs);
    assert_eq!(ours.map(|samples| samples.len()), [3, 1]);
}
