//! The event loop (*driver*) of one simulated member. Like the real server's event loop, it handles
//! proposals, read indexes, leases, checkpoints, removal of compacted records and disk space.
//!
//! The driver gets the time from the member's own clock, and runs each blocking disk job at a time
//! that the simulator chooses. Messages and responses are collected in [`Outbox`].

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use revd_raft::{
    EntryKind, Position, RaftError, RaftInput, RaftMessage, ReadId, Role, RoleChange,
    SnapshotRequest, Term,
};
use revd_replica::consensus::deferral::{self, Deferral};
use revd_replica::consensus::failover::{self, Detector};
use revd_replica::health::{self, Cause, Monitor, Scope, Transfer};
use revd_replica::job::PersistJob;
use revd_replica::v2::{Expiry, Moment};
use revd_replica::{
    Applied, ApplyResult, Author, Caller, Committed, Consensus, DecodedEntry, Demand, Fatal,
    Installation, Installed, Job, JobDone, Leases, LostEntry, Machine, NotLeader, Now, Opened,
    Proposals, RaftCommand, Reads, Received, Rejected, RequestId, RevocationDelay,
    SingleMemberReads, lessor,
};

use crate::admission::Admission;
use crate::archive::MemberArchiver;
use crate::authorized_read::AuthorizedRead;
use crate::event::SECOND;
use crate::plan::TICK;

/// The id of a call.
pub(crate) type CallId = usize;

/// The response to a call.
#[derive(Debug)]
pub(crate) enum Response {
    /// The command was applied or rejected.
    Applied(Result<Applied, Rejected>),
    /// The published state may be read now.
    MayRead,
    /// The renewed lease's TTL; `None` if there is no such lease.
    Renewed(Option<i64>),
    /// The command was not executed, or its result is unknown: the client must retry.
    Failed,
}

/// A member's pending output for its peers, its clients and the world.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Vec<RaftMessage>,
    pub(crate) committed: Vec<(Position, EntryKind, Bytes)>,
    pub(crate) responses: Vec<(CallId, Response)>,
    pub(crate) roles: Vec<RoleChange>,
    pub(crate) snapshots: Vec<SnapshotRequest>,
    /// True if members or alarms have changed.
    pub(crate) cluster_changed: bool,
    /// True if a snapshot was installed.
    pub(crate) is_replaced: bool,
    /// How often entries or a checkpoint hit a full disk.
    pub(crate) waits: u64,
    /// How often leadership had to be confirmed.
    pub(crate) confirmations: u64,
    /// This leader's decisions to give up leadership.
    pub(crate) transfers: Vec<Transfer>,
    /// How often this follower suspected its leader.
    pub(crate) suspicions: u64,
    /// How many outputs of consensus left work deferred.
    pub(crate) deferrals: u64,
    /// How many proposals were retried because a leader change had lost them.
    pub(crate) lost: u64,
}

/// A command that a member is to propose.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) call: CallId,
    pub(crate) request: RequestId,
    pub(crate) caller: Caller,
    pub(crate) command: RaftCommand,
}

/// The driver's time settings.
#[derive(Clone, Debug)]
pub(crate) struct Timing {
    /// The time from the first change to the checkpoint.
    pub(crate) checkpoint: u64,
    /// The time between two steps of the scrub.
    pub(crate) scrub: u64,
    /// The lessor's options.
    pub(crate) lessor: lessor::Options,
    pub(crate) deferral: deferral::Options,
    pub(crate) failover: failover::Options,
    /// Whether a leader sends pulses, without which it is never suspected.
    pub(crate) sends_pulses: bool,
}

/// Pending calls.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Calls whose entry is not applied yet.
    pub(crate) proposals: Proposals<(CallId, Demand)>,
    /// Proposals that wait for a leader, or for an earlier membership change to complete.
    pub(crate) early: VecDeque<Proposal>,
    /// The calls that revoke a lease, each with its response once that only waits for its delay.
    revocations: BTreeMap<CallId, Option<Response>>,
    /// Authorized reads in progress.
    pub(crate) readings: BTreeMap<CallId, AuthorizedRead>,
}

