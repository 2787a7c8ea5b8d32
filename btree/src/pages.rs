//! Reads nodes and extents (large values in blocks of their own) from the file. A read from disk
//! verifies the checksum; a read from the page cache uses the memory mapping.
//!
//! # The pin rule
//!
//! The *pin rule* states that no block is changed while a reader can still reach it. This section
//! proves it, because a slice of the mapping is sound only while its blocks are not rewritten,
//! deallocated (hole punching) or truncated.
//!
//! A reader holds an [`Epoch`]: a reference-counted handle for the period between two checkpoints.
//! [`Pages::slice`] binds each slice to the borrow of an epoch. The following facts ensure that the
//! blocks are unchanged until that borrow ends:
//!
//! 1. Only blocks that the `Allocator` had as free are written or punched. The file is never
//!    truncated. [`Pages::repair`] writes only bytes that any slice of those blocks has already.
//! 2. An epoch starts when a checkpoint completes (`Tree::finish_checkpoint`). Every pointer that
//!    is read under it leads to blocks of that checkpoint, because newer nodes are read from
//!    memory. A reader's snapshot (`State`) and a job that removes records (`Sweep`) each hold the
//!    epoch that was current when they were created. The writer's own reads borrow the writer.
//! 3. When the next checkpoint completes, the `Allocator` keeps the old one's epoch and allocation
//!    map. It frees no block that any map which it keeps marks as used.
//! 4. It drops a map only when `Arc::get_mut` shows that its epoch has no other holder.
//!    `Arc::get_mut` also guarantees that the last reader's drop happens before the blocks are
//!    reused. A reader cannot acquire an old epoch again: the writer no longer hands it out, and no
//!    holder is left to clone it from.
//!
//! 5. A reader in another process ([`ReadOnly`](crate::ReadOnly)) cannot hold an epoch of this
//!    process. Instead it *marks* a checkpoint, by taking an advisory file lock at the offset that
//!    equals the checkpoint's number. The file has two root slots, which point to the two latest
//!    checkpoints. The reader reads both slots, marks the older checkpoint n, and reads the slots
//!    again. It continues only if the newest checkpoint is then n or n + 1, and otherwise retries.
//!    While n is marked, the `Allocator` keeps the maps of n and n + 1.
//!
//!    In any case it keeps them until n + 2 is durable (so until after the root slot of n + 2 was
//!    written). If the reader set its mark before the writer checked for marks, the writer saw the
//!    mark. If the reader set its mark later, its second read found n + 2, and it retried. If the
//!    reader uses checkpoint n + 1, it marks n + 1 before it releases n.
//!
//!    A writer that opens the file at checkpoint n reads the maps of n, of n - 1, and of those
//!    whose [location](crate::marks) is marked. If another checkpoint before n is marked, or a
//!    reader has yet to select one, it reuses no block that the file then had until all those marks
//!    are gone. A reader that starts after the writer has checked for marks finds checkpoint n or a
//!    later one.
//!
//! 6. The file is locked against other writers while a `Tree` or one of its `Checkpoint`s exists.
//!    Readers in the same process may outlive both. The file then keeps a mark on their behalf, as
//!    if another process were reading the oldest possible checkpoint.
//!
//! So no reader can reach a block that was free when the file was opened and is assigned
//! afterwards. The rule does not cover applications that change the file without taking the lock.
//!
//! # What is checked
//!
//! The first read of a node or extent uses `read_at` instead of the mapping, so that an I/O error
//! is returned as an error. This read also compares the checksum of all its blocks with the
//! checksum in the parent. Later reads trust the mapping, until the blocks are reused or
//! [`CacheMap`] finds that the kernel may have evicted them. Decoders always check all bounds.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use revd_disk::{Buffer, File, Lock, Mapping};

use crate::cache::{CacheMap, Residency};
use crate::correction::correct;
use crate::file_map::{FileMap, RetainedMappings};
use crate::format::{BLOCK_BYTES, Pointer, Run};
use crate::planted::{Bug, planted};
use crate::{ColdReads, Corruption, Error, ReadFaults};

/// The number of bytes to read at once when checking a long extent.
const CHECK_BYTES: usize = 256 * 1024;

/// The most unreadable nodes and extents that are remembered.
const UNREADABLE_MAX: usize = 1024;

/// The time between two checkpoints of a tree; see the pin rule. It belongs to one file.
#[derive(Debug)]
pub(crate) struct Epoch(RetainedMappings);

impl Epoch {
    pub(crate) fn new() -> Arc<Epoch> {
        Arc::new(Epoch(RetainedMappings::default()))
    }

    pub(crate) fn scope(&self) -> ReadScope<'_> {
        ReadScope { epoch: self, may_wait: true }
    }
}

