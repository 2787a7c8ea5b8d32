//! Consensus: the Raft core combined with the WAL that makes its decisions durable.
//!
//! [`Consensus`] accepts proposals, messages, ticks and job results. It returns entries to persist
//! (as a job), messages to send, and committed entries in log order. Each call to
//! [`Consensus::take_output`] batches all pending proposals into one append and one sync.
//!
//! This member's own proposals are cached as decoded commands, so that applying them needs no
//! decoding. A cached command is used only if both index *and* term match the committed entry,
//! because another leader may have put a different entry at the same index.

pub(crate) mod committed;
pub mod deferral;
pub mod failover;
pub mod proposals;
pub mod reads;
mod retention;
pub mod single_member;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use revd_raft::{
    Configuration, Entry, Index, Install, NodeId, PeerStatus, Position, ProgressState, Raft,
    RaftError, RaftInput, RaftMessage, ReadId, ReadReady, Role, RoleChange, Rpc, SnapshotRequest,
    Status,
};

use crate::command::caller::Caller;
use crate::command::entry::{self, Author, DecodedEntry};
use crate::command::{Command, RequestId, shared_tags};
use crate::error::Fatal;
use crate::job::{
    CheckpointJob, EndRefillJob, FetchJob, Job, LogDone, LogUpkeepJob, PersistJob, Prepared,
};
use crate::peer_recovery::PeerRecovery;
use crate::planted::{Bug, planted};
use crate::raft_log::store::LogStore;
pub use committed::Committed;
use committed::Reconfigured;
use retention::Retained;

/// How much of the Raft log to retain, and how often to preallocate WAL space.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The number of applied entries to retain for lagging followers. etcd retains 5,000.
    pub entries: u64,
    /// The maximum number of bytes to retain for followers. It caps both [`Retention::entries`] and
    /// the entries kept for followers that are receiving entries or a snapshot. While a larger
    /// snapshot is being sent, the limit is that snapshot's size.
    pub bytes: u64,
    /// The number of bytes to append before preallocating more WAL space.
    pub upkeep_bytes: usize,
    /// Disables the cache of decoded commands, so that every entry is decoded from its bytes. For
    /// tests: the result must be the same either way.
    pub decode_again: bool,
}

impl Default for Retention {
    fn default() -> Self {
        Self { entries: 5_000, bytes: 1 << 30, upkeep_bytes: 256 << 10, decode_again: false }
    }
}

/// The bytes of the WAL that are reserved for deletions and compactions when the disk is full.
const LOG_RESERVE_BYTES: u64 = 4 << 20;

/// Work for the driver. The parts may be handled concurrently and in any order.
#[derive(Debug, Default)]
#[must_use = "this work is returned only once, and is lost if the output is dropped"]
pub struct Output {
    /// Run this job, and feed its result back, before any job in `jobs`.
    pub persist: Option<PersistJob>,
    /// Other blocking work.
    pub jobs: Vec<Job>,
    /// Messages to send to other members.
    pub messages: Vec<RaftMessage>,
    /// Entries to apply, in this order.
    pub committed: Vec<Committed>,
    /// Reads that may be served once their index is applied.
    pub reads: Vec<ReadReady>,
    /// Read index requests that failed because the leader was lost. Retry them.
    pub reads_failed: Vec<ReadId>,
    /// Members that need a snapshot, because the entries they lack are no longer in the log.
    pub snapshots: Vec<SnapshotRequest>,
    /// A received snapshot that must replace the state machine and the log.
    pub install: Option<Install>,
    /// The new term, role and leader, if one of them has changed.
    pub role: Option<RoleChange>,
    /// The lease revocations in `messages`, each with its index. Pass them to
    /// [`Leases::revoking`](crate::Leases::revoking) before sending the messages.
    pub revocations: Vec<(i64, Index)>,
}

/// How many jobs of one kind were returned to the driver, and how many it has finished.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JobCount {
    started: u64,
    pub(crate) finished: u64,
}

