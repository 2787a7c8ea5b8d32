//! Tests how revd behaves when an operator follows an etcd runbook that deletes or replaces
//! `DATA-DIR/member`, or copies the database file in it.

use std::fs;

use revd_requires::requires;

use super::member::{Member, REVD, Restorer, read, save, write};
use crate::support::cluster::{Cluster, get, put_with_retry};
use crate::support::etcds::{Release, release_0_1_1};

#[requires(newest_etcd)]
#[tokio::test]
async fn every_restore_that_replaces_member_takes_effect() {
    let member = Member::new(None);
    let mut server = member.start(REVD);
    let restorers = [Restorer::Etcdutl, Restorer::Etcdutl, Restorer::Revd, Restorer::Etcdutl];
    for (round, restorer) in restorers.into_iter().enumerate() {
        let (value, snapshot) = (round.to_string(), member.path(&format!("{round}.db")));
        save(&mut server, &value, &snapshot).await;
        write(&mut server, "after the snapshot").await;
        server.kill();
        member.replace(restorer, &snapshot);
        server = member.start(REVD);
        assert_eq!(read(&mut server).await, Some(value), "{restorer:?}");
        // A backup job that copies the database must fail, not get the restored state forever.
        assert!(fs::copy(member.path("data/member/snap/db"), member.path("copy")).is_err());
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_whose_directory_was_deleted_joins_again() {
    let mut cluster = Cluster::start(2);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let id = cluster.id(1).await;
    cluster.remove_with_retry(0, id).await;
    cluster.kill(1);
    fs::remove_dir_all(cluster.members[1].dir.join("data/member")).unwrap();
    let (n, new_id) = cluster.add(0, true).await.unwrap();
    cluster.members[n].data_dir = cluster.members[1].data_dir.clone();
    cluster.start_member(n);
    assert_eq!(get(&mut cluster.kv(n).await, "k", true).await.as_deref(), Some("v"));
    assert_eq!(cluster.id(n).await, new_id);
}

#[tokio::test]
async fn deleting_member_but_not_the_wal_dir_is_an_error() {
    let member = Member::new(Some("fast"));
    member.run(REVD, None, "v").await;
    fs::rename(member.path("data/member"), member.path("old")).unwrap();
    assert!(member.failure(REVD).await.contains("removed or replaced, remove them too"));
    fs::remove_dir_all(member.path("data/member")).unwrap();
    fs::rename(member.path("old"), member.path("data/member")).unwrap();
    member.run(REVD, Some("v"), "w").await;
    for name in ["data/member", "fast"] {
        fs::remove_dir_all(member.path(name)).unwrap();
    }
    member.run(REVD, None, "x").await;
}

#[tokio::test]
async fn member_may_be_a_volume_that_outlives_the_data_directory() {
    let member = Member::new(None);
    fs::create_dir_all(member.path("volume/lost+found")).unwrap();
    for found in [None, Some("v")] {
        fs::create_dir(member.path("data")).unwrap();
        std::os::unix::fs::symlink("../volume", member.path("data/member")).unwrap();
        member.run(REVD, found, "v").await;
        fs::remove_dir_all(member.path("data")).unwrap();
    }
}

async fn only_a_revert_lets_etcd_start_again(release: Release, wal_dir: Option<&str>) {
    let (member, etcd) = (Member::new(wal_dir), release.program("etcd"));
    member.run(&etcd, None, "etcd").await;
    member.run(REVD, Some("etcd"), "revd").await;
    assert!(member.failure(&etcd).await.contains("member/snap"));
    member.failure(release_0_1_1()).await;
    member.run(REVD, Some("revd"), "dropped").await;

    let output = member.revert();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("to revd are discarded"), "{output:?}");
    assert!(member.path("data/member/revd-before-revert/tree").exists());
    member.run(&etcd, Some("etcd"), "etcd again").await;
    member.run(REVD, Some("etcd again"), "revd again").await;
}

#[requires(etcd, last_release)]
#[tokio::test]
async fn only_a_revert_lets_debians_etcd_start_again() {
    for wal_dir in [None, Some("data/wal")] {
        only_a_revert_lets_etcd_start_again(Release::Debian, wal_dir).await;
    }
}

#[requires(newest_etcd, last_release)]
#[tokio::test]
async fn only_a_revert_lets_the_newest_etcd_start_again() {
    for wal_dir in [Some("data/member/wal"), Some("fast")] {
        only_a_revert_lets_etcd_start_again(Release::Newest, wal_dir).await;
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn the_files_of_a_running_etcd_do_not_move() {
    let member = Member::new(None);
    let mut etcd = member.start(Release::Newest.program("etcd"));
    write(&mut etcd, "v").await;
    let (status, log) = crate::support::Server::start(&member.path("")).ended().await;
    assert!(!status.success() && log.contains("is in use by etcd"), "{log}");
    assert!(member.path("data/member/snap/db").exists());
}
