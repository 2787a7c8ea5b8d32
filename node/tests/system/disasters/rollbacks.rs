//! Two of three volumes go back to a copy, and the third member starts later.

use super::*;

fn copy(from: &Path, to: &Path) {
    assert!(support::command("cp").arg("-R").args([from, to]).status().unwrap().success());
}

/// `restarts` makes both histories begin with an election after the copy.
async fn the_left_out_member_exits_with_its_writes(restarts: bool, needs_snapshot: bool) {
    let flags = ["--snapshot-catchup-entries=10", "--snapshot-count=10"];
    let mut cluster = Cluster::start_with(3, if needs_snapshot { &flags } else { &[] });
    set(&mut cluster, 0, "base").await;
    let saved = |cluster: &Cluster, n: usize| cluster.members[n].dir.join("copy");
    if restarts {
        stop_all(&mut cluster);
    }
    for n in 0..2 {
        cluster.members[n].server.take().map(Server::terminate);
        copy(&cluster.members[n].data_dir, &saved(&cluster, n));
        cluster.start_member(n);
    }
    cluster.start_rest().unwrap();
    set(&mut cluster, 2, "only here").await;
    cluster.wait_for_commit_file(2).await;
    (0..3).for_each(|n| cluster.kill(n));
    for n in 0..2 {
        std::fs::remove_dir_all(&cluster.members[n].data_dir).unwrap();
        std::fs::rename(saved(&cluster, n), &cluster.members[n].data_dir).unwrap();
        cluster.start_member(n);
    }
    for _ in 0..30 {
        set(&mut cluster, 0, "later").await;
    }
    if needs_snapshot {
        revctl_at(&cluster, 0, "bench put --total=12000 --clients=64 --value-size=8000").unwrap();
    }
    for _ in 0..2 {
        let earlier = cluster.members[2].read_log().len();
        cluster.members[2].server = None;
        cluster.start_member(2);
        assert!(!cluster.server(2).ended().await.0.success());
        let log = &cluster.members[2].read_log()[earlier..];
        assert!(log.contains("Diverged members") && !log.contains("ready to serve"), "{log}");
    }
    let kept = revctl(&cluster.members[2].dir, "get k --data-dir=data").unwrap();
    assert!(kept.contains("only here"), "{kept}");
    assert_eq!(value(&mut cluster, 1).await, "later");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_rollback_is_found_in_the_log() {
    the_left_out_member_exits_with_its_writes(true, false).await;
    the_left_out_member_exits_with_its_writes(false, false).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_rollback_is_found_before_a_snapshot_is_installed() {
    the_left_out_member_exits_with_its_writes(true, true).await;
}
