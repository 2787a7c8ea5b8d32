//! A pod's process, which does what `revd_server::self_managed` does.

use std::path::Path;
use std::sync::Arc;

use revd_mvcc::Put;
use revd_raft::NodeId;
use revd_replica::identity::{Addresses, Admission, Opening, Placement, Record};
use revd_replica::recovery::force_new_cluster::survive;
use revd_replica::self_managed::{
    Action, Candidate, CandidateStep, MemberView, Process, Reason, RemovedStep, Report, SIZE_MAX,
    Standing, after_removal, before_opening,
};
use revd_replica::{Command, Fatal, Identity, Lost, Now, recover};
use revd_sim::{Chance, Checked, Life, Time, Violation, ensure};

use super::peers::Peers;
use super::volume::{Backup, Volume};
use super::world::{Event, ORDINALS, World, note};
use crate::event::MS;
use crate::member::DIR;
use crate::self_managed::running::{CHANGE, ROUND_INTERVAL, Running, TICK, settings};
use crate::support::Response;

const RETAINED_ENTRIES: u64 = 40;

/// The flags and files that all members of a deployment share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) domain: u64,
    /// Whether one DNS name leads to all members, which then advertise their IP addresses.
    pub(super) has_one_name: bool,
    pub(super) secret: u64,
    pub(super) size: u32,
}

impl Settings {
    pub(super) fn url(self, ordinal: usize) -> String {
        match self.has_one_name {
            true => format!("http://all.{}", self.domain),
            false => format!("http://{ordinal}.{}", self.domain),
        }
    }
}

pub(super) struct Pod {
    pub(super) life: Life,
    pub(super) settings: Settings,
    /// The IP address, while the pod exists.
    pub(super) address: Option<usize>,
    pub(super) volume: Volume,
    /// What it would restore as a founder, and until when that is unreadable.
    pub(super) backup: (Option<Backup>, Time),
    pub(super) stage: Stage,
    pub(super) admission: Admission,
    pub(super) peers: Peers,
    /// What the process last said that it waits for.
    pub(super) reason: Option<Reason>,
    /// The settings with which the current round began, and its responses.
    pub(super) round: Option<(Process, Vec<Report>)>,
}

pub(super) enum Stage {
    Down,
    Empty(Candidate),
    Held(MemberView),
    Member(Box<Running>),
    Removed(MemberView),
}

impl Pod {
    pub(super) fn new(idx: usize, settings: Settings, rng: &mut Chance) -> Self {
        Self {
            life: Life { member: idx, incarnation: 0 },
            settings,
            address: None,
            volume: Volume::empty(rng),
            backup: (None, 0),
            stage: Stage::Down,
            admission: Admission::default(),
            peers: Peers::default(),
            reason: None,
            round: None,
        }
    }

    /// Enters a stage, and ends the events and the streams of the previous one.
    pub(super) fn enter(&mut self, stage: Stage) -> Life {
        (self.stage, self.peers, self.reason) = (stage, Peers::default(), None);
        self.life.incarnation += 1;
        self.life
    }

    pub(super) fn member(&self) -> Option<&Running> {
        if let Stage::Member(running) = &self.stage { Some(running) } else { None }
    }

    pub(super) fn member_mut(&mut self) -> Option<&mut Running> {
        if let Stage::Member(running) = &mut self.stage { Some(running) } else { None }
    }

    pub(super) fn own_url(&self) -> String {
        match self.settings.has_one_name {
            true => format!("http://ip.{}", self.address.unwrap_or_default()),
            false => self.settings.url(self.life.member % ORDINALS),
        }
    }

    pub(super) fn process(&self, now: Time) -> Process {
        let (name, nonce) =
            (format!("pod-{}", self.life.member % ORDINALS), self.admission.claim().process);
        let mut process = Process::new(name, nonce, vec![self.own_url()], self.settings.size);
        let revision = self.backup.0.as_ref().map(|backup| backup.revision);
        (process.snapshot, process.snapshot_rank) = match now < self.backup.1 {
            true => (Some(nonce), None),
            false => (revision.map(i64::cast_unsigned), Some((revision.unwrap_or(0), 0))),
        };
        process
    }