/// The epoch that keeps the blocks of a read unchanged, and whether it may wait for the disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadScope<'a> {
    epoch: &'a Epoch,
    pub(crate) may_wait: bool,
}

/// The file, its memory mapping, and the record of which blocks are verified.
#[derive(Debug)]
pub(crate) struct Pages {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
    /// The same file, opened to bypass the page cache for large writes. `None` if the file system
    /// does not support that.
    pub(crate) direct: Option<Arc<dyn File>>,
    /// The buffer in which checkpoints gather their writes.
    pub(crate) write_buffer: Mutex<Buffer>,
    mapping: FileMap,
    /// The length of the file in blocks.
    blocks: AtomicU32,
    cache: CacheMap,
    cold_requests: AtomicU64,
    cold_bytes: AtomicU64,
    is_writable: bool,
    repaired: AtomicU64,
    /// The first block and the checksum of what could not be read, oldest first.
    unreadable: Mutex<VecDeque<(u32, u32)>>,
    /// How many were ever added to `unreadable`.
    unreadable_count: AtomicU64,
    /// Set when a checkpoint or a sweep has failed in a way that leaves the tree unusable.
    poisoned: AtomicBool,
    /// False if the last attempt to punch a hole failed.
    can_punch_holes: AtomicBool,
    /// Keeps writers away from a file that is open read-only, where they would not see a mark.
    pub(crate) reader_lock: OnceLock<Lock>,
    /// The handle with which a reader [marks](crate::marks) the location of its checkpoint.
    pub(crate) location_mark: OnceLock<Arc<dyn File>>,
}

impl Pages {
    pub(crate) fn new(
        path: PathBuf,
        file: Arc<dyn File>,
        direct: Option<Arc<dyn File>>,
        map_bytes: u64,
    ) -> Result<Pages, Error> {
        let is_writable = direct.is_some();
        let direct = direct.filter(|direct| direct.is_direct());
        // One length for both, because another process may extend the file.
        let len = file.len()?;
        let blocks = (len.min(map_bytes) / BLOCK_BYTES as u64) as u32;
        let mapping = FileMap::new(&*file, &path, len, map_bytes)?;
        Ok(Pages {
            path,
            file,
            direct,
            write_buffer: Mutex::new(Buffer::new()),
            mapping,
            blocks: AtomicU32::new(blocks),
            cache: CacheMap::new(map_bytes / BLOCK_BYTES as u64),
            cold_requests: AtomicU64::new(0),
            cold_bytes: AtomicU64::new(0),
            is_writable,
            repaired: AtomicU64::new(0),
            unreadable: Mutex::default(),
            unreadable_count: AtomicU64::new(0),
            poisoned: AtomicBool::new(false),
            can_punch_holes: AtomicBool::new(true),
            reader_lock: OnceLock::new(),
            location_mark: OnceLock::new(),
        })
    }

    /// The length of the file in blocks, at most the length of the mapping.
    pub(crate) fn blocks(&self) -> u32 {
        self.blocks.load(Ordering::Relaxed)
    }

    /// Makes sure that the mapping covers a file of this many blocks.
    pub(crate) fn map_up_to(&self, blocks: u32) -> Result<(), revd_disk::Error> {
        self.mapping.extend_to(&*self.file, u64::from(blocks) * BLOCK_BYTES as u64)
    }

    /// Records that the file has grown. [`Pages::map_up_to`] must have succeeded for this length.
    pub(crate) fn grown_to(&self, blocks: u32) {
        self.blocks.store(blocks, Ordering::Relaxed);
    }

