//! Applies writes to the store, and commits them in groups.
//!
//! A write is applied first, where no reader sees it. A commit then makes all applied writes
//! durable, and only then publishes them. The store has reserved the space for its next checkpoint,
//! so a commit that the WAL has no space for writes that checkpoint instead. A write that was
//! applied thus never has to be undone, and deletions work on a full disk. Where reserved space can
//! be full too, as with copy-on-write, the group *stalls*: the next call commits it first.
//!
//! A large group is [appended](super::append) without the writer's lock.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use revd_wal::Wal;

use super::append::{AppendSlot, Unlogged};
use super::error::{Error, Result};
use super::format::{Group, Progress};
use super::inbox::Inbox;
use super::leases::{RENEWED, seconds};
use super::options::Options;
use super::retention::Limits;
use super::scope::Scope;
use super::settings::{Settings, unless_full};
use super::transaction;
use crate::record::check_len;
use crate::request::check_key;
use crate::store::{KeyWrite, put_space};
use crate::{
    Change, CheckpointResult, DeleteRange, Fatal, ImageTime, Interval, Invalid, LeaseId, Put,
    Quota, Rejected, Store, SweepJobResult,
};

/// A larger group is not logged, because its checkpoint is due anyway.
const ENTRY_BYTES_MAX: usize = 8 << 20;

/// The memory for changes since the last checkpoint. Beyond it, writes wait for the next one.
pub(super) const DIRTY_BYTES_MAX: u64 = 64 << 20;

/// Without a sync for each write, one is due after this many bytes.
const UNLOGGED_BYTES_MAX: usize = 4 << 20;

/// The largest buffer that is kept for the next entry.
const KEPT_BUFFER_BYTES: usize = 256 << 10;

pub(super) fn check(key: &[u8], value: &[u8]) -> Result<()> {
    let checked = check_key(key).and(check_len(key, value).map_err(|_| Invalid::TooLarge));
    checked.map(drop).map_err(|invalid| Error::Invalid(invalid.to_string()))
}

/// About the size of each change in the WAL.
pub(super) fn logged_bytes(changes: &[Change]) -> impl Iterator<Item = usize> {
    changes.iter().map(|it| 64 + it.kv.key.len() + it.kv.value.len())
}

pub(super) type CheckpointSlot = Arc<Mutex<Option<CheckpointResult>>>;
pub(super) type SweepSlot = Arc<Mutex<Option<Result<SweepJobResult, Fatal>>>>;

/// The store and its WAL.
pub(super) struct Writer {
    pub(super) store: Store,
    pub(super) wal: Arc<Wal>,
    pub(super) path: Arc<Path>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) settings: Settings,
    /// Whether each commit is durable.
    pub(super) syncs: bool,
    /// Each running backup has a read lock. Taken after the writer's lock.
    pub(super) backups: Arc<RwLock<()>>,
    pub(super) quota: Quota,
    pub(super) limits: Limits,
    /// As of the last commit, except for `last_lease`.
    pub(super) progress: Progress,
    pub(super) group: Group,
    /// The entries of the committed groups that the WAL lacks, and where each of them starts.
    unlogged: (Vec<u8>, Vec<usize>),
    /// When the first of them was committed.
    pub(super) unlogged_since: Option<Instant>,
    /// Whether the WAL cannot continue the last checkpoint, because it lacks a change.
    pub(super) needs_checkpoint: bool,
    pub(super) append: AppendSlot,
    /// The group before the applied writes, if only a checkpoint can make it durable.
    pub(super) rejected: Option<Unlogged>,
    /// Locked while a checkpoint is written in the background, and then holds its result. Taken
    /// after the writer's lock.
    pub(super) checkpoint: CheckpointSlot,
    /// The same for a step of compaction.
    pub(super) sweep: SweepSlot,
    /// Whether any thread has applied such a step since the last round of maintenance.
    pub(super) has_swept: bool,
    /// Why the applied writes are not durable, although their callers have been answered.
    pub(super) stalled: Option<Error>,
    /// The error after which the store accepts no more writes.
    pub(super) failure: Arc<OnceLock<Error>>,
}

impl Writer {
    pub(super) fn new(
        store: Store,
        wal: Wal,
        path: Arc<Path>,
        options: &Options,
        (progress, settings): (Progress, Settings),
    ) -> Self {
        Self {
            store,
            wal: Arc::new(wal),
            path,
            inbox: Arc::default(),
            syncs: options.syncs,
            backups: Arc::default(),
            quota: settings.options.quota(),
            limits: Limits::new(options, settings.options.retention.unwrap_or_default()),
            settings,
            progress,
            group: Group::default(),
            unlogged: Default::default(),
            unlogged_since: None,
            needs_checkpoint: false,
            append: Arc::default(),
            rejected: None,
            checkpoint: Arc::default(),
            sweep: Arc::default(),
            has_swept: false,
            stalled: None,
            failure: Arc::default(),
        }
    }

    pub(super) fn put(&mut self, put: Put) -> Result<i64> {
        check(&put.key, &put.value)?;
        self.write_all(&mut [(put.key, Some((put.value, LeaseId(put.lease))))])
    }

