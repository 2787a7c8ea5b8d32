//! Fault injection for corruption: members with bit rot in their files, or with state that has
//! diverged from the cluster's. With two healthy peers a member recovers automatically; a single
//! member does not start.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_disk::Real;
use revd_mvcc::store::StoreOptions;
use revd_mvcc::{Put, Store};
use revd_replica::raft_log::vote::VoteFile;
use revd_wal::Part;

use crate::support;
use crate::support::Server;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, eventually, get, put_with_retry};

/// The database's block size, in bytes.
const BLOCK: usize = 4096;

/// Flips a bit in each block of a member's database but the first. Returns the file's path.
fn corrupt_database(dir: &Path) -> PathBuf {
    let path = data(dir).join("tree");
    let mut bytes = fs::read(&path).expect("the file is there");
    bytes.iter_mut().skip(BLOCK + 50).step_by(BLOCK).for_each(|byte| *byte ^= 1);
    fs::write(&path, bytes).expect("the file is ours");
    path
}

/// The directory with a member's files.
fn data(dir: &Path) -> PathBuf {
    dir.join("data/member/revd")
}

/// The segment and offset of the second-to-last batch in a member's WAL.
fn batch(dir: &Path) -> (PathBuf, u64) {
    let (mut segment, mut batches) = (PathBuf::new(), Vec::new());
    let directory = data(dir).join("wal");
    let seen = revd_wal::inspect(&Real::new(), &directory, &mut |part| match part {
        Part::Segment { path, .. } => segment = path,
        Part::Batch { offset, .. } => batches.push((segment.clone(), offset)),
        _ => {}
    });
    seen.expect("the log is sound");
    let [.., (segment, offset), (newest, _)] = &batches[..] else { panic!("two batches") };
    assert_eq!(segment, newest, "a start reads the newest segment");
    (segment.clone(), *offset)
}

/// Flips a bit in that batch. Returns the segment.
fn corrupt_wal(dir: &Path) -> PathBuf {
    let (segment, offset) = batch(dir);
    let mut bytes = fs::read(&segment).expect("the file is there");
    bytes[offset as usize + 20] ^= 1;
    fs::write(&segment, bytes).expect("the file is ours");
    segment
}

/// Starts a cluster with some keys.
async fn cluster_with_keys() -> Cluster {
    let mut cluster = Cluster::start(3);
    let mut kv = cluster.kv(0).await;
    for n in 0..50 {
        put_with_retry(&mut kv, &format!("key {n}"), &"value ".repeat(n)).await;
    }
    cluster
}

/// A member's `HashKV`, once it has applied all writes so far.
async fn hash(cluster: &mut Cluster, n: usize) -> u32 {
    get(&mut cluster.kv(n).await, "key 1", false).await;
    let mut client = MaintenanceClient::new(cluster.connect(n).await);
    let hashed = client.hash_kv(pb::HashKvRequest { revision: 0 }).await;
    hashed.expect("a hash").into_inner().hash
}

