//! `--force-new-cluster` that stays in a member's settings.

use revd_requires::requires;

use super::*;
use crate::support::etcds::last_release;

const FLAG: &str = "--force-new-cluster";

/// Adds two members to a cluster in which only member 0 runs, and returns them.
async fn grow(cluster: &mut Cluster) -> [usize; 2] {
    let mut added = [0; 2];
    for n in &mut added {
        *n = cluster.add_with_retry(0).await.0;
        cluster.start_member(*n);
        value(cluster, *n).await;
    }
    added
}

/// Restarts member 0 with the flag, after the cluster has accepted a write without it.
async fn restart_with_forgotten_flag(cluster: &mut Cluster, other: usize) {
    cluster.kill(0);
    set(cluster, other, "while it is down").await;
    cluster.start_member_with(0, &[FLAG]);
    cluster.server(0).logs("ignoring --force-new-cluster").await;
    assert_eq!(value(cluster, 0).await, "while it is down");
    assert_eq!(cluster.list(0).await.len(), 3);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_flag_acts_once_and_again_after_a_start_without_it() {
    let mut cluster = Cluster::start(3);
    set(&mut cluster, 0, "first").await;
    cluster.kill(0);
    let lost = set(&mut cluster, 1, "lost").await;
    stop_all(&mut cluster);
    cluster.start_member_with(0, &[FLAG]);
    assert_eq!(value(&mut cluster, 0).await, "first");
    assert!(set(&mut cluster, 0, "forced").await > lost + 1_000_000_000);

    let [second, third] = grow(&mut cluster).await;
    restart_with_forgotten_flag(&mut cluster, second).await;

    let seen = set(&mut cluster, 0, "last").await;
    [0, second, third].into_iter().for_each(|n| cluster.kill(n));
    cluster.start_member(0);
    // Unlike the log line of the start, a response shows that it has recorded the flag's absence.
    assert_eq!(cluster.list_local(0).await.len(), 3);
    cluster.kill(0);
    cluster.start_member_with(0, &[FLAG]);
    assert_eq!(value(&mut cluster, 0).await, "last");
    assert!(set(&mut cluster, 0, "forced again").await > seen + 1);
}

#[requires(last_release)]
#[tokio::test]
async fn a_flag_that_was_forgotten_before_the_upgrade_is_ignored() {
    let mut cluster = Cluster::configure(2, "http", &[]);
    let current = cluster.program.clone();
    cluster.run(last_release()).await;
    set(&mut cluster, 0, "first").await;
    stop_all(&mut cluster);
    cluster.start_member_with(0, &[FLAG]);
    let [second, _] = grow(&mut cluster).await;
    cluster.members[0].server.take().unwrap().terminate();
    cluster.program = current;
    set(&mut cluster, second, "while it is down").await;
    cluster.start_member_with(0, &[FLAG]);
    assert_eq!(value(&mut cluster, 0).await, "while it is down");
    restart_with_forgotten_flag(&mut cluster, second).await;
}