impl JobCount {
    pub(crate) fn is_running(self) -> bool {
        self.finished < self.started
    }
}

/// One member's Raft state and log.
#[derive(Debug)]
pub struct Consensus {
    raft: Raft,
    log: Arc<LogStore>,
    retention: Retention,
    /// This member's uncommitted proposals as decoded commands, sorted by index.
    proposed: VecDeque<(Position, DecodedEntry)>,
    /// Bytes persisted since WAL space was last preallocated; `None` while that job is running.
    bytes_since_prepare: Option<usize>,
    /// Whether the last preallocation found the disk full.
    prepare_hit_full_disk: bool,
    /// Whether the next preallocation job first removes unused WAL files.
    trims_spares: bool,
    retained: Retained,
    /// Set while this member is recovering from its peers.
    peer_recovery: Option<PeerRecovery>,
    jobs: Vec<Job>,
    /// A checkpoint that waits until the WAL has its entries.
    checkpoint: Option<CheckpointJob>,
    writes: JobCount,
    fetches: JobCount,
}

impl Consensus {
    pub(crate) fn new(
        raft: Raft,
        log: Arc<LogStore>,
        retention: Retention,
        peer_recovery: Option<PeerRecovery>,
    ) -> Self {
        let retained = Retained::new(Index(log.wal().bounds().0));
        // Makes the first `take` schedule preallocation, so that space is ready from the start.
        // A new WAL has its first segment, and zero-filling it would delay the first writes.
        let is_new = log.wal().bounds().1 <= 1;
        let bytes_since_prepare = Some(if is_new { 0 } else { retention.upkeep_bytes });
        Self {
            raft,
            log,
            retention,
            proposed: VecDeque::new(),
            bytes_since_prepare,
            prepare_hit_full_disk: false,
            trims_spares: false,
            retained,
            peer_recovery,
            jobs: Vec::new(),
            checkpoint: None,
            writes: JobCount::default(),
            fetches: JobCount::default(),
        }
    }

    /// Adds a command to the next batch. A follower forwards the command to the leader once, and it
    /// may be lost in transit. Lease expiries and lease checkpoints are never forwarded, because
    /// they are valid only for the leader that proposed them.
    ///
    /// # Errors
    /// [`RaftError`] if no leader is known, if too many proposals are pending, or, on the leader,
    /// if a membership change is not allowed now.
    pub fn submit(&mut self, entry: Bytes, decoded: DecodedEntry) -> Result<(), RaftError> {
        let is_leader = self.raft.status().role == Role::Leader;
        let position = match &decoded.command {
            Command::Membership(change) if is_leader => {
                self.raft.propose_conf_change(&change.conf_change(), entry)?
            }
            Command::Membership(change) => {
                let change = change.conf_change();
                return self.raft.handle(RaftInput::ProposeConfiguration { change, data: entry });
            }
            Command::LeaseExpire { .. } if planted(Bug::ExpireDeposed) && !is_leader => {
                return self.raft.handle(RaftInput::Propose(entry));
            }
            Command::LeaseExpire { .. } | Command::LeaseCheckpoint { .. } => {
                self.raft.propose(entry)?
            }
            _ if is_leader => self.raft.propose(entry)?,
            _ => {
                if planted(Bug::ProposeTwice) {
                    self.raft.handle(RaftInput::Propose(entry.clone()))?;
                }
                return self.raft.handle(RaftInput::Propose(entry));
            }
        };
        if !self.retention.decode_again && !shared_tags::is_ambiguous(&decoded.command) {
            // Another leader has overwritten this member's earlier proposals from this index on.
            while self.proposed.pop_back_if(|(at, _)| at.index >= position.index).is_some() {}
            self.proposed.push_back((position, decoded));
        }
        Ok(())
    }