    /// Returns the number of deleted keys.
    pub(super) fn delete(&mut self, scope: &Scope, keys: Interval) -> Result<i64> {
        if scope.has_exclusions() && !keys.is_single() {
            return Ok(
                transaction::run_contained(self, scope, |txn| txn.delete_range(keys))?? as i64
            );
        }
        self.skip_lost_revisions()?;
        let delete = DeleteRange::new(scope.interval(&keys));
        Ok(self.apply(LeaseId(0), |store| store.delete_range(&delete))?.deleted)
    }

    /// As [`Store::write_all`], within the quota. Returns the revision.
    pub(super) fn write_all(&mut self, writes: &mut [KeyWrite]) -> Result<i64> {
        let mut leases = writes.iter().filter_map(|(_, put)| Some(put.as_ref()?.1));
        if let Some(lease) = leases.find(|id| id.0 != 0 && self.store.lease(*id).is_none()) {
            return Err(Error::LeaseNotFound(lease));
        }
        self.skip_lost_revisions()?;
        let space = put_space(writes);
        if space.records > 0 {
            self.admit(space)?;
        }
        self.run(|store| store.write_all(writes, space).map(|()| store.revision().0))
    }

    /// Compacts, and starts to free the space.
    pub(super) fn compact(&mut self, revision: i64) -> Result<()> {
        self.discard_history(revision)?;
        self.store.remove_compacted();
        Ok(())
    }

    pub(super) fn discard_history(&mut self, revision: i64) -> Result<()> {
        let latest = self.store.revision().0;
        if revision > latest {
            return Err(Error::FutureRevision { revision, latest });
        }
        if revision > self.store.compacted().max(1) {
            self.apply(LeaseId(0), |store| store.compact(revision))?;
            self.group.compacted = Some(revision);
        }
        Ok(())
    }

    /// `lease` is the lease that the write needs, if any.
    pub(super) fn apply<T>(
        &mut self,
        lease: LeaseId,
        write: impl FnOnce(&mut Store) -> Result<Result<T, Rejected>, Fatal>,
    ) -> Result<T> {
        self.run(write)?.map_err(|rejected| match rejected {
            Rejected::LeaseNotFound => Error::LeaseNotFound(lease),
            rejected => Error::Invalid(rejected.to_string()),
        })
    }

    pub(super) fn check_writable(&self) -> Result<()> {
        self.failure.get().or(self.stalled.as_ref()).cloned().map_or(Ok(()), Err)
    }

    /// Changes the store, unless it has failed or stalled.
    pub(super) fn run<T>(
        &mut self,
        change: impl FnOnce(&mut Store) -> Result<T, Fatal>,
    ) -> Result<T> {
        self.check_writable()?;
        change(&mut self.store).map_err(|fatal| match fatal.is_recoverable() {
            true => Error::of_store(fatal, &self.path),
            false => self.fail(Error::of_store(fatal, &self.path)),
        })
    }

    /// Stops all writes and watches.
    pub(super) fn fail(&self, error: Error) -> Error {
        let error = match error {
            Error::DiskFull(error) | Error::Io(error) => {
                Error::Io(error.with_advice("the store accepts no writes until it is opened again"))
            }
            error => error,
        };
        let error = self.failure.get_or_init(|| error).clone();
        self.store.hub().close();
        error
    }

    pub(super) fn has_uncommitted(&self) -> bool {
        !(self.store.unpublished().is_empty() && self.group.is_empty())
    }

    /// Makes the applied writes durable, and then visible.
    pub(super) fn commit(&mut self) -> Result<()> {
        self.finish_append();
        if !self.has_uncommitted() && self.rejected.is_none() {
            return Ok(());
        }
        let committed = self.rejected.as_ref().map(|it| Arc::clone(&it.committed));
        let result = self.commit_group();
        committed.inspect(|committed| _ = committed.get_or_init(|| result.clone()));
        result
    }

    /// Applies the limits before a commit. Unless the store has failed, the next one tries again.
    pub(super) fn limit_history(&mut self) {
        let applies = self.limits.is_automatic && self.stalled.is_none();
        if let Some(first) = self.store.unpublished().first().filter(|_| applies) {
            // Watchers have not seen the revisions of this group yet.
            let _ = self.apply_limits(first.kv.mod_revision - 1);
        }
    }

    fn commit_group(&mut self) -> Result<()> {
        self.limit_history();
        // The unwritten checkpoint of a stalled group has that group, so the WAL must not.
        let was_stalled = self.stalled.take().is_some();
        self.check_writable()?;
        self.progress.groups += u64::from(!was_stalled);
        let is_logged = !was_stalled && self.log().map_err(|error| self.fail(error))?;
        match if is_logged { Ok(()) } else { self.save() } {
            Err(Error::DiskFull(error)) => {
                self.stalled = Some(Error::DiskFull(error.clone()));
                let advice = "this write takes effect later, if space is freed";
                return Err(Error::Io(error.with_advice(advice)));
            }
            durable => durable.map_err(|error| self.fail(error))?,
        }
        let Group { granted, deadlines, .. } = std::mem::take(&mut self.group);
        for (id, ttl) in granted.into_iter().filter(|(id, _)| self.store.lease(*id).is_some()) {
            self.inbox.start_lease(id, seconds(ttl), seconds(ttl));
        }
        for (id, _) in deadlines.into_iter().filter(|(_, deadline)| *deadline == RENEWED) {
            self.inbox.set_has_deadline(id, false);
        }
        self.rejected.take().into_iter().for_each(|earlier| earlier.staged.publish(|| {}));
        self.store.publish();
        Ok(())
    }