pub(crate) struct Driver {
    pub(crate) consensus: Consensus,
    pub(crate) machine: Machine,
    pub(crate) leases: Leases<CallId>,
    pub(crate) reads: Reads<CallId>,
    fast_path: SingleMemberReads,
    /// The number of confirmations that were already reported to the world.
    confirmations: u64,
    pub(crate) role: RoleChange,
    pub(crate) waiting: Waiting,
    pub(crate) admission: Admission,
    pub(crate) monitor: Monitor,
    revocation_delay: RevocationDelay,
    /// When the last iteration ran.
    pub(crate) ran_at: Now,
    deferral: Deferral,
    pub(crate) detector: Detector,
    pulse_at: Now,
    pub(crate) out: Outbox,
    /// A received snapshot, until Raft requests its installation.
    pub(crate) received: Option<Received>,
    /// Pending jobs, except persist jobs.
    pub(crate) jobs: Vec<Job>,
    pub(crate) checkpoint_at: Option<Now>,
    scrub_at: Option<Now>,
    /// The wall-clock time.
    pub(crate) moment: Moment,
    expiry: Expiry,
    pace: Timing,
    pub(crate) archiver: Option<MemberArchiver>,
}

impl Driver {
    pub(crate) fn new(opened: Opened, pace: Timing, priority: i32, now: Now) -> Driver {
        let mut options = health::Options::new(pace.lessor.election_timeout);
        options.priority = priority;
        Driver {
            monitor: Monitor::new(options, &opened.consensus, now),
            revocation_delay: RevocationDelay::default(),
            ran_at: now,
            consensus: opened.consensus,
            machine: opened.machine,
            leases: Leases::new(pace.lessor, opened.leases),
            reads: Reads::default(),
            fast_path: SingleMemberReads::default(),
            confirmations: 0,
            role: RoleChange::default(),
            waiting: Waiting::default(),
            admission: Admission::default(),
            deferral: Deferral::new(pace.deferral),
            detector: Detector::new(pace.failover, now),
            pulse_at: now,
            out: Outbox::default(),
            received: None,
            jobs: Vec::new(),
            checkpoint_at: None,
            scrub_at: Some(Now(now.0 + pace.scrub)),
            moment: Moment::default(),
            expiry: Expiry::default(),
            pace,
            archiver: None,
        }
    }

    pub(crate) fn leads(&self) -> bool {
        self.role.role == Role::Leader
    }

    /// Passes an input to consensus, which may reject it.
    pub(crate) fn input(&mut self, input: RaftInput) {
        let _ = self.consensus.handle(input);
    }

    /// The member's clock ticks.
    pub(crate) fn tick(&mut self, now: Now) {
        self.input(RaftInput::Tick);
        let status = self.consensus.status();
        self.reads.overdue(now);
        if self.detector.poll(now) {
            self.out.suspicions += 1;
            self.consensus.suspect_leader();
        }
        if self.pace.sends_pulses && self.pulse_at <= now {
            self.pulse_at = Now(now.0 + self.pace.failover.pulse_interval);
            let (from, term, minimum) = (status.id, status.term, self.detector.minimum());
            let pulse = |to| RaftMessage {
                from,
                to,
                term,
                body: revd_raft::Rpc::Pulse { silence_ns_min: minimum },
            };
            self.out.messages.extend(self.consensus.peers().map(|peer| pulse(peer.id)));
        }
    }

    fn can_propose(&self) -> bool {
        let is_cut_off = self.monitor.fault().is_some_and(|it| it.cause == Cause::Network);
        self.consensus.is_led() && (self.leads() || !is_cut_off)
    }

