//! The clients. Each uses one member, and writes, reads, renews a lease, watches, or polls for
//! alarms.
//!
//! Writes and reads start at a fixed rate, whether or not earlier ones have completed, so that they
//! show when an interruption ends, and so that the numbers of failed calls are comparable.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, StatusRequest};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use super::disruption::{Disruption, Kind};
use super::interruption::{self, Call};
use super::{ensure, retry};
use crate::faults::calls;
use crate::faults::history::{self, Act, Event, Op, Outcome};
use crate::support::cluster::WAIT_TIMEOUT;

pub const LEASE_TTL: Duration = Duration::from_secs(5);

const FAULTY_LEASE_TTL: Duration = Duration::from_secs(10);
/// Above the server's request timeout of 7 s, so that the server decides whether a call fails.
const FAULTY_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// etcd's Go client waits this long before it reopens a stream of renewals.
const FAULTY_RENEWAL_BACKOFF: Duration = Duration::from_millis(500);

const KEYS: u64 = 4;
/// The pause between two writes, or two reads, through one member.
const CALL_INTERVAL: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);
const ALARM_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Every fifth value has this size, which needs full packets.
const LARGE_VALUE_BYTES: usize = 2000;

/// The number of calls that each client must complete to show progress.
const PROGRESS_CALLS: usize = 5;

/// The running clients. Dropping this stops them.
pub struct Probes {
    /// The faulty member.
    target: usize,
    record: Arc<Mutex<Record>>,
    /// The writers and readers, whose last calls belong to the history.
    callers: JoinSet<()>,
    others: JoinSet<()>,
}

/// What the clients have seen.
struct Record {
    start: Instant,
    is_stopping: bool,
    ops: Vec<Op>,
    /// When each value was sent. The values count from 0.
    sent: Vec<Instant>,
    /// The revision of each key's last acknowledged write.
    revisions: HashMap<u64, i64>,
    /// By member and kind of call.
    calls: BTreeMap<(usize, &'static str), Vec<Call>>,
    /// By member, with the time of arrival.
    watched: BTreeMap<usize, Vec<(Event, Instant)>>,
    failures: BTreeSet<String>,
    /// Those of the faulty member's client.
    disruptions: Vec<Disruption>,
}

impl Probes {
    pub fn new(target: usize) -> Self {
        let record = Record {
            start: Instant::now(),
            is_stopping: false,
            ops: Vec::new(),
            sent: Vec::new(),
            revisions: HashMap::new(),
            calls: BTreeMap::new(),
            watched: BTreeMap::new(),
            failures: BTreeSet::new(),
            disruptions: Vec::new(),
        };
        let record = Arc::new(Mutex::new(record));
        Self { target, record, callers: JoinSet::new(), others: JoinSet::new() }
    }

    /// Starts the clients of a member.
    pub fn start(&mut self, member: usize, channel: Channel) {
        let mut record = self.record.lock();
        record.calls.extend(["write", "read", "renewal"].map(|kind| ((member, kind), Vec::new())));
        record.watched.insert(member, Vec::new());
        let is_faulty = member == self.target;
        let client = Client { member, is_faulty, channel, record: Arc::clone(&self.record) };
        self.callers.spawn(client.clone().write_and_read());
        self.others.spawn(client.clone().keep_lease());
        self.others.spawn(client.clone().watch());
        self.others.spawn(client.poll_alarms());
    }

    /// Waits until every client has completed several calls that start from now on.
    pub async fn wait_for_progress(&self, timeout: Duration) -> Result<(), String> {
        let start = Instant::now();
        let is_new = |call: &&Call| call.begun >= start && call.succeeded.is_some();
        retry("progress of every client", timeout, async || {
            let mut clients = self.record.lock().calls_by_client();
            clients.retain(|_, calls| calls.iter().filter(is_new).count() < PROGRESS_CALLS);
            ensure(clients.is_empty(), &format!("stuck are {:?}", clients.keys()))
        })
        .await
    }

    /// The longest interruption at a healthy member since `from`, and the client that had it.
    pub fn longest_interruption(&self, from: Instant) -> (Duration, String) {
        let (mut clients, now) = (self.record.lock().calls_by_client(), Instant::now());
        clients.retain(|name, _| !name.ends_with(&format!("m{}", self.target)));
        let measure = |(name, calls): (_, Vec<_>)| (interruption::longest(&calls, from, now), name);
        clients.into_iter().map(measure).max().expect("there are clients")
    }

    /// The newest revision that all watchers have received.
    pub fn watched_revision(&self) -> i64 {
        let record = self.record.lock();
        record.watched.keys().map(|member| record.last_watched(*member)).min().unwrap_or(0)
    }

