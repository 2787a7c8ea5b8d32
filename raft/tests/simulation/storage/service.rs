//! Simulates `storage::Member` as a service runs it. Ticks, messages and requests queue up while a
//! member is busy with its state. An operator adds and removes members, down to one voter, and a
//! member stops for good as soon as `is_removed` is true. Times are in milliseconds.
//!
//! A *calm* run has slow states and changes, but no faults, and must keep its leader. Every run
//! must end with all members in agreement, all requests ended, and the removed members stopped.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use revd_disk::Sim;
use revd_raft::storage::{Member, Outcome, Recipient, RequestId};
use revd_raft::*;
use revd_sim::runs::{Seeds, World, run_all};
use revd_sim::{
    Chance, Checked, Choices, Conditions, Cut, Life, Network, Queue, Time, Trace, Violation, ensure,
};

use super::registers::{Costs, Data, Registers};
use crate::machine::{self, KEYS};
use crate::oracle::{History, Reads, Votes};

const TICK: Time = 10;
const ELECTION_TIMEOUT: Time = 1_000;

/// Clients, operator and faults start once the first election is over.
const START: Time = 6_000;

/// After the faults, the longest time in which no state applies a command. The slowest states take
/// much longer for their whole backlog.
const STALL_MAX: Time = 60_000;

/// The most IDs that a run uses.
const MEMBERS_MAX: usize = 12;

/// The number of runs in the long tier.
const RUNS: u64 = 4_000;

revd_sim::totals! {
    writes: "writes acknowledged",
    reads: "reads checked",
    lost: "messages lost",
    duplicated: "messages duplicated",
    reordered: "messages overtaken",
    crashes: "crashes",
    calm: "calm runs",
    backlogs: "runs of a member that left a backlog",
    calm_backlogs: "calm runs in which the leader lagged by more than an election timeout",
    rejected: "proposals rejected by a lagging member",
    late_writes: "writes acknowledged after their timeout",
    late_reads: "reads that waited for more than an election timeout",
    blocked: "runs of a member that blocked for an election timeout",
    restores: "snapshots installed",
    waiting_restores: "runs of a member in which a snapshot waited for the backlog",
    waiting_changes: "runs of a member with a backlog and an old configuration",
    removed_leaders: "members stopped that have led during their removal",
    removed_voters: "other voters stopped",
    removed_learners: "learners stopped",
    unsealed: "leaders that stepped down between their removal and its seal",
    told: "members stopped because a peer told them",
    removed_restarts: "restarts of a removed member",
    last_voters: "changes down to one voter",
}

#[derive(Clone, Copy, Debug)]
enum Actor {
    Client,
    Operator,
    Fault,
    /// Strikes when a change of voters is applied, but not sealed.
    ChangeFault,
}

enum Event {
    Act(Actor),
    /// A message, the sender's slot, and the message's number.
    Deliver(usize, Vec<u8>, usize, u64),
    Wake(usize),
    Start(usize),
    Reconnect,
}

#[derive(Debug)]
enum Input {
    Message(Vec<u8>),
    Write(usize),
    Read(usize),
    Change(ConfChange),
    Add(NodeId),
}

#[derive(Debug)]
enum Request {
    Write(u64),
    Read(ReadId, usize),
    Change,
}

/// The member with the ID `slot + 1`, which is also its address.
struct Process {
    member: Option<Member<Registers>>,
    disk: Sim,
    saved: Option<Data>,
    costs: Costs,
    life: Life,
    clock: Rc<Cell<Time>>,
    ticked_at: Time,
    wake_at: Time,
    inputs: Vec<Input>,
    requests: BTreeMap<RequestId, (Request, Time)>,
    /// The highest number of a message from each peer.
    received: [u64; MEMBERS_MAX],
    /// The last term that it has led.
    led: Term,
    was_voter: bool,
    has_led_unlisted: bool,
    is_stopped: bool,
}

