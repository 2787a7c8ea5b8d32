//! Consensus: the raft core, joined to the log that makes its decisions durable.
//!
//! [`Consensus`] takes proposals, messages, ticks and the results of jobs. It returns entries to
//! make durable (as a job), messages to send, and committed entries in log order. Each call of
//! [`Consensus::take`] puts all waiting proposals into one batch: one append, one sync.
//!
//! This member's own proposals are kept as decoded commands, so that applying them need not decode
//! them again. A kept command is used only if index *and* term match the committed entry, because
//! another leader may have put a different entry at the same index.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use revd_raft::{
    Configuration, Entry, EntryKind, Feed, Index, Input, Install, Message, NodeId, PeerStatus,
    Position, Raft, ReadId, ReadReady, Refused, Role, RoleChange, SnapshotOutcome, SnapshotRequest,
    Status,
};

use crate::caller::Caller;
use crate::command::{Command, RequestId};
use crate::entry::{self, Author, Decoded, EntryError};
use crate::error::Fatal;
use crate::job::{
    EndRefillJob, FetchJob, Job, LogDone, LogUpkeepJob, PersistJob, Prepared, ReleaseJob,
};
use crate::log_store::LogStore;
use crate::machine::Reconfigured;
use crate::planted::{Bug, planted};
use crate::refill::Refill;
use crate::snapshot::Outgoing;

/// How much of the log to keep, and how to prepare its space.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The number of applied entries to keep in the log for followers that lag. etcd keeps 5,000.
    pub entries: u64,
    /// The most bytes of the log to keep for followers: for [`Retention::entries`], and for
    /// followers that are receiving entries or a snapshot, however far they lag. While a larger
    /// snapshot is being sent, the limit is the size of that snapshot.
    pub bytes: u64,
    /// Bytes to append before the log prepares more space.
    pub upkeep_bytes: usize,
    /// Discard decoded commands, and decode each entry from its bytes again. For tests: both ways
    /// must give the same result.
    pub decode_again: bool,
}

impl Default for Retention {
    fn default() -> Self {
        Self { entries: 5_000, bytes: 1 << 30, upkeep_bytes: 256 << 10, decode_again: false }
    }
}

/// A snapshot that is being sent to another member. The entries behind the snapshot stay in the log
/// until that member has them.
#[derive(Clone, Copy, Debug)]
struct Fed {
    index: Index,
    bytes: u64,
}

/// Bytes of the log's last segment that growth must leave on a full disk, for deletions and
/// compactions.
const LOG_RESERVE: u64 = 4 << 20;

/// A committed entry, to be applied.
#[derive(Debug)]
pub struct Committed {
    /// The index and term of the entry.
    pub position: Position,
    /// The kind of entry, as consensus knows it.
    pub kind: EntryKind,
    /// The encoded command.
    pub data: Bytes,
    /// The decoded command, if this member has proposed it.
    decoded: Option<Decoded>,
}

impl Committed {
    /// Wraps an entry that was read from the log.
    pub(crate) fn read(entry: Entry) -> Self {
        Self { position: entry.position(), kind: entry.kind, data: entry.data, decoded: None }
    }

    /// The decoded command: the kept one, if there is one; otherwise decodes the bytes.
    ///
    /// # Errors
    /// [`EntryError`] if this version cannot decode the entry.
    pub fn decode(&mut self) -> Result<Decoded, EntryError> {
        match self.decoded.take() {
            Some(mut kept) => {
                if let Command::Put(put) = &mut kept.command
                    && planted(Bug::ForgetLeaseOfOwn)
                {
                    put.lease = 0;
                }
                if !planted(Bug::KeepAcrossTerms) && !planted(Bug::ForgetLeaseOfOwn) {
                    debug_assert_eq!(
                        entry::decode(&self.data).map(|d| d.command).as_ref(),
                        Ok(&kept.command),
                        "the command kept for {:?} is not the one in the log",
                        self.position
                    );
                }
                Ok(kept)
            }
            None => entry::decode(&self.data),
        }
    }

    /// Keeps a decoded command for the next [`Committed::decode`].
    pub(crate) fn keep(&mut self, decoded: Decoded) {
        self.decoded = Some(decoded);
    }
}

/// Work for the driver. The parts may be carried out at once and in any order.
#[derive(Debug, Default)]
#[must_use = "consensus does not repeat work that was dropped"]
pub struct Output {
    /// Run this job, and feed its result back, before any job in `jobs`.
    pub persist: Option<PersistJob>,
    /// Other blocking work.
    pub jobs: Vec<Job>,
    /// Messages to send to other members.
    pub messages: Vec<Message>,
    /// Entries to apply, in this order.
    pub committed: Vec<Committed>,
    /// Reads that may be served once their index is applied.
    pub reads: Vec<ReadReady>,
    /// Reads that failed because the leader is gone. Ask again.
    pub reads_failed: Vec<ReadId>,
    /// Members that need a snapshot, because they lack entries that have left the log.
    pub snapshots: Vec<SnapshotRequest>,
    /// A received snapshot that is to replace the machine's state and the log.
    pub install: Option<Install>,
    /// The new term, role and leader, if one of them has changed.
    pub role: Option<RoleChange>,
}