    /// The alarms, expired leases and cancelled watches so far.
    pub fn failures(&self) -> Vec<String> {
        self.record.lock().failures.iter().cloned().collect()
    }

    pub fn disruptions(&self, from: Instant) -> Vec<Disruption> {
        self.record.lock().disruptions.iter().filter(|it| it.time >= from).cloned().collect()
    }

    /// Stops the writes and reads. All watchers must have received the same events, and those must
    /// be a linearization of the calls. Returns the last event's revision.
    pub async fn stop_and_check(&mut self, channel: Channel) -> Result<i64, String> {
        self.record.lock().is_stopping = true;
        std::mem::take(&mut self.callers).join_all().await;
        let mut kv = KvClient::new(channel);
        let revision = retry("the watchers to receive the last write", WAIT_TIMEOUT, async || {
            let keys = kv.range(calls::all_keys()).await?.into_inner().kvs.into_iter();
            let last = keys.map(|it| it.expect("a record").mod_revision).max().ok_or("no keys")?;
            ensure(self.watched_revision() >= last, "a watcher is behind")?;
            Ok(last)
        })
        .await?;
        let record = self.record.lock();
        let mut previous = None;
        for (member, watched) in &record.watched {
            let events = watched.iter().map(|(event, _)| *event);
            let events = Vec::from_iter(events.filter(|event| event.revision <= revision));
            history::check(&record.ops, &events)
                .map_err(|why| format!("the calls contradict the watch on m{member}: {why}"))?;
            if previous.replace(events.clone()).is_some_and(|previous| previous != events) {
                return Err(format!("the watch on m{member} differs from another one"));
            }
        }
        Ok(revision)
    }
}

impl Record {
    /// For a watcher, a call is a write through any member, and it succeeds when its event arrives.
    fn calls_by_client(&self) -> BTreeMap<String, Vec<Call>> {
        let mut clients = BTreeMap::new();
        for ((member, kind), calls) in &self.calls {
            clients.insert(format!("{kind} on m{member}"), calls.clone());
        }
        for (member, watched) in &self.watched {
            let mut calls =
                Vec::from_iter(self.sent.iter().map(|&begun| Call { begun, succeeded: None }));
            for (event, arrived) in watched {
                calls[event.value as usize].succeeded = Some(*arrived);
            }
            clients.insert(format!("watch on m{member}"), calls);
        }
        clients
    }

    fn last_watched(&self, member: usize) -> i64 {
        self.watched[&member].last().map_or(0, |(event, _)| event.revision)
    }

    fn add_op(&mut self, begun: Instant, act: Act) {
        let [begun, ended] = [begun, Instant::now()].map(|it| (it - self.start).as_nanos() as u64);
        self.ops.push(Op { begun, ended, act });
    }
}

#[derive(Clone)]
struct Client {
    member: usize,
    /// Whether its member is the faulty one.
    is_faulty: bool,
    channel: Channel,
    record: Arc<Mutex<Record>>,
}

impl Client {
    /// Records the start of a call. The returned function records its success.
    fn begin(&self, kind: &'static str) -> impl FnOnce() {
        let (id, mut record) = ((self.member, kind), self.record.lock());
        let calls = record.calls.entry(id).or_default();
        let index = calls.len();
        calls.push(Call { begun: Instant::now(), succeeded: None });
        move || {
            self.record.lock().calls.entry(id).or_default()[index].succeeded = Some(Instant::now())
        }
    }

    fn fail(&self, what: &str) {
        self.record.lock().failures.insert(format!("on m{}, {what}", self.member));
    }

    fn record_disruption(&self, kind: Kind, error: String) {
        if self.is_faulty {
            self.record.lock().disruptions.push(Disruption { kind, error, time: Instant::now() });
        }
    }

    fn record_error(&self, kind: Kind, status: &Status) {
        self.record_disruption(kind, format!("{:?}: {}", status.code(), status.message()));
    }

    fn call_timeout(&self) -> Duration {
        if self.is_faulty { FAULTY_CALL_TIMEOUT } else { CALL_TIMEOUT }
    }

    async fn write_and_read(self) {
        let (mut in_flight, mut round) = (JoinSet::new(), 0);
        let mut ticks = tokio::time::interval(CALL_INTERVAL / 2);
        while !self.record.lock().is_stopping {
            ticks.tick().await;
            in_flight.spawn(self.clone().write());
            ticks.tick().await;
            in_flight.spawn(self.clone().read(round % KEYS));
            round += 1;
        }
        in_flight.join_all().await;
    }

