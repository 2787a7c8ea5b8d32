//! The simulated cluster: a single-threaded event queue, and the handler for each event.

use std::collections::BTreeSet;

use revd_raft::*;
use revd_sim::{
    Chance, Checked, Choices, Life, Network, Queue, Time, Trace, Violation, ensure, runs,
};

use crate::disk::Job;
use crate::event::{Event, TICK};
use crate::machine::{self, Effect, State, fingerprint};
use crate::member::Member;
use crate::oracle::Oracle;
use crate::plan::Plan;
use crate::totals::Totals;

/// The time at which faults stop at the latest. This matters in runs with few steps, for example
/// because all members are down. Most runs take about 10% of this time.
const TIME_MAX: Time = 20_000 * TICK;

/// The sources of choices that shrinking can disable.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Actor {
    Clients,
    Faults,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) choices: Choices,
    /// Random numbers for the current event.
    pub(crate) chance: Chance,
    pub(crate) time: Time,
    pub(crate) queue: Queue<Event>,
    pub(crate) members: Vec<Member>,
    pub(crate) network: Network,
    pub(crate) oracle: Oracle,
    pub(crate) totals: Totals,
    /// Whether fault injection and random requests have stopped.
    pub(crate) healing: bool,
    /// When the last duplicate of a message arrives. It may be delayed far longer than an original.
    pub(crate) last_duplicate: Time,
    /// The number of requests so far.
    pub(crate) requests: u64,
    /// Requests sent after the faults stopped that were applied at the member that received them.
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The term and target of the latest leadership transfer.
    pub(crate) transfer: Option<(Term, usize)>,
    /// The state with which joining members start.
    pub(crate) joiner: State,
    pub(crate) bug: Option<Bug>,
    /// The last events, if they are recorded.
    pub(crate) trace: Trace,
    /// The digest of all outputs, if it is wanted.
    pub(crate) digest: Option<u64>,
}

/// Records a line, if events are recorded.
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
    /// The length in steps.
    const LENGTH: u64 = 20_000;
    const TRACED: usize = 70;

    fn new(seed: u64, steps: u64, bug: Option<Bug>) -> Checked<World> {
        let mut chance = Chance::new(seed);
        let plan = Plan::new(&mut chance, steps);
        let mut world = World::with(plan, seed, chance, bug)?;
        world.queue.push(world.plan.calls, Event::Client);
        world.queue.push(world.plan.faults, Event::Fault);
        world.queue.push(world.plan.maintain, Event::Maintenance);
        if world.plan.crash_loop > 0 {
            world.queue.push(world.plan.crash_loop, Event::Restart);
        }
        Ok(world)
    }

    fn run(&mut self) -> Checked {
        while self.totals.steps < self.plan.steps && self.time < TIME_MAX {
            self.next()?;
        }
        self.heal()?;
        for member in &self.members {
            if let Some(raft) = &member.raft {
                self.totals.campaigns += raft.stats().campaigns;
            }
        }
        Ok(())
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    fn choices(&mut self) -> &mut Choices {
        &mut self.choices
    }

    fn age(&self) -> String {
        format!("{} steps", self.totals.steps)
    }

    fn into_totals(self) -> Totals {
        self.totals
    }
}

impl World {
    /// Starts the members of `plan`, without clients and faults.
    pub(crate) fn with(plan: Plan, seed: u64, chance: Chance, bug: Option<Bug>) -> Checked<World> {
        let ids = |from: u64, count: u64| (from..from + count).map(NodeId);
        let first = Configuration::new(ids(1, plan.voters), ids(plan.voters + 1, plan.learners))
            .map_err(|error| Violation(error.to_string()))?;
        let initial = State::new(plan.initial, first);
        let empty_state = State::new(Position::default(), Configuration::default());
        let mut world = World {
            choices: Choices::new(seed),
            chance,
            time: 0,
            queue: Queue::default(),
            members: Vec::new(),
            network: Network::new(plan.conditions()),
            oracle: Oracle::new(&initial),
            totals: Totals::default(),
            healing: false,
            last_duplicate: 0,
            requests: 0,
            acknowledged: BTreeSet::new(),
            transfer: None,
            joiner: if plan.initial.index == Index(0) { initial.clone() } else { empty_state },
            bug,
            trace: Trace::default(),
            digest: None,
            plan,
        };
        for _ in 0..world.plan.voters + world.plan.learners {
            world.add_member(initial.clone())?;
        }
        Ok(world)
    }

