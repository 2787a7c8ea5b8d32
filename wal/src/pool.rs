//! The pool of segment files: preallocates and zero-fills new ones, and reuses the files of
//! segments whose entries are no longer needed.
//! A file that waits for reuse is a *spare*.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use revd_disk::{Access, BLOCK, Buffer, Error as DiskError, File, Open, Operation};

use crate::append::HUGE_PAGE_BYTES;
use crate::directory::Directory;
use crate::format::{SEGMENT_HEADER_BYTES, SegmentHeader, capacity_for, entry_space};
use crate::options::Options;
use crate::planted::{Bug, Planted};
use crate::scanner::BatchBoundary;
use crate::segment::{Segment, segment_name, spare_name};

/// The bytes that one maintenance step zero-fills. An append that reaches the end of the
/// zero-filled range waits for at most one such step.
const ZERO_FILL_STEP_BYTES: u64 = 1 << 20;

/// Zeros save each batch one update of the file's metadata, but double the bytes that are written.
/// For longer batches than this, they cost more than they save.
const ZERO_FILL_BATCH_BYTES_MAX: u64 = 128 << 10;

/// Starting a segment takes a few syncs, which this many batches make negligible.
const BATCHES_PER_SEGMENT: u64 = 256;

/// Prepares the files of new segments, and recycles or removes those of released ones.
///
/// Recycling renames a file twice: a segment becomes a spare, and later the spare becomes a segment
/// with a higher number. Each step is durable before the next one, so the numbers of the segments
/// never have a gap.
#[derive(Debug)]
pub(crate) struct Pool {
    directory: Arc<Directory>,
    options: Options,
    /// The length of the next segments. It grows up to that in the options.
    segment_bytes: u64,
    /// In the order of use. Recycled files are in front, because they need no zero-filling.
    spares: VecDeque<Spare>,
    /// Segments that have left the log, but whose files still have their names. The oldest is in
    /// front.
    retired: VecDeque<Arc<Segment>>,
    /// A number above that of every spare file.
    next_spare: u64,
    /// The files of the segments with lower numbers are removed, not recycled.
    pub(crate) recycles_from: u64,
    zeros: Buffer,
    /// The bytes that were zero-filled since the log was opened.
    pub(crate) zeroed_bytes: u64,
    pub(crate) planted: Planted,
}

/// A file that can become a segment.
#[derive(Debug)]
pub(crate) struct Spare {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
    pub(crate) capacity: u64,
    /// Blocks below this offset have been written, so overwriting them changes no metadata.
    pub(crate) filled: u64,
    /// True if the file may hold bytes of an earlier use.
    pub(crate) recycled: bool,
}

/// What precedes a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Predecessor {
    /// Nothing that belongs to the log, which is new or was reset.
    None,
    /// A segment with entries and no truncation.
    Entries,
    /// A segment with a truncation.
    Truncations,
}

/// The error when a segment cannot be started.
#[derive(Debug)]
pub(crate) struct BeginError {
    pub(crate) error: DiskError,
    /// True if the disk is full or a file could not be opened, and the log is as it was before.
    pub(crate) is_log_usable: bool,
}

/// A segment whose name may or may not survive a crash. No batch may be written until it is open.
#[derive(Debug)]
pub(crate) struct Renamed {
    path: PathBuf,
    header: SegmentHeader,
    filled: u64,
}

impl Pool {
    pub(crate) fn new(
        directory: Arc<Directory>,
        options: Options,
        segment_bytes: u64,
        spares: VecDeque<Spare>,
        next_spare: u64,
    ) -> Pool {
        let (retired, zeros, planted) = (VecDeque::new(), Buffer::new(), Planted::default());
        Pool {
            directory,
            options,
            segment_bytes,
            spares,
            retired,
            next_spare,
            recycles_from: 0,
            zeros,
            zeroed_bytes: 0,
            planted,
        }
    }

    pub(crate) fn spares(&self) -> usize {
        self.spares.len()
    }

    /// Adapts the next segments to a log whose segments take `log_bytes`, and that has just got a
    /// batch of `batch_bytes`.
    pub(crate) fn grow(&mut self, log_bytes: u64, batch_bytes: u64) {
        let grown = self.options.grown_bytes(log_bytes.max(BATCHES_PER_SEGMENT * batch_bytes));
        if grown > self.segment_bytes {
            self.segment_bytes = grown;
            std::mem::take(&mut self.spares).iter().for_each(|spare| self.discard(spare));
        }
    }