/// Raft and the log of one member.
#[derive(Debug)]
pub struct Consensus {
    raft: Raft,
    log: Arc<LogStore>,
    retention: Retention,
    /// Decoded commands that this member has proposed and not yet seen committed, by rising index.
    proposed: VecDeque<(Position, Decoded)>,
    /// Bytes persisted since the last upkeep of the log; `None` while upkeep is under way.
    since_upkeep: Option<usize>,
    /// True if the last upkeep found the disk full.
    upkeep_is_full: bool,
    /// The first entry that was kept when the log was last shortened.
    released: Index,
    /// The last entry that no checkpoint needs any more.
    checkpointed: Index,
    /// Members that are receiving or installing a snapshot.
    fed: BTreeMap<NodeId, Fed>,
    /// Set until this member has been refilled.
    refill: Option<Refill>,
    jobs: Vec<Job>,
}

impl Consensus {
    pub(crate) fn new(
        raft: Raft,
        log: Arc<LogStore>,
        retention: Retention,
        refill: Option<Refill>,
    ) -> Self {
        let released = Index(log.wal().bounds().0);
        // The first take() asks for upkeep, so that space is prepared from the start.
        let since_upkeep = Some(retention.upkeep_bytes);
        Self {
            raft,
            log,
            retention,
            proposed: VecDeque::new(),
            since_upkeep,
            upkeep_is_full: false,
            released,
            checkpointed: Index(0),
            fed: BTreeMap::new(),
            refill,
            jobs: Vec::new(),
        }
    }

    /// Adds a command to the next batch. A follower hands the command to the leader, once, and it
    /// may be lost on the way. Expiries and checkpoints of leases are never handed on, because they
    /// hold only for the leader that proposed them.
    ///
    /// # Errors
    /// [`Refused`] if no leader is known, if too many proposals wait, or, on the leader, if a
    /// change of members is not allowed now.
    pub fn propose(&mut self, entry: Bytes, decoded: Decoded) -> Result<(), Refused> {
        let leads = self.raft.status().role == Role::Leader;
        let position = match &decoded.command {
            Command::Membership(change) if leads => {
                self.raft.propose_configuration(&change.change(), entry)?
            }
            Command::Membership(change) => {
                let change = change.change();
                return self.raft.step(Input::ProposeConfiguration { change, data: entry });
            }
            Command::LeaseExpire { .. } if planted(Bug::ExpireDeposed) && !leads => {
                return self.raft.step(Input::Propose(entry));
            }
            // With term 0 it is a change of token keys, which any member may propose.
            Command::LeaseExpire { .. } | Command::LeaseCheckpoint { term: 1.., .. } => {
                self.raft.propose(entry)?
            }
            _ if leads => self.raft.propose(entry)?,
            _ => {
                if planted(Bug::ProposeTwice) {
                    self.raft.step(Input::Propose(entry.clone()))?;
                }
                return self.raft.step(Input::Propose(entry));
            }
        };
        if !self.retention.decode_again {
            // Entries that this member proposed in an earlier term, from this index on, were cut
            // off by another leader.
            while self.proposed.pop_back_if(|(at, _)| at.index >= position.index).is_some() {}
            self.proposed.push_back((position, decoded));
        }
        Ok(())
    }

    /// Proposes a command for which no call waits.
    ///
    /// # Errors
    /// As [`Consensus::propose`].
    pub fn propose_own(&mut self, command: Command) -> Result<(), Refused> {
        let (author, request) = (Author::from(&Caller::Internal), RequestId(0));
        let bytes = entry::encode(&command, request, &author);
        self.propose(bytes, Decoded { request, author, command })
    }

    /// Takes any other input.
    ///
    /// # Errors
    /// [`Refused`]; nothing was changed.
    pub fn step(&mut self, input: Input) -> Result<(), Refused> {
        self.raft.step(input)
    }

    /// Takes the result of a job that consensus handed out.
    ///
    /// # Errors
    /// [`Fatal`] if no such job is under way.
    pub fn done(&mut self, done: LogDone) -> Result<(), Fatal> {
        let input = match done {
            LogDone::Persisted(number) => Input::Persisted(number),
            LogDone::Fetched(fetched) => Input::Fetched(fetched),
            LogDone::Released => return Ok(()),
            LogDone::Refilled => {
                self.raft.recovered();
                return Ok(());
            }
            LogDone::Upkeep(prepared) => {
                let is_due = prepared == Prepared::More;
                self.since_upkeep = Some(if is_due { self.retention.upkeep_bytes } else { 0 });
                self.upkeep_is_full = prepared == Prepared::Full;
                return Ok(());
            }
        };
        self.own(input)
    }

