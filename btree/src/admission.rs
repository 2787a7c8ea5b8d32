//! Admission control: checks that there is enough disk space before a change.
//!
//! The B+tree file holds back a *reserve* of disk space, which ordinary appends may not use. A
//! caller that needs several appends to succeed together first calls [`Tree::admit`] with their
//! total size, and then uses [`Tree::append_from_reserve`]. Once `admit` has succeeded, those
//! appends do not run out of space.
//!
//! The caller also tells `admit` how much of the reserve must stay free. So a request can be
//! checked twice: strictly when it arrives (the whole reserve must stay free), and leniently when
//! it is applied later (it may use part of the reserve, because other writes may have taken space
//! in between).

use crate::checkpoint::PendingCheckpoint;
use crate::format::{BLOCK_BYTES, FIRST_FREE_BLOCK, INLINE_ROW_BYTES, ROW_BYTES_MAX};
use crate::link::Link;
use crate::tree::{OVERHEAD_BLOCKS, check_size, extent_blocks};
use crate::{Error, Key, Table, Tree};

/// The maximum number of bytes that a record takes in its leaf besides head and value.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// By how many blocks the estimate for a single append may exceed its part of the total.
const MARGIN_BLOCKS: u64 = 4;

/// The size of planned changes, from which [`Tree::admit`] estimates the disk space they need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceEstimate {
    /// The number of records.
    pub records: u64,
    /// The bytes of their heads and values.
    pub bytes: u64,
    /// The number of large values: those above 4 KiB. Each needs consecutive blocks.
    pub long: u64,
}

impl SpaceEstimate {
    /// Adds the size of another change.
    pub fn add(&mut self, other: SpaceEstimate) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.long += other.long;
    }

    /// Subtracts the size of a change that was added before.
    pub fn subtract(&mut self, other: SpaceEstimate) {
        self.records = self.records.saturating_sub(other.records);
        self.bytes = self.bytes.saturating_sub(other.bytes);
        self.long = self.long.saturating_sub(other.long);
    }

    /// A conservative estimate in blocks. Like `Tree::dirty_blocks` it adds 1/16 for headers, and
    /// it allows for rounding each large value up to whole blocks.
    fn blocks(&self) -> u64 {
        let bytes = self.bytes + self.records * RECORD_OVERHEAD_BYTES;
        (bytes + bytes / 16) / BLOCK_BYTES as u64 + 2 * self.long + MARGIN_BLOCKS
    }
}

/// How much of the *reserve* must stay free. The reserve is disk space that the file holds back, so
/// that deletions and sweeps still work on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserve {
    /// The whole reserve.
    Whole,
    /// Half of the reserve, but all that [`Tree::reserve_for`] has added to it.
    Half,
    /// Nothing, for changes that will free space.
    None,
}

impl Tree {
    /// Checks that a change of this size fits, and that the given part of the reserve stays free.
    /// The change must use [`Tree::append_from_reserve`], before the next checkpoint begins. This
    /// check itself changes nothing.
    ///
    /// # Errors
    ///
    /// [`Error::Full`]; [`Error::Poisoned`]; [`Error::Disk`].
    pub fn admit(&mut self, estimate: SpaceEstimate, reserve: Reserve) -> Result<(), Error> {
        self.admit_with_longest(estimate, u64::MAX, reserve)
    }

    /// As [`Tree::admit`], for values of at most `longest` bytes each. Where the free space is
    /// fragmented, this admits more.
    ///
    /// # Errors
    ///
    /// As [`Tree::admit`].
    pub fn admit_with_longest(
        &mut self,
        estimate: SpaceEstimate,
        longest: u64,
        reserve: Reserve,
    ) -> Result<(), Error> {
        self.check_usable()?;
        let dirty = self.dirty_blocks() + estimate.blocks();
        let kept = match reserve {
            Reserve::Whole => self.allocator.reserve(),
            Reserve::Half => self.allocator.reduced_reserve(),
            Reserve::None => 0,
        };
        self.allocator.admit_keeping(dirty, kept)?;
        let longest = longest.div_ceil(BLOCK_BYTES as u64).min(estimate.blocks());
        if estimate.long > 0 { self.allocator.ensure_extents_fit(dirty, longest) } else { Ok(()) }
    }

    /// Enlarges the reserve by the space for a later change that must succeed on a full disk, up to
    /// [`Options::reserve_bytes`](crate::Options::reserve_bytes). Replaces the previous estimate.
    pub fn reserve_for(&mut self, estimate: SpaceEstimate) {
        self.allocator.reserve_wanted = estimate.blocks() - MARGIN_BLOCKS;
    }

    /// Makes the next change request the usual amount of space from the file system, even if the
    /// disk was full before. Without this call, the change first probes with a small amount.
    pub fn recheck_space(&mut self) {
        self.allocator.recheck_space();
    }

    /// Sets a row as [`Tree::put_row`] does, but may use the reserve. Use it only for the few rows
    /// that the application must be able to write on a full disk.
    ///
    /// # Errors
    ///
    /// As [`Tree::put_row`], but [`Error::Full`] only if the reserve is used up.
    pub fn put_row_from_reserve(
        &mut self,
        table: Table,
        key: Key,
        value: &[u8],
    ) -> Result<(), Error> {
        self.check_usable()?;
        check_size("a table row", value, ROW_BYTES_MAX)?;
        let dirty = self.dirty_blocks() + value.len() as u64 / BLOCK_BYTES as u64 + 4;
        self.allocator.admit_from_reserve(dirty)?;
        if value.len() > INLINE_ROW_BYTES {
            self.allocator.ensure_extents_fit(dirty, extent_blocks(value))?;
        }
        self.put_admitted_row(table, key, value)
    }

    /// An estimate of the bytes that records and rows take, including those of the next checkpoint,
    /// but not the fixed overhead of an empty tree. Cheap, unlike [`Tree::stats`].
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        let tables = self.tables.iter().filter(|root| !matches!(root, Link::Empty)).count() as u64;
        let overhead =
            u64::from(FIRST_FREE_BLOCK + self.commit.blocks) + self.allocator.map_pages() + tables;
        // Until a checkpoint is durable, the file holds both the blocks that it writes and those
        // that it replaces.
        let replaced = self.in_progress.as_ref().map_or(0, PendingCheckpoint::released_blocks);
        let written = self
            .allocator
            .data_blocks()
            .saturating_sub(overhead + replaced + self.dirty.swept_blocks);
        let dirty = if self.changed { self.dirty_blocks() - OVERHEAD_BLOCKS } else { 0 };
        (written + dirty) * BLOCK_BYTES as u64
    }
}