    pub(crate) fn note(&mut self, line: String) {
        self.trace.push(format!("{:>9} {line}", self.time));
    }

    /// Runs the next event.
    pub(crate) fn next(&mut self) -> Checked {
        let Some((time, event)) = self.queue.pop() else {
            return Err(Violation("there is no next event".to_owned()));
        };
        self.time = time;
        self.chance = self.choices.at(time);
        self.handle(event)
    }

    /// Runs an event now, whenever it was due.
    pub(crate) fn handle(&mut self, event: Event) -> Checked {
        match event {
            Event::Start(slot) => {
                self.start(slot)?;
                self.leave_if_removed(slot);
                Ok(())
            }
            Event::Client => self.client(),
            Event::Fault => self.fault(),
            Event::Restart => self.restart(),
            Event::Maintenance => self.maintain(),
            Event::Reconnect => {
                note!(self, "all links work again");
                self.network.reconnect();
                Ok(())
            }
            Event::Deliver(message) => {
                let slot = message.to.0 as usize - 1;
                self.deliver(message)?;
                self.leave_if_removed(slot);
                Ok(())
            }
            Event::Snapshot(life, message, state) => self.deliver_snapshot(life, message, *state),
            Event::Tick(life)
            | Event::Disk(life)
            | Event::Fetch(life, _)
            | Event::Take(life)
            | Event::Apply(life)
            | Event::Report(life, ..)
            | Event::LeaderLost(life, _)
            | Event::Unreachable(life, _) => {
                self.run_for_incarnation(life, event)?;
                self.leave_if_removed(life.member);
                Ok(())
            }
        }
    }

    /// Whether the next choice of `actor` is carried out.
    pub(crate) fn happens(&mut self, actor: Actor) -> bool {
        let chance = self.choices.next(actor as u64);
        chance.map(|chance| self.chance = chance).is_some()
    }

    /// Runs an event that belongs to one incarnation of a member. The event is dropped if the
    /// member has restarted since, and postponed while the process is paused.
    fn run_for_incarnation(&mut self, life: Life, event: Event) -> Checked {
        let (slot, member) = (life.member, &self.members[life.member]);
        if !member.is_up() || member.life != life {
            return Ok(());
        }
        if member.paused_until > self.time {
            self.queue.push(member.paused_until, event);
            return Ok(());
        }
        match event {
            Event::Tick(_) => self.tick(slot),
            Event::Disk(_) => self.disk_done(slot),
            Event::Fetch(_, number) => self.fetch_done(slot, number),
            Event::Take(_) => {
                self.members[slot].take_due = false;
                self.take(slot)
            }
            Event::Apply(_) => self.apply(slot),
            Event::Report(_, to, outcome) => self.report_snapshot(slot, to, outcome),
            Event::LeaderLost(_, leader) => self.report(slot, RaftInput::LeaderLost(leader)),
            Event::Unreachable(_, node) => self.report(slot, RaftInput::Unreachable(node)),
            _ => Ok(()),
        }
    }

    /// Adds a new member and starts it.
    pub(crate) fn add_member(&mut self, initial: State) -> Checked<NodeId> {
        let slot = self.members.len();
        self.members.push(Member::new(slot, &self.plan.config, initial));
        self.start(slot)?;
        Ok(NodeId(slot as u64 + 1))
    }