struct Service {
    seed: u64,
    end: Time,
    is_calm: bool,
    /// Whether the event loops use `has_backlog`, as those written for release 0.1.4 do not.
    polls_backlog: bool,
    founders: u64,
    costs: Costs,
    now: Time,
    rng: Chance,
    queue: Queue<Event>,
    network: Network,
    processes: Vec<Process>,
    /// Numbers the messages and the requests.
    counter: u64,
    /// The newest configuration that a member has applied, and its applied index then.
    newest: (Index, Configuration),
    calm_term: Option<Term>,
    votes: Votes,
    history: History,
    reads: Reads,
    /// The index of the last command that a member has applied, and the number of commands.
    last_command: (Index, u64),
    applied: BTreeSet<u64>,
    failed: BTreeSet<u64>,
    choices: Choices,
    trace: Trace,
    totals: Totals,
}

const fn id(slot: usize) -> NodeId {
    NodeId(slot as u64 + 1)
}

const fn slot(id: NodeId) -> usize {
    id.0 as usize - 1
}

fn violation(error: impl std::fmt::Display) -> Violation {
    Violation(error.to_string())
}

impl World for Service {
    type Bug = ();
    type Totals = Totals;
    const LENGTH: u64 = 40_000;
    const TRACED: usize = 150;

    fn new(seed: u64, length: u64, _: Option<()>) -> Checked<Self> {
        let mut rng = Chance::new(seed);
        let (is_calm, founders) = (rng.one_in(4), rng.pick(&[1, 2, 2, 3, 3, 5]));
        let conditions = Conditions {
            loss: if is_calm { 0 } else { rng.pick(&[0, 20, 150]) },
            repeats: rng.pick(&[0, 50]),
            delay: (1, rng.pick(&[2, 30])),
            stragglers: if is_calm { (0, 1) } else { (rng.pick(&[0, 30]), 3_000) },
            in_order: rng.one_in(4),
            healed: 5,
        };
        let (command, batch) = rng.pick(&[(0, 0), (0, 5), (1, 0), (5, 5), (20, 0)]);
        let whole = if is_calm { 200 } else { rng.pick(&[0, 200, 3_000]) };
        Ok(Self {
            seed,
            end: START + length,
            is_calm,
            polls_backlog: rng.one_in(2),
            founders,
            costs: Costs { command, batch, whole },
            now: 0,
            rng,
            queue: Queue::default(),
            network: Network::new(conditions),
            processes: Vec::new(),
            counter: 0,
            newest: (Index(0), Configuration::new((1..=founders).map(NodeId), []).unwrap()),
            calm_term: None,
            votes: Votes::default(),
            history: History::new(Position::default()),
            reads: Reads::default(),
            last_command: (Index(0), 0),
            applied: BTreeSet::new(),
            failed: BTreeSet::new(),
            choices: Choices::new(seed),
            trace: Trace::default(),
            totals: Totals { calm: is_calm.into(), ..Totals::default() },
        })
    }

    fn run(&mut self) -> Checked {
        (0..self.founders).try_for_each(|_| self.add_process())?;
        self.run_until(START)?;
        self.calm_term = self.leader().filter(|_| self.is_calm).map(|at| self.processes[at].led);
        for actor in [Actor::Client, Actor::Operator, Actor::Fault] {
            self.queue.push(START, Event::Act(actor));
        }
        self.run_until(self.end)?;
        self.network.heal();
        let (writes, mut progress) = (self.totals.writes, (0, self.now));
        loop {
            self.run_until(self.now + 2 * ELECTION_TIMEOUT)?;
            let commands = self.members().map(|it| it.1.state().data.commands).sum();
            let busy_until = self.processes.iter().map(|it| it.clock.get()).max().unwrap();
            progress = if commands == progress.0 { progress } else { (commands, busy_until) };
            let is_stalled = self.now > progress.1 + STALL_MAX;
            let is_writable = self.totals.writes > writes;
            match self.check_healed() {
                Ok(()) if is_writable => return Ok(()),
                Err(why) if is_stalled => return Err(why),
                _ => ensure!(!is_stalled, "no write succeeds"),
            }
            // Writes without end would count as progress, also if none is acknowledged.
            let is_due = !is_writable && self.now < self.end + 30 * STALL_MAX;
            if let Some(leader) = self.leader().filter(|_| is_due) {
                self.give(leader, Input::Write(0));
            }
        }
    }

    fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    fn choices(&mut self) -> &mut Choices {
        &mut self.choices
    }

    fn age(&self) -> String {
        format!("{} ms", self.now)
    }

    fn into_totals(self) -> Totals {
        self.totals
    }
}

/// The events, and the actors that cause them.
impl Service {
    fn run_until(&mut self, end: Time) -> Checked {
        while self.queue.next_time().is_some_and(|time| time < end) {
            let (now, event) = self.queue.pop().unwrap();
            (self.now, self.rng) = (now, self.choices.at(now));
            match event {
                Event::Act(actor) => self.act(actor)?,
                Event::Deliver(to, message, from, number) => {
                    let highest = &mut self.processes[to].received[from];
                    self.totals.reordered += u64::from(number < *highest);
                    *highest = number.max(*highest);
                    self.give(to, Input::Message(message));
                }
                Event::Wake(at) if self.processes[at].wake_at == now => self.step(at)?,
                Event::Wake(_) => {}
                Event::Start(at) => self.start(at)?,
                Event::Reconnect => self.network.reconnect(),
            }
        }
        self.now = end;
        Ok(())
    }

    fn log(&mut self, line: impl FnOnce() -> String) {
        if self.trace.is_on() {
            self.trace.push(format!("{:>7} {}", self.now, line()));
        }
    }

    fn members(&self) -> impl Iterator<Item = (usize, &Member<Registers>)> {
        self.processes.iter().enumerate().filter_map(|(at, it)| Some((at, it.member.as_ref()?)))
    }

    fn leader(&self) -> Option<usize> {
        let leaders = self.members().filter(|it| it.1.raft().status().role == Role::Leader);
        leaders.max_by_key(|it| it.1.raft().status().term).map(|it| it.0)
    }

    fn act(&mut self, actor: Actor) -> Checked {
        let pause = match actor {
            _ if self.now >= self.end => return Ok(()),
            Actor::Fault | Actor::ChangeFault if self.is_calm => return Ok(()),
            Actor::Client => Some(100),
            Actor::Operator => Some(1_500),
            Actor::Fault => Some(5_000),
            Actor::ChangeFault => None,
        };
        pause.into_iter().for_each(|pause| self.queue.push(self.now + pause, Event::Act(actor)));
        let Some(mut rng) = self.choices.next(actor as u64) else { return Ok(()) };
        let members = self.newest.1.members();
        let target = slot(rng.pick(&members));
        match actor {
            Actor::Client if rng.one_in(3) => self.give(target, Input::Read(rng.place(KEYS))),
            Actor::Client => {
                // A burst keeps a slow state busy for seconds.
                let burst = (8_000 / self.costs.command.max(1)).min(2_000);
                let count = if rng.one_in(80) { rng.between(1, burst) } else { 1 };
                (0..count).for_each(|_| self.give(target, Input::Write(rng.place(KEYS))));
            }
            Actor::Operator => self.change(id(target), &mut rng)?,
            Actor::Fault | Actor::ChangeFault if rng.one_in(2) => self.inject(&mut rng),
            Actor::Fault | Actor::ChangeFault => {}
        }
        Ok(())
    }