    /// The bytes that batches of entries can take in all spares.
    pub(crate) fn available_bytes(&self) -> u64 {
        self.spares.iter().map(|spare| entry_space(spare.capacity, SEGMENT_HEADER_BYTES)).sum()
    }

    /// Creates an empty, durable segment that fits a batch of `bytes`.
    ///
    /// The header is durable before the file is renamed to a segment, and the name is durable
    /// before anything is appended. So after a crash this segment is either absent or empty.
    pub(crate) fn create_segment(
        &mut self,
        sequence: u64,
        boundary: BatchBoundary,
        predecessor: Predecessor,
        bytes: u64,
    ) -> Result<Arc<Segment>, BeginError> {
        let renamed = self.rename_spare(sequence, boundary, predecessor, bytes)?;
        self.open_renamed(&renamed).map_err(|error| BeginError { error, is_log_usable: false })
    }

    /// The first half of [`Pool::create_segment`].
    pub(crate) fn rename_spare(
        &mut self,
        sequence: u64,
        boundary: BatchBoundary,
        predecessor: Predecessor,
        bytes: u64,
    ) -> Result<Renamed, BeginError> {
        // A reset uses a spare if there is one, because that also works on a full disk.
        let capacity = if predecessor == Predecessor::None && self.spares.is_empty() {
            self.options.origin_bytes()
        } else {
            self.segment_bytes.max(capacity_for(bytes))
        };
        let (header, spare) = self
            .write_header(sequence, boundary, predecessor, capacity)
            .map_err(|error| BeginError { is_log_usable: leaves_log_usable(&error), error })?;
        let path = self.directory.dir.join(segment_name(sequence));
        if let Err(error) = self.directory.disk.rename(&spare.path, &path) {
            let is_log_usable = error.is_full();
            self.put_back(spare);
            return Err(BeginError { is_log_usable, error });
        }
        // Closing the file first keeps the number of open files within the process's limit.
        Ok(Renamed { path, header, filled: spare.filled })
    }

    /// The second half. It can be repeated after a lack of descriptors.
    pub(crate) fn open_renamed(&self, renamed: &Renamed) -> Result<Arc<Segment>, DiskError> {
        let Renamed { path, header, filled } = renamed;
        self.directory.disk.sync_dir(&self.directory.dir)?;
        // The new handle names the new path in error messages.
        let file = self.directory.disk.open(path, Open::existing(Access::Direct))?;
        Ok(Arc::new(Segment::new(path.clone(), file, *header, *filled)))
    }

    /// Writes the header of a new segment into a spare file.
    fn write_header(
        &mut self,
        sequence: u64,
        boundary: BatchBoundary,
        predecessor: Predecessor,
        capacity: u64,
    ) -> Result<(SegmentHeader, Spare), DiskError> {
        let position = self.spares.iter().position(|spare| spare.capacity == capacity);
        let spare = match position {
            Some(position) => {
                self.spares.remove(position).expect("the index from position() is in bounds")
            }
            None => self.create(capacity)?,
        };
        // An unreadable spare that stayed would fail again after each restart.
        let salt = self.new_salt(sequence, &spare).inspect_err(|_| self.discard(&spare))?;
        let header = SegmentHeader {
            store_id: self.options.owner,
            sequence,
            salt,
            first_index: boundary.next,
            first_batch: boundary.batch,
            capacity,
            first_chain: boundary.chain,
            origin: predecessor == Predecessor::None,
            recycled: spare.recycled,
            entries_before: predecessor == Predecessor::Entries,
            written: spare.filled,
        };
        // In a recycled file, a block of zeros after the header shows that there is no batch yet.
        let mut block = Buffer::zeroed(if spare.recycled { 2 * BLOCK } else { BLOCK });
        header.encode(&mut block);
        let is_new_file = position.is_none();
        let written = if spare.file.is_direct() && !is_new_file {
            spare.file.write_at(&block, 0)
        } else {
            // This sync also makes the length of a new file durable.
            spare.file.write_unsynced_at(&block, 0).and_then(|()| spare.file.sync_data())
        };
        if let Err(error) = written {
            if leaves_file_usable(&error) && !is_new_file {
                self.put_back(spare);
            } else {
                self.discard(&spare);
            }
            return Err(error);
        }
        Ok((header, spare))
    }

    /// Removes a spare file that is unusable. If the removal fails, the next open handles the file.
    fn discard(&self, spare: &Spare) {
        let _ = self.directory.disk.remove(&spare.path);
    }

