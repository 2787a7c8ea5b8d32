//! The machine applies committed entries, in log order, to all replicated state.
//!
//! Applying is deterministic. An entry has the same effect on every member, or every member rejects
//! it for the same reason. Nothing local (a clock, a flag, the space on the disk) changes the
//! effect of an entry. A storage error is neither an effect nor a rejection: it stops the member.
//!
//! A batch of entries is applied and then published in one step, so readers and watchers see all of
//! it or nothing. Answers go out after the batch is published, so a caller that has its answer can
//! also read the effect.
//!
//! An entry that meets a full disk stalls the machine. That entry and all entries behind it wait,
//! and none of their effects are visible; reads go on. The machine cannot skip or reject the entry,
//! because other members may have applied it. It tries again when there may be space.
//!
//! A checkpoint of the tree follows later. In the same atomic step it stores the position of the
//! last applied entry; see [`crate::note`].

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

use revd_btree::Key;
use revd_mvcc::{self as mvcc, Growth, Hub, ScrubAt, Store, View};
use revd_raft::{Change, Configuration, EntryKind, Index, NodeId, Position, SnapshotRequest};

use crate::apply::{self, Demand};
use crate::auth::{Auth, Rights};
use crate::backup;
use crate::command::{
    Alarm, AlarmType, Answer, Applied, Command, CommandKind, Rejected, RequestId,
};
use crate::comparison::HashTrail;
use crate::consensus::Committed;
use crate::entry::{Decoded, EntryError};
use crate::error::Fatal;
use crate::job::{CheckpointJob, Job, ScrubJob, Scrubbed, TreeDone};
use crate::log_store::LogStore;
use crate::members::{ALARMS, Members};
use crate::note::{Note, Origin};
use crate::planted::{Bug, planted};
use crate::refill::{self, Lost};
use crate::responses::{BatchReads, Responses};
use crate::snapshot::{InstallJob, Installation, Installed, Outgoing, Received, TreeFile};
use crate::state_hash::{Effects, StateHash};
use crate::v2;

/// A change of a lease, for the [`crate::Lessor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was granted.
    Granted {
        /// The lease.
        id: i64,
        /// The granted seconds.
        ttl: i64,
    },
    /// A checkpoint recorded how long the lease had left.
    Checkpointed {
        /// The lease.
        id: i64,
        /// Seconds left; 0 means the full granted time.
        remaining: i64,
    },
    /// The lease was removed.
    Revoked {
        /// The lease.
        id: i64,
    },
    /// No lease runs out from now on, because the cluster follows another one.
    Stopped,
    /// All leases run again, with their whole time.
    Resumed,
}

/// The result of applying a batch of entries.
#[derive(Debug, Default)]
pub struct Application {
    /// Answers for calls that wait on this member.
    pub answers: Vec<(RequestId, Result<Applied, Rejected>)>,
    /// Changes of leases, in log order.
    pub leases: Vec<LeaseChange>,
    /// How many commands of each [`CommandKind`] were rejected, and how many were not.
    pub commands: [[u64; 2]; CommandKind::COUNT],
    /// The position of the last entry with which a leader began its term, if the batch has one.
    pub term_begun: Option<Position>,
    /// True if members, alarms or the cluster version may have changed.
    pub facts_changed: bool,
    /// The full disk that keeps the first waiting entry from being applied.
    pub stalled_by: Option<Fatal>,
    /// The result of a configuration change, if the last entry was one. Consensus waits for it.
    pub reconfigured: Option<Reconfigured>,
    /// Whether the last of the answers belongs to that change. No call waits for a change that a
    /// member makes by itself.
    pub is_change_answered: bool,
}

/// The result of a configuration change, the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reconfigured {
    /// The new configuration.
    To(Configuration),
    /// The change was rejected, and the configuration stays the same.
    Rejected,
}

/// Numbers of operations applied since the start, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applications {
    /// Puts, including those within transactions.
    pub puts: u64,
    /// Delete ranges, including those within transactions.
    pub deletes: u64,
    /// Transactions.
    pub txns: u64,
    /// Bytes of the keys and values that were put.
    pub put_bytes: u64,
}

