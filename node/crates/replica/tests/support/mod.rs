//! Runs the server's event loop in a test, which decides when time passes, when a job runs and
//! which messages arrive. Nothing here decides anything for the member.

#![allow(dead_code, reason = "the scenarios and the simulations each use a part")]

mod calls;
mod host;

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use revd_disk::Sim;
use revd_raft::{NodeId, RaftMessage};
use revd_replica::event_loop::{
    Config, Context, Ended, EventLoop, Host as _, MemberOptions, PeerEvent, Proposal, Shared,
    StandIn, Step,
};
use revd_replica::v2::Moment;
use revd_replica::{
    Applied, Author, Caller, Command, DecodedEntry, Fatal, Identity, Member, Now, Opened, Rejected,
    RequestId, Retention, Settings, recover,
};
use revd_sim::Chance;

pub(crate) use self::calls::{CallId, Request, Response};
pub(crate) use self::host::*;

/// The member's data directory.
pub(crate) const DIR: &str = "data";

/// The default times.
pub(crate) fn config() -> Config {
    config_of(Duration::from_millis(100), Duration::from_secs(1))
}

pub(crate) fn config_with(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = config();
    change(&mut config);
    config
}

/// Settings with these times, no limits, and no optional feature.
pub(crate) fn config_of(heartbeat_interval: Duration, election_timeout: Duration) -> Config {
    let mut options = MemberOptions::default();
    (options.heartbeat_interval, options.election_timeout) = (heartbeat_interval, election_timeout);
    (options.fast_failover, options.initial_election_tick_advance) = (Some(false), false);
    options.checkpoint_entries = u32::MAX;
    Config::new(options)
}

/// The default settings for the member `id` of a cluster with the founders 1 to `founders`.
pub(crate) fn settings(id: u64, founders: u64) -> Settings {
    let identity = Identity { cluster: 7, member: id };
    Settings {
        identity,
        founders: (1..=founders).map(|id| Member { id, ..Member::default() }).collect(),
        raft: revd_raft::Config::new(NodeId(id)),
        log: revd_wal::Options::default(),
        store: revd_mvcc::store::StoreOptions::new(identity.owner()),
        retention: Retention::default(),
        seed: id,
        unix_ms: None,
    }
}

/// A number that differs between members, and between starts with another term or seed.
fn random_for(opened: &Opened, seed: u64) -> u64 {
    let status = opened.consensus.status();
    [status.id.0, status.term.0, seed].iter().fold(0, |sum, it| Chance::new(sum ^ it).next())
}

/// A running member.
pub(crate) struct Process {
    pub(crate) event_loop: EventLoop<TestHost>,
    pub(crate) inbox: Vec<Request>,
    /// Set while the event loop is in a long apply.
    stand_in: Option<StandIn>,
    pub(crate) ended: Option<Ended>,
    /// The allocations of each apply, if they are measured.
    pub(crate) apply_memory: Option<Vec<allocation_counter::AllocationInfo>>,
}

impl Deref for Process {
    type Target = Context<TestHost>;

    fn deref(&self) -> &Self::Target {
        &self.event_loop.cx
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.event_loop.cx
    }
}

/// Single steps.
impl Process {
    pub(crate) fn new(opened: Opened, config: Config, now: Now) -> Result<Self, Fatal> {
        let random = random_for(&opened, 0);
        Self::with_random(opened, config, (now, Moment::default()), random)
    }

    /// `random` stands for the number that the server draws at each start.
    pub(crate) fn with_random(
        opened: Opened,
        config: Config,
        (now, moment): (Now, Moment),
        random: u64,
    ) -> Result<Self, Fatal> {
        let mut host = TestHost::new(&config, &opened.consensus, now);
        host.moment = moment;
        #[expect(clippy::arc_with_non_send_sync, reason = "the server shares it between threads")]
        let shared = Arc::new(Shared::new(&config, opened.leases, random));
        let event_loop = EventLoop::new(config, opened.consensus, opened.machine, shared, host)?;
        Ok(Self {
            event_loop,
            inbox: vec![Request::Timer],
            stand_in: None,
            ended: None,
            apply_memory: None,
        })
    }

