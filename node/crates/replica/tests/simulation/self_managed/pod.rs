//! A volume and its process, which does what `revd_server::self_managed` does.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_mvcc::Put;
use revd_raft::{NodeId, Position, RaftMessage};
use revd_replica::self_managed::{
    Action, Candidate, CandidateStep, MemberView, Process, RemovedStep, Report, after_removal,
};
use revd_replica::{Command, Fatal, Identity, Lost, Now, Outgoing, Settings, recover};
use revd_sim::{Chance, Checked, Life, Violation, ensure};

use super::running::{CHANGE, ROUND_INTERVAL, Running, TICK, settings};
use super::world::{Event, ORDINALS, World, note};
use crate::event::{MS, SECOND};
use crate::member::DIR;
use crate::support::Response;

/// A disk, and what the simulation knows about its contents.
pub(super) struct Volume {
    /// Differs for each volume that a pod has had.
    pub(super) number: u64,
    pub(super) disk: Sim,
    pub(super) identity: Option<Identity>,
    /// A position that the log has durably reached.
    pub(super) last: Position,
    pub(super) voters: Vec<u64>,
    /// The member is an old copy, and has not recovered from its peers yet.
    pub(super) is_stale: bool,
}

impl Volume {
    pub(super) fn new(rng: &mut Chance) -> Self {
        let (number, disk) = (rng.next(), Sim::new(rng.next()));
        let (last, voters) = (Position::default(), Vec::new());
        Self { number, disk, identity: None, last, voters, is_stale: false }
    }

    pub(super) fn id(&self) -> Option<u64> {
        self.identity.map(|identity| identity.member)
    }
}

pub(super) struct Pod {
    pub(super) life: Life,
    pub(super) size: u32,
    pub(super) voters_max: Option<u32>,
    /// Whether the pod exists, so that its process is restarted.
    pub(super) is_wanted: bool,
    pub(super) volume: Volume,
    pub(super) old_copy: Option<Volume>,
    pub(super) stage: Stage,
    nonce: u64,
    /// The current round: its number, the settings that it began with, and its responses.
    round: (u64, Option<Process>, Vec<Report>),
}

pub(super) enum Stage {
    Down,
    /// Started with data, which is not open yet.
    Starting,
    Empty(Candidate),
    /// The member is about to be created, as a founder or not.
    Creating(MemberView, bool),
    Member(Box<Running>),
    Removed(MemberView),
}

impl Pod {
    pub(super) fn new(idx: usize, size: u32, voters_max: Option<u32>, rng: &mut Chance) -> Self {
        Self {
            life: Life { member: idx, incarnation: 0 },
            size,
            voters_max,
            is_wanted: false,
            volume: Volume::new(rng),
            old_copy: None,
            stage: Stage::Down,
            nonce: 0,
            round: (0, None, Vec::new()),
        }
    }

    pub(super) const fn ordinal(&self) -> usize {
        self.life.member % ORDINALS
    }

    pub(super) fn is_running(&self, life: Life) -> bool {
        self.life == life && !matches!(self.stage, Stage::Down)
    }

    pub(super) fn member(&self) -> Option<&Running> {
        if let Stage::Member(running) = &self.stage { Some(running) } else { None }
    }

    fn member_mut(&mut self) -> Option<&mut Running> {
        if let Stage::Member(running) = &mut self.stage { Some(running) } else { None }
    }

    pub(super) fn process(&self) -> Process {
        let name = format!("pod-{}", self.ordinal());
        let process =
            Process::new(name.clone(), self.nonce, vec![format!("http://{name}")], self.size);
        Process { voters_max: self.voters_max, ..process }
    }

    /// The process's report, after encoding and decoding.
    pub(super) fn report(&self, caller: Option<&Report>) -> Option<Report> {
        let report = match &self.stage {
            Stage::Down | Stage::Starting => return None,
            Stage::Empty(candidate) => candidate.report(&self.process()),
            Stage::Creating(view, _) => Report::of_member(&self.process(), view, caller),
            Stage::Member(running) => Report::of_member(&self.process(), &running.view, caller),
            Stage::Removed(view) => Report::of_removed(&self.process(), view),
        };
        Some(Report::decode(&report.encode()).expect("what was encoded decodes"))
    }

