//! Tests catching up by snapshot. One of three members is down or frozen until the others have
//! discarded the Raft log entries that it lacks.

use std::time::{Duration, Instant};

use prost::Message;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use revd_api::mvccpb::Event;
use rustix::process::Signal;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::support::cluster::{Cluster, Member, WAIT_TIMEOUT};
use crate::support::free_port;

/// The MiB to write while a member is unavailable. With less it would not need a snapshot: the
/// leader sends entries that it still has in memory, and some are already in flight.
const BULK: usize = 96;
const MEBIBYTE: usize = 1 << 20;

fn start() -> Cluster {
    let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=10", "--log-level=debug"];
    Cluster::start_with(3, &flags)
}

/// Writes until the other members have released all entries that are in the log now.
async fn release_log(cluster: &mut Cluster, away: usize) {
    let others: Vec<usize> = (0..3).filter(|n| *n != away).collect();
    let mut kv = cluster.kv(others[0]).await;
    let last = cluster.status(others[0]).await.raft_index;
    let start = Instant::now();
    while !others.iter().all(|n| released(&cluster.members[*n]) >= last) {
        assert!(start.elapsed() < WAIT_TIMEOUT, "up to {last}");
        put(&mut kv, "another", 1).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The last entry that a member has removed from its log.
fn released(member: &Member) -> u64 {
    let log = member.read_log();
    let lines = log.lines().filter_map(|line| line.split_once("\"compact-index\":"));
    let number = |(_, rest): (&str, &str)| {
        rest.split(|c: char| !c.is_ascii_digit()).next().and_then(|n| n.parse().ok())
    };
    lines.filter_map(number).max().unwrap_or(0)
}

/// Waits until all members have this revision, and compares their data.
async fn assert_equal_data(cluster: &mut Cluster, revision: i64) {
    let hashes = cluster.hashes(revision).await;
    assert_eq!(hashes, [hashes[0]; 3]);
}

/// Puts a key, retrying until it is acknowledged: the leader may change while a member is down.
async fn put(kv: &mut KvClient<Channel>, key: &str, length: usize) -> i64 {
    let start = Instant::now();
    loop {
        let (key, value) = (key.to_owned().into(), vec![b'v'; length].into());
        match kv.put(PutRequest { key, value, ..PutRequest::default() }).await {
            Ok(response) => return response.into_inner().header.expect("a header").revision,
            Err(status) => assert!(start.elapsed() < WAIT_TIMEOUT, "{status}"),
        }
    }
}

async fn watch(channel: Channel, key: &str) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: format!("{key}~").into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The request stream stays open, because closing it would end the watch.
    let requests =
        tokio_stream::StreamExt::chain(tokio_stream::iter([request]), tokio_stream::pending());
    let mut stream =
        WatchClient::new(channel).watch(requests).await.expect("a stream").into_inner();
    let created = stream.message().await.expect("a response").expect("one");
    assert!(created.created);
    stream
}

/// The keys of the next events, in order.
async fn events(stream: &mut Streaming<WatchResponse>, count: usize) -> Vec<String> {
    let mut keys = Vec::new();
    while keys.len() < count {
        let next = tokio::time::timeout(WAIT_TIMEOUT, stream.message()).await.expect("more events");
        let response = next.expect("the stream lives").expect("the stream is open");
        assert!(!response.canceled, "{response:?}");
        for event in response.events {
            let kv = Event::decode(event).expect("an event").kv.expect("a record");
            keys.push(String::from_utf8(kv.key.to_vec()).expect("text"));
        }
    }
    keys
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_frozen_member_gets_a_snapshot_and_keeps_its_watchers() {
    let mut cluster = start();
    let victim = (cluster.leader().await + 1) % 3;
    let mut kv = cluster.kv((victim + 1) % 3).await;
    put(&mut kv, "w/00", 1).await;
    let channel = cluster.server(victim).connect().await;
    let mut stream = watch(channel, "w/").await;
    let mut expected = Vec::new();
    for n in 0..5 {
        expected.push(format!("w/1{n}"));
        put(&mut kv, &expected[n], 10).await;
    }
    assert_eq!(events(&mut stream, 5).await, expected);

    cluster.server(victim).signal(Signal::STOP);
    let mut written = Vec::new();
    for n in 0..BULK {
        put(&mut kv, &format!("bulk/{}", n % 8), MEBIBYTE).await;
        if n % 3 == 0 {
            written.push(format!("w/2{n:02}"));
            put(&mut kv, &written[n / 3], 10).await;
        }
    }
    release_log(&mut cluster, victim).await;
    cluster.server(victim).signal(Signal::CONT);
    cluster.server(victim).logs("applied snapshot").await;
    written.push("w/3".to_owned());
    let revision = put(&mut kv, "w/3", 10).await;
    assert_eq!(events(&mut stream, written.len()).await, written, "no gap and no repeat");
    assert_equal_data(&mut cluster, revision).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_killed_while_it_receives_a_snapshot_gets_another() {
    let mut cluster = start();
    let victim = (cluster.leader().await + 1) % 3;
    let mut kv = cluster.kv((victim + 1) % 3).await;
    put(&mut kv, "first", 1).await;
    cluster.kill(victim);
    for n in 0..BULK {
        put(&mut kv, &format!("bulk/{n}"), MEBIBYTE).await;
    }
    release_log(&mut cluster, victim).await;
    cluster.start_member(victim);
    cluster.server(victim).logs("receiving database snapshot").await;
    cluster.kill(victim);
    // No peer can dial it now, so the snapshot must use a reverse connection.
    let hidden = format!("--listen-peer-urls=http://127.0.0.1:{}", free_port());
    cluster.start_member_with(victim, &[&hidden]);
    let revision = put(&mut kv, "last", 1).await;
    assert_equal_data(&mut cluster, revision).await;
    assert!(cluster.members[victim].read_log().contains("applied snapshot"));
    cluster.kill(victim);
    cluster.start_member(victim);
    assert_equal_data(&mut cluster, revision).await;
    assert_eq!(leftovers(&cluster.members[victim].dir), Vec::<String>::new());
}

/// The files that an unfinished snapshot transfer has left in a directory tree.
fn leftovers(dir: &std::path::Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let entry = entry.expect("an entry");
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().expect("a type").is_dir() {
            found.extend(leftovers(&entry.path()));
        } else if name.contains(".import") {
            found.push(name);
        }
    }
    found
}
