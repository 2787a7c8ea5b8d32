//! One iteration of the event loop ([`super::event_loop`]), which drives Raft, the state machine
//! and lease expiry.
//!
//! Each iteration takes all queued requests as one batch, issues one WAL write for their entries,
//! applies the committed entries, makes the changes visible to readers, and responds. In a
//! single-member cluster the WAL write is part of the iteration. All other disk work (checkpoints,
//! removal of compacted records, WAL preallocation) runs in [`super::jobs`], so that it does not
//! block writes.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::{Duration, Instant};

use revd_mvcc::DeferredReads;
use revd_raft::{NodeId, RaftInput, ReadId, Role, RoleChange, Term};
use revd_replica::consensus::deferral::Deferral;
use revd_replica::consensus::failover::Detector;
use revd_replica::v2::Expiry;
use revd_replica::{
    Applied, ApplyResult, Committed, Consensus, Fatal, Job, JobDone, LostEntry, Machine, NotLeader,
    Proposals, RaftCommand, Reads, Received, Rejected, RequestId, RevocationDelay,
    SingleMemberReads,
};

use super::admission::Admission;
use super::batching::{Batching, Replication};
use super::checkpoints::CheckpointSchedule;
use super::cluster::UnsealedChange;
use super::commit_writer::CommitWriter;
use super::compaction::Sweeps;
use super::event_loop::NextWrite;
use super::jobs::Jobs;
use super::logging;
use super::maintenance::Maintenance;
use super::snapshot::{CommitProbe, SnapshotBackoffs};
use super::stand_in::{Lendable, StandIn};
use super::ticks::{TICK, Ticks};
use super::traces::ProposalTraces;
use crate::clock::Clock;
use crate::error::{CallError, to_call_error};
use crate::handle::{PendingCall, Proposal, Request, Responder, Shared, Status};
use crate::outage::Outage;
use crate::peer::Peers;

/// Applying more entries or bytes than this takes longer than waking a thread, so the next WAL
/// write then runs concurrently instead of afterwards.
const SHORT_APPLY_ENTRIES_MAX: usize = 8;
const SHORT_APPLY_BYTES_MAX: usize = 64 << 10;

/// With more linearizable reads in flight than this, the core thread lingers to batch further reads
/// before it requests a read index. Otherwise it would wake up and exchange messages with its peers
/// for every two or three reads. Writes batch naturally, because a WAL write takes longer.
const LINGER_READS_THRESHOLD: usize = 16;

/// The linger time per read in flight, so that the added latency is proportional to the load.
const LINGER_PER_READ: Duration = Duration::from_micros(3);

/// The maximum linger time.
const LINGER_MAX: Duration = Duration::from_millis(1);

/// The state that the core thread owns.
pub(super) struct Core {
    pub(super) config: crate::MemberConfig,
    pub(super) shared: Arc<Shared>,
    pub(super) consensus: Lendable<Consensus>,
    pub(super) machine: Machine,
    pub(super) reads: Reads<Responder<()>>,
    pub(super) single_member: SingleMemberReads,
    pub(super) jobs: Jobs,
    pub(super) peers: Lendable<Peers>,
    pub(super) stand_in: Arc<StandIn>,
    pub(super) commit_writer: CommitWriter,
    pub(super) clock: Clock,
    /// When the next iteration is due, unless a request arrives sooner.
    pub(super) wake_at: Option<Instant>,
    pub(super) revocation_delay: RevocationDelay,
    pub(super) pending: PendingRequests,
    pub(super) role: RoleChange,
    /// The current period without a leader, if there is no leader.
    pub(super) leaderless: Option<Outage>,
    pub(super) ticks: Ticks,
    pub(super) batching: Batching,
    pub(super) deferral: Deferral,
    pub(super) detector: Detector,
    pub(super) next_write: NextWrite,
    pub(super) checkpoints: CheckpointSchedule,
    pub(super) admission: Admission,
    pub(super) maintenance: Maintenance,
    pub(super) sweeps: Sweeps,
    /// A change of voters that is applied but not yet sealed.
    pub(super) unsealed: Option<UnsealedChange>,
    /// When to check for learners that have caught up. `None` if automatic promotion is disabled.
    pub(super) promote_at: Option<Instant>,
    /// When to compare this member's configured peer URLs with its registered ones. `None` once no
    /// further check is needed.
    pub(super) own_urls_at: Option<Instant>,
    pub(super) record: super::record::RecordFile,
    /// When this member stops, if it was removed from its cluster.
    pub(super) stop_at: Option<Instant>,
    /// A received snapshot that is waiting for Raft to request its installation.
    pub(super) received_snapshot: Option<Received>,
    /// The recipient and the start time of each snapshot that is being sent.
    pub(super) outgoing_snapshots: Vec<(NodeId, Instant)>,
    pub(super) commit_probe: CommitProbe,
    pub(super) snapshot_backoffs: SnapshotBackoffs,
    pub(super) traces: ProposalTraces,
    /// Schedules the expiry of v2 nodes.
    pub(super) expiry: Expiry,
}