    pub(crate) fn start(&mut self, slot: usize) -> Checked {
        let member = &mut self.members[slot];
        if member.is_up() || member.retired {
            return Ok(());
        }
        member.life.incarnation += 1;
        let life = member.life;
        let failed = |error: StartError| Violation(format!("member {}: {error}", slot + 1));
        let restart = member.disk.restart(&member.config, &mut self.chance).map_err(failed)?;
        let seed = self.chance.next();
        let raft = Raft::new(member.config.clone(), restart, seed).map_err(failed)?;
        member.raft = Some(raft);
        if let Some(bug) = self.bug {
            member.core_mut().plant(bug);
        }
        let skew = if self.healing { 0 } else { self.plan.skew };
        member.tick = TICK * self.chance.between(1_000 - skew, 1_000 + skew) / 1_000;
        let first_tick = self.time + self.chance.below(member.tick) + 1;
        self.queue.push(first_tick, Event::Tick(life));
        note!(
            self,
            "{}: starts from {:?}, log {} to {}, checkpoint {}",
            slot + 1,
            self.members[slot].disk.hard_state,
            self.members[slot].disk.first(),
            self.members[slot].disk.last(),
            self.members[slot].state.position
        );
        self.oracle.started(&self.members[slot]).map_err(by(slot))?;
        self.due(slot)
    }

    pub(crate) fn tick(&mut self, slot: usize) -> Checked {
        let member = &mut self.members[slot];
        member.tick();
        self.totals.ticks += 1;
        self.queue.push(self.time + member.tick, Event::Tick(member.life));
        self.suspect_and_defer(slot);
        self.report(slot, RaftInput::Tick)?;
        self.oracle.check_contact(&self.members[slot]).map_err(by(slot))
    }

    /// Passes an input to a member's core. The caller decides whether a rejection is acceptable.
    pub(crate) fn input(
        &mut self,
        slot: usize,
        input: RaftInput,
    ) -> Checked<Result<(), RaftError>> {
        if self.trace.is_on() && input != RaftInput::Tick {
            self.note(format!("{} <- {input:?}", slot + 1));
        }
        let result = self.members[slot].core_mut().handle(input);
        self.after(slot)?;
        Ok(result)
    }

    /// Calls a method of a member's core.
    pub(crate) fn act(&mut self, slot: usize, action: impl FnOnce(&mut Raft)) -> Checked {
        action(self.members[slot].core_mut());
        self.after(slot)
    }

    /// Runs the checks and follow-up work after each step of a member's core.
    pub(crate) fn after(&mut self, slot: usize) -> Checked {
        self.oracle.stepped(&self.members, slot).map_err(by(slot))?;
        self.due(slot)
    }

    /// Records that a corrupt log has been recovered.
    fn recover(&mut self, slot: usize) -> Checked {
        let member = &self.members[slot];
        if member.disk.damage.is_none() || member.status().recovering {
            return Ok(());
        }
        note!(self, "{}: is recovered", slot + 1);
        let member = &mut self.members[slot];
        if let Some(damage) = member.disk.damage.take() {
            self.totals.recovered += 1;
            self.oracle.recovered(member, damage).map_err(by(slot))?;
        }
        Ok(())
    }

    /// Passes an input that the contract allows, and checks that it is accepted.
    pub(crate) fn report(&mut self, slot: usize, input: RaftInput) -> Checked {
        let said = self.trace.is_on().then(|| format!("{input:?}"));
        let result = self.input(slot, input)?;
        ensure!(result.is_ok(), "member {}: {result:?} to {said:?}", slot + 1);
        Ok(())
    }

    /// Takes the output, at once or a little later.
    fn due(&mut self, slot: usize) -> Checked {
        let member = &mut self.members[slot];
        if member.take_due {
            return Ok(());
        }
        if !self.healing && self.chance.permille(self.plan.take_delay) {
            member.take_due = true;
            let time = self.time + 1 + self.chance.below(500);
            self.queue.push(time, Event::Take(member.life));
            return Ok(());
        }
        self.take(slot)
    }

