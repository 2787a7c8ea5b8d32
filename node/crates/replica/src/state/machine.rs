//! The replicated state machine, which applies committed entries in log order.
//!
//! Applying is deterministic: an entry has the same effect on every member, or every member rejects
//! it for the same reason. Nothing local (a clock, a flag, disk space) changes the effect. A
//! storage error is neither an effect nor a rejection: it stops the member.
//!
//! A batch of entries is applied and then made visible (*published*) atomically to readers and
//! watchers. Responses are sent after that, so a client that has its response can also read the
//! effect.
//!
//! If the disk is full when an entry is applied, the state machine *stalls*: that entry and all
//! later entries wait, with no visible effect, while reads continue. The entry cannot be skipped or
//! rejected, because other members may have applied it. It is retried when there may be space.
//!
//! Applying does not sync the database. A later *checkpoint* does, atomically with a
//! [`CheckpointMeta`] that records the last applied entry.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use revd_mvcc::internal::KnownDamage;
use revd_mvcc::internal::{PREFETCH_KEYS, prefetch_keys, take_put_rejection};
use revd_mvcc::store::ScrubPosition;
use revd_mvcc::{self as mvcc, Hub, Quota, Store, View};
use revd_raft::{ConfChange, Configuration, EntryKind, Index, NodeId, Position, SnapshotRequest};

use super::alarms::{RaisedBy, load_alarms};
use super::overrun::Overrun;
use super::tenancy;
use crate::auth::{Auth, PublishedPermissions};
use crate::checkpoint_meta::{CheckpointMeta, Origin};
use crate::command::entry::{self, DecodedEntry, EntryError};
use crate::command::{Alarm, Applied, Command, Rejected, RequestId, Response};
use crate::consensus::Committed;
pub use crate::consensus::committed::Reconfigured;
use crate::corruption_check::HashHistory;
use crate::error::Fatal;
use crate::job::{CheckpointJob, Job, ScrubJob, Scrubbed, TreeDone};
use crate::peer_recovery::{self, Lost};
use crate::planted::{Bug, planted};
use crate::raft_log::store::LogStore;
use crate::snapshot::{InstallJob, Installation, Installed, Outgoing, Received, TreeFile};
pub use crate::state::application::{Applications, ApplyResult, LeaseChange};
use crate::state::apply::{self, Demand};
use crate::state::backup;
use crate::state::hash::{Effects, StateHash};
use crate::state::journal::{Recorder, replicated_row};
use crate::state::lineage::StoredLineage;
use crate::state::members::Members;
use crate::state::prefetch::Prefetching;
use crate::state::responses::Responses;
use crate::tenancy::Tenancy;
use crate::v2;

/// The replicated state machine: key space, leases, members, alarms, users and the v2 store.
#[derive(Debug)]
pub struct Machine {
    pub(crate) store: Store,
    pub(crate) members: Members,
    pub(crate) alarms: BTreeMap<Alarm, RaisedBy>,
    pub(crate) auth: Arc<Auth>,
    /// Whether the auth state has changed since it was published.
    pub(crate) is_auth_new: bool,
    permissions: PublishedPermissions,
    pub(crate) tenancy: Tenancy,
    pub(crate) v2: v2::Store,
    pub(crate) counted: Applications,
    pub(crate) responses: Responses,
    pub(crate) recorder: Option<Box<Recorder>>,
    /// Committed entries that wait for space, sweeps or pages. Bounded, because Raft limits the
    /// committed entries that it returns ahead of the applied index.
    backlog: VecDeque<Committed>,
    pub(super) prefetching: Prefetching,
    pub(super) overrun: Overrun,
    /// The configuration after the last applied entry.
    pub(crate) configuration: Configuration,
    applied: Position,
    /// The state hash after the entry `applied`.
    hash: StateHash,
    hash_history: HashHistory,
    pub(super) lineage: StoredLineage,
    /// The location of the tree's file.
    file: TreeFile,
    /// The applied index of the newest durable checkpoint, and of the previous one, to which the
    /// tree may fall back. The log retains all entries after the older of the two.
    checkpoints: [Index; 2],
    /// Cloned into each backup in progress, to count them.
    backups: Arc<()>,
    /// The same for the snapshots that are being sent.
    transfers: Arc<()>,
    /// Upgradable while a scrub step is in flight.
    scrubbing: Weak<()>,
    installing: Option<Installing>,
}

