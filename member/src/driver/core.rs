//! The core thread: one loop drives consensus, the state machine and the Lessor.
//!
//! Each turn takes everything that waits in the inbox as one batch, makes it durable with one sync,
//! applies it, publishes it, and answers. As long as this member is the only voter, the sync
//! happens on this thread. A put then crosses threads only twice: from its task to the core, and
//! back. All other work on the disk (checkpoints, sweeps, preparing the log) goes to the thread of
//! [`super::jobs`], so that no write waits for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::{Duration, Instant};

use revd_mvcc::DeferredReads;
use revd_raft::{ChangeError, Input, NodeId, ReadId, Refused, Role, RoleChange, Term};
use revd_replica::v2::Expiry;
use revd_replica::{
    Alone, Application, Applied, BatchReads, Command, Committed, Consensus, Fatal, Job, JobDone,
    LostProposal, Machine, NotLeader, Proposals, Reads, Received, Rejected, RequestId, refill,
};

use super::clock::Clock;
use super::cluster::Unsealed;
use super::handle::{CallError, PendingCall, Proposal, Request, Shared, Slot, Status};
use super::jobs::Jobs;
use super::report;
use super::room::{Room, Shortage};
use super::snapshot::Measured;
use super::trails::Trails;
use super::upkeep::{CHECKPOINT_AFTER, Upkeep};
use crate::outage::Outage;
use crate::peer::Peers;

/// The tick of raft's clock.
pub(super) const TICK: Duration = Duration::from_millis(10);

/// From so many linearizable reads under way on, the core lets more of them gather before it asks
/// for a read index. Otherwise it wakes for every two or three of them, and each time exchanges
/// messages with the other members. Writes gather by themselves, because a write to the log takes
/// longer.
const GATHERS_FROM: usize = 16;

/// How long they gather for each read under way. So a read that has to wait for many others waits a
/// little longer, and one among few does not.
const GATHERS_PER_READ: Duration = Duration::from_micros(3);

/// How long they gather at most.
const GATHERS_FOR: Duration = Duration::from_millis(1);

/// Everything that the core thread owns.
pub(super) struct Core {
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Consensus,
    pub(super) machine: Machine,
    pub(super) reads: Reads<Slot<()>>,
    pub(super) alone: Alone,
    pub(super) jobs: Jobs,
    pub(super) peers: Peers,
    pub(super) clock: Clock,
    pub(super) waiting: Waiting,
    pub(super) role: RoleChange,
    /// The time without a leader; `None` while there is one.
    pub(super) leaderless: Option<Outage>,
    pub(super) next_tick: Instant,
    /// When the next checkpoint is due; `None` while nothing is new.
    pub(super) checkpoint_at: Option<Instant>,
    pub(super) room: Room,
    pub(super) upkeep: Upkeep,
    /// A change of voters that is applied but not sealed yet.
    pub(super) unsealed: Option<Unsealed>,
    /// When to look for learners that have caught up, if this member promotes them by itself.
    pub(super) promote_at: Option<Instant>,
    /// When to compare the peer URLs of the settings with those that the cluster has for this
    /// member; `None` once that is settled.
    pub(super) own_urls_at: Option<Instant>,
    /// When this member ends, if it was removed from its cluster.
    pub(super) removed_at: Option<Instant>,
    /// A received snapshot, until consensus has it installed.
    pub(super) received: Option<Received>,
    /// Snapshots on their way to other members, and since when.
    pub(super) sending: Vec<(NodeId, Instant)>,
    pub(super) measured: Measured,
    pub(super) trails: Trails,
    /// What has run out in the store of the v2 API.
    pub(super) expiry: Expiry,
}

/// How the core has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The core was told to stop.
    Stopped,
    /// The cluster has removed the member.
    Removed,
    /// The member has lost data. After its next start, the other members refill it.
    Lost,
}

/// Calls that wait in the core.
#[derive(Default)]
pub(super) struct Waiting {
    /// Calls whose entry is not applied yet. Two bounds limit their number: the inbox's, between
    /// two batches, and consensus's, on uncommitted bytes.
    pub(super) proposals: Proposals<PendingCall>,
    /// When to look for callers that have given up.
    pub(super) forget_at: Option<Instant>,
    /// Proposals that wait for a leader that takes them, or for the end of an earlier change of
    /// members. At most as many as the inbox holds.
    pub(super) early: VecDeque<Proposal>,
    /// Calls that wait until compaction has nothing left to do, and how many checkpoints have begun
    /// since then.
    pub(super) compactions: Vec<(Slot<()>, u32)>,
    /// Calls that wait until another member has taken over leadership.
    pub(super) transfers: Vec<(NodeId, Slot<()>)>,
}

