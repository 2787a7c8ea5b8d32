//! Clients that put, compare-and-swap and read a few keys, and record each operation for the
//! linearizability check.
//!
//! Each member has one client that uses only that member and has a long timeout, so it sees the
//! responses of a member that was frozen or partitioned. The other clients switch to the next
//! member after an error.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use super::calls;
use super::cluster::Cluster;
use super::history::{self, Act, Event, Op, Outcome, Tally};
use crate::support::cluster::WAIT_TIMEOUT;

const KEYS: u64 = 8;
const ROAMING: usize = 5;

/// The timeouts of the pinned and of the roaming clients.
const LONG: Duration = Duration::from_secs(12);
const SHORT: Duration = Duration::from_secs(1);

/// The pause between two operations of a client. These tests are not about load.
const PACE: Duration = Duration::from_millis(5);

/// The running clients.
pub struct Clients {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<Vec<Op>>>,
}

struct Shared {
    start: Instant,
    stop: AtomicBool,
    next_value: AtomicU64,
    /// The number of acknowledged writes, by which tests see that the cluster makes progress.
    acknowledged: AtomicU64,
    seed: u64,
}

impl Clients {
    pub fn start(cluster: &Cluster, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            start: Instant::now(),
            stop: AtomicBool::new(false),
            next_value: AtomicU64::new(1),
            acknowledged: AtomicU64::new(0),
            seed,
        });
        let size = cluster.size();
        let tasks = (0..size + ROAMING).map(|id| {
            let members: Vec<usize> = if id < size { vec![id] } else { (0..size).collect() };
            let client = Client {
                shared: Arc::clone(&shared),
                members: members.iter().map(|n| KvClient::new(cluster.channel(*n))).collect(),
                at: id % members.len(),
                timeout: if id < size { LONG } else { SHORT },
                rng: seed ^ (id as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15),
                known: HashMap::new(),
                ops: Vec::new(),
            };
            tokio::spawn(client.run())
        });
        let tasks = tasks.collect();
        Self { shared, tasks }
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn progress(&self, writes: u64, cluster: &Cluster) {
        let (start, before) = (Instant::now(), self.shared.acknowledged.load(Relaxed));
        loop {
            let done = self.shared.acknowledged.load(Relaxed) - before;
            if done >= writes {
                return;
            }
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "SEED={}: only {done} writes in {WAIT_TIMEOUT:?}; {}",
                self.shared.seed,
                cluster.logs()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the clients, reads the whole history from the cluster, and checks all operations
    /// against it. All members must end up with the same state.
    pub async fn check(self, cluster: &Cluster, name: &str) -> Tally {
        self.shared.stop.store(true, Relaxed);
        let mut ops = Vec::new();
        for task in self.tasks {
            ops.extend(task.await.expect("a client does not panic"));
        }
        let pause = longest_pause(&ops);
        let revision = last_revision(cluster).await;
        let events = all_events(cluster.channel(0), revision).await;
        let checked = history::check(&ops, &events);
        let tally = checked.unwrap_or_else(|why| panic!("SEED={}: {why}", self.shared.seed));
        let hash = cluster.hash_at(0, revision).await;
        for n in 1..cluster.size() {
            assert_eq!(cluster.hash_at(n, revision).await, hash, "m{n} at revision {revision}");
        }
        println!(
            "{name}: SEED={} {:.1} s, {} writes acknowledged and none lost, {} compared and \
             refused, {} linearizable reads; {} with unknown outcome, of which {} applied; nothing \
             was acknowledged for {:.0?} at most",
            self.shared.seed,
            self.shared.start.elapsed().as_secs_f64(),
            tally.acknowledged,
            tally.rejected,
            tally.reads,
            tally.unknown,
            tally.happened,
            pause,
        );
        tally
    }
}

/// The longest time between two acknowledged writes of any clients.
fn longest_pause(ops: &[Op]) -> Duration {
    let is_done = |op: &&Op| matches!(op.act, Act::Write { outcome: Outcome::At(_), .. });
    let mut ends: Vec<u64> = ops.iter().filter(is_done).map(|op| op.ended).collect();
    ends.sort_unstable();
    let pauses = ends.windows(2).map(|pair| pair[1] - pair[0]);
    Duration::from_nanos(pauses.max().unwrap_or_default())
}

struct Client {
    shared: Arc<Shared>,
    members: Vec<KvClient<Channel>>,
    at: usize,
    timeout: Duration,
    rng: u64,
    /// The revision of each key's last change, as far as this client knows.
    known: HashMap<u64, i64>,
    ops: Vec<Op>,
}

impl Client {
    async fn run(mut self) -> Vec<Op> {
        while !self.shared.stop.load(Relaxed) {
            let key = self.draw(KEYS);
            let begun = self.now();
            let act = match self.draw(10) {
                0..5 => Some(self.write(key, None).await),
                5..7 => {
                    let expected = self.known.get(&key).copied().unwrap_or(0);
                    Some(self.write(key, Some(expected)).await)
                }
                _ => self.read(key).await,
            };
            let has_response =
                !matches!(act, None | Some(Act::Write { outcome: Outcome::Unknown, .. }));
            if !has_response || self.draw(100) == 0 {
                self.at = (self.at + 1) % self.members.len();
            }
            let ended = self.now();
            self.ops.extend(act.map(|act| Op { begun, ended, act }));
            tokio::time::sleep(PACE).await;
        }
        self.ops
    }

    fn now(&self) -> u64 {
        self.shared.start.elapsed().as_nanos() as u64
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.rng =
            self.rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        (self.rng >> 33) % below
    }

    async fn write(&mut self, key: u64, expected: Option<i64>) -> Act {
        let value = self.shared.next_value.fetch_add(1, Relaxed);
        let put = calls::put(key, value, 0);
        let outcome = calls::write(&mut self.members[self.at], put, expected, self.timeout).await;
        let outcome = outcome.unwrap_or(Outcome::Unknown);
        if let Outcome::At(revision) = outcome {
            self.known.insert(key, revision);
            self.shared.acknowledged.fetch_add(1, Relaxed);
        }
        Act::Write { key, value, expected, outcome }
    }

    async fn read(&mut self, key: u64) -> Option<Act> {
        let act = calls::read(&mut self.members[self.at], key, self.timeout).await.ok()?;
        if let Act::Read { found, .. } = act {
            self.known.insert(key, found.map_or(0, |(_, changed)| changed));
        }
        Some(act)
    }
}

/// The cluster's current revision, once it serves reads.
async fn last_revision(cluster: &Cluster) -> i64 {
    let mut kv = KvClient::new(cluster.channel(0));
    let start = Instant::now();
    loop {
        match kv.range(calls::all_keys()).await {
            Ok(response) => return response.into_inner().header.expect("a header").revision,
            Err(status) => assert!(start.elapsed() < WAIT_TIMEOUT, "{status}; {}", cluster.logs()),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Every write up to a revision, as a watch from the beginning delivers them.
async fn all_events(channel: Channel, revision: i64) -> Vec<Event> {
    let mut responses = calls::watch(channel, 1, false).await.expect("a watch");
    let mut events: Vec<Event> = Vec::new();
    while events.last().is_none_or(|event| event.revision < revision) {
        let response = tokio::time::timeout(WAIT_TIMEOUT, responses.message()).await;
        let response = response.expect("events come").expect("no error").expect("no end");
        assert!(!response.canceled, "{}", response.cancel_reason);
        events.extend(calls::events(response));
    }
    events
}
