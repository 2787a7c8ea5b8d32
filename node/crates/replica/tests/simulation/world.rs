//! The simulated cluster, in one thread: the event queue and the handling of each event.

use revd_raft::{Configuration, NodeId, RaftMessage, Role, Rpc};
use revd_replica::Fatal;
use revd_replica::event_loop::{PeerEvent, timed_out};
use revd_sim::{
    Chance, Checked, Choices, Life, Network, Queue, Time, Trace, Violation, ensure, runs,
};

use crate::archive::Archiving;
use crate::client::Clients;
use crate::event::{Event, MS, SECOND};
use crate::lasting::{Lasting, Streams};
use crate::member::{self, Member};
use crate::operator::Operator;
use crate::oracle::{Model, Oracle};
use crate::plan::Plan;
use crate::planted::Bug;
use crate::snapshot::Transfer;
use crate::support::{Outbox, Process, Response};
use crate::totals::Totals;
use crate::watcher::Watcher;

/// The length to which each event is cut when a failure prints the last events.
const TRACE_LINE_CHARS_MAX: usize = 240;

/// One seed in this many has authentication.
const SEEDS_WITH_USERS: u64 = 5;

/// One seed in this many uses the v2 API. Some of these have authentication, too.
const SEEDS_WITH_V2: u64 = 4;

/// Two seeds in this many have live migrations. Half of those have authentication, and some use the
/// v2 API.
const SEEDS_WITH_MIGRATION: u64 = 10;

/// One seed in this many has quotas by prefix.
const SEEDS_WITH_QUOTAS: u64 = 7;

/// In one seed of this many, the machines do not know the time of day when they start.
const SEEDS_WITH_RESET_CLOCKS: u64 = 3;

/// The source of a random action.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Actor {
    Faults,
    Operator,
    Client(usize),
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) choices: Choices,
    /// The RNG for the current event.
    pub(crate) rng: Chance,
    pub(crate) time: Time,
    pub(crate) queue: Queue<Event>,
    pub(crate) members: Vec<Member>,
    pub(crate) network: Network,
    pub(crate) streams: Streams,
    pub(crate) clients: Clients,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) operator: Operator,
    /// Snapshots that are being sent.
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) oracle: Oracle,
    pub(crate) totals: Totals,
    /// True once faults have ended, except for the lasting ones.
    pub(crate) healing: bool,
    pub(crate) bug: Option<Bug>,
    /// The last events, if they are recorded.
    pub(crate) trace: Trace,
    /// A hash of all messages, if one is wanted.
    pub(crate) digest: Option<u64>,
    pub(crate) archiving: Option<Box<Archiving>>,
}

/// Records a line for the trace, if there is one.
macro_rules! note {
    ($world:expr, $($words:tt)+) => {
        if $world.trace.is_on() {
            $world.note(format!($($words)+));
        }
    };
}
pub(crate) use note;

impl runs::World for World {
    type Bug = Bug;
    type Totals = Totals;
    /// The length of a run in nanoseconds of virtual time.
    const LENGTH: Time = 60 * SECOND;
    const TRACED: usize = 60;

    fn new(seed: u64, length: Time, bug: Option<Bug>) -> Checked<World> {
        let mut rng = Chance::new(seed);
        let skips_chaos = bug.is_some_and(|bug| bug.lasting_fault(0, 0).is_some());
        let mut plan = Plan::new(&mut rng, if skips_chaos { length / 20 } else { length });
        plan.has_users = seed.is_multiple_of(SEEDS_WITH_USERS);
        plan.has_v2 = seed % SEEDS_WITH_V2 == 1;
        plan.has_quotas = seed % SEEDS_WITH_QUOTAS == 2;
        plan.has_migration = [3, 5].contains(&(seed % SEEDS_WITH_MIGRATION));
        plan.resets_wall_clocks = seed % SEEDS_WITH_RESET_CLOCKS == 2;
        // This bug does harm only at a quota, which few plans have.
        if bug == Some(Bug::Replica(revd_replica::Bug::AdmitBeyondQuota)) {
            plan.config.limits.quota = Some(crate::plan::quota(&mut rng));
        }
        World::planned(plan, rng, bug)
    }

