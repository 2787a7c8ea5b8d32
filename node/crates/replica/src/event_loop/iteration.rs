//! One iteration of the event loop. It takes all queued requests as one batch, issues one WAL write
//! for their entries, applies the committed entries, and responds.
//!
//! The numbered comments follow a put. In a cluster, steps 1 to 3 are one iteration, and the WAL's
//! result or a follower's response starts another for the rest. A single member needs only one.

use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::Duration;

use revd_mvcc::store::ReadError;
use revd_raft::{Position, RaftError, RaftInput, RaftMessage, RoleChange};

use super::batching::Replication;
use super::{
    CallError, Calls, Effect, Ended, Event, EventLoop, Host, PeerEvent, Request, monitoring,
    shortage,
};
use crate::{ApplyResult, Committed, Fatal, Installation, Job, JobDone, NotLeader, Now};

/// How often pending calls are scanned for cancelled ones.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// Applying more entries or bytes than this takes longer than waking a thread.
const SHORT_APPLY_ENTRIES_MAX: usize = 8;
const SHORT_APPLY_BYTES_MAX: usize = 64 << 10;

/// What the host does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Step {
    /// Call [`EventLoop::apply`], and then [`EventLoop::advance`]. If applying takes long, run a
    /// [`StandIn`](super::StandIn) meanwhile.
    Apply,
    /// The iteration has ended.
    Wait,
    /// The member has stopped.
    End(Ended),
}

/// What follows once Raft has no more output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    Timers,
    Jobs,
    Finish,
    #[default]
    Waiting,
}

/// The progress of the current iteration, and what it leaves for the next.
#[derive(Default)]
pub(super) struct Iteration {
    stage: Stage,
    /// The entries for [`EventLoop::apply`]. An empty list retries those that have stalled.
    committed: Option<Vec<Committed>>,
    applied: Option<AppliedBatch>,
    pub(super) deadline: Option<Now>,
    cleanup_at: Now,
    /// The last [`Effect::StoreCommit`].
    stored_commit: Position,
}

impl Iteration {
    pub(super) fn check_invariants(&self, cx: &super::Context<impl Host>) {
        assert_eq!(self.stage, Stage::Waiting);
        assert!(self.committed.is_none() && self.applied.is_none(), "entries were left behind");
        assert!(self.stored_commit.index <= cx.machine.applied().index);
        assert!(self.deadline.is_some() || cx.is_sole_leader(), "Raft would get no more ticks");
    }
}

struct AppliedBatch {
    result: Result<ApplyResult, Fatal>,
    start: Now,
    entries: u64,
    entry_bytes: usize,
    put_bytes: u64,
}

impl<H: Host> EventLoop<H> {
    /// Starts an iteration with these requests, and runs it up to the first step for the host.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop. Unacknowledged writes may or may not have taken effect.
    pub fn begin(&mut self, requests: &mut Vec<Request<H::Calls>>) -> Result<Step, Fatal> {
        assert_eq!(self.iteration.stage, Stage::Waiting, "the last iteration has not ended");
        let begun = self.handle_all(requests);
        let step = begun.and_then(|()| self.run());
        self.end_fast_paths_after(step)
    }

    /// Continues the iteration after [`EventLoop::apply`].
    ///
    /// # Errors
    /// As [`EventLoop::begin`].
    pub fn advance(&mut self) -> Result<Step, Fatal> {
        let batch = self.iteration.applied.take().expect("`apply` was called");
        let step = self.on_applied(batch).and_then(|()| self.run());
        self.end_fast_paths_after(step)
    }

    fn end_fast_paths_after(&mut self, step: Result<Step, Fatal>) -> Result<Step, Fatal> {
        if matches!(step, Err(_) | Ok(Step::End(_))) {
            self.cx.shared.is_single_member.store(false, Release);
            self.cx.host.set_pulse(None);
        }
        step
    }

    fn handle_all(&mut self, requests: &mut Vec<Request<H::Calls>>) -> Result<(), Fatal> {
        self.cx.now = self.cx.host.now();
        if self.shutdown.has_begun() {
            self.iteration.stage = Stage::Finish;
            self.deferral.flush();
            return requests.drain(..).filter(is_result).try_for_each(|it| self.handle(it));
        }
        // 1. Under a moderate load, the put may wait for others.
        if self.batching.filter(requests, Replication::of(&self.cx.consensus), self.cx.now) {
            return Ok(());
        }
        self.iteration.stage = Stage::Timers;
        monitoring::begin_iteration(&self.cx, self.iteration.deadline);
        if self.ticks.advance(&mut self.cx) {
            self.own_urls.check(&mut self.cx);
            self.reads.retry_overdue(&mut self.cx);
            self.drop_cancelled_calls();
        }
        requests.drain(..).try_for_each(|request| self.handle(request))?;
        self.failover.check_leader_silence(&mut self.cx);
        if self.batching.is_active() && Replication::of(&self.cx.consensus) == Replication::Idle {
            // No entry follows soon, with which the deferred messages could be sent.
            self.deferral.flush();
        }
        self.submit_waiting_calls()
    }