/// Why a member stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The application stopped it.
    Stopped,
    /// It was removed from its cluster.
    Removed,
    /// It has lost data. When it is started again, it recovers the data from its peers.
    Lost,
}

/// The calls that the core thread has received but not yet responded to.
#[derive(Default)]
pub(super) struct PendingRequests {
    /// Calls whose entry is not yet applied. Their number is bounded by the inbox capacity per
    /// batch, and by Raft's limit on uncommitted bytes.
    pub(super) proposals: Proposals<PendingCall>,
    /// When to scan for cancelled calls.
    pub(super) next_cleanup: Option<Instant>,
    /// Proposals that are waiting for a leader to accept them, or for an earlier membership change
    /// to complete. Limited to the capacity of the inbox.
    pub(super) queued: Vec<Proposal>,
    /// Calls that are waiting for a leadership transfer, each with its target.
    pub(super) transfers: Vec<(NodeId, Responder<()>)>,
}

impl Core {
    /// Handles a batch of requests and everything that is due. Returns the reason if the member is
    /// stopped or removed.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop. Unacknowledged writes may or may not have taken effect.
    pub(super) fn iterate(&mut self, batch: &mut Vec<Request>) -> Result<Option<Ended>, Fatal> {
        let now = Instant::now();
        if self.batching.filter(batch, self.replication(), now) {
            return Ok(None);
        }
        self.shared.delayed_proposals.set(self.batching.delayed());
        self.begin_iteration(now);
        self.tick(now);
        let mut stop = false;
        for request in batch.drain(..) {
            stop |= self.handle_request(request, now)?;
        }
        if self.maintenance.corruption.is_some()
            && self.is_spare()
            && let Some(error) = self.maintenance.corruption.take()
        {
            return Err(error.into());
        }
        self.check_leader_silence(now);
        if self.batching.is_active() && self.replication() == Replication::Idle {
            // No entry follows soon, with which the deferred messages could be sent.
            self.deferral.flush();
        }
        self.process_ready(now)?;
        let (store, at) = (self.machine.store(), self.clock.at(now));
        self.shared.leases.lock().expire_by_keys(&mut self.consensus, store, at);
        self.expire_v2();
        self.auto_compact(now);
        self.auto_promote(now);
        self.process_ready(now)?;
        self.sample_commit_latency(now);
        self.check_space(now)?;
        self.start_due_jobs(now)?;
        self.end_iteration(now)?;
        // The only member of a cluster commits its whole log when it starts.
        if !self.consensus.is_lone() {
            self.commit_writer.update(self.machine.applied(), self.consensus.status().persisted);
        }
        self.publish_failover();
        self.ticks.plan(self.ticks_until_due());
        if stop || self.removal_deadline().is_some_and(|at| at <= now) {
            self.shut_down()?;
            return Ok(Some(if stop { Ended::Stopped } else { Ended::Removed }));
        }
        Ok(None)
    }