    /// Whether the WAL may get the applied writes, instead of a checkpoint.
    pub(super) fn may_log(&self) -> bool {
        !self.needs_checkpoint
            && self.store.dirty_bytes() <= DIRTY_BYTES_MAX
            && logged_bytes(self.store.unpublished()).sum::<usize>() <= ENTRY_BYTES_MAX
    }

    /// Appends the group to the WAL. Returns false if it needs a checkpoint instead.
    fn log(&mut self) -> Result<bool> {
        if !self.may_log() {
            return Ok(false);
        }
        let (entries, starts) = &mut self.unlogged;
        starts.push(entries.len());
        self.group.encode(self.progress.groups, self.store.unpublished(), entries);
        if !self.syncs && entries.len() < UNLOGGED_BYTES_MAX {
            self.unlogged_since.get_or_insert_with(Instant::now);
            return Ok(true);
        }
        self.append_unlogged()
    }

    /// Makes the committed groups durable.
    pub(super) fn sync(&mut self) -> Result<()> {
        self.check_writable()?;
        self.append_unlogged().map_err(|error| self.fail(error))?;
        if self.needs_checkpoint { self.save() } else { Ok(()) }
    }

    fn clear_unlogged(&mut self) {
        let (entries, starts) = &mut self.unlogged;
        entries.clear();
        entries.shrink_to(KEPT_BUFFER_BYTES);
        starts.clear();
        self.unlogged_since = None;
    }

    /// Returns false if the entries need a checkpoint instead.
    fn append_unlogged(&mut self) -> Result<bool> {
        let (bytes, starts) = &self.unlogged;
        let entry = |at: usize| &bytes[starts[at]..*starts.get(at + 1).unwrap_or(&bytes.len())];
        let (first, count) = (self.progress.next_index, starts.len());
        let appended = match count {
            0 => return Ok(true),
            1 => self.wal.append(first, &[bytes]),
            _ => self.wal.append(first, &Vec::from_iter((0..count).map(entry))),
        };
        self.clear_unlogged();
        self.appended(count as u64, appended)
    }

    /// Takes the result of appending `count` entries. Returns false if they need a checkpoint.
    pub(super) fn appended(
        &mut self,
        count: u64,
        result: Result<(), revd_wal::Error>,
    ) -> Result<bool> {
        let is_appended = result.is_ok();
        self.needs_checkpoint |= !is_appended;
        match result {
            Ok(()) => self.progress.next_index += count,
            Err(error) if error.is_full() => {}
            // The tree needs no further descriptor.
            Err(revd_wal::Error::Disk(error)) if error.is_out_of_descriptors() => {}
            Err(error) => return Err(Error::of_wal(error, &self.path)),
        }
        Ok(is_appended)
    }

    /// Writes a checkpoint on this thread. It publishes nothing.
    pub(super) fn save(&mut self) -> Result<()> {
        self.finish_append();
        self.finish_checkpoint();
        self.needs_checkpoint |= !self.unlogged.1.is_empty();
        self.clear_unlogged();
        let metadata = self.progress.encode();
        self.run(|store| store.save_unpublished(&metadata))?;
        self.needs_checkpoint = false;
        self.release_wal();
        Ok(())
    }

    /// Writes what the next opening needs, and what makes it faster.
    pub(super) fn close(mut self) -> Result<()> {
        self.commit()?;
        self.sync()?;
        self.syncs = true;
        self.sample_for_closing();
        unless_full(self.store_deadlines().and_then(|()| self.put_settings().map(drop)))?;
        // The first checkpoint gives all leaves their fingerprints, and the second has the token.
        self.save()?;
        if let Ok(Some(image)) = self.plan_image(ImageTime::Closing)
            && self.save().is_ok()
        {
            let _ = image.run();
        }
        Ok(())
    }

    /// Waits for the checkpoint that is being written in the background, if any.
    pub(super) fn finish_checkpoint(&mut self) {
        let written = self.checkpoint.lock().take();
        written.into_iter().for_each(|written| self.store.finish_checkpoint(written));
    }

    /// The first WAL entry that the last checkpoint lacks.
    pub(super) fn first_needed(&self) -> u64 {
        Progress::decode(self.store.checkpoint_metadata()).map_or(0, |saved| saved.next_index)
    }

    fn release_wal(&self) {
        // The entries are released regardless, and maintenance retries the removal of their files.
        let _ = self.wal.release_segments_before(self.first_needed());
    }
}