    fn handle(&mut self, request: Request<H::Calls>) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        match request {
            // 2. If there is space for the put, Raft appends it, or forwards it to the leader.
            Request::Propose(proposal) => self.writes.propose(proposal, cx)?,
            // 4. Raft commits the entry once the WALs of a quorum have it.
            Request::Persisted(written) => self.wal_writes.written(written, cx)?,
            Request::Peer(event) => self.on_peer_event(event)?,
            Request::Barrier(responder) => self.reads.barrier(responder, cx),
            Request::KeepAlive { id, arrival, responder } => {
                let waited = arrival..cx.now;
                cx.shared.leases.lock().renew_since(&mut cx.consensus, id, responder, waited);
            }
            Request::TimeToLive { id, responder } => {
                let leases = cx.shared.leases.lock();
                // A new leader has a follower's deadlines until it has applied an entry of its
                // term.
                let lessor = Some(leases.lessor()).filter(|lessor| lessor.is_leading());
                let remaining = lessor.map(|lessor| lessor.remaining(id, cx.now));
                drop(leases);
                H::Calls::send(responder, remaining.ok_or(CallError::NotPrimary));
            }
            Request::LeaseIds(to) => H::Calls::send(to, Ok(cx.lease_ids())),
            Request::CheckPromotion { id, responder } => {
                H::Calls::send(responder, super::membership::check_promotion(&cx.consensus, id));
            }
            Request::Transfer { to, responder } => self.transfers.start(Some(to), responder, cx),
            Request::TransferToBestVoter(responder) => self.transfers.start(None, responder, cx),
            Request::Backup(responder) => {
                H::Calls::send(responder, cx.machine.backup()?.ok_or(CallError::TooManyRequests));
            }
            Request::Hashes(to) => H::Calls::send(to, Ok(cx.machine.hash_history().hashes())),
            Request::Compare { others, responder } => {
                H::Calls::send(responder, Ok(self.consistency.compare(others, cx)));
            }
            Request::Terms(to) => {
                H::Calls::send(to, Ok((cx.machine.applied(), cx.machine.term_history().clone())));
            }
            Request::PhysicallyCompacted(to) => self.tree_jobs.sweeps.wait(to, false, cx),
            Request::Defragment(to) => self.tree_jobs.sweeps.wait(to, true, cx),
            Request::OutOfSpace { is_over_quota: true } => shortage::on_over_quota(cx),
            Request::JobDone(done) => self.on_job_done(done)?,
            // The member can still vote and acknowledge entries. Without peers, that is of no use.
            Request::Prefetched(Err(ReadError::Fatal(error)))
                if error.is_unreadable() && !cx.consensus.is_lone() =>
            {
                cx.machine.prefetch_failed();
                self.tree_jobs.damage.found(error.into(), cx)?;
                self.tree_jobs.damage.recheck_soon(cx.now);
            }
            Request::Prefetched(done) => {
                cx.machine.prefetched(done.ok());
                self.iteration.committed.get_or_insert_default();
            }
            Request::Corrupted(error) => self.tree_jobs.damage.found(error.into(), cx)?,
            Request::Failed(fatal) => return Err(fatal),
            Request::Stop => self.shutdown.is_requested = true,
            Request::Reload(limits) => {
                let before = cx.config.limits.auto_compaction;
                (cx.config.limits, cx.own_quota) = (limits, limits.quota);
                shortage::update_quota(cx);
                if cx.config.limits.auto_compaction != before {
                    self.auto_compaction.reload(&cx.config, cx.now);
                }
            }
            Request::Other(request) => cx.host.handle(request),
            Request::Timer | Request::OutOfSpace { .. } => {}
        }
        Ok(())
    }

    fn on_job_done(&mut self, done: Result<JobDone, Fatal>) -> Result<(), Fatal> {
        let Self { cx, tree_jobs, .. } = self;
        match done {
            Ok(JobDone::Log(done)) => cx.consensus.done(done),
            Ok(JobDone::Tree(done)) => {
                if cx.machine.retry_prefetch() {
                    self.iteration.committed.get_or_insert_default();
                }
                tree_jobs.done(done, cx)
            }
            Ok(JobDone::Installed(installation)) => self.on_installed(*installation),
            Err(fatal) => {
                tree_jobs.sweeps.job_failed(cx);
                tree_jobs.damage.found(fatal, cx)
            }
        }
    }

    fn submit_waiting_calls(&mut self) -> Result<(), Fatal> {
        self.writes.propose_queued(&mut self.cx)?;
        self.reads.request_index(&mut self.cx);
        Ok(())
    }

    /// Alternates between Raft's output and the stages.
    fn run(&mut self) -> Result<Step, Fatal> {
        loop {
            if self.iteration.stage == Stage::Waiting {
                let deadline = self.next_deadline().filter(|_| !self.shutdown.has_begun());
                self.iteration.deadline = deadline.map(|at| at.max(self.cx.host.now()));
                return Ok(Step::Wait);
            }
            let may_have_more = self.take_output()?;
            if let Some(committed) = &self.iteration.committed {
                self.cx.emit(Event::Applying(committed));
                if is_long_apply(committed) {
                    self.cx.perform(Effect::OverlapWrite);
                }
                return Ok(Step::Apply);
            }
            if may_have_more {
                continue;
            }
            self.respond_to_renewals();
            self.iteration.stage = match self.iteration.stage {
                Stage::Timers => self.run_timers().map(|()| Stage::Jobs)?,
                Stage::Jobs => self.start_jobs().map(|()| Stage::Finish)?,
                _ if !self.shutdown.has_begun() => self.finish(),
                _ => match self.shutdown.step(self.wal_writes.is_writing, &mut self.cx)? {
                    Some(ended) => return Ok(Step::End(ended)),
                    None => Stage::Waiting,
                },
            };
        }
    }

    /// Carries out what Raft has decided. Returns whether that may have caused further output.
    fn take_output(&mut self) -> Result<bool, Fatal> {
        let output = self.deferral.take_output(&mut self.cx.consensus, self.cx.now);
        // Callers act on the next two without the event loop, so they precede the messages.
        self.reads.update_single_member(&self.cx);
        if let Some(role) = output.role {
            self.on_role_change(role);
        }
        let cx = &mut self.cx;
        // A read index may unblock a lease renewal, which may propose an entry.
        let may_have_more =
            !output.reads.is_empty() || (output.persist.is_some() && cx.consensus.is_lone());
        output.reads.into_iter().for_each(|read| self.reads.known(read, cx));
        output.reads_failed.into_iter().for_each(|id| self.reads.failed(id, cx));
        for job in output.jobs {
            if let Job::Release(release) = &job {
                cx.emit(Event::LogReleased(release.before()));
            }
            cx.host.start_job(job);
        }
        if !output.revocations.is_empty() {
            cx.shared.leases.lock().revoking(&cx.consensus, &output.revocations);
        }
        // 3. The entry goes to the followers and to the WAL at the same time.
        cx.host.send(output.messages);
        self.snapshots.send(&output.snapshots, cx)?;
        if let Some(install) = output.install {
            self.snapshots.install(install.position, cx)?;
        }
        if let Some(job) = output.persist {
            self.wal_writes.start(job, cx)?;
        }
        if !output.committed.is_empty() {
            self.iteration.committed = Some(output.committed);
        }
        self.reads.respond(cx);
        Ok(may_have_more)
    }

    /// Applies the committed entries, stopping early if the disk is full or a page is not cached.
    /// Uses neither Raft nor the network.
    pub fn apply(&mut self) {
        let committed = self.iteration.committed.take().expect("the last step was `Apply`");
        let (machine, host, writes) = (&mut self.cx.machine, &self.cx.host, &self.writes);
        let entry_bytes = committed.iter().map(|entry| entry.data.len()).sum();
        let (start, index, put) =
            (host.now(), machine.applied().index, machine.counted().put_bytes);
        machine.set_journal_time(|| host.wall_clock().0 / 1_000_000);
        // 5. The store gives the put its revision, and makes it visible to readers and watchers.
        let result = machine.apply_entries(committed, &|id| writes.is_awaited(id));
        let (entries, put_bytes) =
            (machine.applied().index.0 - index.0, machine.counted().put_bytes - put);
        self.iteration.applied =
            Some(AppliedBatch { result, start, entries, entry_bytes, put_bytes });
    }

    fn on_applied(&mut self, batch: AppliedBatch) -> Result<(), Fatal> {
        let Self { cx, writes, membership, .. } = self;
        let AppliedBatch { result, start, entries, entry_bytes, put_bytes } = batch;
        let mut result = result?;
        if let Some(job) = cx.machine.prefetch() {
            cx.host.start_prefetch(job);
        }
        self.tree_jobs.applied(&result, entry_bytes, cx);
        shortage::applied(put_bytes, cx)?;
        cx.emit(Event::Applied { result: &result, entries, start, took: cx.host.now() - start });
        let sealed = membership.reconfigured(&mut result, writes, cx);
        cx.consensus.applied(cx.machine.applied().index, result.reconfigured)?;
        // Publish before responding, so that a caller sees its write reflected in the status.
        cx.publish_status();
        let begun = result.term_begun;
        cx.shared.leases.lock().applied(&mut cx.consensus, result.leases, begun, cx.role, cx.now);
        if result.cluster_changed {
            membership.members_changed(cx);
        }
        if result.cluster_changed || begun.is_some() {
            shortage::on_cluster_changed(cx);
        }
        // 6. The member that has received the put responds.
        let mut reads = result.reads.into_iter().peekable();
        for (id, result) in result.responses {
            let reads = reads.next_if(|(request, _)| *request == id).map(|(_, reads)| reads);
            if let Some(call) = writes.applied(id) {
                call.complete(result, reads);
            } else {
                self.auto_compaction.applied(id, &result, cx);
            }
        }
        if let Some(begun) = begun {
            writes.propose_lost(begun.term, cx)?;
        }
        sealed.into_iter().for_each(|response| response.send());
        result.stalled_by.inspect(|full| shortage::on_disk_full(full, cx));
        self.reads.respond(cx);
        Ok(())
    }

    /// Proposes what is due, and retries what has found the disk full.
    fn run_timers(&mut self) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        self.consistency.check(cx)?;
        cx.shared.leases.lock().expire_by_keys(&mut cx.consensus, &cx.machine, cx.now);
        if cx.expires_v2_nodes()
            && let Some(change) = self.v2_expiry.take_due(cx.machine.v2(), cx.host.wall_clock())
        {
            cx.propose_internal(crate::Command::V2(change));
        }
        self.auto_compaction.poll(cx);
        self.membership.promote_learner(cx);
        shortage::update_quota(cx);
        if shortage::review(cx)? {
            self.drop_cancelled_calls();
            self.wal_writes.retry(&mut self.cx)?;
            self.iteration.committed = self.cx.machine.is_stalled().then(Vec::new);
        }
        let bytes_max = self.tree_jobs.sweeps.overrun_bytes_max(&self.cx);
        if self.cx.machine.limit_overrun(bytes_max) {
            self.iteration.committed.get_or_insert_default();
        }
        self.wal_writes.resume(&mut self.cx)?;
        self.submit_waiting_calls()
    }

    fn start_jobs(&mut self) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        self.snapshots.sample_commit_latency(cx);
        // 7. Later, a checkpoint makes the put durable in the tree, and its WAL file is reused.
        self.tree_jobs.start_due_jobs(cx)?;
        let has_calls = self.writes.has_proposed() || self.reads.held() > 0;
        monitoring::end_iteration(has_calls, cx)
    }

    fn finish(&mut self) -> Stage {
        super::invariants::check_positions(&self.cx);
        let (cx, stored) = (&mut self.cx, &mut self.iteration.stored_commit);
        let applied = cx.machine.applied();
        // A start ignores a position if the WAL has no entry of its term.
        let is_usable =
            applied.term == stored.term || applied.index <= cx.consensus.status().persisted;
        if applied != *stored && is_usable {
            *stored = applied;
            cx.perform(Effect::StoreCommit(applied));
        }
        self.failover.update_pulse(cx);
        self.ticks.plan_sleep(self.writes.has_queued(), cx);
        cx.emit(Event::IterationEnded {
            delayed_proposals: self.batching.delayed(),
            failover_threshold: self.failover.threshold(cx),
            has_deferred: self.deferral.deadline().is_some(),
        });
        if !self.shutdown.begin_if_due(self.membership.must_stop(cx), cx) {
            return Stage::Waiting;
        }
        self.deferral.flush();
        Stage::Finish
    }

    fn respond_to_renewals(&mut self) {
        let mut count = 0;
        for (responder, renewed) in self.cx.shared.leases.lock().answers() {
            count += usize::from(matches!(renewed, Ok(Some(_))));
            H::Calls::send(responder, renewed.map_err(|NotLeader| CallError::NotPrimary));
        }
        if count > 0 {
            self.cx.emit(Event::Renewed(count));
        }
    }

    /// Without this, cancelled calls would accumulate while there is no leader or the disk is full.
    fn drop_cancelled_calls(&mut self) {
        if self.cx.now >= self.iteration.cleanup_at {
            self.iteration.cleanup_at = self.cx.now + CLEANUP_INTERVAL;
            self.writes.drop_cancelled_calls();
            self.reads.drop_cancelled_calls();
            self.transfers.drop_cancelled_calls();
            self.tree_jobs.sweeps.drop_cancelled_calls();
        }
    }

    fn on_role_change(&mut self, role: RoleChange) {
        let cx = &mut self.cx;
        let before = std::mem::replace(&mut cx.role, role);
        self.failover.role_changed(cx);
        self.ticks.may_advance_election &= role.leader.is_none();
        cx.shared.leases.lock().role_changed(role, cx.now);
        if !cx.leads() {
            cx.shared.leases.lock().follow();
            self.snapshots.stop(cx);
        }
        if !cx.consensus.is_lone() {
            self.revocation_delay.role_changed(role, &cx.config.lessor, cx.host.now());
            cx.shared.revocations_from.store(self.revocation_delay.until().0, Relaxed);
        }
        cx.emit(Event::RoleChanged { before });
        cx.publish_status();
        self.transfers.leader_changed(cx);
    }

    fn on_peer_event(&mut self, event: PeerEvent) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        match event {
            PeerEvent::Message(message) => self.on_message(message)?,
            PeerEvent::Unreachable(id) => {
                if cx.role.leader == Some(id) && self.writes.has_proposed() {
                    cx.monitor(|monitor, now| monitor.proposals_lost(now));
                }
                cx.input(RaftInput::Unreachable(id));
            }
            PeerEvent::Gone(id) => {
                self.transfers.peer_disconnected(id);
                let is_leader = cx.role.leader == Some(id);
                cx.input(if is_leader {
                    RaftInput::LeaderLost(id)
                } else {
                    RaftInput::Unreachable(id)
                });
            }
            PeerEvent::Snapshot { received, message } => {
                self.snapshots.received(*received, message, cx)
            }
            PeerEvent::NoRoomForSnapshot => shortage::on_no_room_for_snapshot(cx),
            PeerEvent::SnapshotSent { to, outcome } => self.snapshots.sent(to, outcome, cx),
            PeerEvent::Met { id, urls } => {
                self.membership.on_met(id, cx)?;
                cx.perform(Effect::MeetPeer { id, urls });
            }
            PeerEvent::Removed => self.membership.on_removed(cx.now),
        }
        Ok(())
    }

    /// Fails if the message shows that this member has lost state that it had acknowledged.
    fn on_message(&mut self, message: RaftMessage) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        cx.emit(Event::Received(&message));
        self.failover.observe(&message, cx);
        match cx.consensus.handle(RaftInput::Message(message)) {
            Err(RaftError::Forgotten { last, acknowledged }) if cx.config.is_self_managed => {
                let why = format!("its log ends at {last}, but it acknowledged {acknowledged}");
                return Err(Fatal::OldCopy(why));
            }
            Err(lost @ RaftError::Forgotten { .. }) => {
                return Err(Fatal::Consensus(lost.to_string()));
            }
            Err(error) if error.is_committed_conflict() => return Err(cx.conflict()),
            Err(error) => cx.emit(Event::InputRejected(&error)),
            Ok(()) => {}
        }
        Ok(())
    }

    /// A snapshot has replaced the tree and the log, so all state derived from them is rebuilt.
    fn on_installed(&mut self, installation: Installation) -> Result<(), Fatal> {
        let cx = &mut self.cx;
        let installed = cx.machine.installed(installation)?;
        cx.consensus.installed(installed.position)?;
        cx.shared.leases.lock().replace(installed.leases, cx.now);
        self.writes.interrupt_proposed();
        // Dropping a large index here would take longer than the leader waits for a response.
        cx.host.discard(Box::new(installed.retired), None);
        cx.emit(Event::Installed(installed.position));
        self.membership.installed(cx);
        shortage::on_cluster_changed(cx);
        self.tree_jobs.damage.installed(cx);
        cx.publish_status();
        cx.publish_sizes();
        cx.checkpoints.reclaim(cx.now);
        Ok(())
    }
}

/// Whether a member that is stopping waits for this request.
fn is_result<C: Calls>(request: &Request<C>) -> bool {
    matches!(request, Request::JobDone(_) | Request::Persisted(_) | Request::Prefetched(_))
}

fn is_long_apply(entries: &[Committed]) -> bool {
    entries.len() > SHORT_APPLY_ENTRIES_MAX
        || entries.iter().map(|entry| entry.data.len()).sum::<usize>() > SHORT_APPLY_BYTES_MAX
}