impl Core {
    /// Runs until it is told to stop.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop. What was not acknowledged may or may not have happened.
    pub(super) fn run(&mut self) -> Result<Ended, Fatal> {
        let mut batch = Vec::new();
        loop {
            if let Some(time) = self.gathering() {
                self.shared.inbox.gather(time);
            }
            self.shared.inbox.take_until(&mut batch, self.deadline());
            let now = Instant::now();
            self.tick(now);
            let mut stop = false;
            for request in batch.drain(..) {
                stop |= self.take(request, now)?;
            }
            self.prepare_log(now)?;
            self.turn(now)?;
            let (store, at) = (self.machine.store(), self.clock.at(now));
            self.shared.leases.lock().expire_by_keys(&mut self.consensus, store, at);
            self.expire_v2();
            self.compact_by_itself(now);
            self.promote_by_itself(now);
            self.turn(now)?;
            self.measure_entries(now);
            self.look_after_room(now)?;
            self.start_work(now)?;
            if stop {
                self.finish()?;
                return Ok(Ended::Stopped);
            }
            if self.leaves_at().is_some_and(|at| at <= now) {
                self.finish()?;
                return Ok(Ended::Removed);
            }
        }
    }

    /// How long reads may gather, if many are under way and no writes, which would have to wait.
    fn gathering(&self) -> Option<Duration> {
        let reads = self.reads.held();
        let gathers = reads > GATHERS_FROM && self.waiting.proposals.is_empty();
        gathers.then(|| GATHERS_FOR.min(GATHERS_PER_READ * reads as u32))
    }