    fn change(&mut self, target: NodeId, rng: &mut Chance) -> Checked {
        let Some(leader) = self.leader() else { return Ok(()) };
        let members = &self.newest.1;
        let removed = if rng.one_in(3) { id(leader) } else { target };
        let removal = ChangeStep::Remove(removed);
        let may_remove = !(self.is_calm && removed == id(leader));
        let input = match members.learners().first().copied().map(ChangeStep::AddVoter) {
            Some(promotion) if may_remove && rng.one_in(5) => Input::Change(ConfChange::Joint {
                steps: vec![promotion, removal],
                auto_leave: true,
            }),
            Some(promotion) if !rng.one_in(4) => Input::Change(promotion.into()),
            _ if may_remove && members.members().len() > rng.size(1, 3) => {
                Input::Change(removal.into())
            }
            _ if self.processes.len() < MEMBERS_MAX && members.members().len() < 5 => {
                self.add_process()?;
                Input::Add(id(self.processes.len() - 1))
            }
            _ => return Ok(()),
        };
        self.log(|| format!("{} is asked for {input:?}", id(leader)));
        self.give(leader, input);
        Ok(())
    }

    fn inject(&mut self, rng: &mut Chance) {
        let running = Vec::from_iter(self.members().map(|it| it.0));
        if running.is_empty() {
            return;
        }
        let (at, end) = (rng.pick(&running), self.now + rng.between(100, 6_000));
        if rng.one_in(2) {
            self.log(|| format!("{} crashes", id(at)));
            self.totals.crashes += 1;
            let process = &mut self.processes[at];
            process.disk.crash(rng.next());
            process.saved = process.member.take().unwrap().state().saved.clone();
            self.queue.push(end, Event::Start(at));
        } else {
            let cut = rng.pick(&[Cut::Alone(at), Cut::Deaf(at), Cut::Mute(at), Cut::Full]);
            self.log(|| format!("{cut:?}, counted from 0, until {end}"));
            self.network.cut(cut, self.processes.len(), rng);
            self.queue.push(end, Event::Reconnect);
        }
    }
}

/// The processes.
impl Service {
    fn add_process(&mut self) -> Checked {
        let at = self.processes.len();
        let mut rng = Chance::new(self.seed << 8 | at as u64);
        let (usual, slowest) = (self.costs.command, if self.is_calm { 20 } else { 50 });
        let command = rng.pick(&[0, usual, usual, usual, slowest]);
        self.processes.push(Process {
            member: None,
            disk: Sim::new(rng.next()),
            saved: rng.one_in(2).then(Data::default),
            costs: Costs { command, ..self.costs },
            life: Life { member: at, incarnation: 0 },
            clock: Rc::default(),
            ticked_at: 0,
            wake_at: 0,
            inputs: Vec::new(),
            requests: BTreeMap::new(),
            received: [0; MEMBERS_MAX],
            led: Term(0),
            was_voter: false,
            has_led_unlisted: false,
            is_stopped: false,
        });
        self.start(at)
    }

    fn start(&mut self, at: usize) -> Checked {
        let founders = (1..=self.founders).filter(|_| id(at).0 <= self.founders).map(NodeId);
        let initial = Configuration::new(founders.clone(), []).unwrap();
        let addresses = founders.map(|id| (id, id.to_string()));
        let (process, mut config) = (&mut self.processes[at], Config::new(id(at)));
        config.tail_bytes = self.rng.pick(&[1_000, config.tail_bytes]);
        config.max_committed_bytes = self.rng.pick(&[5_000, config.max_committed_bytes]);
        process.clock.set(self.now);
        let (disk, clock) = (Arc::new(process.disk.clone()), Rc::clone(&process.clock));
        let state = Registers::new(process.saved.take(), process.costs, self.rng.next(), clock);
        let mut member = Member::open_with(disk, "/raft", config, initial, addresses, state)
            .map_err(violation)?;
        member.set_snapshot_entries(self.rng.pick(&[40, 400]));
        member.state_mut().restores = 0;
        let is_removed = process.was_voter && !self.newest.1.contains(id(at));
        self.totals.removed_restarts += u64::from(is_removed);
        process.member = Some(member);
        process.life.incarnation += 1;
        process.inputs.clear();
        process.requests.clear();
        (process.ticked_at, process.wake_at) = (process.clock.get(), Time::MAX);
        self.wake(at, self.now);
        self.log(|| format!("{} starts", id(at)));
        Ok(())
    }