    /// Reports that all entries up to this index are applied and published. If the last one was a
    /// configuration change, `reconfigured` is its result.
    ///
    /// # Errors
    /// [`Fatal`] if the entry was never handed out.
    pub fn applied(
        &mut self,
        index: Index,
        reconfigured: Option<Reconfigured>,
    ) -> Result<(), Fatal> {
        self.own(match reconfigured {
            None => Input::Applied(index),
            Some(Reconfigured::To(configuration)) => {
                Input::ConfigurationApplied { index, configuration }
            }
            Some(Reconfigured::Rejected) => Input::ConfigurationRejected { index },
        })
    }

    /// Reports that no checkpoint on disk needs the entries up to this index any more. The log may
    /// remove them, except those kept for followers.
    ///
    /// # Errors
    /// [`Fatal`] if the entry is not applied.
    pub fn checkpointed(&mut self, index: Index) -> Result<(), Fatal> {
        self.checkpointed = index;
        let kept = self.kept_from();
        self.release(kept)
    }

    /// The first entry that stays in the log, among those that no checkpoint needs.
    fn kept_from(&mut self) -> Index {
        let peers: Vec<PeerStatus> = self.raft.peers().collect();
        let has_it = |id, fed: &Fed| {
            peers.iter().find(|peer| peer.id == id).is_none_or(|peer| peer.matched >= fed.index)
        };
        self.fed.retain(|id, fed| !has_it(*id, fed));
        let followed = peers.iter().filter(|peer| peer.active && peer.feed == Feed::Replicate);
        let needed =
            followed.map(|peer| peer.matched).chain(self.fed.values().map(|fed| fed.index));
        let spare = Index(self.checkpointed.0.saturating_sub(self.retention.entries));
        let wanted = needed.chain([spare]).min().unwrap_or(spare).next();
        let largest = self.fed.values().map(|fed| fed.bytes).max();
        let bytes = self.retention.bytes.max(largest.unwrap_or(0));
        let bounded = Index(self.log.wal().first_within(bytes));
        wanted.max(bounded).min(self.checkpointed.next())
    }

    /// Reports that a snapshot is being sent to a member. The entries behind the snapshot stay in
    /// the log.
    pub fn sending(&mut self, outgoing: &Outgoing) {
        let fed = Fed { index: outgoing.position().index, bytes: outgoing.bytes() };
        self.fed.insert(outgoing.to(), fed);
    }

    /// Reports whether a snapshot has reached the member that asked for it.
    pub fn sent(&mut self, to: NodeId, outcome: SnapshotOutcome) {
        if outcome == SnapshotOutcome::Failed {
            self.fed.remove(&to);
        }
        let told = self.raft.step(Input::SnapshotReport { to, outcome });
        debug_assert!(told.is_ok(), "a report is never refused");
    }

    /// Reports that the received snapshot is installed, and that the log now begins behind it.
    ///
    /// # Errors
    /// [`Fatal`] if consensus did not ask for this snapshot.
    pub fn installed(&mut self, position: Position) -> Result<(), Fatal> {
        self.own(Input::Installed(position))?;
        self.proposed.clear();
        self.checkpointed = position.index;
        self.released = position.index.next();
        Ok(())
    }

    /// If the last upkeep found the disk full, the next [`Consensus::take`] tries it again.
    pub fn prepare(&mut self) {
        if self.upkeep_is_full
            && let Some(since) = &mut self.since_upkeep
        {
            *since = self.retention.upkeep_bytes;
        }
    }

    /// Removes the entries that only followers need, because the log has no space for new entries.
    ///
    /// # Errors
    /// [`Fatal`] if the reported checkpoint is ahead of the applied entries.
    pub fn give_up_spare(&mut self) -> Result<(), Fatal> {
        self.release(self.checkpointed.next())
    }

    /// Whether the log has space for `bytes` of entries, besides the space held back for deletions
    /// and compactions. True as long as no upkeep has found the disk full.
    pub fn has_room(&self, bytes: u64) -> bool {
        if !self.upkeep_is_full {
            return true;
        }
        let stats = self.log.wal().stats();
        let left = stats.capacity_bytes.saturating_sub(stats.used_bytes);
        stats.spares > 0 || left >= bytes.saturating_add(LOG_RESERVE)
    }

