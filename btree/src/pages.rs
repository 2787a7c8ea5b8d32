//! Reads nodes and extents from the file. The first read checks them; later reads use the mapping.
//!
//! # The pin rule
//!
//! A slice of the mapping is sound only while its blocks are not rewritten, punched out or cut off.
//! [`Pages::slice`] binds each slice to the borrow of an [`Epoch`]. The following facts ensure that
//! the blocks are left alone until that borrow ends:
//!
//! 1. Only [`Checkpoint::write`](crate::Checkpoint::write) writes or punches out blocks. It writes
//!    only blocks that `Space` assigned to it from the free ones, and punches out only blocks that
//!    `Space` removed from the free ones. The file is never cut.
//! 2. Every pointer comes from a tree that was reachable from the writer's roots while its epoch
//!    was the current one. A `State` or a `Sweep` holds the epoch that was current when it was
//!    made. The writer's own reads borrow the writer, whose roots are current by definition.
//! 3. When a checkpoint is handed back (`Tree::checkpointed`), the blocks that it no longer uses
//!    form a batch. The batch keeps the current epoch, and a new epoch begins. No tree that is
//!    published later has these blocks. So every reader that can reach a block of the batch holds
//!    the batch's epoch or an older one.
//! 4. `Space` frees the blocks of a batch only after all older batches, and only when
//!    `Arc::get_mut` shows that nobody else holds the batch's epoch. `Arc::get_mut` also orders the
//!    drop by the last reader before everything that follows. An old epoch cannot be acquired
//!    again: epochs are handed out by the writer, which has given this one up, or are cloned from a
//!    held one.
//!
//! 5. Another process that only reads ([`ReadOnly`](crate::ReadOnly)) cannot hold an epoch of this
//!    one. The reader reads the numbers of the roots, puts a mark on the file for the older one, n,
//!    and reads the numbers again. It continues only if the newest root is then n or n + 1. Before
//!    `Space` frees a batch, it looks for marks below the batch's checkpoint.
//!
//!    Blocks that root n uses and a later root does not are in a batch of checkpoint n + 1 or
//!    later. That batch is freed only after n + 2 is durable, so after the root slot of n + 2 was
//!    written, and not while n is marked. If the reader set its mark before the writer looked, the
//!    writer saw it. If the reader set its mark later, the slot of n + 2 had been written before,
//!    so the second reading found n + 2 and the reader started again. If the reader uses root
//!    n + 1, its mark moves there without a gap.
//!
//!    A writer that opens the file at root n has no batches yet. Blocks that only root n - 1 uses
//!    form a batch of checkpoint n, which is freed after n + 1 is durable. If a root below n is
//!    marked, all free blocks are kept back until that mark is gone. If a reader marks a root below
//!    n - 1 after the writer has looked, its second reading finds root n, and it starts again.
//!
//! 6. A file is locked while a tree that was opened for writing exists, or a checkpoint of such a
//!    tree. Readers may outlive both. Then the file has a mark for them, as if another process were
//!    reading the oldest root of all.
//!
//! So no tree in memory can reach a block that was free at open and is then assigned. Programs that
//! change the file without taking the lock are outside of this rule.
//!
//! # What is checked
//!
//! The first read of a node or extent uses `read_at`, so that an I/O error is returned as an error.
//! This read also compares the checksum of all blocks with the one in the parent. The first block
//! is then marked in a bitmap, and later reads trust the mapping. The bit is cleared when the
//! blocks are assigned again. Decoders always check all bounds.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use revd_disk::{Buffer, File};

use crate::file_map::{FileMap, Retained};
use crate::format::{BLOCK_BYTES, Pointer, Run};
use crate::planted::{Bug, planted};
use crate::{Corruption, Error};

/// The number of bytes to read at once when checking a long extent.
const CHECK_BYTES: usize = 256 * 1024;

/// The time between two checkpoints of a tree; see the pin rule. It belongs to one file.
#[derive(Debug)]
pub(crate) struct Epoch(Retained);

impl Epoch {
    pub(crate) fn new() -> Arc<Epoch> {
        Arc::new(Epoch(Retained::default()))
    }
}

/// The file, its mapping, and a record of which blocks were checked.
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
    /// One bit for each block: the node or extent that begins there was checked.
    checked: Vec<AtomicU64>,
    /// Set when a checkpoint could not be written.
    poisoned: AtomicBool,
    /// False if the file system refused to punch the last hole.
    can_shrink: AtomicBool,
}

