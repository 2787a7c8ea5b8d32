//! [`Wal`]: the public API of the write-ahead log, and the order in which its locks must be taken.

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use revd_disk::{Disk, Error as DiskError, Operation, Real};

use crate::append::{Payload, Writer, batch_bytes, buffer_bytes};
use crate::directory::Directory;
use crate::error::{Error, OpenError};
use crate::format::{BatchHeader, BatchKind, NUMBER_MAX, entry_space, padded, truncation_reserve};
use crate::group::{GroupCommit, Role};
use crate::index::{Index, SeekPoints};
use crate::options::Options;
use crate::planted::{Bug, Planted};
use crate::pool::{BeginError, Pool, Predecessor, leaves_file_usable};
use crate::recover::{Recovered, Recovery, recover, scan_sealed};
use crate::replay::{ReadOptions, Replay};
use crate::scanner::{BatchBoundary, NextBatch, Scanner};
use crate::state::{Copies, METADATA_BYTES_MAX, StateFiles};
use crate::stats::{BytesWritten, Stats};

/// A write-ahead log in a directory of its own.
///
/// All calls take `&self` and may come from several threads. Appends, truncations and resets run
/// one after another. Reads, releases and maintenance run at the same time as these.
///
/// # Invariants
///
/// - An acknowledged block is never written again while its segment is in the log.
/// - At most one batch at a time is not durable.
/// - After a failed write nothing is appended until the log is opened again.
#[derive(Debug)]
pub struct Wal {
    directory: Arc<Directory>,
    /// The entries of concurrent [`Wal::push`] calls, which wait to be written together. Its lock
    /// is taken on its own, or while `writer` is locked.
    group_commit: GroupCommit,
    /// Locked while a batch is written. Taken before all other locks.
    writer: Mutex<Writer>,
    /// Locked while a file is prepared, zero-filled or reclaimed. An append takes this lock only if
    /// it needs a new segment or has reached the end of the zero-filled range. Taken before
    /// `index`.
    pool: Mutex<Pool>,
    /// Locked only briefly.
    index: Mutex<Index>,
    /// Taken after `writer` and `pool`.
    state: Mutex<StateFiles>,
    planted: Planted,
}

/// A replay reads many entries, so a large buffer and mappings pay off. A read returns only a few.
const REPLAY: ReadOptions = ReadOptions { buffer_bytes: 256 << 10, mapped: true };
const READ: ReadOptions = ReadOptions { buffer_bytes: 64 << 10, mapped: false };

impl Wal {
    /// Opens or creates the log in `dir` on the real disk, with the default [`Options`].
    /// [`Wal::open`] accepts other options and disks, and reports how the log ended.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let temp = tempfile::tempdir()?;
    /// # let dir = temp.path().join("log");
    /// let wal = revd_wal::Wal::open_dir(&dir)?;
    /// let index = wal.push(&["an entry"])?; // durable
    /// assert_eq!(wal.read(index, index, 100)?, [b"an entry"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Wal::open`].
    pub fn open_dir(dir: impl AsRef<Path>) -> Result<Wal, OpenError> {
        let (wal, _) = Wal::open(Arc::new(Real::new()), dir.as_ref(), Options::default())?;
        Ok(wal)
    }