    fn take(&mut self, slot: usize) -> Checked {
        let mut output = self.members[slot].core_mut().take_output();
        self.recover(slot)?;
        if output.is_empty() {
            return Ok(());
        }
        if let Some(digest) = &mut self.digest {
            *digest = fingerprint((*digest, self.time, &output));
        }
        self.oracle.stepped(&self.members, slot).map_err(by(slot))?;
        if let Some(role) = output.role {
            self.role_changed(slot, role);
        }
        for message in output.messages.drain(..) {
            note!(self, "{} -> {message:?}", slot + 1);
            self.oracle.sent(&self.members, slot, &message).map_err(by(slot))?;
            self.send(message);
        }
        if let Some(persist) = output.persist {
            note!(self, "{} persists {persist:?}", slot + 1);
            let jobs = &self.members[slot].disk.jobs;
            let second = jobs.iter().any(|job| matches!(job, Job::Persist(..)));
            ensure!(!second, "member {} persists two things at once", slot + 1);
            let applied = self.members[slot].state.position.index;
            self.write(slot, Job::Persist(persist, applied));
        }
        for entry in output.committed.drain(..) {
            self.oracle.handed_out(&self.members[slot], &entry).map_err(by(slot))?;
            self.members[slot].handed = entry.index;
            self.members[slot].to_apply.push_back(entry);
        }
        self.apply_soon(slot);
        for read in output.reads.drain(..) {
            let life = self.members[slot].life;
            self.oracle.reads.resolved(life, read.id, Some(read.index)).map_err(by(slot))?;
            self.members[slot].reads.push(read);
        }
        self.serve(slot)?;
        for id in output.reads_failed.drain(..) {
            let life = self.members[slot].life;
            self.oracle.reads.resolved(life, id, None).map_err(by(slot))?;
            self.totals.reads_failed += 1;
        }
        for fetch in output.fetches.drain(..) {
            self.fetch(slot, fetch);
        }
        for request in output.snapshots.drain(..) {
            self.send_snapshot(slot, request)?;
        }
        if let Some(install) = output.install {
            self.install(slot, install)?;
        }
        Ok(())
    }

    fn role_changed(&mut self, slot: usize, change: RoleChange) {
        note!(self, "{} is {:?} in term {}", slot + 1, change.role, change.term);
        if change.role != Role::Leader {
            return;
        }
        self.totals.leaders += 1;
        let others = self.members.iter().filter(|member| member.is_leader()).count() > 1;
        self.totals.rivals += u64::from(others);
        self.members[slot].lead();
        if self.transfer.is_some_and(|(term, to)| to == slot && term.next() == change.term) {
            self.totals.transfers_done += 1;
        }
    }

    // Messages.

    fn send(&mut self, message: RaftMessage) {
        let (from, to) = (message.from.0 as usize - 1, message.to.0 as usize - 1);
        let way = (from, to);
        let [first, second] = self.network.arrivals(&mut self.chance, self.time, way);
        if let Some(time) = second {
            self.totals.repeated += 1;
            self.last_duplicate = self.last_duplicate.max(time);
            self.queue.push(time, Event::Deliver(message.clone()));
        }
        match first {
            Some(time) => self.queue.push(time, Event::Deliver(message)),
            None => {
                self.totals.lost += 1;
                if self.chance.permille(100) {
                    let life = self.members[from].life;
                    let time = self.time + self.chance.below(TICK);
                    self.queue.push(time, Event::Unreachable(life, message.to));
                }
            }
        }
    }