/// The result of an entry, for the state hash.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    changes_only_keys: bool,
    rejected: Result<(), Rejected>,
    /// The hash of a change to the v2 store.
    v2: Option<u64>,
}

impl Outcome {
    /// The outcome of a successful entry that has no command.
    const DONE: Self = Self { changes_only_keys: false, rejected: Ok(()), v2: None };
}

/// A snapshot that will replace the store. No other store job is started meanwhile.
#[derive(Debug)]
enum Installing {
    /// Waits until the store's running jobs are done.
    Waiting(Box<InstallJob>),
    Running,
}

/// The maximum number of snapshots sent at once. Each keeps an old state, and uses disk and
/// network bandwidth. A snapshot that is turned down is requested again.
const CONCURRENT_SNAPSHOTS_MAX: usize = 2;

/// The maximum number of concurrent backups, for the same reasons.
const CONCURRENT_BACKUPS_MAX: usize = 2;

impl Machine {
    /// Creates the state machine for an opened store.
    pub(crate) fn new(
        mut store: Store,
        meta: CheckpointMeta,
        file: TreeFile,
    ) -> Result<Self, revd_mvcc::store::Fatal> {
        let members = Members::load(&store)?;
        let alarms = match planted(Bug::ForgetAlarms) {
            true => BTreeMap::new(),
            false => load_alarms(&store)?,
        };
        let auth = Arc::new(Auth::load(&store)?);
        let tenancy = Tenancy::default();
        tenancy::load(&mut store, meta.has_limits, &tenancy)?;
        Ok(Self {
            tenancy,
            lineage: StoredLineage::load(&store, meta.origin)?,
            permissions: PublishedPermissions::new(Arc::clone(&auth)),
            v2: v2::Store::load(&store, &auth)?,
            auth,
            is_auth_new: false,
            store,
            members,
            alarms,
            counted: Applications::default(),
            responses: Responses::default(),
            recorder: None,
            backlog: VecDeque::new(),
            prefetching: Prefetching::Disabled,
            overrun: Overrun::default(),
            applied: meta.applied,
            hash: StateHash::from_meta(meta.hash_algorithm, meta.state_hash),
            hash_history: HashHistory::default(),
            configuration: meta.configuration,
            file,
            checkpoints: [meta.applied.index, Index(0)],
            backups: Arc::default(),
            transfers: Arc::default(),
            scrubbing: Weak::new(),
            installing: None,
        })
    }

