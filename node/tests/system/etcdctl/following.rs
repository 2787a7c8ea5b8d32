//! A cluster of revd follows one of etcd, and takes its place while clients write, watch and hold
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
use super::moving::{Trio, revd};
use crate::support::Server;
use crate::support::etcds::Release;
use crate::support::writers::{Work, Writers};

const WRITERS: usize = 10;
const WATCHERS: usize = 50;
const LEASES: i64 = 1_000;

/// How many clients grant them.
const FILLERS: i64 = 40;

/// The pause of a writer between two puts, which makes 500 puts a second of all.
const PAUSE: Duration = Duration::from_millis(20);

/// How many puts come before the change, and how many behind it.
const PUTS: usize = 500;

/// A change as a watcher has it: revision, key, value.
pub type Seen = (i64, String, String);

/// Six servers and all clients may share two processors. No member is to lose its place for that.
const PATIENT: [&str; 2] = ["--election-timeout=4000", "--heartbeat-interval=400"];

pub fn urls(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.client_url.clone()).collect()
}

pub async fn client(urls: &[String]) -> Client<Connection> {
    Client::new(Connection::open(Options::new(urls.to_vec())).await.unwrap())
}

async fn hash(channel: Channel, revision: i64) -> (u32, i64) {
    let answer = MaintenanceClient::new(channel).hash_kv(HashKvRequest { revision }).await;
    let answer = answer.unwrap().into_inner();
    (answer.hash, answer.compact_revision)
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
    while work.goes_on() {
        let (key, value) = (format!("w/{n}"), written.len().to_string());
        let revision = client.put(key.clone(), value.clone()).await;
        let revision = revision.unwrap_or_else(|error| panic!("put {value} of {key}: {error}"));
        written.push((revision, key, value));
        work.has_put();
        tokio::time::sleep(PAUSE).await;
    }
    written
}

/// Watches until a key comes that says that this is all.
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

/// Has the cluster take the place of the one that it follows. Returns the last revision there.
async fn take_over(urls: &[String]) -> i64 {
    let endpoints = format!("--endpoints={}", urls.join(","));
    let said = tokio::task::spawn_blocking(move || run(revd().args(["take-over", &endpoints])));
    let said = said.await.unwrap();
    assert!(said.starts_with("The cluster goes on alone from revision"), "{said}");
    println!("{said}");
    said.split(['.', ' ']).find_map(|word| word.parse().ok()).unwrap()
}

#[requires(newest_etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revd_takes_the_place_of_etcd_under_its_clients() {
    let release = Release::Newest;
    let (from, to) = (Trio::new(), Trio::new());
    let mut etcds = from.start(&release.program("etcd"), &PATIENT).await;
    let (etcd_urls, channel) = (urls(&etcds), etcds[0].connect().await);
    fill(&etcd_urls, &channel).await;

    let follow = format!("--follow={}", etcd_urls.join(","));
    let program: &Path = env!("CARGO_BIN_EXE_revd").as_ref();
    let mut revds = to.start(program, &[&[&*follow], &PATIENT[..]].concat()).await;
    let revd_urls = urls(&revds);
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
    let here = revds[0].connect().await;
    let (ours, theirs) = (hash(here.clone(), last).await, hash(channel.clone(), last).await);
    assert_eq!(ours, theirs, "the same history up to the change");
    assert_eq!(revision(channel).await, last, "etcd takes no changes any more");
    let leases = LeaseClient::new(here).lease_leases(LeaseLeasesRequest {}).await.unwrap();
    assert_eq!(leases.into_inner().leases.len(), LEASES as usize);
}

/// Who leads has all the work of following. The next leader goes on with it, from wherever it was.
#[requires(etcd)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_follows_on_after_its_leader_was_killed() {
    let release = Release::Debian;
    let (from, to) = (Trio::new(), Trio::new());
    let mut etcds = from.start(&release.program("etcd"), &PATIENT).await;
    let (etcd_urls, channel) = (urls(&etcds), etcds[0].connect().await);
    let writers = Writers::start(WRITERS, |n, work| write(n, etcd_urls.clone(), work));
    let follow = format!("--follow={}", etcd_urls.join(","));
    let program: &Path = env!("CARGO_BIN_EXE_revd").as_ref();
    let mut revds = to.start(program, &[&follow]).await;
    for kill in 1..=2 {
        writers.until(kill * PUTS / 2).await;
        let channel = revds[kill].connect().await;
        let status = MaintenanceClient::new(channel).status(StatusRequest {}).await.unwrap();
        let leader = status.into_inner().leader;
        let mut victim = None;
        for (n, server) in revds.iter_mut().enumerate() {
            let channel = server.connect().await;
            let status = MaintenanceClient::new(channel).status(StatusRequest {}).await.unwrap();
            if status.into_inner().header.unwrap().member_id == leader {
                victim = Some(n);
            }
        }
        let victim = victim.expect("somebody leads");
        revds.remove(victim).kill();
        revds.insert(victim, to.start_one(victim, program, &[&follow]));
    }
    writers.until(2 * PUTS).await;
    writers.stop().await;
    let last = take_over(&urls(&revds)).await;
    assert_eq!(revision(channel.clone()).await, last);
    let ours = hash(revds[2].connect().await, last).await;
    assert_eq!(ours, hash(channel, last).await, "the same history");
}