    pub(crate) fn deliver(&mut self, message: RaftMessage) -> Checked {
        let (from, to) = (message.from.0 as usize - 1, message.to.0 as usize - 1);
        // An ordered network models connections: a closed connection loses the messages in flight.
        // In an unordered network they still arrive.
        let broken = self.plan.in_order && !self.network.reaches(from, to);
        let member = &mut self.members[to];
        if !member.is_up() || broken {
            self.totals.lost += 1;
            return Ok(());
        }
        if member.paused_until > self.time {
            // After a pause, a process may handle ticks and client requests before its queued
            // messages.
            self.queue.push(member.paused_until + TICK, Event::Deliver(message));
            return Ok(());
        }
        if message.term == member.status().term {
            member.heard[from] = member.ticks;
            member.spoke[from] = Some(member.ticks);
        }
        self.totals.steps += 1;
        self.totals.messages += 1;
        let result = self.receive(message)?;
        self.check_result(to, result)
    }

    fn send_snapshot(&mut self, slot: usize, request: SnapshotRequest) -> Checked {
        let member = &mut self.members[slot];
        let state = &member.state;
        ensure!(
            request.after <= state.position.index,
            "member {} requests a snapshot at {} or later, applied is {}",
            slot + 1,
            request.after,
            state.position
        );
        let body =
            Rpc::Snapshot { position: state.position, configuration: state.configuration.clone() };
        let message =
            RaftMessage { from: member.config.id, to: request.to, term: request.term, body };
        note!(self, "{} -> {message:?}", slot + 1);
        let member = &mut self.members[slot];
        member.sending.push((request.to, member.state.position));
        self.totals.snapshots_sent += 1;
        let most = if self.healing { 50 } else { 20 * self.plan.delay.1 };
        let time = self.time + self.chance.between(10, most);
        self.queue.push(time, Event::Snapshot(member.life, message, member.state.clone().into()));
        Ok(())
    }

    /// Delivers a snapshot, unless its link is cut or its sender has stopped.
    fn deliver_snapshot(&mut self, life: Life, message: RaftMessage, state: State) -> Checked {
        let RaftMessage { to, body: Rpc::Snapshot { position, .. }, .. } = message else {
            return Ok(());
        };
        let receiver = &self.members[to.0 as usize - 1];
        let paused = receiver.paused_until > self.time;
        let sender = &self.members[life.member];
        let reached = receiver.is_up() && self.network.reaches(life.member, to.0 as usize - 1);
        let arrives = !paused && sender.is_up() && sender.life == life && reached;
        let lost = !self.healing && self.chance.permille(self.plan.loss);
        let outcome = if arrives && !lost {
            SnapshotOutcome::Delivered(position)
        } else {
            SnapshotOutcome::Failed
        };
        let time = self.time + 1 + self.chance.below(2 * self.plan.delay.1);
        self.queue.push(time, Event::Report(life, to, outcome));
        if outcome == SnapshotOutcome::Failed {
            self.totals.snapshots_failed += 1;
            return Ok(());
        }
        self.members[to.0 as usize - 1].snapshots.insert(position.index, state);
        if !self.healing && self.chance.permille(self.plan.repeats) {
            let time = self.time + self.chance.below(20 * TICK);
            self.queue.push(time, Event::Deliver(message.clone()));
        }
        self.deliver(message)
    }

    pub(crate) fn report_snapshot(
        &mut self,
        slot: usize,
        to: NodeId,
        outcome: SnapshotOutcome,
    ) -> Checked {
        self.members[slot].sending.retain(|(receiver, _)| *receiver != to);
        self.report(slot, RaftInput::SnapshotReport { to, outcome })
    }

    // The disk.

    fn write(&mut self, slot: usize, job: Job) {
        let member = &mut self.members[slot];
        member.disk.jobs.push_back(job);
        if member.disk.jobs.len() == 1 {
            self.write_soon(slot);
        }
    }

    fn write_soon(&mut self, slot: usize) {
        let member = &self.members[slot];
        let most = if self.healing { 20 } else { self.plan.write };
        let slow = if member.slow_until > self.time { self.plan.outage / 2 } else { 0 };
        let time = self.time + 1 + self.chance.below(most + slow);
        self.queue.push(time, Event::Disk(member.life));
    }