    pub(super) fn receive(&mut self, round: u64, report: Report) {
        if round == self.round.0 {
            self.round.2.push(report);
        }
    }

    /// Enters a stage, and cancels the events of the previous one.
    pub(super) fn enter(&mut self, stage: Stage) -> Life {
        self.stage = stage;
        self.life.incarnation += 1;
        self.life
    }

    pub(super) fn settings(&self, retained_entries: u64, rng: &mut Chance) -> Settings {
        let (identity, founders) = match &self.stage {
            Stage::Creating(view, true) => (view.identity, view.members.clone()),
            Stage::Creating(view, false) => (view.identity, Vec::new()),
            _ => (Identity { cluster: 0, member: 0 }, Vec::new()),
        };
        settings(identity, founders, retained_entries, rng)
    }
}

impl World {
    pub(super) fn start(&mut self, idx: usize) {
        let pod = &mut self.pods[idx];
        if !pod.is_wanted || !matches!(pod.stage, Stage::Down) {
            return;
        }
        pod.nonce = self.rng.next();
        match pod.volume.identity {
            Some(_) => self.reopen(idx),
            None => self.become_empty(idx),
        }
    }

    fn reopen(&mut self, idx: usize) {
        let life = self.pods[idx].enter(Stage::Starting);
        self.pods[idx].volume.disk.kill();
        self.within(50 * MS, Event::Open(life));
    }

    fn become_empty(&mut self, idx: usize) {
        note!(self, "{idx}: is empty");
        let life = self.pods[idx].enter(Stage::Empty(Candidate::new(self.rng.next())));
        self.within(MS, Event::Poll(life));
    }

    pub(super) fn open(&mut self, idx: usize) -> Checked {
        let pod = &mut self.pods[idx];
        let settings = pod.settings(self.plan.retained_entries, &mut self.rng);
        let (disk, identity) = (pod.volume.disk.clone(), settings.identity);
        let is_new = pod.volume.identity.is_none();
        if is_new && !self.healing && self.rng.permille(60) {
            disk.crash_at(disk.operations() + self.rng.below(40));
        }
        let opened = recover::open(Arc::new(disk.clone()), Path::new(DIR), settings);
        if disk.exists(Path::new(DIR)).is_err() {
            drop(opened);
            self.crash(idx);
            let is_created = disk.exists(&Path::new(DIR).join("vote")).unwrap();
            self.pods[idx].volume.identity = is_created.then_some(identity);
            return Ok(());
        }
        disk.crash_at(u64::MAX);
        let opened = opened.map_err(|error| Violation(format!("{idx} cannot open: {error}")))?;
        let identity = opened.report.identity;
        note!(self, "{idx}: opens {identity:x?}");
        self.pods[idx].volume.identity = Some(identity);
        if is_new {
            self.oracle.created(identity)?;
        }
        let running = Running::new(opened, Now(self.time));
        let life = self.pods[idx].enter(Stage::Member(Box::new(running)));
        self.within(TICK, Event::Tick(life));
        self.within(MS, Event::Poll(life));
        Ok(())
    }