    fn put_back(&mut self, spare: Spare) {
        if spare.capacity == self.segment_bytes {
            self.spares.push_front(spare);
        } else {
            // Only files of the usual length are reused. If this one stays, the next open removes
            // it.
            let _ = self.directory.disk.remove(&spare.path);
        }
    }

    /// Computes a salt that no batch in the file has. It depends on the file's first block, so it
    /// is new even if the caller's seed is always the same.
    fn new_salt(&self, sequence: u64, spare: &Spare) -> Result<u64, DiskError> {
        let mut old = [0; BLOCK];
        if spare.recycled {
            spare.file.read_at(&mut old, 0)?;
        }
        let old = u64::from(crc32fast::hash(&old));
        Ok(mix(mix(mix(self.options.salt_seed) ^ sequence) ^ old))
    }

    /// Creates a spare file, and reserves its disk space. The caller must sync it.
    fn create(&mut self, capacity: u64) -> Result<Spare, DiskError> {
        let path = self.directory.dir.join(spare_name(self.next_spare));
        self.next_spare += 1;
        let file = self.directory.disk.open(&path, Open::new_file(Access::Direct))?;
        if let Err(error) = file.allocate(0, capacity) {
            // Frees the space that was reserved. An error of the removal would hide the first
            // error.
            let _ = self.directory.disk.remove(&path);
            return Err(error);
        }
        Ok(Spare { path, file, capacity, filled: 0, recycled: false })
    }

    /// Queues segments that have left the log. Their files are reclaimed in this order.
    pub(crate) fn retire(&mut self, segments: impl IntoIterator<Item = Arc<Segment>>) {
        self.retired.extend(segments);
    }

    /// Recycles or removes the file of the oldest retired segment. Returns false if there is none,
    /// or if a reader still holds it: a reader may open the file at any time, so the file has to
    /// keep its name.
    pub(crate) fn reclaim_one(&mut self) -> Result<bool, DiskError> {
        let Some(mut segment) = self.retired.pop_front() else {
            return Ok(false);
        };
        let keeps_file = segment.sequence() >= self.recycles_from
            && self.spares.len() < self.options.spares_max
            && segment.capacity() == self.segment_bytes;
        let reclaimed = match Arc::get_mut(&mut segment) {
            Some(unshared) if keeps_file => self.recycle(unshared).map(|()| true),
            Some(unshared) => self.remove(unshared).map(|()| true),
            None if self.planted.is(Bug::ReuseWhileRead) => self.recycle(&segment).map(|()| true),
            None => Ok(false),
        };
        if !matches!(reclaimed, Ok(true)) {
            self.retired.push_front(segment);
        }
        reclaimed
    }

    /// Turns a segment that has no readers into a spare.
    fn recycle(&mut self, segment: &Segment) -> Result<(), DiskError> {
        let path = self.directory.dir.join(spare_name(self.next_spare));
        match self.directory.disk.rename(segment.path(), &path) {
            // An earlier attempt has renamed the file. The next open finds it as a spare.
            Err(error) if error.is_not_found() => {
                return self.directory.disk.sync_dir(&self.directory.dir);
            }
            renamed => renamed?,
        }
        self.next_spare += 1;
        // Nothing may be written to the file while a crash could give it its old name again.
        self.directory.disk.sync_dir(&self.directory.dir)?;
        let file = self.directory.disk.open(&path, Open::existing(Access::Direct))?;
        let (capacity, filled) = (segment.capacity(), segment.filled());
        self.spares.push_front(Spare { path, file, capacity, filled, recycled: true });
        Ok(())
    }

    /// Removes the file of a segment that has no readers.
    fn remove(&self, segment: &Segment) -> Result<(), DiskError> {
        match self.directory.disk.remove(segment.path()) {
            // An earlier attempt has removed the file.
            Err(error) if !error.is_not_found() => Err(error),
            _ => self.directory.disk.sync_dir(&self.directory.dir),
        }
    }

