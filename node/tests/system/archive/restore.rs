//! `revd restore URL`, and the mistakes that an operator can make with it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use revd_archive::Time;
use revd_requires::requires;

use super::*;
use crate::support;
use crate::support::etcds::Minor;
use crate::support::users::{PASSWORD, add_users};

/// Attaches the key `leased` to a new lease, and returns its ID.
fn grant(cluster: &Cluster) -> String {
    let id = revctl(cluster, "lease grant 600").unwrap().split(' ').nth(1).unwrap().to_owned();
    revctl(cluster, &format!("put leased v --lease={id}")).unwrap();
    id
}

/// A time whose state has all earlier changes, and no later one.
async fn time_between_changes() -> Time {
    let now = Time::from(SystemTime::now());
    let time = Time::from_unix_ms(now.unix_ms() + revd_replica::journal::MARK_INTERVAL_MS);
    while Time::from(SystemTime::now()) <= time {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    time
}

#[tokio::test]
async fn three_members_return_to_a_time_before_a_compaction_and_a_leader_kill() {
    let store = Store::new();
    let mut cluster = store.cluster(3, &["--bcrypt-cost=4"]).await;
    let first = set(&mut cluster, "first").await;
    let lease = grant(&cluster);
    revctl(&cluster, "user add early:pw").unwrap();
    let wanted = set(&mut cluster, "wanted").await;
    for n in 0..3 {
        // The member that archives a change records when it has applied it.
        assert_eq!(value(&mut cluster, n).await, "wanted");
    }
    let time = time_between_changes().await;
    revctl(&cluster, "user delete early").unwrap();
    revctl(&cluster, &format!("lease revoke {lease}")).unwrap();
    let mistake = set(&mut cluster, "mistake").await;
    revctl(&cluster, &format!("compaction --physical {mistake}")).unwrap();
    let leader = cluster.leader().await;
    cluster.kill(leader);
    set(&mut cluster, "last").await;
    add_users(cluster.connect((leader + 1) % 3).await, "late", "k").await.unwrap();
    destroy(&mut cluster);

    let mut single = store.restored(&format!("--at {first}"));
    assert_eq!(value(&mut single, 0).await, "first");
    let single = store.restored("--at latest");
    assert_has(&revctl(&single, &format!("--user=late:{PASSWORD} get k")).unwrap(), "last");
    assert_has(&revctl(&single, "get k").unwrap_err(), "user name is empty");

    let printed = store.restore(&cluster, 0, &format!("--at {time}")).unwrap();
    assert_has(&printed, &format!("Restored revision {wanted} ({time}) of timeline "));
    assert_has(&printed, "starts far above revision ");
    let flags = printed.lines().last().unwrap();
    assert_has(&store.restore(&cluster, 1, flags).unwrap(), flags);
    (0..2).for_each(|n| cluster.start_member(n));
    assert_eq!(value(&mut cluster, 0).await, "wanted");
    archived(&mut cluster).await;
    let restored = revision(&mut cluster, 0).await;
    assert!(restored > RESTORED_REVISION_MIN);
    let lower = store.restore(&cluster, 2, &format!("{flags} --bump-revision 100"));
    assert_has(&lower.unwrap_err(), "clients have seen revision");
    store.restore(&cluster, 2, flags).unwrap();
    cluster.start_member(2);
    assert_eq!(value(&mut cluster, 2).await, "wanted");
    assert_eq!(revision(&mut cluster, 2).await, restored);
    assert_eq!(revctl(&cluster, "user list").unwrap(), "early\n");
    let ttl = revctl(&cluster, &format!("lease timetolive --keys {lease}")).unwrap();
    assert!(ttl.contains("TTL(600s)") && ttl.contains("[leased]"), "{ttl}");
    assert_has(&revctl(&cluster, &format!("get k --rev={mistake}")).unwrap_err(), "compacted");
}

#[tokio::test]
async fn an_encrypted_archive_needs_its_key_and_a_failed_restore_can_be_repeated() {
    let (store, secret) = (Store::new(), "Zq8xW3vK9mPj");
    fs::write(store.path("right"), "1".repeat(64)).unwrap();
    fs::write(store.path("wrong"), "2".repeat(64)).unwrap();
    let key = format!("--archive-key-file={}", store.path("right").display());
    let mut cluster = Cluster::start_with(1, &[&store.flag(), &key]);
    // The shutdown must complete the first base, and archive the change.
    set(&mut cluster, secret).await;
    destroy(&mut cluster);
    for file in files(&store.path("archive")) {
        assert!(!String::from_utf8_lossy(&fs::read(file).unwrap()).contains(secret));
    }
    cluster.flags = vec![format!("--wal-dir={}", store.path("wal").display())];
    for line in ["--at latest", "--at latest --archive-key-file wrong"] {
        assert_has(&store.restore(&cluster, 0, line).unwrap_err(), "cannot read the archive file");
    }
    assert!(!files(&data(&cluster, 0)).iter().any(|file| file.ends_with("tree.import")));
    cluster.start_member(0);
    assert_has(&cluster.server(0).ended().await.1, "Run `revd restore` again");
    let line = "--at latest --archive-key-file right";
    store.restore(&cluster, 0, line).unwrap();
    assert_has(&store.restore(&cluster, 0, line).unwrap_err(), "has a member already");
    cluster.start_member(0);
    assert_eq!(value(&mut cluster, 0).await, secret);
    run(store.command("--at latest").env("ETCD_ARCHIVE_KEY_FILE", "right")).unwrap();
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn two_clusters_with_the_same_id_do_not_mix() {
    let (store, mut clusters) = (Store::new(), Vec::new());
    let url = format!("http://127.0.0.1:{}", crate::support::free_port());
    let flags = ["--initial-advertise-peer-urls", &url, "--initial-cluster", &format!("m0={url}")];
    for name in ["one", "two"] {
        let mut cluster = store.cluster(1, &flags).await;
        clusters.push((name, cluster.status(0).await.header.unwrap().cluster_id, cluster));
    }
    assert_eq!(clusters[0].1, clusters[1].1);
    for (name, _, mut cluster) in clusters {
        let line = cluster.server(0).logs("started a timeline").await;
        let line: serde_json::Value = serde_json::from_str(&line).unwrap();
        let timeline = line["timeline"].as_str().unwrap();
        set(&mut cluster, name).await;
        destroy(&mut cluster);
        assert_has(&run(&mut store.command("--at 2")).unwrap_err(), timeline);
        let mut restored = store.restored(&format!("--at 2 --timeline {timeline}"));
        assert_eq!(value(&mut restored, 0).await, name);
    }
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn etcd_restores_a_snapshot_of_an_archived_state() {
    let store = Store::new();
    let mut cluster = store.cluster(1, &[]).await;
    let lease = grant(&cluster);
    revctl(&cluster, "role add reader").unwrap();
    let wanted = set(&mut cluster, "wanted").await;
    set(&mut cluster, "mistake").await;
    destroy(&mut cluster);
    run(&mut store.command(&format!("--at {wanted} --to-snapshot a.db"))).unwrap();
    assert_has(&run(&mut store.command("--at 1 --to-snapshot a.db")).unwrap_err(), "it exists");
    assert_eq!(store.path("a.db").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(store.0.path().read_dir().unwrap().count(), 2);
    for minor in [Minor(4), Minor(7)] {
        let (mut restore, member) = (support::command(minor.etcdutl()), &cluster.members[0]);
        restore.args(["snapshot", "restore"]).arg(store.path("a.db")).args(member.identity_flags());
        run(restore.arg("--data-dir").arg(data(&cluster, 0))).unwrap();
        cluster.members[0].start(support::command(minor.etcd()), &[]).unwrap();
        assert_eq!(value(&mut cluster, 0).await, "wanted");
        assert!(set(&mut cluster, "next").await > RESTORED_REVISION_MIN);
        assert_has(
            &revctl(&cluster, &format!("lease timetolive --keys {lease}")).unwrap(),
            "leased",
        );
        assert_eq!(revctl(&cluster, "role list").unwrap(), "reader\n");
        destroy(&mut cluster);
    }
}

#[tokio::test]
async fn a_mistaken_restore_says_what_to_do_and_creates_nothing() {
    let store = Store::new();
    assert_has(&run(&mut store.command("--at 1")).unwrap_err(), "there is no archive at");
    let mut cluster = store.cluster(1, &[]).await;
    set(&mut cluster, "v").await;
    destroy(&mut cluster);
    for (line, expected) in [
        ("", "spans:\n  revision 1 ("),
        ("--at", "--at requires a value"),
        ("--at 10m", "neither a revision nor an unambiguous time"),
        ("--at 10m ago", "in quotes"),
        ("--at -1h", "the nearest restorable point is revision 1 "),
        ("--at 3", "the nearest restorable point is revision 2 "),
        ("--at 1 --timeline other", "has no timeline"),
        ("--at 1 --bump-revision 1 --mark-compacted", "use more than 1"),
        ("--at 1 --bump-revision 18446744073709551615", "at most 2^55"),
        ("--at 1 --skip-hash-check", "only to snapshots"),
        ("--at 1 --archive-key-file missing", "cannot use the archive key file"),
        ("--at 1 --to-snapshot missing/a.db", "cannot write missing/a.db"),
    ] {
        assert_has(&run(&mut store.command(line)).unwrap_err(), expected);
    }
    for (source, expected) in [("archive", "an archive as file:///"), ("a.db", "needs an archive")]
    {
        let error = run(revd().current_dir(&store.0).args(["restore", source, "--at=1"]));
        assert_has(&error.unwrap_err(), expected);
    }
    fs::write(files(&store.path("archive")).last().unwrap(), "truncated").unwrap();
    let error = run(&mut store.command("--at 2 --to-snapshot a.db")).unwrap_err();
    assert!(error.contains("corrupt") && error.contains("point is revision 1 "), "{error}");
    assert_eq!(store.0.path().read_dir().unwrap().count(), 1);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_copy_of_a_quiet_cluster_writes_a_timeline_of_its_own() {
    let store = Store::new();
    let mut original = store.cluster(1, &[]).await;
    set(&mut original, "original").await;
    original.members[0].server.take().unwrap().terminate();
    let timeline =
        store.path("archive").read_dir().unwrap().map(|it| it.unwrap().file_name()).max().unwrap();

    let mut copy = Cluster::configure(1, "http", &[&store.flag()]);
    run(Command::new("cp").arg("-a").args([data(&original, 0), data(&copy, 0)])).unwrap();
    copy.start_member(0);
    set(&mut copy, "copy").await;
    archived(&mut copy).await;
    let mut restored = store.restored(&format!("--at latest --timeline {}", timeline.display()));
    assert_eq!(value(&mut restored, 0).await, "original");
}