    pub(super) fn tick(&mut self, idx: usize) -> Checked {
        let pod = &mut self.pods[idx];
        let Stage::Member(running) = &mut pod.stage else { unreachable!("only members tick") };
        let done = running.tick(Now(self.time), &mut self.rng);
        if matches!(done, Err(Fatal::OldCopy(_))) {
            let is_spare = running.process.machine.begin_refill(NodeId(running.id()), Lost::Log);
            note!(self, "{idx}: is an old copy; can recover: {is_spare:?}");
            self.totals.copies_detected += 1;
            self.reopen(idx);
            return Ok(());
        }
        done.map_err(|fatal| Violation(format!("{idx} stops: {fatal}")))?;
        let out = std::mem::take(&mut running.process.host.out);
        let (status, identity) = (running.process.consensus.status(), running.view.identity);
        if status.persisted == status.last.index {
            pod.volume.last = status.last;
        }
        let voters = running.process.machine.configuration().voters();
        pod.volume.voters = voters.iter().map(|id| id.0).collect();
        pod.volume.is_stale &= status.recovering || status.last.index.0 < self.oracle.committed();
        for (position, _, data) in out.committed {
            self.oracle.entry(identity.cluster, position, data)?;
        }
        self.oracle.applied(&running.process.machine);
        for (call, response) in running.process.host.calls.take_responses() {
            if call != CHANGE && matches!(response, Response::Applied(Ok(_), _)) {
                self.totals.acknowledged += 1;
                self.oracle.acknowledge(call);
            }
        }
        self.queue.push(self.time + TICK, Event::Tick(pod.life));
        let is_out = running.is_out();
        for change in out.roles {
            note!(self, "{idx}: is {:?} in term {}", change.role, change.term);
        }
        let is_raft = |it: &&RaftMessage| !matches!(it.body, revd_raft::Rpc::Propose { .. });
        out.messages.iter().filter(is_raft).for_each(|it| self.send(idx, identity.cluster, it));
        out.snapshots.into_iter().for_each(|outgoing| self.send_snapshot(idx, outgoing));
        if is_out {
            self.leave(idx);
        }
        Ok(())
    }

    fn send_snapshot(&mut self, from: usize, outgoing: Outgoing) {
        let to = self.pod_of(outgoing.to().0).filter(|to| self.network.reaches(from, *to));
        let (sender, receiver) = match to.map(|to| self.pods.get_disjoint_mut([from, to])) {
            Some(Ok([sender, receiver])) => (sender, receiver.member_mut()),
            _ => (&mut self.pods[from], None),
        };
        let sender = sender.member_mut().expect("the sender has just ticked");
        self.totals.snapshots += u64::from(sender.send_snapshot(outgoing, receiver));
    }

    pub(super) fn deliver(
        &mut self,
        to: usize,
        from: (usize, u64),
        cluster: u64,
        message: RaftMessage,
    ) {
        // A lost volume takes the connections of its process with it.
        let is_current = self.pods[from.0].volume.number == from.1;
        let identity = Identity { cluster, member: message.to.0 };
        let receiver = self.pods[to].member_mut().filter(|it| it.view.identity == identity);
        let Some(running) = receiver.filter(|_| is_current) else { return };
        if running.view.removed.contains(&message.from.0) {
            // The handshake of a stream tells the sender that it was removed.
            if self.pod_of(message.from.0) == Some(from.0) {
                self.leave(from.0);
            }
            return;
        }
        running.heard_at.insert(message.from.0, self.time);
        running.process.receive(message);
    }

    fn leave(&mut self, idx: usize) {
        note!(self, "{idx}: learns that it was removed");
        let view = self.pods[idx].member().expect("only a member leaves").view.clone();
        let life = self.pods[idx].enter(Stage::Removed(view));
        self.within(ROUND_INTERVAL, Event::Poll(life));
    }

    /// Every process that takes itself for a leader gets the write.
    pub(super) fn write(&mut self) {
        self.within(300 * MS, Event::Write);
        for running in self.pods.iter_mut().filter_map(Pod::member_mut) {
            if running.process.leads() && !self.oracle.is_closed {
                let call = self.oracle.next_write();
                running.propose(call, call as u64, Command::Put(Put::new(call.to_string(), "")));
            }
        }
    }