/// Applies committed entries, in log order, to all replicated state.
#[derive(Debug)]
pub struct Machine {
    pub(crate) store: Store,
    pub(crate) members: Members,
    pub(crate) alarms: BTreeSet<Alarm>,
    pub(crate) auth: Arc<Auth>,
    /// Whether the auth state has changed since it was published.
    pub(crate) is_auth_new: bool,
    rights: Rights,
    pub(crate) v2: v2::Store,
    pub(crate) counted: Applications,
    pub(crate) responses: Responses,
    /// Committed entries that wait because the disk has no space for the first of them. Bounded:
    /// consensus hands out only so many entries before it is told that some are applied.
    backlog: VecDeque<Committed>,
    /// The configuration after the last applied entry.
    pub(crate) configuration: Configuration,
    applied: Position,
    /// The state hash after the entry `applied`.
    hash: StateHash,
    trail: HashTrail,
    /// The location of the tree's file.
    file: TreeFile,
    /// The last applied entry in the newest durable checkpoint, and in the one before, to which the
    /// tree may fall back. The log keeps all entries after the older of the two.
    checkpoints: [Index; 2],
    /// Shared by all backups that are being made, to count them.
    backups: Arc<()>,
    /// Where the next step of the scrub begins.
    scrub_at: ScrubAt,
    /// Upgradable while a step of the scrub is under way.
    scrubbing: Weak<()>,
    installing: Option<Installing>,
}

/// The result of an entry, for the state hash.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    is_about_keys: bool,
    rejected: Result<(), Rejected>,
    /// The effect of a change of the v2 store.
    v2: Option<u64>,
}

impl Outcome {
    /// The entry succeeded and is not about keys.
    const DONE: Self = Self { is_about_keys: false, rejected: Ok(()), v2: None };
}

/// A snapshot that will replace the store. The store begins no other job meanwhile.
#[derive(Debug)]
enum Installing {
    /// Waits until the store's running jobs are done.
    Waiting(Box<InstallJob>),
    UnderWay,
}

/// The greatest number of snapshots sent at one time. Each snapshot holds back compaction and takes
/// its share of disk and network. A member that is refused asks again.
const EXPORTS: usize = 2;

/// The greatest number of backups made at one time, for the same reason.
const BACKUPS: usize = 2;

impl Machine {
    /// Makes the machine of an opened store.
    pub(crate) fn new(store: Store, note: Note, file: TreeFile) -> Result<Self, revd_mvcc::Fatal> {
        let members = Members::load(&store)?;
        let alarms = match planted(Bug::ForgetAlarms) {
            true => BTreeSet::new(),
            false => load_alarms(&store)?,
        };
        let auth = Arc::new(Auth::load(&store)?);
        Ok(Self {
            rights: Rights::new(Arc::clone(&auth)),
            v2: v2::Store::load(&store, &auth)?,
            auth,
            is_auth_new: false,
            store,
            members,
            alarms,
            counted: Applications::default(),
            responses: Responses::default(),
            backlog: VecDeque::new(),
            applied: note.applied,
            hash: StateHash::from_note(note.hash_algorithm, note.state_hash),
            trail: HashTrail::default(),
            configuration: note.configuration,
            file,
            checkpoints: [note.applied.index, Index(0)],
            backups: Arc::default(),
            scrub_at: ScrubAt::default(),
            scrubbing: Weak::new(),
            installing: None,
        })
    }

    /// Applies entries and publishes their effects. Entries that wait from earlier calls come
    /// first. An entry that meets a full disk waits, and so do all entries behind it: see
    /// [`Machine::is_stalled`].
    ///
    /// This builds every response in full, however large. A driver that serves clients uses
    /// [`Machine::apply_deferred`].
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop. Unpublished effects are lost from memory, but their entries
    /// are in the log.
    pub fn apply(&mut self, entries: Vec<Committed>) -> Result<Application, Fatal> {
        let (mut result, reads) = self.apply_deferred(entries, &|_| true)?;
        let mut answers = result.answers.iter_mut();
        for (request, reads) in reads {
            if let Some((_, Ok(applied))) = answers.find(|(id, _)| *id == request) {
                applied.answer.complete(&reads)?;
            }
        }
        Ok(result)
    }