    /// Runs an iteration, or the rest of one. If it `blocks`, it stops before applying entries.
    pub(crate) fn iterate(&mut self, blocks: bool) -> Result<(), Fatal> {
        let mut step = match self.stand_in.take() {
            Some(_) => Step::Apply,
            None => self.event_loop.begin(&mut self.inbox)?,
        };
        while step == Step::Apply && !blocks {
            match &mut self.apply_memory {
                Some(all) => all.push(allocation_counter::measure(|| self.event_loop.apply())),
                None => self.event_loop.apply(),
            }
            step = self.event_loop.advance()?;
        }
        match step {
            Step::Apply => self.stand_in = Some(StandIn::new(&self.config, self.host.now)),
            Step::End(ended) => self.ended = Some(ended),
            Step::Wait => self.event_loop.check_invariants(),
        }
        Ok(())
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.stand_in.is_some()
    }

    /// Runs the other thread of a blocked event loop.
    pub(crate) fn stand_in(&mut self) {
        let Context { consensus, shared, host, .. } = &mut self.event_loop.cx;
        let Some(stand_in) = self.stand_in.as_mut().filter(|it| it.is_due(host.now)) else {
            return;
        };
        let term = consensus.status().term;
        let requests = self.inbox.extract_if(.., |it| StandIn::handles(it, term)).collect();
        let (messages, transfer) =
            host.health(|health, now| stand_in.step(requests, consensus, shared, health, now));
        host.send(messages);
        host.out.transfers.extend(transfer);
    }

    /// Runs the WAL write, if there is one.
    pub(crate) fn write(&mut self) {
        if let Some(job) = self.host.wal_write.take() {
            let written = self.host.write(job);
            self.inbox.push(Request::Persisted(written));
        }
    }

    /// Runs the job at this position.
    pub(crate) fn work(&mut self, at: usize) {
        let done = self.host.jobs.remove(at).run();
        self.inbox.push(Request::JobDone(done));
    }

    /// Runs the prefetch. Returns whether there was one.
    pub(crate) fn prefetch(&mut self) -> bool {
        self.host
            .prefetch
            .take()
            .map(|job| self.inbox.push(Request::Prefetched(revd_replica::run_prefetch(job))))
            .is_some()
    }

    pub(crate) fn notify(&mut self, event: PeerEvent) {
        self.inbox.push(Request::Peer(event));
    }

    pub(crate) fn receive(&mut self, message: RaftMessage) {
        self.notify(PeerEvent::Message(message));
    }

    /// Returns the entry.
    pub(crate) fn propose(
        &mut self,
        call: CallId,
        request: RequestId,
        caller: &Caller,
        command: Command,
    ) -> Bytes {
        let (author, responder) =
            (Author::from(caller), self.host.calls.open(call, Response::of_write));
        self.host.calls.set_cost(call, request, command.demand().cost);
        let (entry, deadline) =
            (command.encode(request, &author), self.host.now + self.config.request_timeout);
        let decoded = DecodedEntry { request, author, command };
        self.inbox.push(Request::Propose(Proposal {
            entry: entry.clone(),
            decoded,
            responder,
            deadline,
            memory: None,
        }));
        entry
    }

    /// Makes a call whose response is [`Response::Done`].
    pub(crate) fn call(
        &mut self,
        call: CallId,
        request: impl FnOnce(calls::Responder<()>) -> Request,
    ) {
        let convert = |done: Result<(), _>| done.map_or_else(Response::Failed, |()| Response::Done);
        self.inbox.push(request(self.host.calls.open(call, convert)));
    }

    /// Starts a leadership transfer for which no client waits.
    pub(crate) fn transfer(&mut self, to: NodeId) {
        self.call(CallId::MAX, |responder| Request::Transfer { to, responder });
    }

    /// Starts a linearizable read.
    pub(crate) fn barrier(&mut self, call: CallId) {
        match self.shared.is_single_member() {
            true => self.host.calls.respond(call, Response::Done),
            false => self.call(call, Request::Barrier),
        }
    }

    /// Returns whether the lease was renewed without the event loop.
    pub(crate) fn keep_alive(&mut self, call: CallId, id: i64) -> bool {
        let arrival = self.host.now;
        let ttl = self.shared.renew_at_once(id, arrival);
        if ttl.is_some() {
            self.host.calls.respond(call, Response::Renewed(ttl));
        } else {
            let convert = |ttl: Result<_, _>| ttl.map_or_else(Response::Failed, Response::Renewed);
            let responder = self.host.calls.open(call, convert);
            self.inbox.push(Request::KeepAlive { id, arrival, responder });
        }
        ttl.is_some()
    }
}