    /// When the core must wake even if nothing has arrived.
    fn deadline(&self) -> Option<Instant> {
        let tick = (!self.leads_alone()).then_some(self.next_tick);
        let lease = self.shared.leases.lock().next_deadline();
        let lease = lease.map(|at| self.clock.instant(at));
        let checkpoint = self.checkpoint_at.filter(|_| self.can_checkpoint());
        let (room, upkeep) = (self.room_deadline(), self.upkeep_deadline());
        let promotion = self.promote_at.filter(|_| self.has_learners());
        let expiry = self.expiry_deadline();
        [tick, lease, expiry, checkpoint, room, upkeep, promotion, self.leaves_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether this member leads a cluster of one. Then it has nobody to send heartbeats to, and
    /// nobody can depose it. So it needs no ticks, and does not wake at all while it is idle.
    fn leads_alone(&self) -> bool {
        self.role.role == Role::Leader && self.consensus.is_lone()
    }

    fn tick(&mut self, now: Instant) {
        if self.leads_alone() {
            self.next_tick = now + TICK;
            return;
        }
        // Ticks that were missed in a pause are not made up for. Time stood still for this member,
        // and it must not start an election because of that.
        if now >= self.next_tick {
            self.look_after_heartbeats(self.next_tick, now);
            self.next_tick = now + TICK;
            self.input(Input::Tick);
            self.report_quorum(now);
            self.advance_first_election(now);
            self.look_after_disk(now);
            self.look_after_own_urls(now);
            self.ask_again(now);
            self.forget_given_up(now);
        }
    }

    pub(super) fn input(&mut self, input: Input) {
        if let Err(refused) = self.consensus.step(input) {
            tracing::debug!(error = %refused, "consensus refused an input");
        }
    }

    /// Takes one request. Returns true if it is the one to stop.
    fn take(&mut self, request: Request, now: Instant) -> Result<bool, Fatal> {
        match request {
            Request::Follow { request, trail } => self.trails.follow(request, trail, now),
            Request::Propose(proposal) => {
                let request = proposal.decoded.request;
                self.propose(proposal)?;
                if self.role.role == Role::Leader {
                    self.trails.proposed(request, || self.consensus.status().last.index);
                }
            }
            Request::RefusedRoom { is_over_quota } => {
                self.refused_room(is_over_quota.then_some(Shortage::Quota));
                // Before the caller's next question, which may be about the alarms.
                self.look_after_room(now)?;
            }
            Request::Peer(event) => self.peer(event, now)?,
            Request::CheckPromotion { id, slot } => self.check_promotion(id, slot),
            Request::Transfer { to, slot } => self.transfer(to, slot),
            Request::HandOver(slot) => self.hand_over(slot),
            Request::Barrier(slot) => self.reads.push(slot),
            Request::KeepAlive { id, slot } => {
                let at = self.clock.at(now);
                self.shared.leases.lock().renew(&mut self.consensus, id, slot, at);
            }
            Request::TimeToLive { id, slot } => {
                let at = self.clock.at(now);
                // Before the first entry of its term is applied, a leader has the deadlines of a
                // follower.
                let leases = self.shared.leases.lock();
                let lessor = Some(leases.lessor()).filter(|lessor| lessor.is_leading());
                let remaining = lessor.map(|lessor| lessor.remaining(id, at));
                drop(leases);
                answer(slot, remaining.ok_or(CallError::NotPrimary));
            }
            Request::LeaseIds(slot) => {
                let ids = self.shared.leases.lock().lessor().ids();
                answer(slot, Ok(ids));
            }
            Request::Backup(slot) => {
                let source = self.machine.backup()?;
                answer(slot, source.ok_or(CallError::TooManyRequests));
            }
            Request::Hashes(slot) => answer(slot, Ok(self.machine.trail().hashes())),
            Request::Failed(fatal) => return Err(fatal),
            Request::Damaged(what) if self.is_spare() => return Err(what.into()),
            // The other members cannot refill this one, so it goes on. The reader has got the
            // error, and it is in the log output.
            Request::Damaged(_) => {}
            Request::PhysicallyCompacted(slot) => self.waiting.compactions.push((slot, 0)),
            Request::Persisted(written) => self.persisted(written)?,
            Request::Done(done) => self.done(done?, now)?,
            Request::Stop => return Ok(true),
        }
        Ok(false)
    }

    /// Whether the other members can refill this one.
    fn is_spare(&self) -> bool {
        refill::is_spare(self.machine.configuration(), self.consensus.status().id)
    }

    fn done(&mut self, done: JobDone, now: Instant) -> Result<(), Fatal> {
        match done {
            JobDone::Log(done) => self.log_done(done, now),
            JobDone::Tree(done) => match self.tree_done(done, now)? {
                Some(index) => self.consensus.checkpointed(index),
                None => Ok(()),
            },
            JobDone::Installed(installation) => self.installed(*installation, now),
        }
    }

    /// Carries out all work that consensus has ready, until there is none.
    pub(super) fn turn(&mut self, now: Instant) -> Result<(), Fatal> {
        self.propose_early()?;
        self.ask_read_index(now);
        let mut moved = false;
        loop {
            let output = self.consensus.take();
            // Readers use this flag without asking the core. So it must be right before any message
            // is sent, see [`revd_replica::alone`].
            let is_alone = self.alone.look(&self.consensus, self.machine.applied());
            self.shared.is_alone.store(is_alone, Release);
            // A read index may let the renewal of a lease go on, which may propose an entry. So
            // another round is needed.
            let is_written_here = output.persist.is_some() && self.consensus.is_lone();
            let idle = !is_written_here && output.committed.is_empty() && output.reads.is_empty();
            if let Some(role) = output.role {
                self.changed_role(role);
                moved = true;
            }
            for read in output.reads {
                let at = self.clock.at(now);
                self.shared.leases.lock().read_known(&mut self.consensus, read.id, at);
                self.reads.known(read);
            }
            for id in output.reads_failed {
                self.read_failed(id);
            }
            for job in output.jobs {
                if let Job::Release(release) = &job {
                    report::compacted_log(release.before());
                }
                self.jobs.start(job);
            }
            self.shared.statistics.sent(&output.messages);
            self.peers.send(output.messages);
            self.snapshots_wanted(&output.snapshots)?;
            if let Some(install) = output.install {
                self.install(install.position);
            }
            if output.persist.is_some() {
                self.persist(output.persist)?;
            }
            if !output.committed.is_empty() {
                self.apply(output.committed, now)?;
            }
            for slot in self.reads.ready(self.machine.applied().index) {
                answer(slot, Ok(()));
            }
            if idle {
                break;
            }
        }
        for (slot, renewed) in self.shared.leases.lock().answers() {
            self.shared.meters.leases_renewed.add(u64::from(matches!(renewed, Ok(Some(_)))));
            answer(slot, renewed.map_err(|NotLeader| CallError::NotPrimary));
        }
        if moved {
            self.publish_status();
        }
        Ok(())
    }

    /// Applies entries, as far as there is room for them.
    pub(super) fn apply(&mut self, committed: Vec<Committed>, now: Instant) -> Result<(), Fatal> {
        let (begun, before) = (Instant::now(), self.machine.applied().index.0);
        let proposals = &self.waiting.proposals;
        let is_awaited = |id| proposals.get(id).is_some_and(|call| !call.slot.is_closed());
        let (mut application, reads) = self.machine.apply_deferred(committed, &is_awaited)?;
        let stalled_by = application.stalled_by.take();
        let applied = self.machine.applied().index;
        let (took, limit) = (begun.elapsed(), self.shared.options.warning_apply);
        if report::applied(took, limit, applied.0 - before, applied.0) {
            self.shared.meters.slow_applies.add(1);
        }
        self.shared.durations.applied(&application.commands, took);
        self.shared.meters.applied(&application);
        self.trails.applied(&application, begun, took);
        let sealed = self.reconfigured(&mut application, now);
        self.consensus.applied(applied, application.reconfigured.take())?;
        // A caller that gets an answer must find its effect in the published status.
        self.publish_status();
        self.applied(application, reads, now)?;
        if let Some(held) = sealed {
            self.answer_held(held);
        }
        if let Some(full) = stalled_by {
            self.found_full(now, &full);
        }
        Ok(())
    }

    /// Passes on the results of a batch of applied entries.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    fn applied(
        &mut self,
        application: Application,
        reads: BatchReads,
        now: Instant,
    ) -> Result<(), Fatal> {
        let begun = application.term_begun;
        self.shared.leases.lock().applied(
            &mut self.consensus,
            application.leases,
            begun,
            self.role,
            self.clock.at(now),
        );
        if application.facts_changed {
            self.members_changed(now);
        }
        if application.facts_changed || begun.is_some() {
            self.clear_alarms_of_removed();
        }
        let mut reads = reads.into_iter().peekable();
        for (id, result) in application.answers {
            let reads = reads.next_if(|(request, _)| *request == id).map(|(_, reads)| reads);
            self.answer_proposal(id, result, reads, now);
        }
        if self.checkpoint_at.is_none() {
            self.checkpoint_at = Some(now + CHECKPOINT_AFTER);
        }
        begun.map_or(Ok(()), |begun| self.propose_lost(begun.term))
    }

    /// Proposes again what the change of leaders to this term has lost.
    fn propose_lost(&mut self, term: Term) -> Result<(), Fatal> {
        let lost: Vec<_> = self.waiting.proposals.lost(term).collect();
        for LostProposal { entry, decoded, call } in lost {
            let PendingCall { slot, demand, memory, .. } = call;
            self.let_out(demand);
            if !slot.is_closed() {
                self.propose(Proposal { entry, decoded, slot, memory })?;
            }
        }
        Ok(())
    }

    fn answer_proposal(
        &mut self,
        id: RequestId,
        result: Result<Applied, Rejected>,
        reads: Option<DeferredReads>,
        now: Instant,
    ) {
        match self.waiting.proposals.applied(id) {
            Some(PendingCall { slot, demand, .. }) => {
                self.let_out(demand);
                answer(slot, result.map(|applied| (applied, reads)).map_err(CallError::Rejected));
            }
            None => self.answered_unasked(id, &result, now),
        }
    }

    /// Asks for one read index for all barriers that wait.
    fn ask_read_index(&mut self, now: Instant) {
        if let Err((refused, slots)) = self.reads.ask(&mut self.consensus, self.clock.at(now)) {
            for slot in slots {
                answer(slot, Err(refusal(&refused)));
            }
        }
    }

    fn read_failed(&mut self, id: ReadId) {
        self.shared.leases.lock().read_failed(id);
        let slots = self.reads.failed(id);
        if !slots.is_empty() {
            self.shared.meters.failed_read_indexes.add(1);
        }
        for slot in slots {
            answer(slot, Err(CallError::LeaderChanged));
        }
    }

    /// Proposes a command that no call waits for. If it is refused or lost, the part of the member
    /// that wanted it proposes it again later.
    pub(super) fn propose_unasked(&mut self, command: Command) {
        if let Err(refused) = self.consensus.propose_own(command) {
            tracing::debug!(error = %refused, "a proposal of the member's own was refused");
        }
    }

    fn changed_role(&mut self, role: RoleChange) {
        let member = self.consensus.status().id.0;
        if role.leader != self.role.leader {
            if role.leader.is_some() {
                self.shared.has_had_leader.store(true, Relaxed);
                self.shared.meters.leader_changes.add(1);
                self.shared.statistics.has_new_leader();
            }
            report::leader(member, self.role, role);
        }
        if role.role != Role::Leader {
            self.shared.leases.lock().follow();
            self.peers.stop_snapshots();
        }
        self.role = role;
        self.report_quorum(Instant::now());
        self.transferred();
    }

    /// Ends the core: refuses the waiting calls, waits for jobs under way, and writes a last
    /// checkpoint, which makes the next start short.
    fn finish(&mut self) -> Result<(), Fatal> {
        while self.machine.is_checkpointing()
            || self.machine.is_sweeping()
            || self.machine.is_installing()
        {
            let mut batch = Vec::new();
            self.shared.inbox.take_until(&mut batch, None);
            for request in batch {
                if let Request::Done(done) = request {
                    self.done(done?, Instant::now())?;
                }
            }
        }
        match self.machine.checkpoint(self.consensus.status().persisted) {
            Ok(Some(checkpoint)) => {
                let done = checkpoint.run()?;
                self.done(done, Instant::now())
            }
            Ok(None) => Ok(()),
            // The log still has everything that the checkpoint would have.
            Err(fatal) if fatal.is_full() => Ok(()),
            Err(fatal) => Err(fatal),
        }
    }

    pub(super) fn publish_status(&mut self) {
        let raft = self.consensus.status();
        let applied = self.machine.applied();
        let is_learner = self.machine.configuration().is_learner(raft.id);
        let mut facts = self.shared.facts.write();
        facts.status = Status {
            leader: raft.leader.map_or(0, |id| id.0),
            term: applied.term.0,
            raft_term: raft.term.0,
            commit: raft.commit.0,
            applied: applied.index.0,
            is_learner,
            ..facts.status
        };
        facts.has_own_data = self.machine.has_own_data();
        drop(facts);
        self.shared.used.store(self.machine.store().bytes_in_use(), Relaxed);
        self.shared.meters.operations(self.machine.counted());
    }

    pub(super) fn publish_facts(&self) {
        let members = self.machine.members();
        let mut facts = self.shared.facts.write();
        facts.members = Arc::new(members.iter().cloned().collect());
        facts.generation = members.generation();
        if self.unsealed.is_none() {
            facts.removed = Arc::new(members.removed().collect());
        }
        facts.alarms = Arc::new(self.machine.alarms().collect());
        facts.cluster_version = members.version().map(Arc::from);
        facts.is_following = members.source().is_some();
        facts.has_followed = members.has_followed();
        facts.migration = members.migration().cloned().map(Arc::new);
    }

    pub(super) fn publish_sizes(&self) {
        let stats = self.machine.store().stats();
        // The reserve for a full disk and the holes that were given back to the file system hold no
        // data. As part of the size, they would only puzzle operators.
        let free = stats.tree.reserve_bytes + stats.tree.hole_bytes;
        let size = stats.tree.file_bytes.saturating_sub(free).max(stats.tree.used_bytes);
        self.shared.db_size.store(size as i64, Relaxed);
        self.shared.db_in_use.store(stats.tree.used_bytes as i64, Relaxed);
        self.shared.used.store(self.machine.store().bytes_in_use(), Relaxed);
    }
}

/// Answers a call.
pub(super) fn answer<T>(slot: Slot<T>, result: Result<T, CallError>) {
    // Sending fails if the caller has given up, and then it wants no answer.
    let _ = slot.send(result);
}

pub(super) fn refusal(refused: &Refused) -> CallError {
    match refused {
        Refused::Transferring { .. } => CallError::Dropped,
        Refused::NotCaughtUp { .. } => CallError::NotCaughtUp,
        Refused::NoQuorumLeft { .. } => CallError::Unhealthy,
        // The state machine would give the same answers to these changes.
        Refused::Change(ChangeError::NoMember { .. }) => {
            CallError::Rejected(Rejected::MemberNotFound)
        }
        Refused::Change(ChangeError::NoVoter) => CallError::Rejected(Rejected::LastVoter),
        Refused::Change(ChangeError::Repeated { .. }) => {
            CallError::Rejected(Rejected::MemberExists)
        }
        Refused::Full { .. } | Refused::TooManyReads { .. } => CallError::TooManyRequests,
        Refused::NotLeader { .. } | Refused::NoLeader => CallError::NoLeader,
        _ => CallError::LeaderChanged,
    }
}