    /// Applies entries, after any stalled ones from earlier calls, and publishes their effects. A
    /// full disk stalls the remaining entries: see [`Machine::is_stalled`].
    ///
    /// The responses omit ranges and previous values. [`ApplyResult::reads`] fetches them for the
    /// requests for which `is_awaited` is true. The response to any other request may be
    /// [`Response::Done`].
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop. Unpublished effects are lost, but their entries are in the
    /// log.
    pub fn apply_entries(
        &mut self,
        entries: Vec<Committed>,
        is_awaited: &dyn Fn(RequestId) -> bool,
    ) -> Result<ApplyResult, Fatal> {
        let mut result = ApplyResult::default();
        result.responses.reserve(entries.len());
        self.backlog.extend(entries);
        while let Some(mut entry) = self.backlog.pop_front() {
            if self.backlog.len() % PREFETCH_KEYS == PREFETCH_KEYS - 1 {
                let next = std::iter::once(&entry).chain(&self.backlog).take(PREFETCH_KEYS);
                prefetch_keys(&self.store, next.filter_map(|it| entry::put_key(&it.data)));
            }
            assert_eq!(
                entry.position.index,
                self.applied.index.next(),
                "entries must be applied in order and without gaps"
            );
            let first_response = result.responses.len();
            match self.apply_one(&mut entry, &mut result) {
                Ok(()) => {
                    self.responses.finish(result.responses.get_mut(first_response), is_awaited);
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
                Err(Fatal::KeySpace(error)) if error.is_not_cached() => {
                    self.backlog.push_front(entry);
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
            self.permissions.publish(Arc::clone(&self.auth));
        }
        self.store.publish();
        self.v2.publish(&self.auth, is_auth_new);
        self.publish_journal();
        Ok(ApplyResult { reads: self.responses.take(), ..result })
    }

    fn apply_one(&mut self, entry: &mut Committed, result: &mut ApplyResult) -> Result<(), Fatal> {
        let (changes, leases) = (self.store.unpublished().len(), result.leases.len());
        let outcome = match entry.kind {
            EntryKind::Empty => {
                self.v2.finish_import(&mut self.store)?;
                self.begin_term(entry.position)?;
                result.term_begun = Some(entry.position);
                // The new leader may have restarted since the live migration began.
                result.leases.extend(self.members.source().map(|_| LeaseChange::Stopped));
                Outcome::DONE
            }
            EntryKind::Normal => self.apply_normal(entry, result)?,
            EntryKind::Configuration => self.apply_configuration(entry, result)?,
        };
        self.lineage.is_restored = false;
        for change in &result.leases[leases..] {
            if let LeaseChange::Revoked { id } = change {
                self.remove_owner(*id)?;
            }
        }
        self.hash.add(Effects {
            index: entry.position.index,
            kind: entry.kind,
            outcome: outcome.rejected,
            leases: result.leases.len() - leases,
            members: self.members.iter().len(),
            alarms: self.alarms.len(),
            revision: self.store.revision().0,
            changes: &self.store.unpublished()[changes..],
            entry: if outcome.changes_only_keys { &[] } else { &entry.data },
            v2: outcome.v2,
        });
        if let Some(hash) = self.hash.value() {
            self.hash_history.push(entry.position.index.0, hash);
        }
        self.record_entry(entry.position, changes, &result.leases[leases..]);
        let puts = self.store.unpublished()[changes..].iter().filter(|change| change.is_put);
        self.counted.put_bytes +=
            puts.map(|put| (put.kv.key.len() + put.kv.value.len()) as u64).sum::<u64>();
        Ok(())
    }

    fn apply_normal(
        &mut self,
        entry: &mut Committed,
        result: &mut ApplyResult,
    ) -> Result<Outcome, Fatal> {
        let decoded = entry.take_decoded()?;
        if matches!(decoded.command, Command::Membership(_)) {
            // Raft must learn of every membership change, and would miss this one.
            return Err(EntryError::Misplaced.into());
        }
        if self.must_await_sweeps(&decoded.command) || self.awaits_pages(&decoded.command) {
            entry.keep(decoded);
            return Err(mvcc::store::Fatal::from(revd_btree::Error::NotCached).into());
        }
        self.execute(entry, decoded, result)
    }

    fn apply_configuration(
        &mut self,
        entry: &mut Committed,
        result: &mut ApplyResult,
    ) -> Result<Outcome, Fatal> {
        assert!(result.reconfigured.is_none(), "a batch has two configuration changes");
        let before = self.configuration.clone();
        let mut outcome = Outcome::DONE;
        if entry.data.is_empty() {
            // Raft itself proposed this entry, to leave a joint configuration.
            self.configuration = before.apply(&ConfChange::Leave).unwrap_or(before.clone());
        } else {
            let decoded = entry.take_decoded()?;
            if !matches!(decoded.command, Command::Membership(_)) {
                return Err(EntryError::Misplaced.into());
            }
            let responses = result.responses.len();
            outcome = self.execute(entry, decoded, result)?;
            result.change_has_response = result.responses.len() > responses;
        }
        result.reconfigured = Some(match &self.configuration {
            now if *now == before => Reconfigured::Rejected,
            now => Reconfigured::To(now.clone()),
        });
        Ok(outcome)
    }

    fn execute(
        &mut self,
        entry: &mut Committed,
        decoded: DecodedEntry,
        result: &mut ApplyResult,
    ) -> Result<Outcome, Fatal> {
        let at = entry.position;
        let done = match apply::command(self, &decoded, at.term.0, result) {
            Ok(done) => done,
            Err(fatal) => {
                entry.keep(decoded);
                return Err(fatal);
            }
        };
        match (&mut self.recorder, &decoded.command) {
            (Some(recorder), Command::Auth(change)) if done.is_ok() => {
                recorder.auth_changed(change)
            }
            (Some(recorder), Command::Migration(_) | Command::MigrationState(_))
                if done.is_ok() =>
            {
                recorder.interrupt()
            }
            _ => {}
        }
        result.commands[decoded.command.kind() as usize][usize::from(done.is_ok())] += 1;
        let changes_only_keys = apply::changes_only_keys(&decoded.command);
        let hashed = take_put_rejection(&mut self.store).map(Rejected::KeySpace);
        let rejected = done.as_ref().map(drop).map_err(|rejected| hashed.unwrap_or(*rejected));
        let v2 = matches!(done, Ok(Response::V2(_))).then(|| self.v2.effect());
        let drops_response = done.is_err() && planted(Bug::ForgetRejected);
        if decoded.request != RequestId(0) && !drops_response {
            let revision = self.store.revision().0;
            let applied = done.map(|response| Applied { response, revision, term: at.term.0 });
            result.responses.push((decoded.request, applied));
        }
        Ok(Outcome { changes_only_keys, rejected, v2 })
    }

    /// Whether a committed entry is waiting for disk space or for [`Machine::prefetch`]. Each call
    /// to [`Machine::apply_entries`] retries it, even without new entries.
    pub fn is_stalled(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Whether `demand` fits in the quota, and on the disk without using the reserve.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn has_space(&mut self, demand: Demand, quota: Option<u64>) -> Result<bool, Fatal> {
        let quota = quota.map_or(Quota::UNLIMITED, Quota::new);
        Ok(quota.admits(self.store.quota_bytes(), demand.cost)
            && self.store.has_space(demand.growth)?)
    }

    /// Makes the next change request space from the file system again, even if the disk was full.
    pub fn recheck_space(&mut self) {
        self.store.recheck_space();
    }

    /// As [`mvcc::Store::keep_spare`].
    pub fn keep_spare(&mut self, now: Duration, bytes_max: u64) -> Option<Duration> {
        self.store.keep_spare(now, bytes_max)
    }

    /// As [`mvcc::Store::has_surplus`].
    pub fn has_surplus(&mut self) -> bool {
        self.store.has_surplus()
    }

    /// As [`mvcc::Store::take_freed_memory`].
    pub fn take_freed_memory(&mut self) -> bool {
        self.store.take_freed_memory()
    }

    /// Forces the next checkpoint even if nothing was applied since the last one. It replaces the
    /// older fallback checkpoint, so that more of the log can be released.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn renew_checkpoint(&mut self) -> Result<(), Fatal> {
        if self.checkpoints[0] != self.checkpoints[1] && !self.is_checkpointing() {
            self.store.touch()?;
        }
        Ok(())
    }

    /// Whether a checkpoint may start: none is in flight, no snapshot is being installed, and the
    /// log is durable up to the last applied entry. The tree must never be ahead of the local WAL.
    pub fn can_checkpoint(&self, durable: Index) -> bool {
        self.can_begin_checkpoint() && durable >= self.applied.index
    }

    /// Returns a job that checkpoints the published state. `None` if a checkpoint may not start
    /// ([`Machine::can_checkpoint`]), or if all applied entries are already durable in the tree and
    /// no space can be freed.
    ///
    /// # Errors
    /// If [`Fatal::is_full`], the disk has no space for a checkpoint now. After any other [`Fatal`]
    /// the member must stop.
    pub fn checkpoint(&mut self, durable: Index) -> Result<Option<Job>, Fatal> {
        if !self.can_checkpoint(durable) {
            return Ok(None);
        }
        Ok(self.begin_checkpoint()?.map(Job::Checkpoint))
    }

    /// Whether [`Machine::begin_checkpoint`] may start a checkpoint.
    pub(crate) fn can_begin_checkpoint(&self) -> bool {
        !self.is_checkpointing() && self.installing.is_none()
    }

    /// Like [`Machine::checkpoint`], but also while the WAL lacks applied entries, as it always
    /// does on a busy member with a slow disk. Pass the job to `Consensus::queue_checkpoint`.
    ///
    /// # Errors
    /// As [`Machine::checkpoint`].
    pub fn begin_checkpoint(&mut self) -> Result<Option<CheckpointJob>, Fatal> {
        if !self.can_begin_checkpoint() {
            return Ok(None);
        }
        Auth::save(&mut self.auth, &mut self.store)?;
        self.lineage.save(&mut self.store)?;
        self.save_journal()?;
        let applied = self.applied.index;
        // Even if the tree came from a snapshot, the WAL has been reset to follow it by now.
        let meta = self.checkpoint_meta(Origin::Grown);
        let checkpoint = self.store.checkpoint(&meta.encode())?;
        Ok(checkpoint.map(|it| CheckpointJob { checkpoint: Box::new(it), applied }))
    }

    /// Returns the next bounded job for removing compacted history, unless one is in flight.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn sweep(&mut self) -> Result<Option<Job>, Fatal> {
        if self.installing.is_some() {
            return Ok(None);
        }
        self.retain_journal();
        Ok(self.store.plan_sweep().map(Job::Sweep))
    }

    /// As [`mvcc::Store::plan_image`].
    pub(crate) fn plan_image(
        &mut self,
        time: mvcc::store::ImageTime,
        free_bytes: u64,
        token: impl FnOnce() -> u64,
    ) -> Result<Option<mvcc::store::ImageJob>, Fatal> {
        if self.installing.is_some() {
            return Ok(None);
        }
        Ok(self.store.plan_image(time, free_bytes, token)?)
    }

    /// Returns a step of the scrub, which adds to the `known` damage: the bytes to read from a
    /// position, or else the known damage again. `None` while a step is in flight.
    pub fn scrub_job(
        &mut self,
        known: KnownDamage,
        step: Option<(ScrubPosition, u64)>,
    ) -> Option<Job> {
        if self.is_scrubbing() || self.installing.is_some() {
            return None;
        }
        let in_flight = Arc::new(());
        self.scrubbing = Arc::downgrade(&in_flight);
        Some(Job::Scrub(ScrubJob { view: self.view(), known, step, in_flight }))
    }

    /// Reports the result of a tree job. After a checkpoint, returns the last log index that no
    /// checkpoint needs any more.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn done(&mut self, done: TreeDone) -> Result<Option<Index>, Fatal> {
        match done {
            TreeDone::Checkpointed { written, applied } => {
                self.store.finish_checkpoint(written);
                self.checkpoints = [applied, self.checkpoints[0]];
                Ok(Some(self.checkpoints[1]))
            }
            TreeDone::Unwritten(_) => Ok(None),
            TreeDone::Swept(swept) => {
                self.store.apply_sweep(swept)?;
                // Publishing removes the swept records from the index that readers see.
                self.store.publish();
                self.publish_journal();
                Ok(None)
            }
            TreeDone::Scrubbed(Scrubbed { in_flight, .. }) => {
                drop(in_flight);
                Ok(None)
            }
        }
    }

    /// The metadata for a checkpoint or snapshot of the current state.
    fn checkpoint_meta(&self, origin: Origin) -> CheckpointMeta {
        let (mut applied, configuration) = (self.applied, self.configuration.clone());
        if planted(Bug::CheckpointBehind) {
            applied.index = applied.index.previous();
        }
        let (hash_algorithm, state_hash) = self.hash.to_meta();
        let origin = if self.lineage.is_restored { Origin::Restored } else { origin };
        let has_limits = self.tenancy.current().is_some();
        CheckpointMeta { origin, has_limits, applied, hash_algorithm, state_hash, configuration }
    }

    /// Starts a snapshot of the current state for a lagging member. `None` if too many snapshots
    /// are being sent, if the state is older than the request needs, or if the disk is full.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn export(&mut self, request: &SnapshotRequest) -> Result<Option<Outgoing>, Fatal> {
        let transfers = Arc::strong_count(&self.transfers) - 1;
        if transfers >= CONCURRENT_SNAPSHOTS_MAX || self.applied.index < request.after {
            return Ok(None);
        }
        let Some(export) = self.export_store()? else { return Ok(None) };
        let bytes = self.store.bytes_in_use();
        Ok(Some(Outgoing::new(export, request, self.applied, bytes, &self.transfers)))
    }