/// Steps for a member whose disk takes no time.
impl Process {
    /// Opens a member, which has not run yet.
    pub(crate) fn open(disk: &Sim, settings: Settings, config: Config) -> Self {
        let seed = settings.seed;
        let opened = recover::open(Arc::new(disk.clone()), Path::new(DIR), settings).unwrap();
        let random = random_for(&opened, seed);
        Self::with_random(opened, config, (Now(0), Moment::default()), random).unwrap()
    }

    /// Opens a member, and runs it until it waits.
    pub(crate) fn start(disk: &Sim, settings: Settings, config: Config) -> Self {
        let mut process = Self::open(disk, settings, config);
        process.settle().unwrap();
        process
    }

    /// Runs iterations and jobs until the member waits for time or for a peer.
    pub(crate) fn settle(&mut self) -> Result<(), Fatal> {
        if self.ended.is_some() {
            return Ok(());
        }
        for _ in 0..100_000 {
            self.iterate(false)?;
            self.write();
            self.prefetch();
            (0..self.host.jobs.len()).for_each(|_| self.work(0));
            if self.inbox.is_empty() || self.ended.is_some() {
                return Ok(());
            }
        }
        panic!("the member keeps working although no time passes");
    }

    /// Lets time pass, and runs the member whenever it has asked for that.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.host.now + time;
        self.settle().unwrap();
        let mut repeats = 0;
        while let Some(due) = self.event_loop.deadline().filter(|due| *due <= end)
            && self.ended.is_none()
        {
            repeats = if due == self.host.now { repeats + 1 } else { 0 };
            assert!(repeats < 100, "the event loop spins");
            self.host.now = due;
            self.settle().unwrap();
        }
        self.host.now = end;
        self.settle().unwrap();
    }

    /// Delivers and settles the messages that `from` has for this member, if they are `kept`.
    /// Returns whether there were any.
    pub(crate) fn receive_from(&mut self, from: &mut Self, kept: fn(&RaftMessage) -> bool) -> bool {
        let id = self.consensus.status().id;
        let messages = Vec::from_iter(from.host.out.messages.extract_if(.., |it| it.to == id));
        let has_any = !messages.is_empty();
        for message in messages.into_iter().filter(kept) {
            self.receive(message);
            self.settle().unwrap();
        }
        has_any
    }

    /// Delivers all messages between two members in order, until there are none left.
    pub(crate) fn exchange(&mut self, other: &mut Self) {
        while other.receive_from(self, |_| true) | self.receive_from(other, |_| true) {}
    }

    /// Starts an election without waiting for the timeout.
    pub(crate) fn campaign(&mut self) {
        self.consensus.handle(revd_raft::RaftInput::Campaign).unwrap();
        self.settle().unwrap();
    }

    /// Proposes a command under a new ID, and returns that.
    pub(crate) fn submit(&mut self, caller: &Caller, command: Command) -> CallId {
        let request = self.shared.next_request_id();
        self.propose(request.0 as CallId, request, caller, command);
        request.0 as CallId
    }

    /// Lets up to a second pass until a call has its response. A write waits while the member
    /// reclaims space for it.
    pub(crate) fn wait_for(&mut self, call: CallId) -> Option<Response> {
        self.settle().unwrap();
        self.host.calls.take_response(call).or_else(|| {
            (0..100).find_map(|_| {
                self.pass(Duration::from_millis(10));
                self.host.calls.take_response(call)
            })
        })
    }

    /// Has the only voter of a cluster apply a command.
    pub(crate) fn execute(
        &mut self,
        caller: &Caller,
        command: Command,
    ) -> Result<Applied, Rejected> {
        let call = self.submit(caller, command);
        match self.wait_for(call) {
            Some(Response::Applied(result, _)) => result,
            other => panic!("the command was not applied: {other:?}"),
        }
    }

    /// Waits for sweeps and checkpoints, as `revctl compact --physical` does.
    pub(crate) fn checkpoint(&mut self) -> Result<(), Fatal> {
        self.call(CallId::MAX, Request::PhysicallyCompacted);
        self.settle()?;
        let response = self.host.calls.take_response(CallId::MAX);
        assert!(matches!(response, Some(Response::Done)), "{response:?}");
        Ok(())
    }
}
