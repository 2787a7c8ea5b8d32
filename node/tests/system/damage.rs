//! A member whose database is damaged: what it serves, what it reports, and the cure.

use std::fs;
use std::os::unix::fs::FileExt;

use revd_api::etcdserverpb as pb;

use crate::advice::{command_in, grown_to, refusal, shell};
use crate::support::cluster::{Cluster, eventually, get, put_with_retry};
use crate::support::http::{Client, Request};

/// Larger values are not in a leaf.
const LARGE: usize = 70_000;

fn value(key: &str, len: usize) -> String {
    format!("<{key}>{}", ".".repeat(len))
}

/// A stopped member with the keys `k0` to `k9`, in whose file `bytes` of the value of `k3` differ.
async fn damaged(len: usize, bytes: usize) -> Cluster {
    damage(filled(len).await, bytes)
}

async fn filled(len: usize) -> Cluster {
    let mut cluster = Cluster::configure(1, "http", &["--strict-reconfig-check=false"]);
    // The WAL would make up for damage in the last checkpoint.
    for keys in [0..8, 8..9, 9..10] {
        cluster.start_member(0);
        for key in keys.map(|n| format!("k{n}")) {
            put_with_retry(&mut cluster.kv(0).await, &key, &value(&key, len)).await;
        }
        cluster.members[0].server.take().unwrap().terminate();
    }
    cluster
}

fn damage(cluster: Cluster, bytes: usize) -> Cluster {
    let path = cluster.members[0].data_dir.join("member/revd/tree");
    let (file, writer) =
        (fs::read(&path).unwrap(), fs::File::options().write(true).open(path).unwrap());
    for at in 0..file.len() {
        if file[at] == b'<' && file[at..].starts_with(b"<k3>") {
            writer.write_all_at(&vec![b'x'; bytes], at as u64 + 10).unwrap();
        }
    }
    cluster
}

async fn page(cluster: &Cluster, path: &str) -> (u16, String) {
    let request = Request { method: "GET".into(), body: None, ..Request::post(path, "") };
    let (head, body) = Client::new(&cluster.members[0].client_url()).send(&request).await.unwrap();
    (head.status, String::from_utf8(body).unwrap())
}

async fn shows(cluster: &Cluster, path: &str, status: u16, text: &str) {
    eventually(async || match page(cluster, path).await {
        (found, body) if found == status && body.contains(text) => Ok(()),
        other => Err(format!("{path}: {other:?}")),
    })
    .await;
}