    /// As [`Machine::apply`], but the responses have no ranges and no previous versions. The reads
    /// for them are returned for the requests of which `is_awaited` is true. The response to any
    /// other request may be [`Answer::Done`].
    ///
    /// # Errors
    /// As [`Machine::apply`].
    pub fn apply_deferred(
        &mut self,
        entries: Vec<Committed>,
        is_awaited: &dyn Fn(RequestId) -> bool,
    ) -> Result<(Application, BatchReads), Fatal> {
        let mut result = Application::default();
        self.backlog.extend(entries);
        while let Some(mut entry) = self.backlog.pop_front() {
            assert_eq!(
                entry.position.index,
                self.applied.index.next(),
                "entries are applied in order and without gap"
            );
            let answered = result.answers.len();
            match self.apply_one(&mut entry, &mut result) {
                Ok(()) => {
                    self.responses.finish(result.answers.get_mut(answered), is_awaited);
                    self.applied = entry.position;
                }
                Err(fatal) if fatal.is_full() && planted(Bug::SkipStalled) => {
                    self.applied = entry.position;
                }
                Err(fatal) if fatal.is_full() => {
                    self.backlog.push_front(entry);
                    result.stalled_by = Some(fatal);
                    break;
                }
                Err(fatal) => return Err(fatal),
            }
        }
        if planted(Bug::ShowKeysFirst) {
            self.store.publish();
        }
        let is_auth_new = std::mem::take(&mut self.is_auth_new);
        if is_auth_new {
            self.rights.publish(Arc::clone(&self.auth));
        }
        self.store.publish();
        self.v2.publish(&self.auth, is_auth_new);
        Ok((result, self.responses.take()))
    }

    fn apply_one(&mut self, entry: &mut Committed, result: &mut Application) -> Result<(), Fatal> {
        let (changes, leases) = (self.store.unpublished().len(), result.leases.len());
        let outcome = match entry.kind {
            EntryKind::Empty => {
                self.v2.settle(&mut self.store)?;
                result.term_begun = Some(entry.position);
                // The new leader may have been started since the cluster began to follow.
                result.leases.extend(self.members.source().map(|_| LeaseChange::Stopped));
                Outcome::DONE
            }
            EntryKind::Normal => self.apply_normal(entry, result)?,
            EntryKind::Configuration => self.apply_configuration(entry, result)?,
        };
        self.hash.add(Effects {
            index: entry.position.index,
            kind: entry.kind,
            outcome: outcome.rejected,
            leases: result.leases.len() - leases,
            members: self.members.iter().len(),
            alarms: self.alarms.len(),
            revision: self.store.revision().0,
            changes: &self.store.unpublished()[changes..],
            entry: if outcome.is_about_keys { &[] } else { &entry.data },
            v2: outcome.v2,
        });
        if let Some(hash) = self.hash.value() {
            self.trail.push(entry.position.index.0, hash);
        }
        let puts = self.store.unpublished()[changes..].iter().filter(|change| change.is_put);
        self.counted.put_bytes +=
            puts.map(|put| (put.kv.key.len() + put.kv.value.len()) as u64).sum::<u64>();
        Ok(())
    }

    fn apply_normal(
        &mut self,
        entry: &mut Committed,
        result: &mut Application,
    ) -> Result<Outcome, Fatal> {
        let decoded = entry.decode()?;
        if matches!(decoded.command, Command::Membership(_)) {
            // Consensus must learn of every change of members, and would not learn of this one.
            return Err(EntryError::Misplaced.into());
        }
        self.carry_out(entry, decoded, result)
    }

