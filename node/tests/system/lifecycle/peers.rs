//! Tests that a member does not form a cluster with etcd members, or with members that have
//! different initial data.

use std::path::PathBuf;

use revd_requires::requires;

use super::member::{Member, REVD, Restorer, read, save, write};
use crate::support;
use crate::support::cluster::{Cluster, get};
use crate::support::etcds::{Release, release_0_1_1};

/// Shorter than the defaults, so that a member without a leader soon serves local reads.
const TIMEOUTS: [&str; 2] = ["--heartbeat-interval=30", "--election-timeout=300"];

/// Snapshots with the values `one` and `two`, and the member whose directory holds them.
async fn snapshots() -> (Member, [PathBuf; 2]) {
    let source = Member::new(None);
    let (mut server, files) = (source.start(REVD), ["one", "two"].map(|name| source.path(name)));
    save(&mut server, "one", &files[0]).await;
    save(&mut server, "two", &files[1]).await;
    (source, files)
}

fn restore(cluster: &Cluster, n: usize, restorer: Restorer, snapshot: &std::path::Path) {
    let member = &cluster.members[n];
    restorer.run(snapshot, &member.data_dir, &member.identity_flags());
}

fn start_program(cluster: &mut Cluster, n: usize, program: PathBuf) {
    cluster.members[n].start(support::command(program), &TIMEOUTS).unwrap();
}

async fn assert_fails(cluster: &mut Cluster, n: usize, words: &str) {
    let (status, log) = cluster.server(n).ended().await;
    assert!(!status.success() && log.lines().last().unwrap().contains(words), "{log}");
}

/// Stops all members, restarts only member 0, and reads the key from its local state.
async fn value_of_first(cluster: &mut Cluster) -> Option<String> {
    cluster.members.iter_mut().for_each(|member| member.server = None);
    cluster.start_member(0);
    get(&mut cluster.kv(0).await, "k", true).await
}

async fn empty_members_never_replace_restored_data(restorer: Restorer) {
    let (_source, [snapshot, _]) = snapshots().await;
    let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
    restore(&cluster, 0, restorer, &snapshot);

    cluster.start_member(0);
    cluster.server(0).logs("now serving peer/client/metrics").await;
    for n in 1..3 {
        cluster.start_member(n);
        assert_fails(&mut cluster, n, "this member started empty, but the peer").await;
    }

    cluster.kill(0);
    (1..3).for_each(|n| cluster.start_member(n));
    write(cluster.server(1), "written to the empty cluster").await;
    cluster.start_member(0);
    assert_fails(&mut cluster, 0, "started empty, so they cannot form one cluster").await;
    cluster.server(1).logs("rejected a peer with different initial data").await;
    assert_eq!(value_of_first(&mut cluster).await.as_deref(), Some("one"));

    // Apply the remedy that the error names.
    for n in 1..3 {
        std::fs::remove_dir_all(cluster.members[n].data_dir.clone()).unwrap();
        restore(&cluster, n, restorer, &snapshot);
        cluster.start_member(n);
    }
    for n in 0..3 {
        assert_eq!(read(cluster.server(n)).await.as_deref(), Some("one"));
    }
}

#[tokio::test]
async fn empty_members_found_no_cluster_beside_one_that_was_restored_alone() {
    let (_source, [snapshot, _]) = snapshots().await;
    let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
    cluster.members[0].initial_cluster = format!("m0={}", cluster.members[0].peer_url());
    restore(&cluster, 0, Restorer::Revd, &snapshot);
    cluster.start_member(0);
    assert_eq!(read(cluster.server(0)).await.as_deref(), Some("one"));
    cluster.start_member(1);
    assert_fails(&mut cluster, 1, "this member started empty, but the peer").await;
}