/// Waits until the log output of a member has a line with all these words.
async fn logs(cluster: &mut Cluster, n: usize, words: &[&str]) {
    let path = cluster.server(n).log.clone();
    let start = Instant::now();
    loop {
        let log = fs::read_to_string(&path).expect("it has a log");
        if log.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "no line with {words:?} in\n{log}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that a member recovers completely, and that the others do not wait for it.
async fn comes_back(cluster: &mut Cluster, n: usize) {
    let others: Vec<usize> = (0..3).filter(|other| *other != n).collect();
    put_with_retry(&mut cluster.kv(others[0]).await, "meanwhile", "something").await;
    let written = get(&mut cluster.kv(n).await, "meanwhile", false).await;
    assert_eq!(written.as_deref(), Some("something"));
    let expected = hash(cluster, others[0]).await;
    assert_eq!(hash(cluster, n).await, expected);
    let marker = data(&cluster.members[n].dir).join("refill");
    let start = Instant::now();
    while marker.exists() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "the member is still recovering");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The member votes again: it forms a quorum with only one of the others.
    cluster.kill(others[0]);
    put_with_retry(&mut cluster.kv(n).await, "later", "more").await;
}

#[tokio::test]
async fn a_corrupt_database_is_recovered_from_peers() {
    let mut cluster = cluster_with_keys().await;
    cluster.kill(2);
    let dir = cluster.members[2].dir.clone();
    let corrupted = corrupt_database(&dir);
    let as_found = fs::read(&corrupted).expect("the tree");
    cluster.start_member(2);
    logs(&mut cluster, 2, &["the database is corrupt", "revd/tree is corrupt at offset"]).await;
    comes_back(&mut cluster, 2).await;
    let aside = data(&dir).join("damaged").join("tree");
    assert!(fs::read(aside).expect("it is kept") == as_found, "the corrupt file is kept");
}

#[tokio::test]
async fn a_corrupt_wal_is_recovered_from_peers() {
    let mut cluster = cluster_with_keys().await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let dir = cluster.members[leader].dir.clone();
    let corrupted = corrupt_wal(&dir);
    let as_found = fs::read(&corrupted).expect("the segment");
    cluster.start_member(leader);
    logs(&mut cluster, leader, &["the WAL is corrupt", "is damaged at offset"]).await;
    comes_back(&mut cluster, leader).await;
    let aside = data(&dir).join("damaged").join(corrupted.file_name().expect("a name"));
    assert!(fs::read(aside).expect("it is kept") == as_found, "the corrupt file is kept");
}

/// The member cannot read the promotion from its corrupt WAL, so the database must have it.
#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_corrupt_wal_is_recovered_from_a_voter_that_was_just_promoted() {
    let mut cluster = Cluster::start(2);
    let (learner, id) = eventually(async || cluster.add(0, true).await).await;
    cluster.start_member(learner);
    eventually(async || cluster.promote(0, id).await).await;
    // These writes outlast one checkpoint, and keep the member from becoming idle.
    let mut kv = cluster.kv(1).await;
    for n in 0..300 {
        put_with_retry(&mut kv, &format!("key {n}"), "value").await;
    }
    cluster.kill(1);
    corrupt_wal(&cluster.members[1].dir);
    cluster.start_member(1);
    comes_back(&mut cluster, 1).await;
}

/// The length of a value that is too large to be read at startup.
const LONG: usize = 200_000;