    /// Proposes an internal command, for which no call waits.
    ///
    /// # Errors
    /// See [`Consensus::submit`].
    pub fn submit_internal(&mut self, command: Command) -> Result<(), RaftError> {
        let (author, request) = (Author::from(&Caller::Internal), RequestId(0));
        let bytes = command.encode(request, &author);
        self.submit(bytes, DecodedEntry { request, author, command })
    }

    /// Passes any other input to Raft.
    ///
    /// # Errors
    /// [`RaftError`]; the input had no effect.
    pub fn handle(&mut self, input: RaftInput) -> Result<(), RaftError> {
        self.raft.handle(input)
    }

    /// See [`Raft::suspect_leader`].
    pub fn suspect_leader(&mut self) {
        self.raft.suspect_leader();
    }

    /// See [`Raft::send_heartbeats`].
    pub fn send_heartbeats(&mut self) {
        self.raft.send_heartbeats();
    }

    /// See [`Raft::take_messages`]. After any input other than a heartbeat or its response, use
    /// [`Consensus::take_output`], which also reports revocations.
    pub fn take_messages(&mut self) -> Vec<RaftMessage> {
        self.raft.take_messages()
    }

    /// See [`Raft::ticks_until_due`].
    pub fn ticks_until_due(&self) -> u32 {
        self.raft.ticks_until_due()
    }

    /// Reports the result of a job from [`Consensus::take_output`].
    ///
    /// # Errors
    /// [`Fatal`] if no such job is in flight.
    pub fn done(&mut self, done: LogDone) -> Result<(), Fatal> {
        let input = match done {
            LogDone::Persisted(number) => {
                self.writes.finished += 1;
                RaftInput::Persisted(number)
            }
            LogDone::Fetched(fetched) => {
                self.fetches.finished += 1;
                RaftInput::Fetched(fetched)
            }
            LogDone::Released => return Ok(()),
            LogDone::Purged(purge) => {
                self.retained.purge = Some(purge);
                return Ok(());
            }
            LogDone::Refilled => {
                self.raft.recovered();
                return Ok(());
            }
            LogDone::Upkeep(prepared) => {
                let is_due = prepared == Prepared::More;
                self.bytes_since_prepare =
                    Some(if is_due { self.retention.upkeep_bytes } else { 0 });
                self.prepare_hit_full_disk = prepared == Prepared::Full;
                return Ok(());
            }
        };
        self.handle_internal(input)
    }

    /// Reports that all entries up to `index` are applied and published. If the last one was a
    /// configuration change, `reconfigured` is its result.
    ///
    /// # Errors
    /// [`Fatal`] if the entry was never returned as committed.
    pub fn applied(
        &mut self,
        index: Index,
        reconfigured: Option<Reconfigured>,
    ) -> Result<(), Fatal> {
        self.handle_internal(match reconfigured {
            None => RaftInput::Applied(index),
            Some(Reconfigured::To(configuration)) => {
                RaftInput::ConfigurationApplied { index, configuration }
            }
            Some(Reconfigured::Rejected) => RaftInput::ConfigurationRejected { index },
        })
    }

    /// [`Consensus::take_output`] returns the job once the WAL has all of its entries, because the
    /// tree must never be ahead of the WAL.
    pub(crate) fn queue_checkpoint(&mut self, job: CheckpointJob) {
        assert!(self.checkpoint.is_none(), "two checkpoints are in flight");
        self.checkpoint = Some(job);
    }

    pub(crate) fn take_checkpoint(&mut self) -> Option<Job> {
        let raft = &self.raft;
        let is_durable = |job: &mut CheckpointJob| {
            let status = raft.status();
            let is_missed =
                planted(Bug::CheckpointOnlyWhenDurable) && status.applied > status.persisted;
            (job.applied <= status.persisted && !is_missed) || planted(Bug::CheckpointAheadOfLog)
        };
        self.checkpoint.take_if(is_durable).map(Job::Checkpoint)
    }