    /// Returns the bytes of a node or extent, and verifies them first if necessary.
    pub(crate) fn read<'a>(
        &'a self,
        pointer: Pointer,
        scope: ReadScope<'a>,
    ) -> Result<&'a [u8], Error> {
        self.check_bounds(pointer)?;
        let run = pointer.run();
        match self.cache.residency(run, self.mapping_of(run, scope)) {
            Residency::Verified => {}
            Residency::Unverified => self.check_or_repair(pointer)?,
            Residency::Disk if scope.may_wait => {
                // A read of pages that are already requested starts no readahead in the kernel.
                self.request(run, scope);
                self.check_or_repair(pointer)?;
            }
            Residency::Disk => return Err(Error::NotCached),
        }
        Ok(self.slice(run, scope))
    }

    /// Returns a function for one lookup, which yields the blocks of a node or extent if they are
    /// known to be verified. [`Pages::read`] handles all other cases.
    #[inline]
    pub(crate) fn verified<'a>(
        &'a self,
        scope: ReadScope<'a>,
    ) -> impl Fn(Pointer) -> Option<&'a [u8]> {
        let valid_since = self.cache.valid_since(self.mapping.covering(0, &scope.epoch.0));
        let end = u64::from(self.blocks());
        move |pointer| {
            let run = pointer.run();
            let is_within = u64::from(run.block) + u64::from(run.blocks) <= end;
            (is_within && self.cache.is_verified(run, valid_since)).then(|| self.slice(run, scope))
        }
    }

    /// Starts to load those nodes and extents that are not in the page cache.
    pub(crate) fn prefetch(&self, pointers: impl Iterator<Item = Pointer>, scope: ReadScope<'_>) {
        if !scope.may_wait {
            return;
        }
        let runs = pointers.filter(|pointer| self.check_bounds(*pointer).is_ok()).map(Pointer::run);
        let is_missing =
            |run: &Run| self.cache.residency(*run, self.mapping_of(*run, scope)) == Residency::Disk;
        let mut missing = runs.filter(is_missing).peekable();
        while let Some(mut run) = missing.next() {
            while let Some(next) = missing.next_if(|next| next.block == run.end()) {
                run.blocks += next.blocks;
            }
            self.request(run, scope);
            self.cache.expire(run, self.mapping_of(run, scope));
        }
    }

    fn request(&self, run: Run, scope: ReadScope<'_>) {
        self.cold_requests.fetch_add(1, Ordering::Relaxed);
        self.cold_bytes.fetch_add(run.bytes(), Ordering::Relaxed);
        self.mapping_of(run, scope).prefetch(run.offset(), run.bytes());
    }

    pub(crate) fn cold_reads(&self) -> ColdReads {
        ColdReads {
            requests: self.cold_requests.load(Ordering::Relaxed),
            bytes: self.cold_bytes.load(Ordering::Relaxed),
        }
    }

    /// Reads the blocks of a node or extent into memory, and checks them even if they were checked
    /// before.
    pub(crate) fn load(&self, pointer: Pointer) -> Result<Vec<u8>, Error> {
        let bytes = self.load_unchecked(pointer)?;
        self.compare(pointer, crate::format::checksum(&bytes)).map(|()| bytes)
    }

    /// As [`Pages::load`], but borrows blocks that an earlier read has left in the page cache.
    pub(crate) fn load_unless_cached<'a>(
        &'a self,
        pointer: Pointer,
        scope: ReadScope<'a>,
    ) -> Result<Cow<'a, [u8]>, Error> {
        let Some(bytes) = self.verified(scope)(pointer) else {
            return Ok(self.load(pointer)?.into());
        };
        self.compare(pointer, crate::format::checksum(bytes)).map(|()| bytes.into())
    }

    /// As [`Pages::load`], but corrects one wrong byte in the copy of a node.
    pub(crate) fn load_corrected(&self, pointer: Pointer) -> Result<Vec<u8>, Error> {
        let mut bytes = self.load_unchecked(pointer)?;
        let may_be_node = bytes.len() <= CHECK_BYTES;
        match self.compare(pointer, crate::format::checksum(&bytes)) {
            Err(error) if !(may_be_node && correct(&mut bytes, pointer.crc)) => Err(error),
            _ => Ok(bytes),
        }
    }

    fn load_unchecked(&self, pointer: Pointer) -> Result<Vec<u8>, Error> {
        self.check_bounds(pointer)?;
        let mut bytes = vec![0; pointer.run().bytes() as usize];
        self.file.read_exact_at(&mut bytes, pointer.run().offset())?;
        Ok(bytes)
    }

    /// Rewrites a node or extent whose read has failed with `error`, if the page cache has it or if
    /// it can be corrected. A write that is lost in a crash is repeated after the next read.
    pub(crate) fn repair(&self, pointer: Pointer, error: Error) -> Result<Vec<u8>, Error> {
        if !error.is_unreadable() {
            return Err(error);
        }
        if self.is_writable
            && matches!(error, Error::Corrupt(_))
            && let Ok(bytes) = self.load_corrected(pointer)
            && self.file.write_at(&bytes, pointer.run().offset()).is_ok()
        {
            self.repaired.fetch_add(1, Ordering::Relaxed);
            return Ok(bytes);
        }
        let mut unreadable = self.unreadable.lock();
        if !unreadable.contains(&(pointer.block, pointer.crc)) {
            if unreadable.len() == UNREADABLE_MAX {
                unreadable.pop_front();
            }
            unreadable.push_back((pointer.block, pointer.crc));
            self.unreadable_count.fetch_add(1, Ordering::Relaxed);
        }
        Err(error)
    }

    pub(crate) fn check_or_repair(&self, pointer: Pointer) -> Result<(), Error> {
        self.check(pointer)
            .or_else(|error| self.repair(pointer, error).and_then(|_| self.check(pointer)))
    }

    /// Repeats a read that has failed. The page cache may be damaged although the disk is not.
    pub(crate) fn check_if_unreadable(&self, pointer: Pointer) -> Result<(), Error> {
        let place = (pointer.block, pointer.crc);
        if self.unreadable.lock().contains(&place) {
            self.check(pointer)?;
            self.unreadable.lock().retain(|it| *it != place);
        }
        Ok(())
    }

    pub(crate) fn read_faults(&self) -> ReadFaults {
        let repaired = self.repaired.load(Ordering::Relaxed);
        ReadFaults { repaired, unreadable: self.unreadable_count.load(Ordering::Relaxed) }
    }

    /// What a torn checkpoint lacks is no damage.
    pub(crate) fn forget_unreadable(&self) {
        self.unreadable.lock().clear();
        self.unreadable_count.store(0, Ordering::Relaxed);
    }

    /// Compares a node or extent on disk with its checksum.
    pub(crate) fn check(&self, pointer: Pointer) -> Result<(), Error> {
        self.check_bounds(pointer)?;
        let run = pointer.run();
        let mut bytes = vec![0; CHECK_BYTES.min(run.bytes() as usize)];
        let mut hasher = crc32fast::Hasher::new();
        let mut done = 0;
        while done < run.bytes() {
            let len = bytes.len().min((run.bytes() - done) as usize);
            self.file.read_exact_at(&mut bytes[..len], run.offset() + done)?;
            hasher.update(&bytes[..len]);
            done += len as u64;
        }
        self.compare(pointer, hasher.finalize())?;
        self.cache.set_verified(run);
        Ok(())
    }

    /// The file for reads that must reach the device: with direct I/O, if that is available.
    pub(crate) fn uncached_file(&self) -> &dyn File {
        self.direct.as_deref().unwrap_or(&*self.file)
    }

    /// A corruption error for the node or extent that a pointer refers to.
    pub(crate) fn corrupt(
        &self,
        block: u32,
        what: &'static str,
        expected: u64,
        found: u64,
    ) -> Error {
        let offset = u64::from(block) * BLOCK_BYTES as u64;
        let file = self.path.clone();
        Error::Corrupt(Corruption { file, offset, what, expected, found })
    }

    /// Makes the next read of these blocks verify them, because their contents change.
    pub(crate) fn invalidate(&self, run: Run) {
        if !planted(Bug::TrustWhatWasThere) {
            self.cache.invalidate(run);
        }
    }

    pub(crate) fn invalidate_all(&self) {
        self.cache.invalidate_all();
    }

    pub(crate) fn poison(&self) {
        self.poisoned.store(true, Ordering::Release);
    }

    pub(crate) fn is_poisoned(&self) -> bool {
        self.poisoned.load(Ordering::Acquire)
    }

    /// Whether the file system can punch holes, as far as is known.
    pub(crate) fn can_punch_holes(&self) -> bool {
        self.can_punch_holes.load(Ordering::Relaxed)
    }

    /// Returns the disk space of free blocks to the file system. A failure loses no data, and some
    /// file systems cannot do this.
    pub(crate) fn punch(&self, run: Run) -> bool {
        // Otherwise the hole would look like an eviction.
        self.invalidate(run);
        let is_punched = self.file.punch_hole(run.offset(), run.bytes()).is_ok();
        self.can_punch_holes.store(is_punched, Ordering::Relaxed);
        is_punched
    }

    #[inline]
    fn mapping_of<'a>(&'a self, run: Run, scope: ReadScope<'a>) -> &'a Mapping {
        self.mapping.covering(run.offset() + run.bytes(), &scope.epoch.0)
    }

    pub(crate) fn check_bounds(&self, pointer: Pointer) -> Result<(), Error> {
        let end = u64::from(pointer.block) + u64::from(pointer.blocks);
        let limit = u64::from(self.blocks());
        if end > limit {
            let what = "a block pointer points past the end of the file";
            return Err(self.corrupt(pointer.block, what, limit, end));
        }
        Ok(())
    }

    pub(crate) fn compare(&self, pointer: Pointer, found: u32) -> Result<(), Error> {
        if found != pointer.crc {
            self.cache.invalidate(pointer.run());
            let (expected, found) = (u64::from(pointer.crc), u64::from(found));
            return Err(self.corrupt(
                pointer.block,
                "checksum mismatch in a page",
                expected,
                found,
            ));
        }
        Ok(())
    }

    /// The bytes of checked blocks. Checked blocks are within the file.
    #[expect(unsafe_code, reason = "reads borrow from the mapping instead of copying")]
    fn slice<'a>(&'a self, run: Run, scope: ReadScope<'a>) -> &'a [u8] {
        let mapping = self.mapping_of(run, scope);
        // SAFETY: the blocks are within the file, since they have been read from it, and the file
        // is never truncated. They are not written or punched out while the epoch is borrowed: see
        // the pin rule above.
        unsafe { mapping.slice(run.offset(), run.bytes() as usize) }
    }
}