    fn replication(&self) -> Replication {
        let raft = self.consensus.status();
        if raft.role != Role::Leader || self.consensus.is_lone() {
            Replication::None
        } else if raft.commit < raft.last.index {
            Replication::Busy
        } else {
            Replication::Idle
        }
    }

    /// Returns how long to linger for more reads. Returns `None` if few reads are in flight, or if
    /// lingering would delay a write.
    pub(super) fn linger_duration(&self) -> Option<Duration> {
        let reads = self.reads.held();
        let should_linger = reads > LINGER_READS_THRESHOLD && self.pending.proposals.is_empty();
        should_linger.then(|| LINGER_MAX.min(LINGER_PER_READ * reads as u32))
    }

    /// Returns when the core thread must wake up even if no request arrives.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let tick = (!self.is_sole_leader()).then(|| self.ticks.deadline());
        let lease = self.shared.leases.lock().next_deadline();
        let lease = lease.map(|at| self.clock.instant(at));
        let checkpoint = self.checkpoints.due().filter(|_| self.machine.can_begin_checkpoint());
        let (admission, maintenance) = (self.space_deadline(), self.maintenance_deadline());
        let promotion = self.promote_at.filter(|_| self.has_learners());
        let expiry = self.expiry_deadline();
        [
            tick,
            lease,
            expiry,
            checkpoint,
            admission,
            maintenance,
            promotion,
            self.removal_deadline(),
            self.failover_deadline(),
            self.batching.deadline(),
            self.deferral.deadline().map(|at| self.clock.instant(at)),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns whether this member leads a single-member cluster. Such a leader sends no heartbeats
    /// and cannot be deposed, so it needs no ticks and does not wake up for them while idle.
    fn is_sole_leader(&self) -> bool {
        self.role.role == Role::Leader && self.consensus.is_lone()
    }

    /// Returns for how many ticks the event loop may sleep.
    fn ticks_until_due(&self) -> u32 {
        if self.role.leader.is_none() || !self.pending.queued.is_empty() {
            return 1;
        }
        // A pause of the process counts as this many ticks at most. The next heartbeat normally
        // arrives before they are over.
        let heartbeat = self.config.heartbeat_interval / TICK.as_millis() as u32;
        self.consensus.ticks_until_due().min(heartbeat + heartbeat / 2).max(1)
    }

    fn tick(&mut self, now: Instant) {
        let (due, ticks) = (self.ticks.deadline(), self.ticks.take(now));
        if ticks > 0 && !self.is_sole_leader() {
            self.check_heartbeat_delay(due, now);
            if now >= due + TICK {
                self.shared.leases.lock().ticks_dropped();
            }
            (0..ticks).for_each(|_| self.input(RaftInput::Tick));
            self.report_quorum(now);
            self.advance_first_election(now);
            self.check_own_urls(now);
            self.peers.close_if_locked_out();
            self.record.maintain(&self.consensus, &self.machine, now);
            self.retry_read_indexes(now);
            self.drop_cancelled_calls(now);
        }
    }

    pub(super) fn input(&mut self, input: RaftInput) {
        if let Err(error) = self.consensus.handle(input) {
            tracing::debug!(error = %error, "Raft rejected an input");
        }
    }

    /// Handles one request. Returns true if it is [`Request::Stop`].
    fn handle_request(&mut self, request: Request, now: Instant) -> Result<bool, Fatal> {
        match request {
            Request::Trace { request, trace } => self.traces.register(request, trace, now),
            Request::Propose(proposal) => {
                let request = proposal.decoded.request;
                self.propose(proposal)?;
                if self.role.role == Role::Leader {
                    self.traces.proposed(request, || self.consensus.status().last.index);
                }
            }
            Request::OutOfSpace { is_over_quota } => {
                self.record_shortage(is_over_quota.then(|| self.quota_shortage()));
                // Propose the alarm now, because the caller's next request may list the alarms.
                self.check_space(now)?;
            }
            Request::Peer(event) => self.on_peer_event(event, now)?,
            Request::CheckPromotion { id, responder } => self.check_promotion(id, responder),
            Request::Transfer { to, responder } => self.transfer(to, responder),
            Request::TransferToBestVoter(responder) => self.transfer_to_best_voter(responder),
            Request::Barrier(responder) => self.reads.push(responder),
            Request::KeepAlive { id, arrival, responder } => {
                let waited = arrival..self.clock.at(now);
                self.shared.leases.lock().renew_since(&mut self.consensus, id, responder, waited);
            }
            Request::TimeToLive { id, responder } => {
                let at = self.clock.at(now);
                // A new leader still has a follower's deadlines until the first entry of its term
                // is applied.
                let leases = self.shared.leases.lock();
                let lessor = Some(leases.lessor()).filter(|lessor| lessor.is_leading());
                let remaining = lessor.map(|lessor| lessor.remaining(id, at));
                drop(leases);
                respond(responder, remaining.ok_or(CallError::NotPrimary));
            }
            Request::LeaseIds(responder) => {
                let ids = self.shared.leases.lock().lessor().ids();
                respond(responder, Ok(ids));
            }
            Request::Backup(responder) => {
                let source = self.machine.backup()?;
                respond(responder, source.ok_or(CallError::TooManyRequests));
            }
            Request::Hashes(responder) => {
                respond(responder, Ok(self.machine.hash_history().hashes()))
            }
            Request::Failed(fatal) => return Err(fatal),
            // The error was already returned to the reader and logged.
            Request::Corrupted(error) => self.maintenance.corruption = Some(error),
            Request::PhysicallyCompacted(responder) => self.await_compaction(responder, false),
            Request::Defragment(responder) => self.await_compaction(responder, true),
            Request::Persisted(written) => self.persisted(written)?,
            Request::JobDone(done) => self.on_job_done(done?, now)?,
            Request::Prefetched(done) => {
                self.machine.prefetched(done);
                self.apply(Vec::new(), now)?;
            }
            Request::Configure(change) => change(&mut self.config),
            Request::Timer => {}
            Request::Stop => return Ok(true),
        }
        Ok(false)
    }

    /// Returns whether the connected voters form a majority without this member.
    fn is_spare(&self) -> bool {
        let configuration = self.machine.configuration();
        [configuration.voters(), configuration.outgoing()].iter().all(|voters| {
            let connected =
                voters.iter().filter(|id| self.shared.connected_peers.of(id.0).is_some());
            voters.is_empty() || 2 * connected.count() > voters.len()
        })
    }

    fn on_job_done(&mut self, done: JobDone, now: Instant) -> Result<(), Fatal> {
        match done {
            JobDone::Log(done) => self.consensus.done(done),
            JobDone::Tree(done) => match self.on_tree_job_done(done, now)? {
                Some(index) => self.consensus.checkpointed(index),
                None => Ok(()),
            },
            JobDone::Installed(installation) => self.installed(*installation, now),
        }
    }

    /// Processes Raft's output until there is none left.
    pub(super) fn process_ready(&mut self, now: Instant) -> Result<(), Fatal> {
        self.propose_queued(now)?;
        self.request_read_index(now);
        let mut role_changed = false;
        loop {
            let output = self.deferral.take_output(&mut self.consensus, self.clock.at(now));
            // Readers check this flag without involving the core thread, so it must be updated
            // before any message is sent. See [`revd_replica::consensus::single_member`].
            let is_single_member = self.single_member.look(&self.consensus, self.machine.applied());
            self.shared.is_single_member.store(is_single_member, Release);
            // A read index may unblock a lease renewal, which may propose an entry, so it also
            // requires another iteration.
            let is_written_inline = output.persist.is_some() && self.consensus.is_lone();
            let idle = !is_written_inline && output.committed.is_empty() && output.reads.is_empty();
            if let Some(role) = output.role {
                self.detector.role_changed(role, self.clock.at(now));
                self.on_role_change(role);
                role_changed = true;
            }
            for read in output.reads {
                let at = self.clock.at(now);
                self.shared.leases.lock().read_known(&mut self.consensus, read.id, at);
                self.shared.health.with(|monitor, _| monitor.read_known(read));
                self.reads.known(read);
            }
            for id in output.reads_failed {
                self.read_failed(id);
            }
            for job in output.jobs {
                if let Job::Release(release) = &job {
                    logging::compacted_log(release.before());
                }
                self.jobs.start(job);
            }
            if !output.revocations.is_empty() {
                self.shared.leases.lock().revoking(&self.consensus, &output.revocations);
            }
            self.shared.statistics.sent(&output.messages);
            self.peers.send_all(output.messages);
            self.send_snapshots(&output.snapshots)?;
            if let Some(install) = output.install {
                self.install(install.position);
            }
            if output.persist.is_some() {
                self.persist(output.persist)?;
            }
            if !output.committed.is_empty() {
                self.apply(output.committed, now)?;
            }
            for responder in self.reads.ready(self.machine.applied().index) {
                respond(responder, Ok(()));
            }
            if idle {
                break;
            }
        }
        for (responder, renewed) in self.shared.leases.lock().answers() {
            self.shared.meters.leases_renewed.add(u64::from(matches!(renewed, Ok(Some(_)))));
            respond(responder, renewed.map_err(|NotLeader| CallError::NotPrimary));
        }
        if role_changed {
            self.publish_status();
        }
        Ok(())
    }

    /// Applies committed entries, stopping early if the disk is full or a page is not cached.
    pub(super) fn apply(&mut self, committed: Vec<Committed>, now: Instant) -> Result<(), Fatal> {
        let bytes = committed.iter().map(|entry| entry.data.len()).sum();
        if committed.len() > SHORT_APPLY_ENTRIES_MAX || bytes > SHORT_APPLY_BYTES_MAX {
            self.delegate_write();
        }
        let (used, put) =
            (self.shared.bytes_in_use.load(Relaxed), self.machine.counted().put_bytes);
        let (begun, before) = (Instant::now(), self.machine.applied().index.0);
        self.machine.set_journal_time(super::unix_milliseconds);
        let proposals = &self.pending.proposals;
        let is_awaited = |id| proposals.get(id).is_some_and(|call| !call.responder.is_closed());
        let apply = || self.machine.apply_entries(committed, &is_awaited);
        let mut application =
            self.stand_in.during(&mut self.consensus, &mut self.peers, begun, apply)?;
        if let Some(job) = self.machine.prefetch() {
            self.shared.storage_meters.cold_applies.add(1);
            self.jobs.prefetch(job);
        }
        self.schedule_after_apply(&application, bytes, now);
        self.check_applied_puts(used, self.machine.counted().put_bytes - put, now);
        let stalled_by = application.stalled_by.take();
        let applied = self.machine.applied().index;
        let (took, limit) = (begun.elapsed(), self.config.slow_apply_threshold);
        if logging::applied(took, limit, applied.0 - before, applied.0) {
            self.shared.meters.slow_applies.add(1);
        }
        self.shared.durations.applied(application.commands(), took);
        self.shared.meters.applied(&application);
        self.traces.applied(&application, begun, took);
        let sealed = self.reconfigured(&mut application, now);
        self.consensus.applied(applied, application.reconfigured.take())?;
        // Publish before responding, so that a caller sees its write reflected in the status.
        self.publish_status();
        self.applied(application, now)?;
        if let Some(deferred) = sealed {
            self.respond_deferred(deferred);
        }
        if let Some(full) = stalled_by {
            self.on_disk_full(now, &full);
        }
        Ok(())
    }

    /// Distributes the results of an applied batch to the lessor and the waiting calls.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    fn applied(&mut self, application: ApplyResult, now: Instant) -> Result<(), Fatal> {
        let (begun, reads) = (application.term_begun, application.reads);
        self.shared.leases.lock().applied(
            &mut self.consensus,
            application.leases,
            begun,
            self.role,
            self.clock.at(now),
        );
        if application.cluster_changed {
            self.members_changed(now);
        }
        if application.cluster_changed || begun.is_some() {
            self.clear_alarms_of_removed();
        }
        let mut reads = reads.into_iter().peekable();
        for (id, result) in application.responses {
            let reads = reads.next_if(|(request, _)| *request == id).map(|(_, reads)| reads);
            self.respond_to_proposal(id, result, reads, now);
        }
        begun.map_or(Ok(()), |begun| self.propose_lost(begun.term))
    }