    /// The process's report, after encoding and decoding.
    pub(super) fn report(&self, now: Time, caller: Option<&Report>) -> Option<Report> {
        let process = &self.process(now);
        Report::decode(
            &match &self.stage {
                Stage::Down => return None,
                Stage::Empty(candidate) => candidate.report(process),
                Stage::Held(view) => Report::of_member(process, view, caller),
                Stage::Member(running) => Report::of_member(process, &running.view, caller),
                Stage::Removed(view) => Report::of_removed(process, view),
            }
            .encode(),
        )
    }

    /// Tells the peer transport what the member knows, and stores the record.
    pub(super) fn maintain(&mut self) {
        let Stage::Member(running) = &mut self.stage else { return };
        let members = running.process.machine.members();
        let known = members.iter().map(|it| (it.id, it.peer_urls.clone()));
        let known: Vec<_> = known.chain(self.peers.discovered.clone()).collect();
        self.admission.set_members(&known, members.removed());
        let term = running.process.consensus.status().term.0;
        if let Some(record) =
            self.admission.maintain(term, running.process.machine.applied().term.0).cloned()
        {
            record.store(&self.volume.disk, Path::new(DIR)).unwrap();
            self.admission.on_stored(record);
        }
        running.view.incarnations = Some(self.admission.incarnations());
    }
}

impl World {
    pub(super) fn start(&mut self, idx: usize) -> Checked {
        let pod = &mut self.pods[idx];
        if pod.address.is_none() || !matches!(pod.stage, Stage::Down) {
            return Ok(());
        }
        let urls = (0..SIZE_MAX as usize).map(|ordinal| pod.settings.url(ordinal)).collect();
        let placement = Placement::new(true, urls, vec![pod.own_url()]);
        pod.admission = Admission::new(self.rng.next(), placement);
        self.locate(idx)
    }

    pub(super) fn locate(&mut self, idx: usize) -> Checked {
        let (Pod { volume, admission, .. }, random) = (&mut self.pods[idx], self.rng.next());
        let Some(vote) = volume.vote() else {
            admission.open(0, Record::default(), None);
            self.wait(idx, Stage::Empty(Candidate::new(random)));
            return Ok(());
        };
        let (stored, term) =
            (Record::load(&volume.disk, Path::new(DIR)).unwrap(), vote.state().term);
        if !Record::is_new_in(stored.as_ref(), admission.placement(), term.0, volume.is_restored) {
            return self.open(idx, None, false);
        }
        note!(self, "{idx}: is new here as {:x?}", vote.identity());
        self.wait(idx, Stage::Held(MemberView::of_new(vote.identity(), random)));
        Ok(())
    }

    fn wait(&mut self, idx: usize, stage: Stage) {
        let life = self.pods[idx].enter(stage);
        self.within(10 * MS, Event::Survey(life));
    }

    /// Opens the member. `new` is the view of one to create, and whether it is a founder.
    fn open(&mut self, idx: usize, new: Option<(MemberView, bool)>, is_forced: bool) -> Checked {
        let pod = &mut self.pods[idx];
        pod.enter(Stage::Down);
        pod.volume.disk.kill();
        let identity = new.as_ref().map_or(Identity { cluster: 0, member: 0 }, |it| it.0.identity);
        let (founders, met) = new
            .into_iter()
            .flat_map(|(view, is_founder)| {
                view.members.into_iter().map(move |member| (member, is_founder))
            })
            .partition::<Vec<_>, _>(|(_, is_founder)| *is_founder);
        let founders = founders.into_iter().map(|(member, _)| member).collect();
        let settings = settings(identity, founders, RETAINED_ENTRIES, &mut self.rng);
        let opened = recover::open(Arc::new(pod.volume.disk.clone()), Path::new(DIR), settings);
        let opened = opened.map_err(|error| Violation(format!("{idx} cannot open: {error}")))?;
        let (members, mut opening) = (opened.machine.members(), Opening::default());
        (opening.term, opening.random) = (opened.consensus.status().term.0, self.rng.next());
        (opening.is_restored, opening.is_forced) = (pod.volume.is_restored, is_forced);
        opening.listed = Addresses::of(members.iter().flat_map(|member| &member.peer_urls));
        let stored = Record::load(&pod.volume.disk, Path::new(DIR)).unwrap();
        let record = Record::open(stored.clone(), pod.admission.placement(), &opening);
        let mut running = Running::new(opened, Now(self.time));
        running.view.standing = Standing::Waiting;
        let identity = running.view.identity;
        pod.admission.open(identity.member, record, stored);
        self.wait(idx, Stage::Member(Box::new(running)));
        let pod = &mut self.pods[idx];
        pod.peers.discovered = met.into_iter().map(|(it, _)| (it.id, it.peer_urls)).collect();
        pod.maintain();
        let (life, incarnation) = (pod.life, pod.admission.claim().incarnation);
        note!(self, "{idx}: opens {identity:x?}, incarnation {incarnation:x?}");
        self.within(TICK, Event::Tick(life));
        Ok(())
    }