    fn give(&mut self, at: usize, input: Input) {
        if self.processes[at].member.is_some() {
            self.processes[at].inputs.push(input);
            self.wake(at, self.now);
        }
    }

    /// Schedules a step for this time, or for when the member is no longer busy.
    fn wake(&mut self, at: usize, time: Time) {
        let process = &mut self.processes[at];
        let time = time.max(process.clock.get());
        if time < process.wake_at {
            process.wake_at = time;
            self.queue.push(time, Event::Wake(at));
        }
    }

    /// One iteration of a member's event loop.
    fn step(&mut self, at: usize) -> Checked {
        let Some(mut member) = self.processes[at].member.take() else { return Ok(()) };
        let (process, before) = (&mut self.processes[at], member.raft().status());
        let ticks = (self.now - process.ticked_at) / TICK;
        (process.ticked_at, process.wake_at) = (process.ticked_at + ticks * TICK, Time::MAX);
        process.clock.set(self.now);
        // The ticks and the other inputs may be in separate queues.
        let (early, clock) = (self.rng.pick(&[0, ticks]), Rc::clone(&process.clock));
        (0..early).for_each(|_| member.tick());
        for input in std::mem::take(&mut process.inputs) {
            self.pass(at, &mut member, input)?;
        }
        (early..ticks).for_each(|_| member.tick());
        let outcomes = member.run(|to, message| self.send(at, clock.get(), to, &message));
        self.check_state(at, member.state_mut())?;
        for (request, outcome) in outcomes.map_err(violation)? {
            self.check_outcome(at, request, &outcome, member.state())?;
        }
        self.check_status(at, &member, &before)?;
        if member.is_removed() {
            return self.stop(at, &member);
        }
        let polls = self.polls_backlog && member.has_backlog();
        self.processes[at].member = Some(member);
        self.wake(at, if polls { self.now } else { self.processes[at].ticked_at + TICK });
        Ok(())
    }

    fn pass(&mut self, at: usize, member: &mut Member<Registers>, input: Input) -> Checked {
        self.counter += 1;
        let (number, process) = (self.counter, &mut self.processes[at]);
        let (accepted, request) = match input {
            Input::Message(message) => return member.receive(message).map_err(violation),
            Input::Write(key) => {
                (member.propose(machine::write(number, key, 0)), Request::Write(number))
            }
            Input::Read(key) => {
                self.reads.begin(process.life, ReadId(number), self.last_command.0);
                (member.read(), Request::Read(ReadId(number), key))
            }
            Input::Change(change) => (member.change(change), Request::Change),
            Input::Add(id) => (member.add_learner(id, &id.to_string()), Request::Change),
        };
        self.totals.rejected += u64::from(matches!(accepted, Err(RaftError::Full { .. })));
        process.requests.extend(accepted.map(|id| (id, (request, self.now))));
        Ok(())
    }

    fn send(&mut self, from: usize, now: Time, to: Recipient<'_>, message: &[u8]) {
        let Ok(to) = to.address.parse().map(NodeId).map(slot) else { return };
        let arrivals = self.network.arrivals(&mut self.rng, now, (from, to));
        self.totals.lost += u64::from(arrivals[0].is_none());
        self.totals.duplicated += u64::from(arrivals[1].is_some());
        self.counter += 1;
        for time in arrivals.into_iter().flatten() {
            self.queue.push(time, Event::Deliver(to, message.to_vec(), from, self.counter));
        }
    }