    /// Opens the log in `dir`, or creates an empty one if there is none. The log stays in this
    /// directory, even if the process changes its current directory.
    ///
    /// A log can be open only once, in one process on one machine. It is closed when the [`Wal`]
    /// and its replays are dropped, or when the process ends. [`inspect`](crate::inspect) can read
    /// an open log.
    ///
    /// This call reads the headers of all segments. It reads and verifies the newest segment, which
    /// shows how the log ends, and the segments that hold a truncation. Other entries are verified
    /// when they are first read: the log never returns an unchecked entry, and [`Wal::verify`]
    /// checks all. If an earlier process left a batch written but not synced, the batch is synced
    /// before this call returns.
    ///
    /// # Errors
    ///
    /// [`OpenError::Corrupt`] if durable data is corrupt; nothing is truncated then.
    /// [`OpenError::Disk`] also if the log is already open ([`revd_disk::Error::is_locked`]); the
    /// error names the process.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: Options,
    ) -> Result<(Wal, Recovery), OpenError> {
        let group_capacity = buffer_bytes(options.segment_bytes);
        let Recovered { directory, index, boundary, pool, state, recovery } =
            recover(disk, dir, options)?;
        let writer = Writer::new(Arc::clone(index.active()), boundary);
        let wal = Wal {
            directory,
            group_commit: GroupCommit::new(group_capacity),
            writer: Mutex::new(writer),
            pool: Mutex::new(pool),
            index: Mutex::new(index),
            state: Mutex::new(state),
            planted: Planted::default(),
        };
        Ok((wal, recovery))
    }

    /// Plants a bug. It replaces a bug planted earlier.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) {
        self.planted.bug = Some(bug);
        self.pool.get_mut().planted = self.planted;
    }

    /// The indexes of the first and the last entry. If the log is empty, the last is `first - 1`.
    #[must_use]
    pub fn bounds(&self) -> (u64, u64) {
        let index = self.index.lock();
        (index.first(), index.next - 1)
    }

    /// Appends entries as one batch. `first` is the index of the first one, and must be the next
    /// index. The entries are durable on return. After a crash before that, either all of them are
    /// in the log or none.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After [`Error::is_full`] nothing was appended, and the log can still be used.
    pub fn append<T: Payload>(&self, first: u64, entries: &[T]) -> Result<(), Error> {
        let mut writer = self.writer()?;
        let expected = writer.boundary.next;
        if first != expected {
            return Err(Error::OutOfOrder { expected, found: first });
        }
        if entries.is_empty() {
            return Ok(());
        }
        let bytes = batch_bytes(entries)?;
        self.write(&mut writer, BatchKind::Entries, first, entries, bytes)
    }

    /// Appends entries at the end of the log, and returns the index of the first one (the next
    /// index if `entries` is empty). The entries are durable on return.
    ///
    /// This is group commit for concurrent callers. Calls that arrive while a batch is being
    /// written wait, and then their entries are written as one batch, with one sync. Such a shared
    /// batch has at most 8 MiB; entries that need more than a third of that get a batch of their
    /// own. The entries of one call stay together and in order, but the order of concurrent calls
    /// is unspecified.
    ///
    /// # Errors
    ///
    /// As [`Wal::append`]. If a write fails, every call with entries in that batch fails.
    pub fn push<T: AsRef<[u8]>>(&self, entries: &[T]) -> Result<u64, Error> {
        if entries.is_empty() {
            return Ok(self.bounds().1 + 1);
        }
        let bytes = batch_bytes(entries)?;
        if !GroupCommit::accepts(bytes) {
            let mut writer = self.writer()?;
            let first = writer.boundary.next;
            self.write(&mut writer, BatchKind::Entries, first, entries, bytes)?;
            return Ok(first);
        }
        match self.group_commit.join(entries, bytes) {
            Role::Follower { completion, position } => Ok(completion.wait()? + position),
            Role::Leader => {
                // More callers join the group while this one waits for the writer.
                let mut writer = self.writer.lock();
                let completion = self.group_commit.take(&mut writer.group);
                let written = self.write_group(&mut writer);
                drop(writer);
                completion.complete(&written);
                written
            }
        }
    }

    /// Removes entry `from` and all later ones. The removal is durable on return. After a crash
    /// before that, it has taken effect as a whole or not at all.
    ///
    /// The removal is one small batch, and the next entry gets the index `from`. Each segment
    /// reserves space for such batches. So even on a full disk a suffix can be removed several
    /// times without an append in between: 16 times in a segment of the default size, once in the
    /// smallest one.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if `from` is before the first entry or after the next index; and see
    /// [`Error`].
    pub fn truncate_suffix(&self, from: u64) -> Result<(), Error> {
        let mut writer = self.writer()?;
        let (first, last) = self.bounds();
        if from < first || from > last + 1 {
            return Err(Error::Missing { found: from, first, last });
        }
        if from == last + 1 {
            return Ok(());
        }
        let none: &[&[u8]] = &[];
        let bytes = batch_bytes(none)?;
        self.write(&mut writer, BatchKind::Truncation, from, none, bytes)
    }

    /// Removes exactly the entries below `before`. The removal is durable on return. Their disk
    /// space is freed in whole segments, as by [`Wal::release_segments_before`].
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if `before` is after the next index; use [`Wal::reset`] for that. After
    /// any other error the entries may or may not have been removed.
    pub fn remove_prefix(&self, before: u64) -> Result<(), Error> {
        let mut writer = self.writer()?;
        let (first, last) = self.bounds();
        if before > last + 1 {
            return Err(Error::Missing { found: before - 1, first, last });
        }
        if before > first {
            let stored = self.state.lock().commit(|state| {
                state.first_index = before;
                state.set_end(writer.segment.sequence(), &writer.boundary);
            });
            // The next open might remove entries that this log would go on to replace.
            stored.map_err(|error| poison(&mut writer, error))?;
            self.index.lock().remove_prefix(before);
        }
        drop(writer);
        self.release_segments_before(before)
    }

    /// The index that the next entry gets.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.bounds().1 + 1
    }

    /// The record that [`Wal::set_metadata`] has stored; empty if there is none.
    #[must_use]
    pub fn metadata(&self) -> Vec<u8> {
        self.state.lock().state().metadata.clone()
    }

    /// Replaces the log's metadata: a small record of your own, such as a vote. It is durable on
    /// return. After a crash before that, the log has either the old record or the new one. This
    /// takes two syncs, and no further disk space.
    ///
    /// # Errors
    ///
    /// [`Error::MetadataTooLarge`]. After any other error, the next open finds either record.
    pub fn set_metadata(&self, metadata: impl AsRef<[u8]>) -> Result<(), Error> {
        let metadata = metadata.as_ref();
        if metadata.len() > METADATA_BYTES_MAX {
            return Err(Error::MetadataTooLarge { bytes: metadata.len() });
        }
        let mut writer = self.writer()?;
        let stored = self.state.lock().commit(|state| state.metadata = metadata.to_vec());
        stored.map_err(|error| {
            let is_log_usable = error.is_full() && error.operation() != Operation::Sync;
            begin_error(&mut writer, BeginError { error, is_log_usable })
        })
    }

    /// Removes the oldest segments whose entries all have an index below `before`. Earlier entries
    /// in the same segment as entry `before` stay, and so does the newest segment.
    ///
    /// The files of released segments are recycled or removed in order, as soon as they have no
    /// readers. If the log is reopened before that, some of these entries reappear.
    ///
    /// # Errors
    ///
    /// If a file cannot be recycled or removed. The entries are released regardless. The next call
    /// of this function or of [`Wal::maintain`] retries.
    pub fn release_segments_before(&self, before: u64) -> Result<(), Error> {
        let mut pool = self.pool.lock();
        let mut index = self.index.lock();
        while let Some(segment) = index.release_oldest(before) {
            pool.retire([segment]);
        }
        drop(index);
        while self.reclaim_one(&mut pool)? {
            // Each file takes a sync, so let an append that needs a segment go in between.
            MutexGuard::bump(&mut pool);
        }
        Ok(())
    }

    /// Starts to purge the entries so far from the disk: the log continues in a new file, and the
    /// files of the earlier segments are removed when they are released, not recycled. Returns the
    /// next index. Reopening the log ends the purge.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After [`Error::is_full`], call it again.
    pub fn start_purge(&self) -> Result<u64, Error> {
        let mut writer = self.writer()?;
        self.finish_roll(&mut writer)?;
        let mut pool = self.pool.lock();
        pool.recycles_from = writer.segment.sequence() + 1;
        pool.replace_recycled()?;
        drop(pool);
        self.roll(&mut writer, 0)?;
        Ok(writer.boundary.next)
    }

    /// Whether a file still holds entries from before [`Wal::start_purge`].
    #[must_use]
    pub fn is_purging(&self) -> bool {
        let pool = self.pool.lock();
        pool.has_purged_file() || self.index.lock().segments[0].sequence() < pool.recycles_from
    }

    /// Frees disk space by removing the spares beyond [`Options::spares_min`]. One always stays.
    ///
    /// # Errors
    ///
    /// If a file cannot be removed. The next open finds it as a spare.
    pub fn trim_spares(&self) -> Result<(), Error> {
        Ok(self.pool.lock().trim()?)
    }

    /// The first entry to keep if all segments together may take `bytes` of disk space: the first
    /// entry of the oldest segment that still fits. The newest segment is always kept.
    #[must_use]
    pub fn first_within(&self, bytes: u64) -> u64 {
        self.index.lock().first_within(bytes)
    }

    /// Removes all entries. The next entry gets the index `next`. The reset is durable on return.
    /// After a crash before that, it has taken effect as a whole or not at all.
    ///
    /// # Errors
    ///
    /// [`Error::OutOfOrder`] if `next` is 0 or above 2^62; and see [`Error`]. After
    /// [`Error::is_full`] the log is as it was.
    pub fn reset(&self, next: u64) -> Result<(), Error> {
        let mut writer = self.writer()?;
        if next == 0 || next > NUMBER_MAX {
            return Err(Error::OutOfOrder { expected: next.clamp(1, NUMBER_MAX), found: next });
        }
        self.finish_roll(&mut writer)?;
        let boundary = BatchBoundary { offset: 0, chain: 0, next, ..writer.boundary };
        let mut pool = self.pool.lock();
        let sequence = writer.segment.sequence() + 1;
        let begun = pool.create_segment(sequence, boundary, Predecessor::None, 0);
        let origin = begun.map_err(|failure| begin_error(&mut writer, failure))?;
        writer.switch_to(&origin);
        let obsolete = self.index.lock().restart(origin);
        // The old segments are obsolete, so maintenance or the next open may remove their files.
        pool.retire(obsolete);
        let recorded = self.state.lock().record(Copies::Both, |state| {
            (state.oldest, state.first_index) = (sequence, 0);
            state.set_end(sequence, &writer.boundary);
        });
        recorded.map_err(|error| poison(&mut writer, error))
    }

    /// Reads entries from `first` to `last`. Stops before the entry that would exceed `max_bytes`,
    /// but returns at least one.
    ///
    /// If the segment was sealed before the log was opened, the first read in it reads and checks
    /// the whole segment.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if some of the entries are not in the log. [`Error::Corrupt`] if durable
    /// bytes are corrupt.
    pub fn read(&self, first: u64, last: u64, max_bytes: usize) -> Result<Vec<Vec<u8>>, Error> {
        self.index_segment_of(first)?;
        let mut replay = self.replay_range(first, Some(last), READ)?;
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        while let Some(len) = replay.peek()? {
            bytes = bytes.saturating_add(len);
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            let Some((_, entry)) = replay.next().transpose()? else {
                break;
            };
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Returns an iterator over all entries from `first` on, in order, in bounded memory. If
    /// `first` is the next index, there are none.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] if `first` is before the first entry or after the next one.
    pub fn replay(&self, first: u64) -> Result<Replay, Error> {
        self.replay_range(first, None, REPLAY)
    }

    /// Does one bounded step of the background work that makes later appends fast: zero-fills
    /// blocks past the end of the log, prepares the next segment, or reclaims a released one.
    /// Returns true if there was something to do, in which case the caller should call again.
    /// Returns false if nothing is due until more is appended or released.
    ///
    /// Call this from a background thread. An append waits for at most one such step, and only if
    /// the step prepares the very blocks that the append needs. Concurrent appends can keep adding
    /// work, so a thread that has other duties should limit its consecutive calls.
    ///
    /// # Errors
    ///
    /// If a disk operation fails. The log is unchanged, and the next call retries. After any error
    /// other than a full disk, the file that was being filled is poisoned. If the log appends to
    /// this file, the log is poisoned too.
    pub fn maintain(&self) -> Result<bool, Error> {
        let mut pool = self.pool.lock();
        let active = Arc::clone(self.index.lock().active());
        if self.reclaim_one(&mut pool)? {
            return Ok(true);
        }
        let mean_batch_bytes = self.index.lock().appended.mean_batch_bytes;
        let filled = pool.maintenance_step(&active, mean_batch_bytes);
        self.index.lock().appended.zeroed_bytes = pool.zeroed_bytes;
        match filled {
            // The file that the log appends to is poisoned. The caller must not see "disk full",
            // after which a log can still be used.
            Err(error)
                if error.is_full()
                    && !leaves_file_usable(&error)
                    && error.path() == active.path() =>
            {
                Err(Error::Poisoned)
            }
            filled => Ok(filled?),
        }
    }

    /// Reads the whole log, and checks all batches and entries.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] for the first corruption found.
    pub fn verify(&self) -> Result<VerifyReport, Error> {
        let index = self.index.lock();
        let segments = index.segments.clone();
        let end = index.active().end();
        drop(index);
        let mut verified = VerifyReport { segments: segments.len(), ..VerifyReport::default() };
        for (position, segment) in segments.iter().enumerate() {
            let mut scanner = Scanner::new(segment, &*self.directory.disk)?;
            let successor = segments.get(position + 1);
            let has_more = |boundary: &BatchBoundary| match successor {
                Some(successor) => boundary.batch < successor.start().batch,
                None => boundary.offset < end,
            };
            while has_more(&scanner.boundary) {
                let offset = scanner.boundary.offset;
                let NextBatch::Batch(header) = scanner.step()? else {
                    return Err(segment
                        .corruption(offset, "batch", scanner.boundary.batch, 0)
                        .into());
                };
                verified.batches += 1;
                verified.entries += u64::from(header.count);
                verified.bytes += header.padded();
            }
            if let Some(successor) = successor {
                scanner.check_successor(successor)?;
            }
        }
        Ok(verified)
    }

    /// The bytes written since the log was opened. Unlike [`Wal::stats`], this does not wait for a
    /// step of maintenance.
    #[must_use]
    pub fn bytes_written(&self) -> BytesWritten {
        let appended = self.index.lock().appended;
        BytesWritten { batches: appended.bytes, zeros: appended.zeroed_bytes }
    }

    /// The disk space of the segments. Unlike [`Wal::stats`], it never waits for maintenance.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        self.index.lock().capacity_bytes()
    }

    /// Counters for monitoring.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let pool = self.pool.lock();
        let index = self.index.lock();
        let appended = index.appended;
        let active = index.active();
        Stats {
            segments: index.segments.len(),
            spares: pool.spares(),
            available_bytes: entry_space(active.capacity(), active.end()) + pool.available_bytes(),
            capacity_bytes: index.capacity_bytes(),
            used_bytes: index.segments.iter().map(|segment| segment.end()).sum(),
            filled_ahead_bytes: active.filled() - active.end(),
            appended_batches: appended.batches,
            appended_entries: appended.entries,
            appended_bytes: appended.bytes,
            writes: appended.writes,
        }
    }

    /// Recycles or removes the file of one released segment, once it is no longer expected.
    fn reclaim_one(&self, pool: &mut Pool) -> Result<bool, Error> {
        let oldest = self.index.lock().segments[0].sequence();
        let mut state = self.state.lock();
        if state.state().oldest < oldest {
            state.record(Copies::Both, |state| state.oldest = oldest)?;
        }
        drop(state);
        Ok(pool.reclaim_one()?)
    }

    /// Records the end of the log, so that the next open detects the loss of anything before it.
    fn record_end(&self, writer: &Writer) -> Result<(), DiskError> {
        let newest = writer.segment.sequence();
        self.state.lock().record(Copies::Older, |state| state.set_end(newest, &writer.boundary))
    }

    /// Locks the writer. Fails if an earlier write has failed.
    fn writer(&self) -> Result<MutexGuard<'_, Writer>, Error> {
        let writer = self.writer.lock();
        if writer.poisoned { Err(Error::Poisoned) } else { Ok(writer) }
    }

    fn write<T: Payload>(
        &self,
        writer: &mut Writer,
        kind: BatchKind,
        first: u64,
        entries: &[T],
        bytes: u64,
    ) -> Result<(), Error> {
        self.ensure_space(writer, kind, bytes)?;
        let offset = writer.boundary.offset;
        let written = writer.write(kind, first, entries, bytes);
        self.finish_write(writer, offset, written)
    }

    /// Writes the group in `writer.group` as one batch. Returns the index of its first entry.
    fn write_group(&self, writer: &mut Writer) -> Result<u64, Error> {
        if writer.poisoned {
            return Err(Error::Poisoned);
        }
        let first = writer.boundary.next;
        let bytes = writer.group.bytes();
        self.ensure_space(writer, BatchKind::Entries, bytes)?;
        let offset = writer.boundary.offset;
        let written = writer.write_group();
        self.finish_write(writer, offset, written)?;
        Ok(first)
    }

    /// Makes sure that a batch of `bytes` fits after the end of the log, and that maintenance
    /// writes no zeros there.
    fn ensure_space(&self, writer: &mut Writer, kind: BatchKind, bytes: u64) -> Result<(), Error> {
        self.finish_roll(writer)?;
        let capacity = writer.segment.capacity();
        let reserved = match kind {
            BatchKind::Entries => truncation_reserve(capacity),
            BatchKind::Truncation => 0,
        };
        if writer.boundary.offset + padded(bytes) + reserved > capacity {
            self.roll(writer, bytes)?;
        }
        let end = writer.boundary.offset + padded(bytes);
        let end = end + writer.segment.trailing_zero_bytes(end) as u64;
        // From now on maintenance writes zeros only after `end`.
        if end > writer.segment.filled() {
            let takes_lock = !self.planted.is(Bug::TakeRoomBesideZeros);
            let _pool = takes_lock.then(|| self.pool.lock());
            writer.segment.set_filled(end);
        }
        Ok(())
    }

    /// Makes a durable batch visible to readers, or handles the error of a failed write.
    fn finish_write(
        &self,
        writer: &mut Writer,
        offset: u64,
        written: Result<(BatchHeader, u64), DiskError>,
    ) -> Result<(), Error> {
        match written {
            Ok((header, writes)) => {
                self.publish(writer, &header, offset, writes);
                Ok(())
            }
            Err(error) if leaves_file_usable(&error) => {
                writer.segment.mark_dirty_tail();
                match writer.erase_failed_batch() {
                    Ok(()) => Err(error.into()),
                    Err(erase_error) => Err(poison(writer, erase_error)),
                }
            }
            Err(error) => Err(poison(writer, error)),
        }
    }

    /// Continues the log in a new segment, which has space for a batch of `bytes`.
    fn roll(&self, writer: &mut Writer, bytes: u64) -> Result<(), Error> {
        let mut pool = self.pool.lock();
        let before = if writer.segment.has_truncation() {
            Predecessor::Truncations
        } else {
            Predecessor::Entries
        };
        let renamed = match writer.renamed.take() {
            Some(renamed) => renamed,
            None => pool
                .rename_spare(writer.segment.sequence() + 1, writer.boundary, before, bytes)
                .map_err(|failure| begin_error(writer, failure))?,
        };
        let segment = pool.open_renamed(&renamed).map_err(|error| {
            let is_log_usable = error.is_out_of_descriptors();
            writer.renamed = Some(renamed);
            begin_error(writer, BeginError { error, is_log_usable })
        })?;
        writer.switch_to(&segment);
        let mut index = self.index.lock();
        let log_bytes = index.capacity_bytes();
        index.push(segment);
        drop(index);
        pool.grow(log_bytes, padded(bytes));
        self.record_end(writer).map_err(|error| poison(writer, error))
    }

    fn finish_roll(&self, writer: &mut Writer) -> Result<(), Error> {
        if writer.renamed.is_some() { self.roll(writer, 0) } else { Ok(()) }
    }

    fn publish(&self, writer: &Writer, header: &BatchHeader, offset: u64, writes: u64) {
        let mut index = self.index.lock();
        index.appended.record(header, writes);
        if header.kind == BatchKind::Truncation {
            writer.segment.record_truncation();
        }
        writer.segment.set_end(writer.boundary.offset);
        index.record(header, writer.segment.sequence(), offset);
    }

    /// Reads the whole segment that holds entry `first`, unless it was read since the log was
    /// opened. The index then has many points in this segment, so that a read can start near its
    /// first entry.
    fn index_segment_of(&self, first: u64) -> Result<(), Error> {
        let unread = self.index.lock().unread(first);
        let Some((segment, successor)) = unread else {
            return Ok(());
        };
        let mut points = SeekPoints::default();
        let sequence = segment.sequence();
        scan_sealed(&*self.directory.disk, &segment, &successor, &mut |header, offset| {
            points.record(header, sequence, offset);
        })?;
        self.index.lock().replace_points(sequence, points);
        segment.set_verified();
        Ok(())
    }

    fn replay_range(
        &self,
        first: u64,
        last: Option<u64>,
        read_options: ReadOptions,
    ) -> Result<Replay, Error> {
        let index = self.index.lock();
        let (from, next) = (index.first(), index.next);
        let end = last.map_or(next, |last| last.saturating_add(1));
        if first < from || first > next || end > next {
            let found = if first < from || first > next { first } else { end - 1 };
            return Err(Error::Missing { found, first: from, last: next - 1 });
        }
        let (segments, points) = index.read_plan(first);
        drop(index);
        let directory = Arc::clone(&self.directory);
        Ok(Replay::new(directory, segments, points, first, end, read_options)?)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        let writer = self.writer.lock();
        if !writer.poisoned && self.state.lock().state().next_batch < writer.boundary.batch {
            // Without this, damage to the last batch looks like a crash. Nothing else is lost.
            let _ = self.record_end(&writer);
        }
    }
}

/// If a segment could not be begun, the log is poisoned unless nothing was changed.
fn begin_error(writer: &mut Writer, failure: BeginError) -> Error {
    if failure.is_log_usable { failure.error.into() } else { poison(writer, failure.error) }
}

/// Makes all further changes fail. Never returns "disk full", which would mean that the log is
/// still usable.
fn poison(writer: &mut Writer, error: DiskError) -> Error {
    writer.poisoned = true;
    if error.is_full() { Error::Poisoned } else { error.into() }
}

/// The result of [`Wal::verify`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifyReport {
    /// The number of segments.
    pub segments: usize,
    /// The number of batches, truncations included.
    pub batches: u64,
    /// The number of entries, truncated ones included.
    pub entries: u64,
    /// The bytes that the batches take.
    pub bytes: u64,
}
