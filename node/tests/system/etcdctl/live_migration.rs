//! Tests live migration from a three-member etcd cluster while clients write, watch and hold
//! leases.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{
    HashKvRequest, LeaseGrantRequest, LeaseLeasesRequest, PutRequest, StatusRequest,
};
use revd_client::{Client, Connection, Keys, Options};
use revd_requires::requires;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::backup::run;
use crate::support::cluster::Cluster;
use crate::support::etcds::Release;
use crate::support::writers::{Work, Writers};

const WRITERS: usize = 10;
const WATCHERS: usize = 50;
const LEASES: i64 = 1_000;

/// The number of clients that grant the leases.
const FILLERS: i64 = 40;

/// Each writer's delay between puts, for a total of 500 puts/s.
const PAUSE: Duration = Duration::from_millis(20);

/// The number of puts before the cutover, and again after it.
const PUTS: usize = 500;

/// A watch event: revision, key and value.
pub type Seen = (i64, String, String);

/// Long timeouts: six servers and all clients may share two CPUs, which must not cause an election.
const LONG_ELECTION_TIMEOUT: [&str; 2] = ["--election-timeout=4000", "--heartbeat-interval=400"];

/// Starts three members of `program`, and waits until they listen.
pub async fn start(program: impl AsRef<Path>, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::configure(3, "http", flags);
    cluster.run(program).await;
    cluster
}

/// Starts three revd members that migrate from `source`.
pub async fn follow(source: &Cluster, flags: &[&str]) -> Cluster {
    let follow = format!("--follow={}", source.client_urls().join(","));
    start(env!("CARGO_BIN_EXE_revd"), &[&[&*follow], flags].concat()).await
}

pub async fn client(urls: &[String]) -> Client<Connection> {
    Client::new(Connection::open(Options::new(urls.to_vec())).await.unwrap())
}

async fn hash(channel: Channel, revision: i64) -> (u32, i64) {
    let response = MaintenanceClient::new(channel).hash_kv(HashKvRequest { revision }).await;
    let response = response.unwrap().into_inner();
    (response.hash, response.compact_revision)
}

async fn revision(channel: Channel) -> i64 {
    let status = MaintenanceClient::new(channel).status(StatusRequest {}).await.unwrap();
    status.into_inner().header.unwrap().revision
}

/// Grants the leases, each with a key, and deletes some of the keys.
async fn fill(urls: &[String], channel: &Channel) {
    let mut tasks = JoinSet::new();
    for first in 1..=FILLERS {
        let (client, mut leases) = (client(urls).await, LeaseClient::new(channel.clone()));
        tasks.spawn(async move {
            for id in (first..=LEASES).step_by(FILLERS as usize) {
                leases.lease_grant(LeaseGrantRequest { id, ttl: 600 + id }).await.unwrap();
                let key = format!("leased/{id}").into();
                let put = PutRequest { key, lease: id, ..PutRequest::default() };
                client.put_with(put).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
    client(urls).await.delete(Keys::prefix("leased/9")).await.unwrap();
}

/// Puts until it is told to stop. Returns the acknowledged puts.
async fn write(n: usize, urls: Vec<String>, work: Arc<Work>) -> Vec<Seen> {
    let (client, mut written) = (client(&urls).await, Vec::new());
    while work.is_running() {
        let (key, value) = (format!("w/{n}"), written.len().to_string());
        let revision = client.put(key.clone(), value.clone()).await;
        let revision = revision.unwrap_or_else(|error| panic!("put {value} of {key}: {error}"));
        written.push((revision, key, value));
        work.record_put();
        tokio::time::sleep(PAUSE).await;
    }
    written
}

/// Watches until the key `w/last` appears.
pub async fn watch(urls: Vec<String>, from: i64) -> Vec<Seen> {
    let client = client(&urls).await;
    let (mut changes, mut seen) = (client.watch_from(Keys::prefix("w/"), from), Vec::new());
    loop {
        for event in changes.next().await.unwrap().events {
            let kv = event.kv.unwrap();
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            if kv.key[..] == *b"w/last" {
                return seen;
            }
            seen.push((kv.mod_revision, text(&kv.key), text(&kv.value)));
        }
    }
}

/// Runs the cutover. Returns the source cluster's last revision.
async fn take_over(urls: &[String]) -> i64 {
    let endpoints = format!("--endpoints={}", urls.join(","));
    let printed = tokio::task::spawn_blocking(move || {
        run(crate::support::revctl().args(["take-over", &endpoints]))
    });
    let printed = printed.await.unwrap();
    assert!(printed.starts_with("Cutover completed at revision"), "{printed}");
    println!("{printed}");
    printed.split(['.', ' ']).find_map(|word| word.parse().ok()).unwrap()
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_migration_under_load_loses_no_writes_events_or_leases() {
    let release = Release::Newest;
    let mut etcds = start(release.program("etcd"), &LONG_ELECTION_TIMEOUT).await;
    let (etcd_urls, channel) = (etcds.client_urls(), etcds.connect(0).await);
    fill(&etcd_urls, &channel).await;

    let mut revds = follow(&etcds, &LONG_ELECTION_TIMEOUT).await;
    let revd_urls = revds.client_urls();
    let start = revision(channel.clone()).await + 1;
    let watchers: Vec<_> =
        (0..WATCHERS).map(|_| tokio::spawn(watch(revd_urls.clone(), start))).collect();
    let writers = Writers::start(WRITERS, |n, work| write(n, revd_urls.clone(), work));
    writers.until(PUTS).await;

    let last = take_over(&revd_urls).await;
    writers.until_more(PUTS).await;
    let mut written = writers.stop().await.concat();
    written.sort();

    client(&revd_urls).await.put("w/last", "").await.unwrap();
    for watcher in watchers {
        let seen = watcher.await.unwrap();
        assert_eq!(seen.len(), written.len());
        assert!(seen == written, "a watcher has a gap, a repetition, or another order");
    }
    let here = revds.connect(0).await;
    let (ours, theirs) = (hash(here.clone(), last).await, hash(channel.clone(), last).await);
    assert_eq!(ours, theirs, "the same history up to the change");
    assert_eq!(revision(channel).await, last, "etcd accepts no more writes");
    let leases = LeaseClient::new(here).lease_leases(LeaseLeasesRequest {}).await.unwrap();
    assert_eq!(leases.into_inner().leases.len(), LEASES as usize);
}

/// The leader runs the migration. The next leader must resume it at any point.
#[requires(etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_migration_resumes_after_the_leader_is_killed() {
    let release = Release::Debian;
    let mut etcds = start(release.program("etcd"), &LONG_ELECTION_TIMEOUT).await;
    let (etcd_urls, channel) = (etcds.client_urls(), etcds.connect(0).await);
    let writers = Writers::start(WRITERS, |n, work| write(n, etcd_urls.clone(), work));
    let mut revds = follow(&etcds, &[]).await;
    for kill in 1..=2 {
        writers.until(kill * PUTS / 2).await;
        let leader = revds.leader().await;
        revds.kill(leader);
        revds.start_member(leader);
    }
    writers.until(2 * PUTS).await;
    writers.stop().await;
    let last = take_over(&revds.client_urls()).await;
    assert_eq!(revision(channel.clone()).await, last);
    let ours = hash(revds.connect(2).await, last).await;
    assert_eq!(ours, hash(channel, last).await, "the same history");
}