    fn apply_configuration(
        &mut self,
        entry: &mut Committed,
        result: &mut Application,
    ) -> Result<Outcome, Fatal> {
        assert!(result.reconfigured.is_none(), "an entry follows a configuration change");
        let before = self.configuration.clone();
        let mut outcome = Outcome::DONE;
        if entry.data.is_empty() {
            // The leader itself proposed this entry, to leave a joint configuration, if there is
            // one.
            self.configuration = before.changed(&Change::Leave).unwrap_or(before.clone());
        } else {
            let decoded = entry.decode()?;
            if !matches!(decoded.command, Command::Membership(_)) {
                return Err(EntryError::Misplaced.into());
            }
            let answers = result.answers.len();
            outcome = self.carry_out(entry, decoded, result)?;
            result.is_change_answered = result.answers.len() > answers;
        }
        result.reconfigured = Some(match &self.configuration {
            now if *now == before => Reconfigured::Rejected,
            now => Reconfigured::To(now.clone()),
        });
        Ok(outcome)
    }

    fn carry_out(
        &mut self,
        entry: &mut Committed,
        decoded: Decoded,
        result: &mut Application,
    ) -> Result<Outcome, Fatal> {
        let at = entry.position;
        let done =
            match apply::command(self, (&decoded.command, &decoded.author), at.term.0, result) {
                Ok(done) => done,
                Err(fatal) => {
                    entry.keep(decoded);
                    return Err(fatal);
                }
            };
        result.commands[decoded.command.kind() as usize][usize::from(done.is_ok())] += 1;
        let is_about_keys = apply::is_about_keys(&decoded.command);
        let rejected = done.as_ref().map(drop).map_err(|rejected| *rejected);
        let v2 = matches!(done, Ok(Answer::V2(_))).then(|| self.v2.effect());
        let is_forgotten = done.is_err() && planted(Bug::ForgetRejected);
        if decoded.request != RequestId(0) && !is_forgotten {
            let revision = self.store.revision().0;
            let answer = done.map(|answer| Applied { answer, revision, term: at.term.0 });
            result.answers.push((decoded.request, answer));
        }
        Ok(Outcome { is_about_keys, rejected, v2 })
    }

    /// Whether a committed entry waits for space on the disk. Each call of [`Machine::apply`] tries
    /// it again, even without new entries.
    pub fn is_stalled(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Whether there is room for `demand`: it fits into the quota, and onto the disk without using
    /// the reserve.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn has_room(&mut self, demand: Demand, quota: Option<u64>) -> Result<bool, Fatal> {
        let used = self.store.bytes_in_use().saturating_add(demand.cost);
        Ok(quota.is_none_or(|quota| used < quota) && self.store.has_room(demand.growth)?)
    }