    /// Starts an export. `None` if the disk has no space for the deferred auth rows.
    fn export_store(&mut self) -> Result<Option<mvcc::store::Export>, Fatal> {
        match Auth::save(&mut self.auth, &mut self.store) {
            Err(fatal) if fatal.is_full() => return Ok(None),
            saved => saved?,
        }
        self.lineage.save(&mut self.store)?;
        let export = self.store.export(&self.checkpoint_meta(Origin::Installed).encode())?;
        Ok(Some(export.with_row_editor(replicated_row)))
    }

    /// The number of backups in progress.
    fn backups(&self) -> usize {
        Arc::strong_count(&self.backups) - 1
    }

    /// Captures the current state for a backup. `None` if too many are running or the disk is full.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn backup(&mut self) -> Result<Option<backup::Source>, Fatal> {
        if self.backups() >= CONCURRENT_BACKUPS_MAX {
            return Ok(None);
        }
        let Some(export) = self.export_store()? else { return Ok(None) };
        Ok(Some(backup::Source::new(export, self.tenancy.current(), &self.backups)))
    }

    /// The location of the tree file, next to which snapshots are received.
    pub fn file(&self) -> &TreeFile {
        &self.file
    }

    /// Marks this member, which is about to stop, for recovery from peers at its next start. Does
    /// nothing and returns false if the other members have no quorum without it.
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin_refill(&self, own: NodeId, lost: Lost) -> Result<bool, revd_disk::Error> {
        let TreeFile { disk, path, .. } = &self.file;
        let dir = path.parent().expect("the database path has a parent directory");
        let is_dispensable = peer_recovery::is_dispensable(&self.configuration, own);
        if is_dispensable {
            peer_recovery::begin(&**disk, dir, lost)?;
        }
        Ok(is_dispensable)
    }

    /// Starts replacing the store and the log with a received snapshot, as requested by
    /// [`Output::install`](crate::Output::install). [`Machine::installation`]
    /// returns the job.
    ///
    /// # Panics
    /// If another snapshot is being installed, or an entry is stalled. Raft requests an
    /// installation only when nothing else is in flight.
    pub fn install(&mut self, received: Received, log: &Arc<LogStore>) {
        assert!(
            self.installing.is_none() && !self.is_stalled(),
            "cannot install a snapshot during another installation or while waiting for disk space"
        );
        let (file, log) = (self.file.clone(), Arc::clone(log));
        let job = Box::new(InstallJob { received, file, log });
        self.installing = Some(Installing::Waiting(job));
    }

    /// Returns the job that installs the snapshot, once no other store job is in flight. The store
    /// is read-only until the job's result is passed to [`Machine::installed`].
    pub fn installation(&mut self) -> Option<Job> {
        let is_busy = self.is_checkpointing() || self.is_sweeping() || self.is_scrubbing();
        if is_busy || !matches!(self.installing, Some(Installing::Waiting(_))) {
            return None;
        }
        match self.installing.replace(Installing::Running) {
            Some(Installing::Waiting(job)) => Some(Job::Install(job)),
            _ => None,
        }
    }

    /// Whether the job from [`Machine::installation`] is in flight.
    pub fn is_installing(&self) -> bool {
        matches!(self.installing, Some(Installing::Running))
    }

    /// Switches to the installed snapshot, with its members, alarms, leases and configuration.
    /// Views and watchers continue on the new state.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    ///
    /// # Panics
    /// If the snapshot is not newer than the applied state.
    pub fn installed(&mut self, installation: Installation) -> Result<Installed, Fatal> {
        assert!(self.is_installing(), "`installed` was called, but no snapshot is being installed");
        let Installation { mut store, meta } = installation;
        assert!(
            meta.applied.index > self.applied.index,
            "the snapshot at index {} is not newer than the applied index {}",
            meta.applied.index,
            self.applied.index
        );
        if !planted(Bug::InstallWithoutMembers) {
            self.members = Members::load(&store)?;
        }
        self.alarms = load_alarms(&store)?;
        if !planted(Bug::InstallWithoutLimits) {
            tenancy::load(&mut store, meta.has_limits, &self.tenancy)?;
        }
        self.lineage = StoredLineage::load(&store, meta.origin)?;
        if !planted(Bug::InstallWithoutUsers) {
            self.auth = Arc::new(Auth::load(&store)?);
        }
        if !planted(Bug::InstallWithoutV2) {
            self.v2.replace(&store, &self.auth)?;
        }
        let leases = store.leases().map(|(id, lease)| (id.0, lease)).collect();
        // From here until the store is replaced, reads may have to be retried.
        self.permissions.publish(Arc::clone(&self.auth));
        let retired = self.store.replace(store);
        self.configuration = meta.configuration;
        self.applied = meta.applied;
        self.hash = StateHash::from_meta(meta.hash_algorithm, meta.state_hash);
        self.hash_history = HashHistory::default();
        self.checkpoints = [meta.applied.index, Index(0)];
        self.installing = None;
        self.restart_journal();
        Ok(Installed { position: meta.applied, leases, retired })
    }

    /// Whether a job for removing compacted history is due or in flight.
    pub fn is_compacting(&self) -> bool {
        self.is_sweeping() || self.store.is_compacting()
    }

    /// Whether a checkpoint is in flight. A dropped job does not count.
    pub fn is_checkpointing(&self) -> bool {
        self.store.is_checkpointing()
    }

    /// Whether a job for removing compacted history is in flight. A dropped job does not count.
    pub fn is_sweeping(&self) -> bool {
        self.store.is_sweeping()
    }

    pub(crate) fn is_scrubbing(&self) -> bool {
        self.scrubbing.strong_count() > 0
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Position {
        self.applied
    }

    /// The state hash after the last applied entry; `None` if unknown.
    pub fn state_hash(&self) -> Option<u64> {
        self.hash.value()
    }

    /// Recent state hashes, for comparison with other members.
    pub fn hash_history(&self) -> &HashHistory {
        &self.hash_history
    }

    /// The last entry included in the newest durable checkpoint.
    pub fn checkpointed(&self) -> Index {
        self.checkpoints[0]
    }

    /// The Raft configuration: the voters and learners.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The members of the cluster.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Whether the cluster has, or ever had, keys, leases or users that no live migration brought.
    pub fn has_own_data(&self) -> bool {
        let has_data = self.store.revision().0 > 1
            || !self.auth.is_untouched()
            || self.store.leases().next().is_some();
        has_data && self.members.source().is_none() && !self.members.has_followed()
    }

    /// The active alarms, sorted by member.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms.keys().copied()
    }

    /// Counts of the operations applied since startup.
    pub fn counted(&self) -> Applications {
        self.counted
    }

    /// Users, roles and permissions, as of the published key space.
    pub fn permissions(&self) -> PublishedPermissions {
        self.permissions.clone()
    }

    /// The v2 store.
    pub fn v2(&self) -> &v2::Store {
        &self.v2
    }

    /// The published key space.
    pub fn view(&self) -> View {
        self.store.view()
    }

    /// The hub for creating watches.
    pub fn hub(&self) -> Hub {
        self.store.hub()
    }

    /// The store, for metrics.
    pub fn store(&self) -> &Store {
        &self.store
    }
}