    pub(crate) fn disk_done(&mut self, slot: usize) -> Checked {
        let Some(job) = self.members[slot].disk.jobs.pop_front() else { return Ok(()) };
        if !self.members[slot].disk.jobs.is_empty() {
            self.write_soon(slot);
        }
        match job {
            Job::Persist(persist, applied) => {
                let number = persist.number;
                self.make_durable(slot, persist, applied, usize::MAX)?;
                self.totals.steps += 1;
                self.totals.persists += 1;
                self.report(slot, RaftInput::Persisted(number))
            }
            Job::Install(state) => {
                let position = state.position;
                if !self.healing && self.chance.permille(50) {
                    self.totals.snapshots_failed += 1;
                    return self.report(slot, RaftInput::InstallFailed(position));
                }
                self.totals.snapshots_installed += 1;
                let member = &mut self.members[slot];
                member.disk.install(state.clone());
                member.state = state;
                member.handed = position.index;
                member.to_apply.clear();
                self.report(slot, RaftInput::Installed(position))?;
                self.serve(slot)
            }
        }
    }

    /// Makes the first `parts` parts of a persist durable. The parts are the hard state, the
    /// truncation, and each entry.
    pub(crate) fn make_durable(
        &mut self,
        slot: usize,
        persist: Persist,
        applied: Index,
        parts: usize,
    ) -> Checked {
        if parts < 1 {
            return Ok(());
        }
        let member = &mut self.members[slot];
        if let Some(hard_state) = persist.hard_state {
            let old = std::mem::replace(&mut member.disk.hard_state, hard_state);
            self.oracle.durable_vote(slot, old, hard_state).map_err(by(slot))?;
        }
        if parts < 2 {
            return Ok(());
        }
        let hard_state = member.disk.hard_state;
        if let Some(from) = persist.truncate_from {
            let first = persist.entries.first().map_or(hard_state.term, |entry| entry.term);
            self.oracle.truncating(member, from, first).map_err(by(slot))?;
            let cut = member.disk.truncate(from);
            self.totals.truncations += u64::from(cut > 0);
            self.totals.entries_truncated += cut;
        }
        for entry in persist.entries.into_iter().take(parts - 2) {
            self.oracle.durable_entry(member, &entry, applied).map_err(by(slot))?;
            member.disk.push(entry);
        }
        Ok(())
    }

    fn fetch(&mut self, slot: usize, fetch: Fetch) {
        note!(self, "{} fetches {fetch:?}", slot + 1);
        self.totals.fetches += 1;
        let member = &mut self.members[slot];
        let most = if self.healing { 20 } else { self.plan.fetch };
        let time = self.time + 1 + self.chance.below(most);
        self.queue.push(time, Event::Fetch(member.life, fetch.number));
        member.fetches.push(fetch);
    }

    pub(crate) fn fetch_done(&mut self, slot: usize, number: FetchNumber) -> Checked {
        let member = &mut self.members[slot];
        let Some(which) = member.fetches.iter().position(|fetch| fetch.number == number) else {
            return Ok(());
        };
        let fetch = member.fetches.swap_remove(which);
        let entries = member.disk.read(&fetch, &mut self.chance);
        self.totals.fetches_gone += u64::from(entries.is_empty());
        self.report(slot, RaftInput::Fetched(Fetched { number, entries }))
    }

    fn install(&mut self, slot: usize, install: Install) -> Checked {
        note!(self, "{} installs {install:?}", slot + 1);
        self.oracle.installing(&self.members[slot], &install).map_err(by(slot))?;
        let idle = self.members[slot].disk.jobs.is_empty();
        ensure!(idle, "member {} installs a snapshot during a disk write", slot + 1);
        let Some(state) = self.members[slot].snapshots.get(&install.position.index) else {
            return Err(Violation(format!("no member sent a snapshot at {}", install.position)));
        };
        ensure!(
            state.configuration == install.configuration,
            "the snapshot at {} has {:?}, not {:?}",
            install.position,
            state.configuration,
            install.configuration
        );
        let job = Job::Install(state.clone());
        self.write(slot, job);
        Ok(())
    }