    /// Proposes a command if there is space for it. Without a leader, or during a leadership
    /// transfer, the command waits.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn propose(&mut self, proposal: Proposal) -> Result<(), Fatal> {
        if !self.can_propose() {
            self.waiting.early.push_back(proposal);
            return Ok(());
        }
        let demand = proposal.command.demand();
        if !self.admit(demand)? {
            match self.monitor.scope(self.ran_at) {
                Scope::Member => self.waiting.early.push_back(proposal),
                Scope::Cluster => self.respond(proposal.call, Response::Failed),
            }
            return Ok(());
        }
        if matches!(proposal.command, RaftCommand::LeaseRevoke { .. }) {
            self.waiting.revocations.insert(proposal.call, None);
        }
        let Proposal { call, request, caller, command } = proposal.clone();
        let author = Author::from(&caller);
        let bytes = command.encode(request, &author);
        let entry = DecodedEntry { request, author, command };
        match self.waiting.proposals.submit(&mut self.consensus, bytes, entry, (call, demand)) {
            Ok(()) => {}
            Err((RaftError::ConfigurationPending { .. }, _)) => {
                self.waiting.early.push_back(proposal);
            }
            Err(_) => {
                self.admission.release(demand);
                self.respond(call, Response::Failed);
            }
        }
        Ok(())
    }

    /// Proposes a command for which no call waits.
    pub(crate) fn propose_internal(&mut self, command: RaftCommand) {
        let _ = self.consensus.submit_internal(command);
    }

    /// Starts a linearizable read.
    pub(crate) fn barrier(&mut self, call: CallId) {
        if self.fast_path.is_so() {
            return self.respond(call, Response::MayRead);
        }
        self.reads.push(call);
    }

    /// Drops a call that has timed out.
    pub(crate) fn forget(&mut self, call: CallId) {
        self.waiting.early.retain(|proposal| proposal.call != call);
        self.reads.forget(|&waiting| waiting == call);
        self.waiting.readings.remove(&call);
        self.waiting.revocations.remove(&call);
        for (_, demand) in self.waiting.proposals.forget(|(waiting, _)| *waiting == call) {
            self.admission.release(demand);
        }
    }

    pub(crate) fn respond(&mut self, call: CallId, response: Response) {
        match self.waiting.revocations.get_mut(&call) {
            Some(delayed) => *delayed = Some(response),
            None => self.out.responses.push((call, response)),
        }
    }

    pub(crate) fn keep_alive(&mut self, id: i64, call: CallId, now: Now) {
        self.leases.renew(&mut self.consensus, id, call, now);
    }

    /// Does everything that is due now.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn run(&mut self, now: Now) -> Result<(), Fatal> {
        self.begin_iteration(now);
        self.drive(now)?;
        self.leases.expire_by_keys(&mut self.consensus, self.machine.store(), now);
        if self.leads()
            && let Some(expired) = self.expiry.poll(self.machine.v2(), self.moment)
        {
            self.propose_internal(expired);
        }
        self.drive(now)?;
        let confirmations = self.leases.confirmations();
        self.out.confirmations += confirmations - self.confirmations;
        self.confirmations = confirmations;
        self.check_space(now)?;
        self.start_work(now)?;
        self.end_iteration(now)
    }

    fn begin_iteration(&mut self, now: Now) {
        let since = std::mem::replace(&mut self.ran_at, now);
        let late = (now.0 - since.0).saturating_sub(2 * TICK);
        self.monitor.begin_iteration(late, now);
        if late > self.pace.lessor.longest_gap / 3 {
            self.leases.paused(since, now);
        }
    }

    fn end_iteration(&mut self, now: Now) -> Result<(), Fatal> {
        let has_calls = !self.waiting.proposals.is_empty() || self.reads.held() > 0;
        let actions =
            self.monitor.end_iteration(&mut self.consensus, &self.machine, has_calls, now);
        self.out.transfers.extend(actions.transfer);
        if actions.has_output { self.drive(now) } else { Ok(()) }
    }

    /// Whether the member reports itself unready.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.monitor.fault().is_some_and(|fault| fault.is_unavailable)
    }

    /// Handles the output of consensus until there is none left.
    pub(crate) fn drive(&mut self, now: Now) -> Result<(), Fatal> {
        if self.can_propose() {
            for proposal in std::mem::take(&mut self.waiting.early) {
                self.propose(proposal)?;
            }
        }
        self.request_read_index(now);
        loop {
            let output = self.deferral.take_output(&mut self.consensus, now);
            self.out.deferrals += u64::from(self.deferral.deadline().is_some());
            self.fast_path.look(&self.consensus, self.machine.applied());
            let idle = output.committed.is_empty() && output.reads.is_empty();
            if let Some(role) = output.role {
                self.detector.role_changed(role, now);
                self.revocation_delay.role_changed(role, &self.pace.lessor, now);
                self.changed_role(role);
            }
            for read in output.reads {
                self.leases.read_known(&mut self.consensus, read.id, now);
                self.monitor.read_known(read);
                self.reads.known(read);
            }
            for id in output.reads_failed {
                self.read_failed(id);
            }
            self.jobs.extend(output.jobs);
            self.leases.revoking(&self.consensus, &output.revocations);
            self.out.messages.extend(output.messages);
            self.out.snapshots.extend(output.snapshots);
            self.admission.unwritten.extend(output.persist);
            if let Some(install) = output.install {
                self.install(install.position);
            }
            if !output.committed.is_empty() {
                self.apply(output.committed, now)?;
            }
            let ready = self.reads.ready(self.machine.applied().index);
            self.out.responses.extend(ready.map(|call| (call, Response::MayRead)));
            if idle {
                break;
            }
        }
        let renewed = self.leases.answers().map(|(call, renewed)| match renewed {
            Ok(seconds) => (call, Response::Renewed(seconds)),
            Err(NotLeader) => (call, Response::Failed),
        });
        self.out.responses.extend(renewed);
        if now >= self.revocation_delay.until() {
            let due = self.waiting.revocations.extract_if(.., |_, response| response.is_some());
            self.out.responses.extend(due.filter_map(|(call, response)| Some((call, response?))));
        }
        Ok(())
    }

    /// Installs the received snapshot, replacing the tree and the log.
    fn install(&mut self, position: Position) {
        match self.received.take() {
            Some(received) if received.position() == position => {
                self.machine.install(received, self.consensus.log());
            }
            _ => self.input(RaftInput::InstallFailed(position)),
        }
    }

    fn installed(&mut self, installation: Installation, now: Now) -> Result<(), Fatal> {
        let Installed { position, leases, .. } = self.machine.installed(installation)?;
        self.consensus.installed(position)?;
        self.leases.replace(leases);
        self.out.is_replaced = true;
        // These proposals may be in the snapshot. They are not applied here, so their result is
        // unknown.
        for (call, demand) in self.waiting.proposals.take_all() {
            self.admission.release(demand);
            self.respond(call, Response::Failed);
        }
        self.checkpoint_at.get_or_insert(Now(now.0 + self.pace.checkpoint));
        Ok(())
    }

    /// Applies entries, as far as the disk has space.
    pub(crate) fn apply(&mut self, committed: Vec<Committed>, now: Now) -> Result<(), Fatal> {
        let seen = committed.iter().map(|entry| (entry.position, entry.kind, entry.data.clone()));
        self.out.committed.extend(seen);
        let mut application = self
            .machine
            .apply_entries(committed, &|_| true)
            .and_then(revd_replica::ApplyResult::complete)?;
        let is_stalled = application.stalled_by.take().is_some();
        let applied = self.machine.applied().index;
        self.consensus.applied(applied, application.reconfigured.take())?;
        self.applied(application, now)?;
        if is_stalled {
            self.found_full(now);
        }
        Ok(())
    }

    fn applied(&mut self, application: ApplyResult, now: Now) -> Result<(), Fatal> {
        let (leases, begun) = (application.leases, application.term_begun);
        self.leases.applied(&mut self.consensus, leases, begun, self.role, now);
        self.out.cluster_changed |= application.cluster_changed;
        for (id, result) in application.responses {
            if let Some((call, demand)) = self.waiting.proposals.applied(id) {
                self.admission.release(demand);
                self.respond(call, Response::Applied(result));
            }
        }
        self.checkpoint_at.get_or_insert(Now(now.0 + self.pace.checkpoint));
        begun.map_or(Ok(()), |begun| self.propose_lost(begun.term))
    }

    /// Retries the proposals that were lost in the leader change to this term.
    fn propose_lost(&mut self, term: Term) -> Result<(), Fatal> {
        let lost: Vec<_> = self.waiting.proposals.take_lost(term).collect();
        self.out.lost += lost.len() as u64;
        for LostEntry { decoded, call: (call, demand), .. } in lost {
            self.admission.release(demand);
            let DecodedEntry { request, author, command } = decoded;
            self.propose(Proposal { call, request, caller: Caller::from(&author), command })?;
        }
        Ok(())
    }

    /// Requests one read index for all waiting calls.
    fn request_read_index(&mut self, now: Now) {
        if let Err((_, calls)) = self.reads.ask(&mut self.consensus, now) {
            calls.into_iter().for_each(|call| self.respond(call, Response::Failed));
        }
    }

    fn read_failed(&mut self, id: ReadId) {
        self.leases.read_failed(id);
        let calls = self.reads.failed(id);
        calls.into_iter().for_each(|call| self.reads.push(call));
    }

    fn changed_role(&mut self, role: RoleChange) {
        if role.role != Role::Leader {
            self.leases.follow();
        }
        self.role = role;
        self.out.roles.push(role);
    }

    /// Starts the checkpoint, the sweep and the scrub if they are due.
    fn start_work(&mut self, now: Now) -> Result<(), Fatal> {
        self.jobs.extend(self.machine.installation());
        self.jobs.extend(self.machine.sweep()?);
        if self.scrub_at.is_some_and(|at| at <= now) {
            let scrub = self.machine.scrub(64 << 10);
            // No scrub starts while a snapshot is being installed.
            self.scrub_at = self.scrub_at.filter(|_| scrub.is_none());
            self.jobs.extend(scrub);
        }
        if self.checkpoint_at.is_some_and(|at| at <= now) && !self.machine.is_checkpointing() {
            self.checkpoint_at = None;
            match self.machine.begin_checkpoint() {
                Ok(Some(job)) => self.jobs.extend(self.consensus.schedule_checkpoint(job)),
                Ok(None) if self.machine.applied().index > self.machine.checkpointed() => {
                    self.checkpoint_at = Some(Now(now.0 + self.pace.checkpoint));
                }
                Ok(None) => {}
                Err(fatal) if fatal.is_full() => self.found_full(now),
                Err(fatal) => return Err(fatal),
            }
        }
        Ok(())
    }

    /// Runs a job and feeds its result back.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(crate) fn work(&mut self, job: Job, now: Now) -> Result<(), Fatal> {
        match job.run()? {
            JobDone::Log(done) => self.consensus.done(done),
            JobDone::Installed(installation) => self.installed(*installation, now),
            JobDone::Tree(done) => {
                let is_scrub = matches!(done, revd_replica::TreeDone::Scrubbed(_));
                if is_scrub {
                    self.scrub_at = Some(Now(now.0 + self.pace.scrub));
                } else {
                    self.checkpoint_at.get_or_insert(Now(now.0 + self.pace.checkpoint));
                }
                match self.machine.done(done)? {
                    Some(index) => self.consensus.checkpointed(index),
                    None => Ok(()),
                }
            }
        }
    }

    /// The next persist job.
    pub(crate) fn next_write(&mut self) -> Option<PersistJob> {
        self.admission.unwritten.pop_front()
    }

    /// The lessor's options for these election and heartbeat intervals, in nanoseconds.
    pub(crate) fn lessor_options(
        election: u64,
        heartbeat: u64,
        checkpoint: Option<u64>,
    ) -> lessor::Options {
        lessor::Options {
            election_timeout: election,
            longest_gap: 3 * heartbeat,
            retry: 5 * SECOND + 2 * election,
            checkpoint_interval: checkpoint,
        }
    }
}