    pub(super) fn poll(&mut self, idx: usize) {
        let pod = &mut self.pods[idx];
        pod.member_mut().into_iter().for_each(Running::update_view);
        let (from, round) = (pod.life, self.rng.next());
        pod.round = (round, Some(pod.process()), Vec::new());
        let report = pod.report(None).expect("a process that polls has a report");
        let listed = match &pod.stage {
            Stage::Member(running) => &running.view.members[..],
            Stage::Removed(view) => &view.members,
            _ => &[],
        };
        let is_listed = |n| listed.iter().any(|member| member.name == format!("pod-{n}"));
        let is_asked = |n: &usize| *n < pod.size as usize || is_listed(*n);
        // The server asks the others only once these have responded without a leader.
        let first = (0..ORDINALS).filter(is_asked).filter_map(|ordinal| self.dns[idx][ordinal]);
        let listed: Vec<usize> = first.collect();
        let has_leader = |to: &usize| {
            self.network.reaches(idx, *to)
                && self.pods[*to].report(None).is_some_and(|report| report.has_leader())
        };
        let all = self.dns[idx].iter().flatten().copied().collect();
        for to in if listed.iter().any(has_leader) { listed } else { all } {
            self.transmit((idx, to), || Event::Request { from, round, to, report: report.clone() });
        }
        // A round that waits for a timeout acts on responses that are old by then.
        let is_slow = !self.healing && self.rng.permille(150);
        self.queue.push(self.time + if is_slow { SECOND } else { 45 * MS }, Event::Decide(from));
    }

    pub(super) fn decide(&mut self, idx: usize) -> Checked {
        let (pod, now) = (&mut self.pods[idx], self.time);
        let life = pod.life;
        let (_, process, responses) = std::mem::take(&mut pod.round);
        let process = process.expect("a round is open");
        match &mut pod.stage {
            Stage::Empty(candidate) => {
                match candidate.step(&process, &responses, self.rng.next()) {
                    CandidateStep::Found(view) => self.create(idx, view, true),
                    CandidateStep::Join(view) => self.create(idx, view, false),
                    _ => {}
                }
            }
            Stage::Removed(view) => match after_removal(&process, view, &responses) {
                RemovedStep::SetAside => self.set_aside(idx, |totals| &mut totals.set_aside)?,
                RemovedStep::Resume => self.reopen(idx),
                _ => {}
            },
            Stage::Member(running) => {
                let action = running.plan(now, &process, &responses);
                self.act(idx, process.size, action)?;
            }
            _ => unreachable!("the other stages send no requests"),
        }
        self.within(ROUND_INTERVAL, Event::Poll(life));
        Ok(())
    }

    fn create(&mut self, idx: usize, view: MemberView, is_founder: bool) {
        note!(self, "{idx}: creates {:x?}, founder: {is_founder}", view.identity);
        *if is_founder { &mut self.totals.founded } else { &mut self.totals.joined } += 1;
        let life = self.pods[idx].enter(Stage::Creating(view, is_founder));
        self.within(400 * MS, Event::Open(life));
    }

    fn set_aside(&mut self, idx: usize, count: fn(&mut super::Totals) -> &mut u64) -> Checked {
        let volume = &self.pods[idx].volume;
        let is_removed = volume.id().is_some_and(|id| !self.oracle.is_member(id));
        ensure!(is_removed || volume.last.term.0 <= 1, "{idx} sets aside data that is in use");
        *count(&mut self.totals) += 1;
        self.pods[idx].volume = Volume::new(&mut self.rng);
        self.become_empty(idx);
        Ok(())
    }

    fn act(&mut self, idx: usize, size: u32, action: Action) -> Checked {
        match action {
            Action::Change(change, why) => {
                self.check_change(idx, size, &change)?;
                note!(self, "{idx}: proposes {change:x?}: {why}");
                let (request, leader) = (self.rng.next(), self.pods[idx].member_mut().unwrap());
                leader.propose(CHANGE, request, Command::Membership(change));
            }
            Action::Transfer(to) => {
                self.totals.transfers += 1;
                self.pods[idx].member_mut().unwrap().process.transfer(NodeId(to));
            }
            Action::Leave => self.leave(idx),
            Action::Abandon => self.set_aside(idx, |totals| &mut totals.abandoned)?,
            Action::Wait(reason) => self.totals.blocked += u64::from(reason.needs_operator),
            _ => {}
        }
        Ok(())
    }
}