/// The offset of the long value in the database file, once a checkpoint has written it.
async fn offset_of_value(dir: &Path, byte: u8) -> usize {
    let start = Instant::now();
    loop {
        let bytes = fs::read(data(dir).join("tree")).expect("the file is there");
        let is_there = |window: &[u8]| window.iter().all(|there| *there == byte);
        if let Some(place) = bytes.windows(LONG).position(is_there) {
            return place;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "the value is not in the tree");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_read_that_finds_corruption_starts_recovery_once_the_peers_form_a_quorum() {
    let mut cluster = cluster_with_keys().await;
    let value = "v".repeat(LONG);
    put_with_retry(&mut cluster.kv(0).await, "long", &value).await;
    // A start verifies what the last checkpoint wrote, and keeps the most recent entries in memory.
    // So force the long value's checkpoint, and then write more.
    get(&mut cluster.kv(2).await, "long", false).await;
    let mut maintenance = MaintenanceClient::new(cluster.connect(2).await);
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("a checkpoint");
    let dir = cluster.members[2].dir.clone();
    let place = offset_of_value(&dir, b'v').await;
    for n in 0..100 {
        put_with_retry(&mut cluster.kv(0).await, &format!("after {n}"), &"x".repeat(3_000)).await;
    }
    assert_eq!(get(&mut cluster.kv(2).await, "long", false).await.as_deref(), Some(&*value));
    // SIGTERM lets the member write a checkpoint, so that the next start has no entries to apply.
    let server = cluster.members[2].server.take().expect("it runs");
    server.terminate();
    cluster.start_member(2);
    get(&mut cluster.kv(2).await, "key 1", false).await;
    cluster.kill(1);
    put_with_retry(&mut cluster.kv(2).await, "with two", "members").await;
    let tree = fs::OpenOptions::new().write(true).open(data(&dir).join("tree"));
    let wrong = tree.and_then(|tree| tree.write_at(b"w", place as u64 + 1_000));
    assert_eq!(wrong.expect("the file is ours"), 1);
    let range = pb::RangeRequest { key: "long".into(), serializable: true, ..Default::default() };
    let rejected = cluster.kv(2).await.range(range).await.expect_err("corrupt data is not served");
    assert_eq!(rejected.code(), tonic::Code::DataLoss, "{rejected}");
    let copy = pb::PutRequest { key: "long".into(), ignore_value: true, ..Default::default() };
    let rejected = cluster.kv(2).await.put(copy).await.expect_err("it is not proposed");
    assert_eq!(rejected.code(), tonic::Code::DataLoss, "{rejected}");
    put_with_retry(&mut cluster.kv(0).await, "the quorum", "needs the member").await;
    cluster.start_member(1);
    logs(&mut cluster, 2, &["this member is recovering from its peers"]).await;
    comes_back(&mut cluster, 2).await;
    assert_eq!(get(&mut cluster.kv(2).await, "long", false).await.as_deref(), Some(&*value));
}

#[tokio::test]
async fn a_single_member_with_corrupt_files_does_not_start() {
    for (what, words) in [
        ("tree", ["revd/tree is corrupt at offset", "restore the data directory from a backup"]),
        ("wal", ["is damaged at offset", "restore the data directory from a backup"]),
    ] {
        let dir = support::scratch();
        let mut server = Server::start(dir.path());
        let mut kv = pb::kv_client::KvClient::new(server.connect().await);
        for n in 0..20 {
            put_with_retry(&mut kv, &format!("key {n}"), "value").await;
        }
        server.kill();
        let path =
            if what == "tree" { corrupt_database(dir.path()) } else { corrupt_wal(dir.path()) };
        let as_found = fs::read(&path).expect("the file");
        let mut server = Server::start(dir.path());
        let (status, log) = server.ended().await;
        assert!(!status.success(), "{what}: {log}");
        for word in words.iter().chain(&["nothing was changed"]) {
            assert!(log.contains(word), "{what}: {word:?} is not in\n{log}");
        }
        assert!(fs::read(&path).expect("the file") == as_found, "{what} was changed");
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_diverged_member_detects_it_and_recovers_from_peers() {
    let mut cluster = cluster_with_keys().await;
    let diverges = cluster.leader().await;
    cluster.kill(diverges);
    let dir = cluster.members[diverges].dir.clone();
    let before = hash(&mut cluster, (diverges + 1) % 3).await;
    // Changes a key without an entry in the log.
    let (disk, data) = (Arc::new(Real::new()), data(&dir));
    let identity = VoteFile::open(&*disk, &data).expect("the vote file").identity();
    let options = StoreOptions::new(identity.owner());
    let (mut store, _) = Store::open(disk, &data.join("tree"), options).expect("the tree");
    let wrong = Put { key: "key 1".into(), value: "wrong".into(), ..Put::default() };
    store.put(&wrong).expect("storage").expect("a put");
    let note = store.checkpoint_metadata().to_vec();
    let checkpoint = store.checkpoint(&note).expect("storage").expect("there is something new");
    checkpoint.write().map(drop).expect("storage");
    drop(store);

    cluster.start_member(diverges);
    assert_eq!(before, hash(&mut cluster, (diverges + 1) % 3).await);
    logs(&mut cluster, diverges, &["this member has diverged", "its state hash after entry"]).await;
    logs(&mut cluster, diverges, &["this member is recovering from its peers"]).await;
    comes_back(&mut cluster, diverges).await;
}