    fn run(&mut self) -> Checked {
        let begun = self.time;
        self.pass(self.plan.length)?;
        self.degrade()?;
        self.heal()?;
        self.totals.milliseconds = (self.time - begun) / MS;
        self.totals.expired = self.oracle.expired;
        self.totals.enabled = self.oracle.users.enabled();
        self.totals.v2_expired = self.oracle.model.v2.expired();
        Ok(())
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    fn choices(&mut self) -> &mut Choices {
        &mut self.choices
    }

    fn age(&self) -> String {
        format!("{:.3} s", self.time as f64 / SECOND as f64)
    }

    fn into_totals(self) -> Totals {
        Totals { alarms: self.oracle.model.alarms_raised, ..self.totals }
    }
}

impl World {
    /// A world with a given plan.
    pub(crate) fn planned(plan: Plan, mut rng: Chance, bug: Option<Bug>) -> Checked<World> {
        let founders: Vec<_> = (0..plan.voters as usize).map(member_record).collect();
        let voters = founders.iter().map(|founder| NodeId(founder.id));
        let configuration =
            Configuration::new(voters, []).map_err(|error| Violation(error.to_string()))?;
        let oracle = Oracle::new(Model::new(&founders, configuration), plan.skew);
        let mut world = World {
            choices: Choices::new(rng.next()),
            rng,
            time: SECOND,
            queue: Queue::default(),
            members: Vec::new(),
            network: Network::new(plan.conditions()),
            streams: Streams::default(),
            clients: Clients::new(plan.clients, plan.value_bits),
            watchers: Vec::new(),
            operator: Operator::default(),
            transfers: Vec::new(),
            oracle,
            totals: Totals::default(),
            healing: false,
            bug,
            trace: Trace::default(),
            digest: None,
            archiving: None,
            plan,
        };
        for idx in 0..founders.len() {
            let member = Member::new(idx, founders.clone(), &world.plan, &mut world.rng);
            world.members.push(member);
            world.queue.push(world.time, Event::Start(idx));
        }
        for client in 0..world.plan.clients {
            world.client_later(client);
        }
        for watcher in 0..world.plan.watchers {
            world.watchers.push(Watcher::new(&world.plan, &mut world.rng));
            world.queue.push(world.time, Event::Watch(watcher));
        }
        world.queue.push(world.time + world.plan.faults, Event::Fault);
        if world.plan.restarts > 0 {
            world.queue.push(world.time + world.plan.restarts, Event::Restart);
        }
        world.queue.push(world.time + world.plan.operations, Event::Operate);
        world.queue.push(world.time + SECOND, Event::Compare);
        Ok(world)
    }

    pub(crate) fn note(&mut self, line: String) {
        let (ms, rest) = (self.time / MS, self.time % MS / 1_000);
        let short: String = line.chars().take(TRACE_LINE_CHARS_MAX).collect();
        self.trace.push(format!("{ms:>7}.{rest:03} {short}"));
    }

    /// Advances the simulation by `time`.
    pub(crate) fn pass(&mut self, time: Time) -> Checked {
        let end = self.time + time;
        while self.time < end {
            self.next()?;
        }
        Ok(())
    }

    /// Handles the next event.
    pub(crate) fn next(&mut self) -> Checked {
        let Some((time, event)) = self.queue.pop() else {
            return Err(Violation("there are no events left".to_owned()));
        };
        self.time = time;
        self.rng = self.choices.at(time);
        self.totals.events += 1;
        match event {
            Event::Start(idx) => self.start(idx),
            Event::Client(client) => self.client(client),
            Event::Timeout(call) => self.time_out(call),
            Event::Watch(watcher) => self.watch(watcher),
            Event::Fault => self.fault(),
            Event::Restart => {
                self.restart();
                Ok(())
            }
            Event::Operate => self.operate(),
            Event::Archive => self.with_archive(Archiving::step),
            Event::Compare => self.compare(),
            Event::Chunk(number) => self.chunk(number),
            // Lasting faults have replaced these.
            Event::Reconnect | Event::FreeSpace(_) | Event::Cut(_) if self.healing => Ok(()),
            Event::Cut(idx) => {
                self.cut(idx);
                Ok(())
            }
            Event::Reconnect => {
                note!(self, "all links work again");
                self.network.reconnect();
                Ok(())
            }
            Event::FreeSpace(idx) => {
                self.free_space(idx);
                Ok(())
            }
            Event::Deliver(message) => self.deliver(message),
            Event::Survey(asker, idx, is_urgent) => {
                self.respond_to_survey(asker, idx, is_urgent);
                Ok(())
            }
            Event::Tick(life)
            | Event::Drive(life)
            | Event::Timer(life, _)
            | Event::RequestTimeout(life, _)
            | Event::Call(life, ..)
            | Event::Read(life, _)
            | Event::Persist(life)
            | Event::Work(life, _)
            | Event::Report(life, ..)
            | Event::LeaderLost(life, _)
            | Event::Unreachable(life, _) => self.handle_member_event(life, event),
        }
    }