    // The state machine.

    fn apply_soon(&mut self, slot: usize) {
        let member = &mut self.members[slot];
        if member.apply_due || member.to_apply.is_empty() {
            return;
        }
        member.apply_due = true;
        let most = if self.healing { 10 } else { self.plan.apply };
        let time = self.time + self.chance.below(most);
        self.queue.push(time, Event::Apply(member.life));
    }

    /// Applies some of the committed entries, and reports them to the core.
    fn apply(&mut self, slot: usize) -> Checked {
        let waiting = self.members[slot].to_apply.len() as u64;
        let most = if self.chance.permille(700) { waiting } else { self.chance.below(waiting + 1) };
        self.apply_at_most(slot, most)
    }

    pub(crate) fn apply_at_most(&mut self, slot: usize, most: u64) -> Checked {
        self.members[slot].apply_due = false;
        let mut applied = None;
        for _ in 0..most {
            let member = &mut self.members[slot];
            let Some(entry) = member.to_apply.pop_front() else { break };
            let effect = member.state.apply(&entry);
            let asked_here = |request: &u64| request >> 48 == slot as u64 + 1;
            if self.healing {
                self.acknowledged.extend(machine::request(&entry).filter(asked_here));
            }
            let first = self.oracle.applied(&member.state, &effect).map_err(by(slot))?;
            self.count_applied(slot, &effect, first);
            let index = entry.index;
            match effect {
                Effect::Nothing | Effect::Written { .. } => applied = Some(index),
                Effect::Changed(_) => {
                    applied = None;
                    let member = &mut self.members[slot];
                    member.mark_all_active();
                    let configuration = member.state.configuration.clone();
                    self.report(slot, RaftInput::ConfigurationApplied { index, configuration })?;
                }
                Effect::Rejected => {
                    applied = None;
                    self.report(slot, RaftInput::ConfigurationRejected { index })?;
                }
            }
        }
        if let Some(index) = applied {
            self.report(slot, RaftInput::Applied(index))?;
        }
        self.apply_soon(slot);
        self.serve(slot)
    }

    fn count_applied(&mut self, slot: usize, effect: &Effect, first: bool) {
        self.totals.applied += 1;
        self.totals.committed += u64::from(first);
        match effect {
            Effect::Written { request, .. } => {
                let here = request >> 48 == slot as u64 + 1;
                self.totals.writes_acknowledged += u64::from(here);
            }
            Effect::Changed(change) if first => match change {
                ConfChange::Joint { .. } => self.totals.changes_joint += 1,
                ConfChange::Leave => self.totals.changes_left += 1,
                _ => self.totals.changes_simple += 1,
            },
            Effect::Rejected if first => self.totals.changes_rejected += 1,
            _ => {}
        }
    }

    /// Serves the reads whose read index is applied.
    fn serve(&mut self, slot: usize) -> Checked {
        let member = &mut self.members[slot];
        let applied = member.state.position.index;
        let mut waiting = std::mem::take(&mut member.reads);
        let mut served = Ok(());
        let led = !waiting.is_empty() && member.is_leader();
        waiting.retain(|read| {
            if read.index > applied || served.is_err() {
                return true;
            }
            self.totals.reads += 1;
            self.totals.reads_by_followers += u64::from(!led);
            let key = (read.id.0 % crate::machine::KEYS as u64) as usize;
            let member = &self.members[slot];
            served = self.oracle.reads.served(member.life, read.id, key, &member.state);
            false
        });
        self.members[slot].reads = waiting;
        served.map_err(by(slot))
    }
}

/// Prefixes a violation with the member's id.
pub(crate) fn by(slot: usize) -> impl Fn(Violation) -> Violation {
    move |Violation(what)| Violation(format!("member {} {what}", slot + 1))
}