    /// Does what `revd force-new-cluster` does. Returns false if the member's log has its removal.
    pub(super) fn force(&mut self, idx: usize) -> Checked<bool> {
        let pod = &mut self.pods[idx];
        pod.enter(Stage::Down);
        pod.volume.disk.kill();
        let settings = settings(Identity { cluster: 0, member: 0 }, Vec::new(), 1, &mut self.rng);
        let disk = Arc::new(pod.volume.disk.clone());
        let is_forced = survive(disk, Path::new(DIR), &settings, &[pod.own_url()]).is_ok();
        note!(self, "{idx}: is forced: {is_forced}");
        self.totals.forced += u64::from(is_forced);
        if is_forced {
            self.open(idx, None, true)?
        } else {
            self.locate(idx)?
        }
        Ok(is_forced)
    }

    pub(super) fn tick(&mut self, idx: usize) -> Checked {
        let has_just_moved = self.pods[idx].admission.has_just_moved();
        let (life, running) = (self.pods[idx].life, self.pods[idx].member_mut().unwrap());
        running.process.host.has_just_moved = has_just_moved;
        let done = running.tick(Now(self.time), &mut self.rng);
        if matches!(done, Err(Fatal::LaterCopy))
            && running.process.machine.begin_refill(NodeId(running.id()), Lost::Tree).unwrap()
        {
            self.totals.later_copies += 1;
            return self.locate(idx);
        }
        done.map_err(|fatal| Violation(format!("{idx} stops: {fatal}")))?;
        let (out, is_out) = (std::mem::take(&mut running.process.host.out), running.is_out());
        out.violation.map_or(Ok(()), |what| Err(Violation(format!("{idx} {what}"))))?;
        for (write, response) in running.process.host.calls.take_responses() {
            if write != CHANGE && matches!(response, Response::Applied(Ok(_), _)) {
                self.totals.acknowledged += 1;
                let oracle = &mut self.deployments[idx / ORDINALS].oracle;
                oracle.acknowledge(
                    write,
                    (self.writes[write], self.time),
                    &running.process.machine,
                )?;
            }
        }
        self.pods[idx].maintain();
        for change in out.roles.iter().filter(|it| it.role == revd_raft::Role::Leader) {
            note!(self, "{idx}: leads term {}", change.term);
        }
        self.queue.push(self.time + TICK, Event::Tick(life));
        self.send(idx, out.messages, out.snapshots)?;
        if is_out && self.pods[idx].life == life {
            self.leave(idx);
        }
        Ok(())
    }

    pub(super) fn leave(&mut self, idx: usize) {
        note!(self, "{idx}: learns that it was removed");
        let view = match &self.pods[idx].stage {
            Stage::Member(running) => running.view.clone(),
            Stage::Held(view) => view.clone(),
            _ => unreachable!("only a member leaves"),
        };
        self.wait(idx, Stage::Removed(view));
    }

    /// Every leader that admits clients gets a write.
    pub(super) fn write(&mut self) {
        self.within(600 * MS, Event::Write);
        for (idx, pod) in self.pods.iter_mut().enumerate() {
            let serves = |it: &&mut Running| it.view.standing == Standing::Serving;
            if let Some(running) = pod.member_mut().filter(serves).filter(|it| it.process.leads()) {
                let write = self.writes.len() + idx / ORDINALS;
                self.writes.extend([self.time; 2]);
                let put = Command::Put(Put::new(write.to_string(), ""));
                running.propose(write, self.rng.next(), put);
            }
        }
    }