    /// Whether an actor's next random action happens; minimizing a failing run drops some. In a
    /// healed world all actions happen, because the cluster would otherwise make no progress.
    pub(crate) fn happens(&mut self, actor: Actor) -> bool {
        if self.healing {
            return true;
        }
        let number = match actor {
            Actor::Faults => 0,
            Actor::Operator => 1,
            Actor::Client(client) => 2 + client as u64,
        };
        let rng = self.choices.next(number);
        rng.map(|rng| self.rng = rng).is_some()
    }

    /// Handles an event for one incarnation of a member. It is dropped if that incarnation has
    /// ended, and delayed while the process is paused.
    fn handle_member_event(&mut self, life: Life, event: Event) -> Checked {
        let (idx, member) = (life.member, &self.members[life.member]);
        if !member.is_up() || member.life != life {
            return Ok(());
        }
        if member.paused_until > self.time {
            self.queue.push(member.paused_until, event);
            return Ok(());
        }
        let (process, mut done) = (self.members[idx].at(self.time), Ok(()));
        match event {
            Event::Tick(_) => done = self.tick(idx),
            Event::Drive(_) => {
                self.members[idx].tasks.drive_due = false;
                done = self.iterate(idx);
            }
            Event::Timer(_, set_to) => done = self.on_timer(idx, set_to),
            Event::Call(_, call, is_forwarded) => self.call_arrives(idx, call, is_forwarded)?,
            Event::RequestTimeout(_, call) if process.host.calls.cancel(call) => {
                process.host.calls.respond(call, Response::of_write(Err(timed_out())));
            }
            Event::Read(_, call) => return self.continue_read(idx, call),
            Event::Persist(_) => {
                process.write();
                self.members[idx].tasks.writing = false;
            }
            Event::Work(_, queue) => self.work(idx, queue),
            Event::Report(_, from, report) => self.on_report(idx, from, report),
            Event::LeaderLost(_, leader) => process.notify(PeerEvent::Gone(leader)),
            Event::Unreachable(_, node) => process.notify(PeerEvent::Unreachable(node)),
            _ => {}
        }
        self.after(idx, done)
    }

    fn tick(&mut self, idx: usize) -> Result<(), Fatal> {
        let member = &self.members[idx];
        self.queue.push(self.time + member.tick(), Event::Tick(member.life));
        self.tick_storage(idx);
        self.update_streams(idx);
        self.send_pulses(idx);
        self.survey(idx);
        self.continue_lasting(idx);
        self.continue_apply(idx)
    }