#[tokio::test]
async fn empty_members_never_replace_the_data_of_revd_restore() {
    empty_members_never_replace_restored_data(Restorer::Revd).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn empty_members_never_replace_the_data_of_etcdutl() {
    empty_members_never_replace_restored_data(Restorer::Etcdutl).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_member_with_another_snapshot_or_restore_command_stops() {
    let (_source, [one, two]) = snapshots().await;
    for (restorer, snapshot) in [(Restorer::Revd, &two), (Restorer::Etcdutl, &one)] {
        let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
        restore(&cluster, 0, Restorer::Revd, &one);
        (1..3).for_each(|n| restore(&cluster, n, restorer, snapshot));
        (0..3).for_each(|n| cluster.start_member(n));
        assert_fails(&mut cluster, 0, "restore the same snapshot with the same command").await;
        assert!(read(cluster.server(1)).await.is_some());
        assert_eq!(value_of_first(&mut cluster).await.as_deref(), Some("one"));
    }
}

#[tokio::test]
async fn a_member_that_misses_a_second_restore_of_the_same_snapshot_stays_out() {
    let (_source, [snapshot, _]) = snapshots().await;
    let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
    (0..3).for_each(|n| restore(&cluster, n, Restorer::Revd, &snapshot));
    (0..3).for_each(|n| cluster.start_member(n));
    // The forgotten member has met both peers, and has the longest log.
    for n in [1, 2, 1, 2] {
        write(cluster.server(n), "undone").await;
    }
    let peers = [cluster.id(1).await, cluster.id(2).await];
    for peer in peers {
        let line = format!(r#"with remote peer","remote-peer-id":"{peer:x}","stream-reader"#);
        cluster.server(0).logs(&line).await;
    }
    assert_eq!(read(cluster.server(0)).await.as_deref(), Some("undone"));
    // Stop cleanly: without a leader, a killed member may lack its last write.
    cluster.members[0].server.take().unwrap().terminate();
    (1..3).for_each(|n| cluster.kill(n));
    for n in 1..3 {
        std::fs::remove_dir_all(cluster.members[n].dir.join("data/member")).unwrap();
        restore(&cluster, n, Restorer::Revd, &snapshot);
    }
    (1..3).for_each(|n| cluster.start_member(n));
    assert_eq!(read(cluster.server(1)).await.as_deref(), Some("one"));
    cluster.start_member(0);
    cluster.server(0).logs("imported without that of the other").await;
    write(cluster.server(1), "new").await;
    assert_eq!(cluster.status(0).await.leader, 0);
    assert_eq!(value_of_first(&mut cluster).await.as_deref(), Some("undone"));
}

#[requires(last_release)]
#[tokio::test]
async fn a_restored_member_does_not_rejoin_its_running_cluster() {
    let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
    // Members of release 0.1.1 record no origin.
    (0..3).for_each(|n| start_program(&mut cluster, n, release_0_1_1()));
    write(cluster.server(0), "first").await;
    (0..3).for_each(|n| cluster.kill(n));
    (0..3).for_each(|n| cluster.start_member(n));
    let dir = cluster.members[0].dir.clone();
    save(cluster.server(0), "saved", &dir.join("snapshot")).await;
    write(cluster.server(1), "later").await;
    cluster.kill(0);
    std::fs::remove_dir_all(dir.join("data")).unwrap();
    restore(&cluster, 0, Restorer::Revd, &dir.join("snapshot"));
    cluster.start_member(0);
    assert_fails(&mut cluster, 0, "its previous cluster is still running").await;
}

async fn etcd_peers_are_reported(release: Release) {
    const REMEDY: &str = "Either stop all etcd members and start revd on their data directories, \
                        or start a separate revd cluster with --follow";
    let mut cluster = Cluster::configure(3, "http", &TIMEOUTS);
    (0..3).for_each(|n| start_program(&mut cluster, n, release.program("etcd")));
    write(cluster.server(0), "v").await;
    cluster.kill(0);
    cluster.start_member(0);
    assert!(cluster.server(0).logs(REMEDY).await.contains(r#""level":"error""#));
    cluster.kill(0);

    let data = cluster.members[0].data_dir.clone();
    std::fs::rename(&data, data.with_file_name("converted")).unwrap();
    for state in ["--initial-cluster-state=new", "--initial-cluster-state=existing"] {
        cluster.start_member_with(0, &[state]);
        assert_fails(&mut cluster, 0, REMEDY).await;
        assert!(!data.join("member").exists(), "etcd can still use the directory");
    }

    // The others start on a wrong, empty directory.
    cluster.members.iter_mut().for_each(|member| member.server = None);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(data.with_file_name("converted"), &data).unwrap();
    for n in 1..3 {
        std::fs::remove_dir_all(cluster.members[n].data_dir.clone()).unwrap();
        cluster.start_member(n);
    }
    write(cluster.server(1), "written to the empty cluster").await;
    cluster.start_member(0);
    assert_fails(&mut cluster, 0, "this member started with etcd's data").await;
}

#[requires(etcd)]
#[tokio::test]
async fn a_member_with_debians_etcd_as_peers_logs_the_remedy() {
    etcd_peers_are_reported(Release::Debian).await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_member_with_the_newest_etcd_as_peers_logs_the_remedy() {
    etcd_peers_are_reported(Release::Newest).await;
}