    /// Whether a checkpoint waits for the WAL.
    pub(crate) fn is_checkpoint_waiting(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// The counts of WAL writes and of WAL reads.
    pub(crate) fn log_jobs(&self) -> (JobCount, JobCount) {
        (self.writes, self.fetches)
    }

    /// Removes the unused WAL files beyond those for a full disk.
    pub(crate) fn trim_spare_files(&mut self) {
        self.trims_spares = true;
    }

    /// Reports that the received snapshot is installed, and that the log now starts after it.
    ///
    /// # Errors
    /// [`Fatal`] if consensus did not request this installation.
    pub fn installed(&mut self, position: Position) -> Result<(), Fatal> {
        self.handle_internal(RaftInput::Installed(position))?;
        self.proposed.clear();
        self.retained.restart_after(position.index);
        Ok(())
    }

    /// Makes the next [`Consensus::take_output`] retry WAL preallocation if it last found the disk
    /// full.
    pub fn prepare(&mut self) {
        if self.prepare_hit_full_disk
            && let Some(since) = &mut self.bytes_since_prepare
        {
            *since = self.retention.upkeep_bytes;
        }
    }

    /// Whether the WAL has space for `bytes` of entries, in addition to the reserve for deletions
    /// and compactions. Always true unless the last preallocation found the disk full.
    pub fn has_space(&self, bytes: u64) -> bool {
        if !self.prepare_hit_full_disk {
            return true;
        }
        self.log.wal().stats().available_bytes >= bytes.saturating_add(LOG_RESERVE_BYTES)
    }

    /// Returns all work that has become due since the last call.
    pub fn take_output(&mut self) -> Output {
        let output = self.raft.take_output();
        let mut jobs = std::mem::take(&mut self.jobs);
        // Recovery from peers is complete only once its marker file is durably removed. Until then
        // this member neither votes nor acknowledges entries.
        if let Some(peer_recovery) = self.peer_recovery.take_if(|_| self.raft.has_recovered()) {
            jobs.push(Job::EndRefill(EndRefillJob { peer_recovery }));
        }
        self.writes.started += u64::from(output.persist.is_some());
        self.fetches.started += output.fetches.len() as u64;
        let log = &self.log;
        jobs.extend(
            output
                .fetches
                .into_iter()
                .map(|fetch| Job::Fetch(FetchJob { log: Arc::clone(log), fetch })),
        );
        let persist =
            output.persist.map(|persist| PersistJob { log: Arc::clone(&self.log), persist });
        if let Some(prepare_job) = self.prepare_job(persist.as_ref()) {
            jobs.push(prepare_job);
        }
        jobs.extend(self.take_checkpoint());
        let committed = output.committed.into_iter().map(|entry| self.committed(entry)).collect();
        Output {
            persist,
            jobs,
            revocations: revocations(&output.messages),
            messages: output.messages,
            committed,
            reads: output.reads,
            reads_failed: output.reads_failed,
            snapshots: output.snapshots,
            install: output.install,
            role: output.role,
        }
    }

    /// Term, role, leader and progress of this member.
    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// The voters and learners as of the last entry applied on this member.
    pub fn configuration(&self) -> &Configuration {
        self.raft.configuration()
    }

    /// Whether this is a single-member cluster.
    pub fn is_lone(&self) -> bool {
        self.configuration().is_single_member(self.raft.status().id)
    }

    /// Whether a leader is accepting proposals: one is known, and this member is not transferring
    /// leadership.
    pub fn is_led(&self) -> bool {
        let status = self.raft.status();
        status.leader.is_some() && status.transferring.is_none()
    }

    /// Whether this member is the leader and has recently heard from a quorum.
    pub fn has_quorum(&self) -> bool {
        self.raft.has_quorum()
    }

    /// The leader's view of the other members.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.raft.peers()
    }