    /// Handles the result of a member's step: messages, responses and jobs, or the member stopping.
    pub(crate) fn after(&mut self, idx: usize, done: Result<(), Fatal>) -> Checked {
        let out = std::mem::take(&mut self.members[idx].process_mut().host.out);
        out.violation.clone().map_or(Ok(()), |what| Err(by(idx)(Violation(what))))?;
        for (at, kind, data) in &out.committed {
            let seen = self.oracle.committed_entry(*at, *kind, data, self.time);
            seen.map_err(by(idx))?;
            self.with_archive(Archiving::committed)?;
        }
        if self.members[idx].will_crash && self.members[idx].has_no_power() {
            self.totals.torn += 1;
            note!(self, "{}: the power fails in an operation", idx + 1);
            self.crash(idx);
            return Ok(());
        }
        if let Err(fatal) = done {
            return self.stopped(idx, &fatal);
        }
        self.with_archive(|archiving, world| archiving.applied(world, idx, &out))?;
        self.count(idx, &out);
        for transfer in out.transfers {
            self.totals.automatic_transfers += 1;
            note!(self, "{}: gives up leadership: {transfer:?}", idx + 1);
        }
        for role in out.roles {
            self.role_changed(idx, role);
        }
        for (call, response) in self.due_responses(idx) {
            self.on_response(idx, call, response)?;
            if !self.members[idx].is_up() {
                // The member has found the corruption on its disk.
                return Ok(());
            }
        }
        self.track_recovery(idx);
        for message in out.messages {
            self.check_vote_or_ack(&message)?;
            self.send(message);
        }
        if self.members[idx].process().ended.is_some() {
            self.totals.shutdowns += 1;
            self.kill(idx);
            return Ok(());
        }
        out.snapshots.into_iter().for_each(|outgoing| self.begin_transfer(idx, outgoing));
        self.schedule(idx);
        self.schedule_iteration(idx)?;
        if out.is_replaced {
            self.compare_member(idx)?;
        }
        if out.cluster_changed {
            self.leave_if_removed(idx);
        }
        Ok(())
    }

    fn count(&mut self, idx: usize, out: &Outbox) {
        let (totals, member) = (&mut self.totals, &mut self.members[idx]);
        totals.waits += out.waits;
        totals.suspicions += out.suspicions;
        totals.deferrals += out.deferrals;
        totals.delayed += out.delayed;
        totals.lost_proposals += out.lost;
        totals.retried_reads += out.retried_reads;
        let all = member.process().shared.leases.lock().confirmations();
        totals.confirmations += all - std::mem::replace(&mut member.tasks.confirmations, all);
    }

    /// A member has stopped with an error.
    fn stopped(&mut self, idx: usize, fatal: &Fatal) -> Checked {
        let member = &self.members[idx];
        let lost = fatal.lost().filter(|_| member.is_corrupt);
        let has_reason = member.is_faulty || lost.is_some();
        ensure!(has_reason, "member {} stops for no reason: {fatal}", idx + 1);
        note!(self, "{}: stops: {fatal}", idx + 1);
        match lost {
            Some(lost) => self.lost(idx, lost),
            None => self.totals.stopped += 1,
        }
        self.kill(idx);
        Ok(())
    }

    fn start(&mut self, idx: usize) -> Checked {
        let member = &self.members[idx];
        if member.is_up() || member.retired || member.lasting == Some(Lasting::Down) {
            return Ok(());
        }
        let skew = if self.healing { 0 } else { self.plan.skew };
        self.members[idx].begin(self.time, skew, &mut self.rng);
        let opened = match self.members[idx].open(&self.plan, &mut self.rng) {
            Ok(opened) => opened,
            Err(error) => return self.not_opened(idx, &error),
        };
        self.totals.starts += 1;
        note!(self, "{}: starts: {:?}", idx + 1, opened.report);
        let member = &mut self.members[idx];
        let clocks = (member.clock(self.time), member.wall_clock(self.time));
        if opened.report.damage.is_some() {
            ensure!(member.is_corrupt, "member {} has lost data", idx + 1);
            member.is_corrupt = false;
            member.needs = Some(self.oracle.committed());
            self.totals.lost_logs += 1;
        }
        member.is_recovering |= opened.report.is_refilled;
        let priority = self.plan.priorities.get(idx).copied().unwrap_or(0);
        let mut config = self.plan.config.clone();
        config.options.leader_priority = priority;
        let process = match Process::with_random(opened, config, clocks, self.rng.next()) {
            Ok(process) => member.process.insert(process),
            Err(fatal) => return self.stopped(idx, &fatal),
        };
        if let Some(Bug::Consensus(bug)) = self.bug {
            process.consensus.plant(bug);
        }
        let tick = self.time + 1 + self.rng.below(member.tick());
        self.queue.push(tick, Event::Tick(member.life));
        if !self.verify_files(idx)? {
            return Ok(());
        }
        self.with_archive(|archiving, world| archiving.started(world, idx))?;
        self.compare_member(idx)?;
        self.after(idx, Ok(()))
    }