    pub(super) fn decide(&mut self, idx: usize) -> Checked {
        let pod = &mut self.pods[idx];
        let (life, (process, responses)) = (pod.life, pod.round.take().expect("a round is open"));
        pod.reason = None;
        match &mut pod.stage {
            Stage::Empty(candidate) => {
                match candidate.step(&process, &responses, self.rng.next()) {
                    CandidateStep::Found(view) => self.found(idx, view)?,
                    CandidateStep::Join(view) => self.open(idx, Some((view, false)), false)?,
                    CandidateStep::Wait(reason) => pod.reason = Some(reason),
                }
            }
            Stage::Held(view) => match before_opening(&process, view, &responses) {
                Action::Hold(reason) => {
                    pod.reason = Some(reason);
                    self.totals.held += 1;
                }
                Action::Leave => self.leave(idx),
                _ => self.open(idx, None, false)?,
            },
            Stage::Removed(view) => match after_removal(&process, view, &responses) {
                RemovedStep::Wait(reason) => pod.reason = Some(reason),
                RemovedStep::SetAside => self.start_over(idx)?,
                _ => self.locate(idx)?,
            },
            Stage::Member(running) => {
                let action = running.plan(self.time, &process, &responses);
                self.act(idx, action, &responses)?;
            }
            Stage::Down => unreachable!("its events have ended"),
        }
        self.within(ROUND_INTERVAL, Event::Survey(life));
        Ok(())
    }

    fn found(&mut self, idx: usize, view: MemberView) -> Checked {
        let revision = |pod: &Pod| pod.backup.0.as_ref().map(|backup| backup.revision);
        let newest = self.pods[self.wanted(idx / ORDINALS)].iter().filter_map(revision).max();
        let (pod, own) = (&self.pods[idx], revision(&self.pods[idx]));
        ensure!(
            own == newest,
            "{idx} restores {own:?}, which is not the newest backup, {newest:?}"
        );
        let Some(backup) = &pod.backup.0 else { return self.open(idx, Some((view, true)), false) };
        let volume = backup.restore(view.identity, view.members, &mut self.rng);
        self.totals.founder_restores += 1;
        self.pods[idx].volume = volume;
        self.open(idx, None, false)
    }

    fn start_over(&mut self, idx: usize) -> Checked {
        note!(self, "{idx}: sets its data aside");
        self.pods[idx].volume = Volume::empty(&mut self.rng);
        self.locate(idx)
    }

    fn act(&mut self, idx: usize, action: Action, responses: &[Report]) -> Checked {
        let (pod, request) = (&mut self.pods[idx], self.rng.next());
        let running = pod.member_mut().unwrap();
        running.view.standing = Standing::Serving;
        match action {
            Action::Change(change, why) => {
                running.propose(CHANGE, request, Command::Membership(change));
                note!(self, "{idx}: proposes a change: {why}");
            }
            Action::Transfer(to) => running.process.transfer(NodeId(to)),
            Action::Leave => self.leave(idx),
            Action::Abandon => self.start_over(idx)?,
            Action::Hold(reason) => {
                let mut view = running.view.clone();
                (view.standing, view.leader) = (Standing::Waiting, 0);
                note!(self, "{idx}: stops: {reason}");
                self.wait(idx, Stage::Held(view));
            }
            other => {
                register(running, responses, request);
                pod.reason = if let Action::Wait(reason) = other { Some(reason) } else { None };
            }
        }
        Ok(())
    }
}

/// Updates one outdated entry of the member list. In the server, each member updates its own.
fn register(leader: &mut Running, responses: &[Report], request: u64) {
    let members = leader.process.machine.members();
    let peers = responses.iter().filter(|it| it.cluster() == Some(leader.view.identity.cluster));
    let change = peers.filter_map(|it| Some((members.get(it.id())?, it.process()))).find_map(
        |(entry, Process { name, peer_urls, .. })| {
            let (member, released) = (entry.id, vec![format!("http://{:x}.invalid", entry.id)]);
            let peer_urls =
                if members.others_have(member, peer_urls) { released } else { peer_urls.clone() };
            let (name, client_urls) = (name.clone(), Vec::new());
            match entry.name.is_empty() {
                true => {
                    Some(Command::Attributes { member, name, client_urls, is_read_replica: false })
                }
                false => (entry.peer_urls != peer_urls)
                    .then_some(Command::MemberUpdate { member, peer_urls }),
            }
        },
    );
    change.into_iter().for_each(|change| leader.propose(CHANGE, request, change));
}