    /// Retries the proposals that were lost in the leader change to `term`.
    fn propose_lost(&mut self, term: Term) -> Result<(), Fatal> {
        let lost: Vec<_> = self.pending.proposals.take_lost(term).collect();
        for LostEntry { entry, decoded, call, .. } in lost {
            let PendingCall { responder, demand, memory, .. } = call;
            self.release_demand(demand);
            if !responder.is_closed() {
                self.propose(Proposal { entry, decoded, responder, memory })?;
            }
        }
        Ok(())
    }

    fn respond_to_proposal(
        &mut self,
        id: RequestId,
        result: Result<Applied, Rejected>,
        reads: Option<DeferredReads>,
        now: Instant,
    ) {
        match self.pending.proposals.applied(id) {
            Some(call) => {
                self.release_demand(call.demand);
                call.complete(result, reads);
            }
            None => self.on_internal_proposal_applied(id, &result, now),
        }
    }

    /// Requests a single read index for all waiting reads.
    fn request_read_index(&mut self, now: Instant) {
        if let Err((error, responders)) = self.reads.ask(&mut self.consensus, self.clock.at(now)) {
            for responder in responders {
                respond(responder, Err(to_call_error(&error)));
            }
        }
    }

    /// Lets the reads of a failed read index request wait for the next one.
    fn read_failed(&mut self, id: ReadId) {
        self.shared.leases.lock().read_failed(id);
        let responders = self.reads.failed(id);
        if !responders.is_empty() {
            self.shared.meters.failed_read_indexes.add(1);
        }
        responders.into_iter().for_each(|responder| self.reads.push(responder));
    }