fn revctl(cluster: &Cluster, arguments: &str) -> String {
    let member = &cluster.members[0];
    shell(&member.dir, &format!("revctl --endpoints {} {arguments}", member.client_url()))
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_wrong_byte_in_a_leaf_is_repaired_and_counted() {
    let mut cluster = damaged(9_000, 1).await;
    for count in [1, 0] {
        cluster.start_member(0);
        assert_eq!(get(&mut cluster.kv(0).await, "k3", false).await, Some(value("k3", 9_000)));
        shows(&cluster, "/metrics", 200, &format!("\nrevd_damaged_pages_total {count}")).await;
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_damaged_value_is_reported_until_the_remedy_has_removed_it() {
    let mut cluster = damaged(LARGE, 1).await;
    cluster.start_member_with(0, &["--strict-reconfig-check=true"]);
    assert_eq!(get(&mut cluster.kv(0).await, "k4", false).await, Some(value("k4", LARGE)));
    assert!(revctl(&cluster, "snapshot save db 2>&1 || true").contains("checksum mismatch"));
    shows(&cluster, "/readyz/data_corruption", 503, "reads of 1 key;").await;
    shows(&cluster, "/readyz?verbose", 200, "[-]data_corruption failed").await;
    shows(&cluster, "/health", 200, "reads of 1 key;").await;
    shows(&cluster, "/livez", 200, "ok").await;
    shows(&cluster, "/metrics", 200, "\nrevd_data_damaged 1").await;
    let report = revctl(&cluster, "doctor || echo exit $?");
    assert!(["\"k3\"", "overwrite", "exit 12"].iter().all(|it| report.contains(it)), "{report}");
    let read = cluster
        .kv(0)
        .await
        .range(pb::RangeRequest { key: "k3".into(), ..Default::default() })
        .await;
    assert_eq!(read.unwrap_err().code(), tonic::Code::DataLoss);
    assert_eq!(cluster.add(0, false).await.unwrap_err().message(), "etcdserver: unhealthy cluster");
    assert!(revctl(&cluster, "put k3 --ignore-value 2>&1 || true").contains("checksum mismatch"));

    revctl(&cluster, "compact --physical 11");
    revctl(&cluster, "put k3 new");
    shows(&cluster, "/health", 200, "disk; compact the history").await;
    revctl(&cluster, "compact --physical 12");
    shows(&cluster, "/metrics", 200, "\nrevd_data_damaged 0").await;
    assert_eq!(cluster.status(0).await.errors, [""; 0]);
    revctl(&cluster, "snapshot save db");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_damaged_leaf_costs_only_its_own_revisions() {
    let mut cluster = damaged(7_500, 512).await;
    let advice = refusal(&mut cluster, 0, "salvage").await;
    let salvage = command_in(&advice).replace("DATA-DIR NEW-DIR", "data new");
    let dir = cluster.members[0].dir.clone();
    let report = shell(&dir, &format!("cp -a data before; {salvage}; diff -r data before"));
    assert!(
        report.contains("revisions 4 to 5.") && report.contains("8 keys at revision 11"),
        "{report}"
    );
    assert!(shell(&dir, &format!("! {salvage} 2>&1")).contains("is not empty"));
    cluster.members[0].data_dir = dir.join("new");
    cluster.start_member(0);
    for (n, key) in (0..10).map(|n| (n, format!("k{n}"))) {
        let expected = (n / 2 != 1).then(|| value(&key, 7_500));
        assert_eq!(get(&mut cluster.kv(0).await, &key, false).await, expected);
    }
    // A new member must get the salvaged state, and not the log that has led to the original one.
    let (n, _) = cluster.add_with_retry(0).await;
    cluster.start_member(n);
    put_with_retry(&mut cluster.kv(n).await, "later", "v").await;
    assert_eq!(get(&mut cluster.kv(n).await, "k3", false).await, None);
    cluster.kill(0);
    assert!(shell(&dir, "! revctl salvage new other 2>&1").contains("the member has peers"));
    let report = shell(&dir, "revctl salvage new other --force-new-cluster");
    assert!(report.contains("Nothing is lost.\nSalvaged 9 keys"), "{report}");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_running_member_drops_a_damaged_leaf_once_its_keys_are_replaced() {
    let mut cluster = filled(7_500).await;
    cluster.start_member(0);
    put_with_retry(&mut cluster.kv(0).await, "k2", "new").await;
    let mut cluster = damage(cluster, 512);
    // Unlike a read, a sweep does not trust the page cache.
    revctl(&cluster, "compact 12");
    revctl(&cluster, "defrag --command-timeout 1s 2>&1 || true");
    shows(&cluster, "/health", 200, "reads of 1 key;").await;
    revctl(&cluster, "del k3");
    revctl(&cluster, "compact 13");
    shows(&cluster, "/metrics", 200, "\nrevd_data_damaged 0").await;
    cluster.members[0].server.take().unwrap().terminate();
    cluster.start_member(0);
    for (key, expected) in
        [("k2", Some("new".into())), ("k3", None), ("k4", Some(value("k4", 7_500)))]
    {
        assert_eq!(get(&mut cluster.kv(0).await, key, false).await, expected);
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_that_cannot_start_keeps_its_files_until_the_others_have_a_quorum() {
    let mut cluster = damage(grown_to(3, filled(7_500).await).await, 512);
    cluster.kill(2);
    cluster.start_member(0);
    cluster.server(0).logs("waiting to recover until a quorum").await;
    assert!(!cluster.members[0].data_dir.join("member/revd/damaged").exists());
    cluster.start_member(2);
    assert_eq!(get(&mut cluster.kv(0).await, "k3", false).await, Some(value("k3", 7_500)));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_advice_for_one_damaged_member_of_two_loses_nothing() {
    let mut cluster = damage(grown_to(2, filled(7_500).await).await, 512);
    refusal(&mut cluster, 0, "restart it with --force-new-cluster").await;
    cluster.start_member_with(1, &["--force-new-cluster"]);
    let (n, _) = cluster.add_with_retry(1).await;
    cluster.start_member(n);
    assert_eq!(get(&mut cluster.kv(n).await, "k3", false).await, Some(value("k3", 7_500)));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_restarted_member_finds_its_known_damage_without_a_read() {
    let mut cluster = damaged(LARGE, 8).await;
    cluster.start_member(0);
    let range = pb::RangeRequest { key: "k3".into(), ..Default::default() };
    cluster.kv(0).await.range(range).await.unwrap_err();
    shows(&cluster, "/readyz/data_corruption", 503, "damaged data").await;
    cluster.start_member(0);
    cluster.connect(0).await;
    shows(&cluster, "/readyz/data_corruption", 503, "damaged data").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_that_cannot_apply_an_entry_recovers_once_a_lost_peer_is_replaced() {
    let mut cluster = damage(grown_to(3, filled(LARGE).await).await, 8);
    let lost = cluster.id(2).await;
    cluster.kill(2);
    cluster.start_member(0);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    if cluster.leader().await == 0 {
        let intact = cluster.id(1).await;
        revctl(&cluster, &format!("move-leader {intact:x}"));
    }
    let (peer, txn) = (&cluster.members[1], r#"value("k3") = "x"\n\nput a b\n\nput a c\n\n"#);
    shell(&peer.dir, &format!("printf '{txn}' | revctl --endpoints {} txn", peer.client_url()));
    shows(&cluster, "/readyz/data_corruption", 503, "damaged data").await;
    cluster.remove_with_retry(1, lost).await;
    let (n, _) = cluster.add_with_retry(1).await;
    cluster.start_member(n);
    cluster.server(0).logs("this member is recovering from its peers").await;
    assert_eq!(get(&mut cluster.kv(0).await, "k3", false).await, Some(value("k3", LARGE)));
}

/// Kills a member once it has recorded its last write as committed, and flips a bit in that write.
async fn damage_last_write(cluster: &mut Cluster) {
    put_with_retry(&mut cluster.kv(0).await, "k3", &value("k3", 100)).await;
    cluster.wait_for_commit_file(0).await;
    cluster.kill(0);
    let path = cluster.members[0].data_dir.join("member/revd/wal/0000000000000001.wal");
    let at = fs::read(&path).unwrap().windows(4).position(|it| it == b"<k3>").unwrap();
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"/", at as u64 + 10).unwrap();
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_single_member_tells_a_damaged_last_write_from_a_torn_one() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.members[0].dir.clone();
    put_with_retry(&mut cluster.kv(0).await, "k0", "v").await;
    damage_last_write(&mut cluster).await;
    for _ in 0..2 {
        refusal(&mut cluster, 0, "the last write in the WAL is damaged").await;
    }
    let advice = refusal(&mut cluster, 0, "salvage").await;
    let report = shell(&dir, &command_in(&advice).replace("DATA-DIR NEW-DIR", "data new"));
    assert!(report.contains("after revision 2") && report.contains("1 keys"), "{report}");

    // A crash during the write would have left the same WAL, but no record of a commit.
    for (data, change) in [("new", ":"), ("data", "rm data/member/revd/wal/commit")] {
        shell(&dir, change);
        cluster.members[0].data_dir = dir.join(data);
        cluster.start_member(0);
        assert_eq!(get(&mut cluster.kv(0).await, "k0", false).await.as_deref(), Some("v"));
        assert_eq!(get(&mut cluster.kv(0).await, "k3", false).await, None);
    }
}