    /// Does one step of preparation: writes zeros past the end of the log, or prepares the next
    /// segment when the current one is nearly full. Returns false if nothing was due.
    ///
    /// The zeros only make appends faster. Correctness does not depend on them.
    pub(crate) fn maintenance_step(
        &mut self,
        active: &Segment,
        mean_batch_bytes: u64,
    ) -> Result<bool, DiskError> {
        // Spares come first, so that a full disk is detected even if zero-filling never catches up.
        let is_new_log = active.is_origin() && active.end() < self.options.origin_bytes() / 8;
        if !is_new_log && self.spares.len() < self.options.spares_min.min(self.options.spares_max) {
            return self.add_spare().map(|()| true);
        }
        let fill_end = active.end().saturating_add(self.options.fill_ahead_bytes);
        let wants_zeros = mean_batch_bytes <= ZERO_FILL_BATCH_BYTES_MAX;
        if wants_zeros && active.filled() < fill_end.min(active.capacity()) {
            let from = active.filled();
            let filled = self.zero_fill(&active.newest_file(), from, active.capacity())?;
            assert!(
                active.filled() == from || !self.planted.is_asserting(),
                "an append wrote at offset {from} while a background step was zero-filling it"
            );
            active.set_filled(filled);
            return Ok(true);
        }
        let spare_fill_bytes = fill_end.saturating_sub(active.capacity()).min(self.segment_bytes);
        // A small log needs no second file yet.
        let is_early =
            self.segment_bytes < self.options.segment_bytes && active.end() < active.capacity() / 2;
        if spare_fill_bytes == 0 || is_early {
            return Ok(false);
        }
        let Some(spare) = self.spares.front() else {
            return self.add_spare().map(|()| true);
        };
        if !wants_zeros || spare_fill_bytes <= spare.filled {
            return Ok(false);
        }
        let (file, from, capacity) = (Arc::clone(&spare.file), spare.filled, spare.capacity);
        match self.zero_fill(&file, from, capacity) {
            Ok(filled) => {
                self.spares[0].filled = filled;
                Ok(true)
            }
            Err(error) => {
                if !leaves_file_usable(&error)
                    && let Some(spare) = self.spares.pop_front()
                {
                    self.discard(&spare);
                }
                Err(error)
            }
        }
    }

    /// Removes the spares beyond `spares_min`. If a crash undoes that, the next open finds them.
    pub(crate) fn trim(&mut self) -> Result<(), DiskError> {
        // One spare stays, because maintenance would create it again.
        while self.spares.len() > self.options.spares_min.max(1)
            && let Some(spare) = self.spares.pop_back()
        {
            self.directory.disk.remove(&spare.path)?;
        }
        Ok(())
    }

    /// Replaces the spares that may hold old entries by new files. It takes one at a time, so that
    /// a full disk loses no more of them.
    pub(crate) fn replace_recycled(&mut self) -> Result<(), DiskError> {
        self.trim()?;
        while let Some(position) = self.spares.iter().position(|spare| spare.recycled) {
            self.directory.disk.remove(&self.spares[position].path)?;
            self.spares.remove(position);
            self.add_spare()?;
        }
        Ok(())
    }

    /// Whether a released segment below `recycles_from` still has its file.
    pub(crate) fn has_purged_file(&self) -> bool {
        self.retired.front().is_some_and(|segment| segment.sequence() < self.recycles_from)
    }

    fn add_spare(&mut self) -> Result<(), DiskError> {
        let spare = self.create(self.segment_bytes)?;
        spare.file.sync_data().inspect_err(|_| self.discard(&spare))?;
        self.spares.push_back(spare);
        Ok(())
    }

    fn zero_fill(
        &mut self,
        file: &Arc<dyn File>,
        from: u64,
        capacity: u64,
    ) -> Result<u64, DiskError> {
        let len = ZERO_FILL_STEP_BYTES.min(capacity - from) as usize;
        if self.zeros.len() < len {
            self.zeros = zeros(len);
        }
        file.write_unsynced_at(&self.zeros[..len], from)?;
        // The sync makes the file's metadata say that these blocks are written. Without it, the
        // first append to the blocks would have to wait for the file system's journal.
        file.sync_data()?;
        self.zeroed_bytes += len as u64;
        Ok(from + len as u64)
    }
}

/// True if an error that comes before the rename to a segment leaves the log as it was.
fn leaves_log_usable(error: &DiskError) -> bool {
    error.is_full() || error.operation() == Operation::Open
}

/// Whether a file can still be used after an error. A write that fails on a full disk has changed
/// no acknowledged data. A sync that fails on a full disk has lost data.
pub(crate) fn leaves_file_usable(error: &DiskError) -> bool {
    error.is_full() && error.operation() == Operation::Write
}

/// At least `len` zeros. For a whole step the buffer is a mapping of its own. It takes no memory,
/// because the kernel backs pages that are never written with its shared zero page.
fn zeros(len: usize) -> Buffer {
    Buffer::zeroed(if len as u64 == ZERO_FILL_STEP_BYTES { HUGE_PAGE_BYTES } else { len })
}

/// Spreads a number over all bits (the finalizer of SplitMix64).
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
