//! Tests the upgrade of data directories that earlier releases wrote in the flat layout, which has
//! revd's files directly in the data directory instead of in `member/revd`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};

use revd_disk::{Disk, Error, Kind, Operation, Real};
use revd_replica::Lost;
use revd_replica::peer_recovery;
use revd_requires::requires;
use revd_sim::disk::HookedDisk;

use super::member::{Member, REVD, Restorer, read, save, succeeds};
use crate::support::cluster::{Cluster, get, put_with_retry};
use crate::support::etcds::{Release, release_0_1_1};

/// Fault injection: a real disk that fails the first call after each change to the file names under
/// `root`. Calls on open files and `absolute` never fail.
fn interrupting_disk(root: PathBuf) -> HookedDisk {
    let seen = Mutex::new(BTreeSet::new());
    HookedDisk::before(Real::new(), move |call| {
        if call.is_on_file() || call.operation == Operation::Absolute {
            return Ok(());
        }
        let mut names = vec![root.clone()];
        for next in 0.. {
            let Some(dir) = names.get(next).cloned() else { break };
            names.extend(Real::new().list(&dir).into_iter().flatten().map(|name| dir.join(name)));
        }
        names.retain(|name| !name.ends_with(".touch"));
        let is_done = root.join("data/member/revd").exists();
        if seen.lock().unwrap().insert(names) || is_done {
            return Err(Error::new(Operation::Write, &root, Kind::Crashed));
        }
        Ok(())
    })
}

/// Upgrades one step at a time. After each step, etcd and release 0.1.1 must fail or serve
/// `value`. Returns the number of steps.
async fn upgrade_in_steps(member: &Member, wal_dir: Option<&str>, value: &str) -> usize {
    let disk = Arc::new(interrupting_disk(member.path("")));
    let mut config = revd_server::Config::new("m0", member.path("data"));
    config.wal_dir = wal_dir.map(|dir| member.path(dir));
    let (mut steps, mut is_etcd_stopped) = (0, false);
    while !member.path("data/member/revd").exists() {
        let error =
            revd_server::Server::start_on(disk.clone(), config.clone()).await.err().unwrap();
        steps += 1;
        assert!(steps < 100, "{error}");
        member.fails_or_serves(&release_0_1_1(), value).await;
        // etcd can still start on the flat layout. The upgrade's first change prevents that.
        is_etcd_stopped |= member.path("data/proxy").exists();
        for release in [Release::Debian, Release::Newest].into_iter().filter(|_| is_etcd_stopped) {
            member.failure(release.program("etcd")).await;
        }
    }
    assert!(is_etcd_stopped);
    member.run(REVD, Some(value), "upgraded").await;
    steps
}

async fn release_0_1_1_upgrades_in_steps(is_imported: bool, wal_dir: Option<&str>) {
    let member = Member::new(wal_dir);
    if is_imported {
        member.run(Release::Newest.program("etcd"), None, "stale").await;
    }
    member.run(release_0_1_1(), is_imported.then_some("stale"), "current").await;
    let steps = upgrade_in_steps(&member, wal_dir, "current").await;
    println!("imported: {is_imported}, --wal-dir {wal_dir:?}: {steps} steps");
    assert!(steps > 10);
    assert_eq!(member.revert().status.success(), is_imported);
    if is_imported {
        member.run(Release::Newest.program("etcd"), Some("stale"), "etcd").await;
    }
}

#[requires(etcd, newest_etcd, last_release)]
#[tokio::test]
async fn no_other_program_serves_stale_data_at_any_step_of_an_upgrade() {
    let cases = [
        (true, Some("fast")),
        (true, None),
        (true, Some("data/log")),
        (false, None),
        (false, Some("fast")),
        (false, Some("data/wal")),
        (false, Some("data/member/wal")),
    ];
    let count = cases.len().div_ceil(revd_sim::sample(7) as usize);
    for (is_imported, wal_dir) in cases.into_iter().take(count) {
        release_0_1_1_upgrades_in_steps(is_imported, wal_dir).await;
    }
}

#[requires(last_release)]
#[tokio::test]
async fn members_of_release_0_1_1_open_with_any_wal_dir() {
    for wal_dir in [None, Some("fast"), Some("data"), Some("data/wal"), Some("data/member/wal")] {
        let member = Member::new(wal_dir);
        member.run(release_0_1_1(), None, "old").await;
        member.run(REVD, Some("old"), "new").await;
        assert!(!member.path("data/tree").exists() && !member.path("data/wal").exists());
        member.failure(release_0_1_1()).await;
        member.run(REVD, Some("new"), "newer").await;
    }
}

#[requires(last_release)]
#[tokio::test]
async fn a_recovery_from_peers_that_release_0_1_1_started_completes() {
    let mut cluster = Cluster::configure(3, "http", &[]);
    (0..3).for_each(|n| cluster.start_program(n, release_0_1_1()));
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    (0..3).for_each(|n| cluster.kill(n));
    let data = cluster.members[0].data_dir.clone();
    peer_recovery::begin(&Real::new(), &data, Lost::Tree).unwrap();
    std::fs::write(data.with_file_name("server.log"), "").unwrap();
    cluster.start_program(0, release_0_1_1());
    cluster.server(0).logs("now serving peer/client/metrics").await;
    cluster.kill(0);
    assert!(data.join("refill").exists() && data.join("damaged/tree").exists());

    (0..3).for_each(|n| cluster.start_member(n));
    assert_eq!(get(&mut cluster.kv(0).await, "k", false).await.as_deref(), Some("v"));
    assert!(data.join("member/revd/damaged/tree").exists());
}

#[requires(newest_etcd, last_release)]
#[tokio::test]
async fn a_restore_or_a_run_of_etcd_in_the_flat_layout_is_not_ignored() {
    let member = Member::new(None);
    let [first, second] = ["first.db", "second.db"].map(|name| member.path(name));
    save(&mut member.start(release_0_1_1()), "first", &first).await;
    std::fs::remove_dir_all(member.path("data")).unwrap();
    member.replace(Restorer::Etcdutl, &first);
    save(&mut member.start(release_0_1_1()), "second", &second).await;
    member.run(release_0_1_1(), Some("second"), "third").await;
    let untouched = Member::new(None);
    succeeds(Command::new("cp").arg("-a").args([member.path("data"), untouched.path("data")]));
    assert_eq!(read(&mut untouched.start(REVD)).await.as_deref(), Some("third"));

    member.replace(Restorer::Etcdutl, &second);
    assert!(member.failure(REVD).await.contains("a snapshot seems to have been restored"));
    // Apply the remedy that the error names.
    for name in ["vote", "tree", "wal", "from-etcd"] {
        std::fs::rename(member.path("data").join(name), member.path(name)).unwrap();
    }
    member.run(REVD, Some("second"), "fourth").await;

    let (member, etcd) = (Member::new(None), Release::Newest.program("etcd"));
    member.run(&etcd, None, "etcd").await;
    member.run(release_0_1_1(), Some("etcd"), "revd").await;
    member.run(&etcd, Some("etcd"), "etcd again").await;
    assert!(member.failure(REVD).await.contains("etcd has written to"));
}