    fn stop(&mut self, at: usize, member: &Member<Registers>) -> Checked {
        self.log(|| format!("{} stops for good", id(at)));
        ensure!(!self.newest.1.contains(id(at)), "{} stops, but was not removed", id(at));
        let (process, totals, raft) = (&mut self.processes[at], &mut self.totals, member.raft());
        process.is_stopped = true;
        totals.told += u64::from(raft.configuration().contains(id(at)) || !raft.status().sealed);
        *match (process.has_led_unlisted, process.was_voter) {
            (true, _) => &mut totals.removed_leaders,
            (_, true) => &mut totals.removed_voters,
            _ => &mut totals.removed_learners,
        } += 1;
        Ok(())
    }
}

/// The checks.
impl Service {
    fn check_state(&mut self, at: usize, state: &mut Registers) -> Checked {
        self.totals.restores += std::mem::take(&mut state.restores);
        for it in state.applied.drain(..) {
            if self.history.applied(Index(it.number), it.digest)? {
                let request = it.register.value;
                ensure!(self.applied.insert(request), "{} applies {request} again", id(at));
                ensure!(!self.failed.contains(&request), "{request} has failed, but is applied");
                self.reads.written(it.key, it.register);
                self.last_command = (it.register.written, it.number);
            }
        }
        Ok(())
    }

    fn check_outcome(
        &mut self,
        at: usize,
        id: RequestId,
        outcome: &Outcome<u64>,
        state: &Registers,
    ) -> Checked {
        let process = &mut self.processes[at];
        let (request, since) =
            process.requests.remove(&id).ok_or_else(|| violation(format!("{id:?} ends twice")))?;
        let timeouts = (self.now - since) / ELECTION_TIMEOUT;
        match (&request, outcome) {
            (Request::Write(number), Outcome::Applied(response)) if number == response => {
                self.totals.writes += 1;
                self.totals.late_writes += u64::from(timeouts > 5);
            }
            (Request::Write(number), Outcome::Failed) => {
                ensure!(!self.applied.contains(number), "{number} is applied, but fails");
                self.failed.insert(*number);
            }
            (Request::Read(id, key), Outcome::Readable) => {
                self.reads.served(process.life, *id, *key, &state.data.state)?;
                self.totals.reads += 1;
                self.totals.late_reads += u64::from(timeouts > 0);
            }
            (Request::Write(_) | Request::Change, Outcome::Unknown)
            | (Request::Read(..) | Request::Change, Outcome::Failed)
            | (Request::Change, Outcome::Changed) => {}
            _ => return Err(violation(format!("{request:?} ends as {outcome:?}"))),
        }
        Ok(())
    }

    fn check_status(&mut self, at: usize, member: &Member<Registers>, old: &Status) -> Checked {
        let (new, members) = (member.raft().status(), member.raft().configuration());
        if (old.role, old.term, old.sealed) != (new.role, new.term, new.sealed) {
            let Status { id, role, term, sealed, applied, commit, .. } = new;
            self.log(|| format!("{id}: {role:?} in {term}, applied {applied} of {commit}"));
            self.log(|| format!("{id}: {members:?}, sealed: {sealed}"));
        }
        if let Some(term) = self.calm_term {
            ensure!(new.term <= term, "without a fault, {} starts the term {}", new.id, new.term);
        }
        if let Some(vote) = member.raft().hard_state().vote {
            self.votes.give(new.term, at, slot(vote))?;
        }
        let (process, totals) = (&mut self.processes[at], &mut self.totals);
        if new.role == Role::Leader && (process.led != new.term || old.role != Role::Leader) {
            self.votes.elected(new.term, at)?;
            process.led = new.term;
        }
        process.was_voter |= members.is_voter(new.id);
        if old.role == Role::Leader && !members.contains(new.id) {
            process.has_led_unlisted = true;
            totals.unsealed += u64::from(new.role != Role::Leader && !new.sealed);
        }
        if new.applied > self.newest.0 && !members.voters().is_empty() {
            if members.voters() != self.newest.1.voters() {
                totals.last_voters += u64::from(members.voters().len() == 1);
                self.queue.push(self.now, Event::Act(Actor::ChangeFault));
            }
            self.newest = (new.applied, members.clone());
        }
        self.count_delays(at, member);
        Ok(())
    }