    /// Proposes a command on the member's own behalf, with no call waiting for it. If it is
    /// rejected or lost, the component that issued it is responsible for retrying.
    pub(super) fn propose_internal(&mut self, command: RaftCommand) {
        if let Err(error) = self.consensus.submit_internal(command) {
            tracing::debug!(error = %error, "Raft rejected an internal proposal");
        }
    }

    fn on_role_change(&mut self, role: RoleChange) {
        let member = self.consensus.status().id.0;
        if role.leader != self.role.leader {
            if role.leader.is_some() {
                self.shared.has_had_leader.store(true, Relaxed);
                self.shared.meters.leader_changes.add(1);
                self.shared.statistics.record_leader_change();
            }
            logging::leader(member, self.role, role);
        }
        if role.role != Role::Leader {
            self.shared.leases.lock().follow();
            self.peers.stop_snapshots();
        }
        if !self.consensus.is_lone() {
            let (options, at) =
                (super::lessor_options(&self.config), self.clock.at(Instant::now()));
            self.revocation_delay.role_changed(role, &options, at);
            self.shared.revocations_from.set(self.revocation_delay.until().0);
        }
        self.role = role;
        self.report_quorum(Instant::now());
        self.complete_transfers();
    }

    /// Shuts down gracefully: fails newly arriving calls, completes deferred work, waits for the
    /// running jobs, and writes a final checkpoint so that the next start has little to replay.
    fn shut_down(&mut self) -> Result<(), Fatal> {
        self.peers.set_pulse(None);
        loop {
            self.deferral.flush();
            self.process_ready(Instant::now())?;
            self.delegate_write();
            let is_busy = self.admission.is_writing
                // With no write in flight, a checkpoint waits for the WAL only if the disk is full.
                || (self.machine.is_checkpointing() && !self.consensus.is_checkpoint_waiting())
                || self.machine.is_sweeping()
                || self.machine.is_prefetching()
                || self.machine.is_installing();
            if !is_busy || !self.shared.inbox.wait_for_urgent() {
                break;
            }
            let mut batch = Vec::new();
            self.shared.inbox.take(&mut batch);
            for request in batch {
                if matches!(
                    request,
                    Request::JobDone(_) | Request::Persisted(_) | Request::Prefetched(_)
                ) {
                    self.handle_request(request, Instant::now())?;
                }
            }
        }
        match self.machine.checkpoint(self.consensus.status().persisted) {
            Ok(Some(checkpoint)) => {
                let done = checkpoint.run()?;
                self.on_job_done(done, Instant::now())
            }
            Ok(None) => Ok(()),
            // The checkpoint is optional: the WAL still has all of its entries.
            Err(fatal) if fatal.is_full() => Ok(()),
            Err(fatal) => Err(fatal),
        }
    }