    fn not_opened(&mut self, idx: usize, error: &revd_replica::OpenError) -> Checked {
        let member = &mut self.members[idx];
        let crashed = member.will_crash && member.has_no_power();
        if let Some(lost) = error.lost().filter(|_| member.is_corrupt) {
            self.lost(idx, lost);
            self.kill(idx);
            return Ok(());
        }
        ensure!(crashed || member.is_faulty, "member {} cannot be opened: {error}", idx + 1);
        note!(self, "{}: does not start: {error}", idx + 1);
        if crashed {
            self.totals.torn += 1;
            self.crash(idx);
        } else {
            self.kill(idx);
        }
        Ok(())
    }

    fn role_changed(&mut self, idx: usize, change: revd_raft::RoleChange) {
        note!(self, "{}: is {:?} in term {}", idx + 1, change.role, change.term);
        let known = &mut self.members[idx].tasks.leaders;
        known.extend(change.leader.filter(|leader| known.last() != Some(leader)));
        if change.role == Role::Leader {
            self.totals.leaders += 1;
            let leaders = self.members.iter().filter(|member| member.leads()).count();
            self.totals.rivals += u64::from(leaders > 1);
            self.transferred(idx);
        }
    }

    /// The leader of the newest term, if there is one.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leading = self.members.iter().filter(|member| member.leads());
        let newest = leading.max_by_key(|member| member.process().role.term);
        newest.map(|member| member.life.member)
    }

    fn send(&mut self, message: RaftMessage) {
        if let Some(digest) = &mut self.digest {
            let mut bytes = self.time.to_le_bytes().to_vec();
            message.encode_into(&mut bytes);
            for byte in bytes {
                *digest = (*digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        let (from, to) = (member::idx_of(message.from), member::idx_of(message.to));
        let way = (from, to);
        let [first, second] = self.network.arrivals(&mut self.rng, self.time, way);
        let first = first.and_then(|at| self.on_stream(&message, at));
        // The streams between members may duplicate any message except forwarded proposals: the
        // leader could not tell a duplicate from a new proposal.
        if let Some(time) = second
            && !matches!(message.body, Rpc::Propose { .. })
        {
            self.totals.repeated += 1;
            self.queue.push(time, Event::Deliver(over_the_wire(&message)));
        }
        match first {
            Some(time) => self.queue.push(time, Event::Deliver(message)),
            None => {
                self.totals.lost += 1;
                if self.rng.permille(100) {
                    let life = self.members[from].life;
                    let time = self.time + self.rng.below(10 * MS);
                    self.queue.push(time, Event::Unreachable(life, message.to));
                }
            }
        }
    }

    fn deliver(&mut self, message: RaftMessage) -> Checked {
        let (from, to) = (member::idx_of(message.from), member::idx_of(message.to));
        // An in-order network consists of connections, and a broken connection loses the messages
        // in flight. In other networks they still arrive.
        let broken = self.plan.in_order && !self.network.reaches(from, to);
        let Some(member) = self.members.get_mut(to).filter(|member| member.is_up() && !broken)
        else {
            self.totals.lost += 1;
            return Ok(());
        };
        if member.paused_until > self.time {
            self.queue.push(member.paused_until + 1, Event::Deliver(message));
            return Ok(());
        }
        self.totals.messages += 1;
        member.process_mut().receive(message);
        self.drive_later(to);
        Ok(())
    }
}

/// Encodes and decodes a message.
fn over_the_wire(message: &RaftMessage) -> RaftMessage {
    let mut bytes = Vec::new();
    message.encode_into(&mut bytes);
    RaftMessage::decode(bytes.into()).expect("what was encoded decodes")
}

/// The member at this index, as the cluster stores it.
pub(crate) fn member_record(idx: usize) -> revd_replica::Member {
    let id = member::id(idx).0;
    revd_replica::Member {
        id,
        peer_urls: vec![format!("http://member-{id}")],
        ..revd_replica::Member::default()
    }
}

/// Adds the name of the member to a violation.
pub(crate) fn by(idx: usize) -> impl Fn(Violation) -> Violation {
    move |Violation(what)| Violation(format!("member {} {what}", idx + 1))
}