    /// Whether there is enough room to clear a NOSPACE alarm: a tenth of the quota is free, and the
    /// disk has twice the reserve.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn has_ample_room(&mut self, quota: Option<u64>) -> Result<bool, Fatal> {
        if quota.is_some_and(|quota| self.store.bytes_in_use() > quota - quota / 10) {
            return Ok(false);
        }
        self.store.look_for_room();
        let bytes = self.store.stats().tree.reserve_bytes;
        Ok(self.store.has_room(Growth { bytes, ..Growth::default() })?)
    }

    /// Makes the next change ask the file system for space again, even if the disk was full before.
    pub fn look_for_room(&mut self) {
        self.store.look_for_room();
    }

    /// Makes the next checkpoint run even if nothing was applied since the last one. This replaces
    /// the older of the two checkpoints to which the tree may fall back, so the log can remove more
    /// entries.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn renew_checkpoint(&mut self) -> Result<(), Fatal> {
        if self.checkpoints[0] != self.checkpoints[1] && !self.is_checkpointing() {
            self.store.touch()?;
        }
        Ok(())
    }

    /// Whether a checkpoint may begin now: no other checkpoint is under way, no snapshot is being
    /// installed, and the log is durable up to the last applied entry. The tree must never be ahead
    /// of this member's durable log.
    pub fn can_checkpoint(&self, durable: Index) -> bool {
        let is_ahead = durable < self.applied.index && !planted(Bug::CheckpointAheadOfLog);
        !self.is_checkpointing() && !is_ahead && self.installing.is_none()
    }

    /// A checkpoint of the published state, as a job. `None` if a checkpoint may not begin now
    /// ([`Machine::can_checkpoint`]), or if there is nothing to write: the tree durably holds all
    /// applied entries, and no space can be freed.
    ///
    /// # Errors
    /// If [`Fatal::is_full`], the disk has no space for a checkpoint now. Any other [`Fatal`]: the
    /// member must stop.
    pub fn checkpoint(&mut self, durable: Index) -> Result<Option<Job>, Fatal> {
        if !self.can_checkpoint(durable) {
            return Ok(None);
        }
        Auth::save(&mut self.auth, &mut self.store)?;
        let applied = self.applied.index;
        // Even if the tree was installed from a snapshot, the log continues behind it by now.
        let note = self.note(Origin::Grown);
        Ok(self.store.checkpoint(&note.encode())?.map(|checkpoint| {
            let checkpoint = Box::new(checkpoint);
            Job::Checkpoint(CheckpointJob { checkpoint, applied })
        }))
    }

    /// The next bounded step of removing compacted history, if there is one and no other is under
    /// way.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn sweep(&mut self) -> Result<Option<Job>, Fatal> {
        if self.installing.is_some() {
            return Ok(None);
        }
        Ok(self.store.sweep().map(Job::Sweep))
    }

    /// The next step of the scrub, which reads the whole tree again. `None` while another step is
    /// under way. After the last step the scrub starts again from the beginning.
    pub fn scrub(&mut self, max_bytes: u64) -> Option<Job> {
        if self.is_scrubbing() || self.installing.is_some() {
            return None;
        }
        let out = Arc::new(());
        self.scrubbing = Arc::downgrade(&out);
        let scrub = mvcc::ScrubJob::new(self.store.view(), self.scrub_at, max_bytes);
        Some(Job::Scrub(ScrubJob { scrub, out }))
    }

    /// Whether the next step of the scrub is the first one.
    pub fn has_scrubbed_all(&self) -> bool {
        self.scrub_at == ScrubAt::default()
    }

    /// Takes the result of a job that the machine handed out. After a checkpoint, returns the last
    /// entry of the log that no checkpoint needs any more.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn done(&mut self, done: TreeDone) -> Result<Option<Index>, Fatal> {
        match done {
            TreeDone::Checkpointed { written, applied } => {
                self.store.checkpointed(written);
                self.checkpoints = [applied, self.checkpoints[0]];
                Ok(Some(self.checkpoints[1]))
            }
            TreeDone::Unwritten(_) => Ok(None),
            TreeDone::Swept(swept) => {
                self.store.swept(swept)?;
                // Publishing removes the swept records from the index that readers see.
                self.store.publish();
                Ok(None)
            }
            TreeDone::Scrubbed(Scrubbed { next, out, .. }) => {
                drop(out);
                self.scrub_at = next.unwrap_or_default();
                Ok(None)
            }
        }
    }

    /// The note for the next checkpoint.
    fn note(&self, origin: Origin) -> Note {
        let (mut applied, configuration) = (self.applied, self.configuration.clone());
        if planted(Bug::CheckpointBehind) {
            applied.index = applied.index.previous();
        }
        let (hash_algorithm, state_hash) = self.hash.to_note();
        Note { origin, applied, hash_algorithm, state_hash, configuration }
    }

    /// A snapshot of the present state, for a member that needs entries which have left the log.
    /// `None` if too many snapshots are being sent, or if this state does not satisfy the request.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn export(&mut self, request: &SnapshotRequest) -> Result<Option<Outgoing>, Fatal> {
        // A backup may go on although an installed snapshot has ended its export.
        let exports = self.store.exports().saturating_sub(self.backups());
        if exports >= EXPORTS || self.applied.index < request.after {
            return Ok(None);
        }
        let Some(export) = self.export_store()? else { return Ok(None) };
        let bytes = self.store.bytes_in_use();
        Ok(Some(Outgoing::new(export, request, self.applied, bytes)))
    }

    /// `None` if the disk has no space for the users and roles that are not in the tree yet.
    fn export_store(&mut self) -> Result<Option<mvcc::Export>, Fatal> {
        match Auth::save(&mut self.auth, &mut self.store) {
            Err(fatal) if fatal.is_full() => return Ok(None),
            saved => saved?,
        }
        Ok(Some(self.store.export(&self.note(Origin::Installed).encode())?))
    }

    /// How many backups are being made.
    fn backups(&self) -> usize {
        Arc::strong_count(&self.backups) - 1
    }

    /// The present state, for a backup. `None` if too many are being made.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn backup(&mut self) -> Result<Option<backup::Source>, Fatal> {
        if self.backups() >= BACKUPS {
            return Ok(None);
        }
        let Some(export) = self.export_store()? else { return Ok(None) };
        Ok(Some(backup::Source::new(export, &self.backups)))
    }

    /// The location of the tree's file, beside which snapshots are received.
    pub fn file(&self) -> &TreeFile {
        &self.file
    }

    /// Prepares this member, which stops now, for a refill at its next start. Returns false and
    /// does nothing if the other members are no majority without this one.
    ///
    /// # Errors
    /// Errors of the disk.
    pub fn begin_refill(&self, own: NodeId, lost: Lost) -> Result<bool, revd_disk::Error> {
        let TreeFile { disk, path, .. } = &self.file;
        let dir = path.parent().expect("the tree lies in the data directory");
        let is_spare = refill::is_spare(&self.configuration, own);
        if is_spare {
            refill::begin(&**disk, dir, lost)?;
        }
        Ok(is_spare)
    }

    /// Starts to replace the store and the log by a received snapshot, as consensus has asked
    /// ([`Output::install`](crate::Output::install)). The job for it comes from
    /// [`Machine::installation`].
    ///
    /// # Panics
    /// If another snapshot is being installed, or an entry waits to be applied. Consensus asks for
    /// an installation only when nothing else is under way.
    pub fn install(&mut self, received: Received, log: &Arc<LogStore>) {
        assert!(self.installing.is_none() && !self.is_stalled(), "other work is under way");
        let (file, log) = (self.file.clone(), Arc::clone(log));
        let job = Box::new(InstallJob { received, file, log });
        self.installing = Some(Installing::Waiting(job));
    }

    /// The job that installs a snapshot, once no other job of the store is under way. Until its
    /// result is handed to [`Machine::installed`], the store can only be read.
    pub fn installation(&mut self) -> Option<Job> {
        let is_busy = self.is_checkpointing() || self.is_sweeping() || self.is_scrubbing();
        if is_busy || !matches!(self.installing, Some(Installing::Waiting(_))) {
            return None;
        }
        match self.installing.replace(Installing::UnderWay) {
            Some(Installing::Waiting(job)) => Some(Job::Install(job)),
            _ => None,
        }
    }

    /// Whether the job of [`Machine::installation`] is under way.
    pub fn is_installing(&self) -> bool {
        matches!(self.installing, Some(Installing::UnderWay))
    }

    /// Takes over the installed snapshot with its members, alarms, leases and configuration. Views
    /// and watchers continue on the new state.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    ///
    /// # Panics
    /// If the snapshot is not newer than the applied state.
    pub fn installed(&mut self, installation: Installation) -> Result<Installed, Fatal> {
        assert!(self.is_installing(), "no installation is under way");
        let Installation { store, note } = installation;
        assert!(
            note.applied.index > self.applied.index,
            "a snapshot at {} replaces the state at {}",
            note.applied.index,
            self.applied.index
        );
        if !planted(Bug::InstallWithoutMembers) {
            self.members = Members::load(&store)?;
        }
        self.alarms = load_alarms(&store)?;
        if !planted(Bug::InstallWithoutUsers) {
            self.auth = Arc::new(Auth::load(&store)?);
        }
        if !planted(Bug::InstallWithoutV2) {
            self.v2.replace(&store, &self.auth)?;
        }
        let leases = store.leases().map(|(id, lease)| (id.0, lease)).collect();
        // From here until the store is replaced, reads may have to be repeated.
        self.rights.publish(Arc::clone(&self.auth));
        let retired = self.store.replace(store);
        self.configuration = note.configuration;
        self.applied = note.applied;
        self.hash = StateHash::from_note(note.hash_algorithm, note.state_hash);
        self.trail = HashTrail::default();
        self.checkpoints = [note.applied.index, Index(0)];
        self.scrub_at = ScrubAt::default();
        self.installing = None;
        Ok(Installed { position: note.applied, leases, retired })
    }

    /// Whether a step of removing compacted history is due or under way.
    pub fn is_compacting(&self) -> bool {
        self.is_sweeping() || self.store.is_compacting()
    }

    /// Whether a checkpoint is under way. A dropped job does not count.
    pub fn is_checkpointing(&self) -> bool {
        self.store.is_checkpointing()
    }

    /// Whether a step of removing compacted history is under way. A dropped job does not count.
    pub fn is_sweeping(&self) -> bool {
        self.store.is_sweeping()
    }

    fn is_scrubbing(&self) -> bool {
        self.scrubbing.strong_count() > 0
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Position {
        self.applied
    }

    /// The hash of the state after the last applied entry; `None` if unknown. See
    /// [`crate::state_hash`].
    pub fn state_hash(&self) -> Option<u64> {
        self.hash.value()
    }

    /// Recent state hashes, for comparison with other members.
    pub fn trail(&self) -> &HashTrail {
        &self.trail
    }

    /// The last entry whose effects the newest durable checkpoint holds.
    pub fn checkpointed(&self) -> Index {
        self.checkpoints[0]
    }

    /// The members and votes that consensus counts.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The members of the cluster.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Whether there are keys, leases or users that no live migration has brought, or ever were.
    pub fn has_own_data(&self) -> bool {
        let has_data = self.store.revision().0 > 1
            || !self.auth.is_untouched()
            || self.store.leases().next().is_some();
        has_data && self.members.source().is_none() && !self.members.has_followed()
    }

    /// The standing alarms, by member.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms.iter().copied()
    }

    /// Numbers of operations applied since the start.
    pub fn counted(&self) -> Applications {
        self.counted
    }

    /// Users, roles and permissions, as of the published key space.
    pub fn rights(&self) -> Rights {
        self.rights.clone()
    }

    /// The store of the v2 API.
    pub fn v2(&self) -> &v2::Store {
        &self.v2
    }

    /// The published key space.
    pub fn view(&self) -> View {
        self.store.view()
    }

    /// The hub, at which watches are created.
    pub fn hub(&self) -> Hub {
        self.store.hub()
    }

    /// The store, for metrics.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Whether an alarm of this kind stands on any member.
    pub(crate) fn has_alarm(&self, alarm: AlarmType) -> bool {
        self.alarms.iter().any(|standing| standing.alarm == alarm)
    }

    /// Rejects a command that a standing alarm forbids.
    pub(crate) fn check_alarms(&self, command: &Command) -> Result<(), Rejected> {
        if self.alarms.is_empty() {
            return Ok(());
        }
        if self.has_alarm(AlarmType::Corrupt) && apply::changes_keys_or_leases(command) {
            return Err(Rejected::Corrupt);
        }
        if self.has_alarm(AlarmType::NoSpace) && apply::cost(command) > 0 {
            return Err(Rejected::NoSpace);
        }
        Ok(())
    }
}

/// The key of an alarm's row in the tree.
pub(crate) fn alarm_key(alarm: Alarm) -> Key {
    Key { main: alarm.member, sub: u64::from(alarm.alarm.number()), kind: 0 }
}

fn load_alarms(store: &Store) -> Result<BTreeSet<Alarm>, revd_mvcc::Fatal> {
    let mut alarms = BTreeSet::new();
    store.scan(ALARMS, Key { main: 0, sub: 0, kind: 0 }, &mut |key, _| {
        let alarm = i32::try_from(key.sub).ok().and_then(AlarmType::from_number);
        alarms.extend(alarm.map(|alarm| Alarm { member: key.main, alarm }));
        true
    })?;
    Ok(alarms)
}