    pub(super) fn publish_status(&mut self) {
        let raft = self.consensus.status();
        let applied = self.machine.applied();
        let is_learner = self.machine.configuration().is_learner(raft.id);
        let mut cluster = self.shared.cluster.write();
        cluster.status = Status {
            term: applied.term.0,
            raft_term: raft.term.0,
            commit: raft.commit.0,
            applied: applied.index.0,
            is_learner,
            ..cluster.status
        };
        cluster.has_own_data = self.machine.has_own_data();
        cluster.set_leader(raft.leader);
        cluster.last = raft.last;
        cluster.is_log_unused = raft.last.term.0 <= 1 && !raft.recovering;
        drop(cluster);
        self.shared.bytes_in_use.store(self.machine.store().bytes_in_use(), Relaxed);
        self.shared.meters.operations(self.machine.counted());
    }

    pub(super) fn publish_cluster_state(&self) {
        let members = self.machine.members();
        let mut cluster = self.shared.cluster.write();
        cluster.members = Arc::new(members.iter().cloned().collect());
        cluster.generation = members.generation();
        if self.unsealed.is_none() {
            cluster.removed = Arc::new(members.removed().collect());
        }
        cluster.alarms = Arc::new(self.machine.alarms().collect());
        cluster.cluster_version = members.version().map(Arc::from);
        cluster.downgrade_target = members.downgrade_target().map(Arc::from);
        cluster.is_following = members.source().is_some();
        cluster.has_followed = members.has_followed();
        cluster.migration = members.migration().cloned().map(Arc::new);
    }

    pub(super) fn publish_sizes(&self) {
        let tree = self.machine.store().stats().tree;
        // None of this counts against the quota, with which operators compare the size.
        let free = tree.reserve_bytes + tree.spare_bytes + tree.pinned_bytes + tree.hole_bytes;
        // The next checkpoint may be minutes away, so include its records.
        let used = tree.used_bytes.max(self.machine.store().bytes_in_use());
        let size = tree.file_bytes.saturating_sub(free).max(used);
        self.shared.db_size.store(size as i64, Relaxed);
        let used = used.saturating_sub(self.machine.store().postponed_bytes());
        self.shared.db_in_use.store(used as i64, Relaxed);
        self.shared.bytes_in_use.store(self.machine.store().bytes_in_use(), Relaxed);
    }
}

/// Sends the response to a call.
pub(super) fn respond<T>(responder: Responder<T>, result: Result<T, CallError>) {
    // Fails if the call was cancelled.
    let _ = responder.send(result);
}