    /// The best target for a leadership transfer: the responsive voter with the longest log,
    /// preferring voters that are being replicated to normally. `None` in a joint configuration.
    pub fn successor(&self) -> Option<NodeId> {
        self.successor_among(|_| true)
    }

    /// Like [`Consensus::successor`], among the members for which `is_connected` is true. The
    /// driver may learn before Raft does that a member has stopped.
    pub(crate) fn successor_among(&self, is_connected: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let best = self.successors().filter(|peer| peer.active && is_connected(peer.id));
        best.max_by_key(|peer| (peer.state == ProgressState::Replicate, peer.matched))
            .map(|peer| peer.id)
    }

    /// The members to which this leader could transfer leadership.
    pub(crate) fn successors(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        let configuration = self.configuration();
        self.peers().filter(|peer| configuration.is_voter(peer.id) && !configuration.is_joint())
    }

    /// See [`Raft::resign`].
    pub(crate) fn resign(&mut self, successor: NodeId) -> Result<(), RaftError> {
        self.raft.resign(successor)
    }

    /// See [`Raft::delay_campaigns`].
    pub(crate) fn delay_campaigns(&mut self, is_enabled: bool) {
        self.raft.delay_campaigns(is_enabled);
    }

    /// See [`Raft::heartbeat_rounds`].
    pub(crate) fn heartbeat_rounds(&self) -> Option<(u64, u64)> {
        self.raft.heartbeat_rounds()
    }

    /// Injects a bug into the Raft core, for tests.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: revd_raft::Bug) {
        self.raft.plant(bug);
    }

    /// Checks whether this leader would accept a proposal to promote the learner now.
    ///
    /// # Errors
    /// [`RaftError`] if this member is not the leader, or the learner lags too far behind.
    pub fn check_promotion(&self, learner: NodeId) -> Result<(), RaftError> {
        self.raft.check_promotion(learner)
    }

    /// The WAL and the vote file.
    pub fn log(&self) -> &Arc<LogStore> {
        &self.log
    }

    /// Passes Raft an input that only the local driver can have produced, so a rejection is fatal.
    fn handle_internal(&mut self, input: RaftInput) -> Result<(), Fatal> {
        self.raft.handle(input).map_err(|error| Fatal::Consensus(error.to_string()))
    }

    /// Attaches the cached command to a committed entry, if this member proposed it.
    fn committed(&mut self, entry: Entry) -> Committed {
        let position = entry.position();
        let mut decoded = None;
        while let Some((front, _)) = self.proposed.front() {
            if front.index > position.index {
                break;
            }
            let (at, kept) = self.proposed.pop_front().expect("the queue is not empty");
            if at == position || (at.index == position.index && planted(Bug::KeepAcrossTerms)) {
                decoded = Some(kept);
            }
        }
        Committed { position, kind: entry.kind, data: entry.data, decoded }
    }

    /// Returns a WAL preallocation job if enough bytes were appended since the last one.
    fn prepare_job(&mut self, persist: Option<&PersistJob>) -> Option<Job> {
        let bytes = self.bytes_since_prepare.as_mut()?;
        // An append takes at least one block.
        *bytes += persist.map_or(0, |job| job.bytes().max(revd_disk::BLOCK));
        let trims_spares = std::mem::take(&mut self.trims_spares);
        if *bytes < self.retention.upkeep_bytes && !trims_spares {
            return None;
        }
        self.bytes_since_prepare = None;
        Some(Job::LogUpkeep(LogUpkeepJob { trims_spares, log: Arc::clone(&self.log) }))
    }
}

/// A follower may apply and acknowledge these before the leader has applied them.
fn revocations(messages: &[RaftMessage]) -> Vec<(i64, Index)> {
    let appended = messages.iter().filter_map(|message| match &message.body {
        Rpc::Append { entries, .. } => Some(entries),
        _ => None,
    });
    appended.flatten().filter_map(|it| Some((entry::revoked_lease(&it.data)?, it.index))).collect()
}