    fn release(&mut self, keep_from: Index) -> Result<(), Fatal> {
        if keep_from > self.released {
            self.own(Input::Checkpointed(keep_from.previous()))?;
            self.released = keep_from;
            let log = Arc::clone(&self.log);
            self.jobs.push(Job::Release(ReleaseJob { log, before: keep_from }));
        }
        Ok(())
    }

    /// Everything that has become due since the last call.
    pub fn take(&mut self) -> Output {
        let output = self.raft.take();
        let mut jobs = std::mem::take(&mut self.jobs);
        // The refill is complete only when its marker is durably removed. Until then this member
        // neither votes nor acknowledges.
        if let Some(refill) = self.refill.take_if(|_| self.raft.has_recovered()) {
            jobs.push(Job::EndRefill(EndRefillJob { refill }));
        }
        let log = &self.log;
        jobs.extend(
            output
                .fetches
                .into_iter()
                .map(|fetch| Job::Fetch(FetchJob { log: Arc::clone(log), fetch })),
        );
        let persist =
            output.persist.map(|persist| PersistJob { log: Arc::clone(&self.log), persist });
        if let Some(upkeep) = self.upkeep(persist.as_ref()) {
            jobs.push(upkeep);
        }
        let committed = output.committed.into_iter().map(|entry| self.committed(entry)).collect();
        Output {
            persist,
            jobs,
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

    /// The members and votes of the cluster, as of the last entry applied here.
    pub fn configuration(&self) -> &Configuration {
        self.raft.configuration()
    }

    /// Whether this is the only member, so that there is no other member to wait for.
    pub fn is_lone(&self) -> bool {
        self.configuration().is_lone(self.raft.status().id)
    }

    /// Whether a leader is there that takes proposals: one is known, and this member is not handing
    /// its leadership over.
    pub fn is_led(&self) -> bool {
        let status = self.raft.status();
        status.leader.is_some() && status.transferring.is_none()
    }

    /// Whether this member leads and a quorum has said so lately.
    pub fn has_quorum(&self) -> bool {
        self.raft.has_quorum()
    }

    /// The leader's view of the other members.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.raft.peers()
    }

    /// The voter that should take over the leadership. Among the voters that respond and receive
    /// entries, this is the one with the most of the log. `None` while a change of voters is under
    /// way.
    pub fn successor(&self) -> Option<NodeId> {
        self.successor_among(|_| true)
    }

    /// As [`Consensus::successor`], among the members for which `is_there` is true. The driver may
    /// know earlier than consensus that a member has ended.
    pub fn successor_among(&self, is_there: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let configuration = self.configuration();
        let is_able = |peer: &PeerStatus| {
            let is_voter = configuration.is_voter(peer.id) && !configuration.is_joint();
            peer.active && is_voter && is_there(peer.id)
        };
        let best = self.peers().filter(is_able);
        best.max_by_key(|peer| (peer.feed == Feed::Replicate, peer.matched)).map(|peer| peer.id)
    }

    /// Plants a bug in the raft core.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: revd_raft::Bug) {
        self.raft.plant(bug);
    }

    /// Whether this leader would accept a proposal to promote the learner now.
    ///
    /// # Errors
    /// [`Refused`] if this member does not lead, or the learner lags too far.
    pub fn check_promotion(&self, learner: NodeId) -> Result<(), Refused> {
        self.raft.check_promotion(learner)
    }

    /// The log.
    pub fn log(&self) -> &Arc<LogStore> {
        &self.log
    }

    /// Takes an input that only this member's own driver can have produced, so a refusal is fatal.
    fn own(&mut self, input: Input) -> Result<(), Fatal> {
        self.raft.step(input).map_err(|refused| Fatal::Consensus(refused.to_string()))
    }

    /// Adds the decoded command to a committed entry, if this member has proposed it.
    fn committed(&mut self, entry: Entry) -> Committed {
        let position = entry.position();
        let mut decoded = None;
        while let Some((front, _)) = self.proposed.front() {
            if front.index > position.index {
                break;
            }
            let (at, kept) = self.proposed.pop_front().expect("it has a front");
            if at == position || (at.index == position.index && planted(Bug::KeepAcrossTerms)) {
                decoded = Some(kept);
            }
        }
        Committed { position, kind: entry.kind, data: entry.data, decoded }
    }

    /// An upkeep job, if enough bytes were appended since the last one.
    fn upkeep(&mut self, persist: Option<&PersistJob>) -> Option<Job> {
        let bytes = self.since_upkeep.as_mut()?;
        // An append takes at least one block.
        *bytes += persist.map_or(0, |job| job.bytes().max(revd_disk::BLOCK));
        if *bytes < self.retention.upkeep_bytes {
            return None;
        }
        self.since_upkeep = None;
        Some(Job::LogUpkeep(LogUpkeepJob { log: Arc::clone(&self.log) }))
    }
}