impl Pages {
    pub(crate) fn new(
        path: PathBuf,
        file: Arc<dyn File>,
        direct: Option<Arc<dyn File>>,
        map_bytes: u64,
    ) -> Result<Pages, Error> {
        let direct = direct.filter(|direct| direct.is_direct());
        // In this order, the mapping covers these blocks even if another process extends the file.
        let blocks = (file.len()?.min(map_bytes) / BLOCK_BYTES as u64) as u32;
        let mapping = FileMap::new(&*file, map_bytes)?;
        let words = (map_bytes / BLOCK_BYTES as u64).div_ceil(64) as usize;
        let mut checked = Vec::new();
        checked.resize_with(words, AtomicU64::default);
        Ok(Pages {
            path,
            file,
            direct,
            write_buffer: Mutex::new(Buffer::new()),
            mapping,
            blocks: AtomicU32::new(blocks),
            checked,
            poisoned: AtomicBool::new(false),
            can_shrink: AtomicBool::new(true),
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

    /// The checked blocks of a node or extent.
    pub(crate) fn read<'a>(
        &'a self,
        pointer: Pointer,
        epoch: &'a Epoch,
    ) -> Result<&'a [u8], Error> {
        self.check_bounds(pointer)?;
        if !self.is_checked(pointer.block) {
            self.check(pointer)?;
            self.mark_checked(pointer.block);
        }
        Ok(self.slice(pointer.run(), epoch))
    }

    /// The blocks of a node or extent if they were read before. `None` otherwise, and for a pointer
    /// that leads behind the end of the file: [`Pages::read`] does the rest.
    #[inline]
    pub(crate) fn at_hand<'a>(&'a self, pointer: Pointer, epoch: &'a Epoch) -> Option<&'a [u8]> {
        let run = pointer.run();
        let is_within = u64::from(run.block) + u64::from(run.blocks) <= u64::from(self.blocks());
        (is_within && self.is_checked(run.block)).then(|| self.slice(run, epoch))
    }

    /// Reads the blocks of a node or extent into memory, and checks them even if they were checked
    /// before.
    pub(crate) fn load(&self, pointer: Pointer) -> Result<Vec<u8>, Error> {
        self.check_bounds(pointer)?;
        let mut bytes = vec![0; pointer.run().bytes() as usize];
        self.file.read_exact_at(&mut bytes, pointer.run().offset())?;
        self.compare(pointer, crate::format::checksum(&bytes))?;
        Ok(bytes)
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
        self.compare(pointer, hasher.finalize())
    }

    /// The file, bypassing the page cache if possible.
    pub(crate) fn medium(&self) -> &dyn File {
        self.direct.as_deref().unwrap_or(&*self.file)
    }

    /// An error about the node or extent behind a pointer.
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

    pub(crate) fn mark_checked(&self, block: u32) {
        let bit = 1 << (block % 64);
        self.checked[block as usize / 64].fetch_or(bit, Ordering::Relaxed);
    }

    /// Clears the checked bits of blocks that are assigned again.
    pub(crate) fn forget(&self, run: Run) {
        if planted(Bug::TrustWhatWasThere) {
            return;
        }
        for block in run.block..run.end() {
            self.checked[block as usize / 64].fetch_and(!(1 << (block % 64)), Ordering::Relaxed);
        }
    }

    pub(crate) fn poison(&self) {
        self.poisoned.store(true, Ordering::Release);
    }

    pub(crate) fn is_poisoned(&self) -> bool {
        self.poisoned.load(Ordering::Acquire)
    }

    /// Whether the file system can punch holes, as far as is known.
    pub(crate) fn can_shrink(&self) -> bool {
        self.can_shrink.load(Ordering::Relaxed)
    }

    pub(crate) fn set_can_shrink(&self, can_shrink: bool) {
        self.can_shrink.store(can_shrink, Ordering::Relaxed);
    }

    fn is_checked(&self, block: u32) -> bool {
        self.checked
            .get(block as usize / 64)
            .is_some_and(|word| word.load(Ordering::Relaxed) & (1 << (block % 64)) != 0)
    }

    pub(crate) fn check_bounds(&self, pointer: Pointer) -> Result<(), Error> {
        let end = u64::from(pointer.block) + u64::from(pointer.blocks);
        let limit = u64::from(self.blocks());
        if end > limit {
            let what = "a pointer leads behind the end of the file";
            return Err(self.corrupt(pointer.block, what, limit, end));
        }
        Ok(())
    }

    pub(crate) fn compare(&self, pointer: Pointer, found: u32) -> Result<(), Error> {
        if found != pointer.crc {
            let (expected, found) = (u64::from(pointer.crc), u64::from(found));
            return Err(self.corrupt(pointer.block, "checksum of a page", expected, found));
        }
        Ok(())
    }

    /// The bytes of checked blocks. Checked blocks lie within the file.
    #[expect(unsafe_code, reason = "reads borrow from the mapping instead of copying")]
    fn slice<'a>(&'a self, run: Run, reachable_in: &'a Epoch) -> &'a [u8] {
        let mapping = self.mapping.covering(run.offset() + run.bytes(), &reachable_in.0);
        // SAFETY: the blocks lie within the file, since they have been read from it, and the file
        // is never cut. Nobody writes to them or punches them out while the epoch is borrowed: the
        // pin rule, above.
        unsafe { mapping.slice(run.offset(), run.bytes() as usize) }
    }
}