    fn count_delays(&mut self, at: usize, member: &Member<Registers>) {
        let (process, totals) = (&self.processes[at], &mut self.totals);
        totals.blocked += u64::from(process.clock.get() >= self.now + ELECTION_TIMEOUT);
        if member.has_backlog() {
            let status = member.raft().status();
            totals.backlogs += 1;
            totals.waiting_restores += u64::from(status.installing.is_some());
            totals.waiting_changes += u64::from(*member.raft().configuration() != self.newest.1);
            let lag = (status.commit.0 - status.applied.0) * process.costs.command;
            let is_calm_leader = self.is_calm && status.role == Role::Leader;
            totals.calm_backlogs |= u64::from(is_calm_leader && lag > ELECTION_TIMEOUT);
        }
    }

    fn check_healed(&self) -> Checked {
        let members = &self.newest.1;
        ensure!(self.leader().is_some(), "no member of {members:?} leads");
        for (at, process) in self.processes.iter().enumerate().filter(|it| !it.1.is_stopped) {
            let member = process.member.as_ref().ok_or_else(|| violation("a member is down"))?;
            ensure!(process.requests.is_empty(), "{:?} never end", process.requests);
            if members.contains(id(at)) {
                let commands = member.state().data.commands;
                ensure!(commands == self.last_command.1, "{} stays at {commands}", id(at));
            } else {
                let known = member.raft().configuration().members();
                let can_ask = known.into_iter().any(|it| members.contains(it));
                ensure!(!can_ask, "{} never learns of its removal", id(at));
            }
        }
        Ok(())
    }
}

#[test]
fn a_service_survives_its_network_its_operator_and_its_slow_states() {
    let one_in = revd_sim::sample(20);
    let seeds = Seeds::wanted(RUNS / one_in);
    let all = run_all::<Service>(seeds);
    let totals = all.totals;
    println!("{} runs in {:.1?} of work\n{totals}", all.runs, all.work);
    if seeds.are_fixed() {
        // About a third of the observed counts.
        let minima = [
            (totals.writes, 2_000_000, "writes"),
            (totals.reads, 100_000, "reads"),
            (totals.lost, 200_000, "lost messages"),
            (totals.duplicated, 100_000, "duplicated messages"),
            (totals.reordered, 400_000, "overtaken messages"),
            (totals.crashes, 4_000, "crashes"),
            (totals.calm, 400, "calm runs"),
            (totals.backlogs, 200_000, "backlogs"),
            (totals.calm_backlogs, 100, "lagging leaders in calm runs"),
            (totals.rejected, 400_000, "rejected proposals"),
            (totals.late_writes, 300_000, "late writes"),
            (totals.late_reads, 10_000, "late reads"),
            (totals.blocked, 10_000, "blocked runs"),
            (totals.restores, 7_000, "installed snapshots"),
            (totals.waiting_restores, 40, "snapshots that waited for a backlog"),
            (totals.waiting_changes, 70_000, "changes that waited in a backlog"),
            (totals.removed_leaders, 2_000, "removed leaders"),
            (totals.removed_voters, 4_000, "removed voters"),
            (totals.removed_learners, 400, "removed learners"),
            (totals.unsealed, 400, "removed leaders that missed the seal"),
            (totals.told, 1_000, "members told by a peer"),
            (totals.removed_restarts, 400, "restarts of removed members"),
            (totals.last_voters, 1_000, "changes down to one voter"),
        ];
        revd_sim::check_minima(&minima.map(|(count, least, what)| (count, least / one_in, what)));
    }
}