    /// Every third write is a compare-and-swap.
    async fn write(self) {
        let (begun, succeed) = (Instant::now(), self.begin("write"));
        let (key, value, expected) = {
            let mut record = self.record.lock();
            let value = record.sent.len() as u64;
            record.sent.push(begun);
            let known = record.revisions.get(&(value % KEYS)).copied();
            (value % KEYS, value, known.filter(|_| value.is_multiple_of(3)))
        };
        let put =
            calls::put(key, value, if value.is_multiple_of(5) { LARGE_VALUE_BYTES } else { 0 });
        let mut kv = KvClient::new(self.channel.clone());
        let result = calls::write(&mut kv, put, expected, self.call_timeout()).await;
        match &result {
            Ok(_) => succeed(),
            Err(status) => self.record_error(Kind::FailedWrite, status),
        }
        let outcome = result.unwrap_or(Outcome::Unknown);
        let mut record = self.record.lock();
        if let Outcome::At(revision) = outcome {
            record.revisions.insert(key, revision);
        }
        record.add_op(begun, Act::Write { key, value, expected, outcome });
    }

    async fn read(self, key: u64) {
        let (begun, succeed) = (Instant::now(), self.begin("read"));
        let mut kv = KvClient::new(self.channel.clone());
        match calls::read(&mut kv, key, self.call_timeout()).await {
            Ok(act) => {
                succeed();
                self.record.lock().add_op(begun, act);
            }
            Err(status) => self.record_error(Kind::FailedRead, &status),
        }
    }

    async fn keep_lease(self) {
        let mut client = LeaseClient::new(self.channel.clone());
        let ttl = if self.is_faulty { FAULTY_LEASE_TTL } else { LEASE_TTL };
        let backoff = if self.is_faulty { FAULTY_RENEWAL_BACKOFF } else { RENEWAL_INTERVAL };
        let grant = LeaseGrantRequest { ttl: ttl.as_secs().cast_signed(), id: 0 };
        loop {
            let granted = tokio::time::timeout(ttl / 5, client.lease_grant(grant)).await;
            if let Ok(Ok(granted)) = granted {
                let (id, mut renewed) = (granted.into_inner().id, Instant::now());
                while self.renew_until_expired(id, &mut renewed).await.is_none() {
                    sleep(backoff).await;
                }
                if self.is_faulty {
                    self.record_disruption(Kind::LostLease, "it has expired".into());
                } else {
                    self.fail("the renewed lease has expired");
                }
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Like etcd's clients, this uses one stream and waits for each response without a timeout.
    /// Returns `None` if the stream fails.
    async fn renew_until_expired(&self, id: i64, renewed: &mut Instant) -> Option<()> {
        let (requests, receiver) = tokio::sync::mpsc::channel(1);
        let mut client = LeaseClient::new(self.channel.clone());
        let mut succeed = self.begin("renewal");
        requests.send(LeaseKeepAliveRequest { id }).await.ok()?;
        let responses = client.lease_keep_alive(ReceiverStream::new(receiver)).await;
        let mut responses = responses.ok()?.into_inner();
        while responses.message().await.ok()??.ttl > 0 {
            // etcd's Go client then reports the lease as lost, even if an election has extended it.
            if std::mem::replace(renewed, Instant::now()).elapsed() > FAULTY_LEASE_TTL {
                self.record_disruption(Kind::LostLease, "no response within its TTL".into());
            }
            succeed();
            sleep(RENEWAL_INTERVAL).await;
            succeed = self.begin("renewal");
            requests.send(LeaseKeepAliveRequest { id }).await.ok()?;
        }
        Some(())
    }

    /// Resumes after the last event if the stream fails.
    async fn watch(self) {
        loop {
            let next = self.record.lock().last_watched(self.member) + 1;
            if let Ok(mut responses) =
                calls::watch(self.channel.clone(), next, self.is_faulty).await
            {
                let status = loop {
                    let response = match responses.message().await {
                        Ok(Some(response)) => response,
                        Ok(None) => break Status::ok("the stream has ended"),
                        Err(status) => break status,
                    };
                    if response.canceled {
                        return self.fail(&format!("the watch was cancelled: {response:?}"));
                    }
                    let events = calls::events(response).map(|event| (event, Instant::now()));
                    self.record.lock().watched.entry(self.member).or_default().extend(events);
                };
                self.record_error(Kind::CancelledWatch, &status);
            }
            sleep(CALL_INTERVAL).await;
        }
    }

    /// A single check at the end would miss an alarm that the member has cleared again.
    async fn poll_alarms(self) {
        let mut client = MaintenanceClient::new(self.channel.clone());
        loop {
            if let Ok(status) = client.status(StatusRequest {}).await {
                for alarm in status.into_inner().errors.iter().filter(|it| it.contains("alarm:")) {
                    self.fail(&format!("an alarm was active: {alarm}"));
                }
            }
            sleep(ALARM_POLL_INTERVAL).await;
        }
    }
}
