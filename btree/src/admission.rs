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

use std::time::Duration;

use crate::format::{BLOCK_BYTES, FIRST_FREE_BLOCK, INLINE_ROW_BYTES, VALUE_BYTES_MAX, blocks_of};
use crate::link::Link;
use crate::tree::OVERHEAD_BLOCKS;
use crate::{Error, Key, Table, Tree};

/// The maximum number of bytes that a record takes in its leaf besides head and value.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// By how many blocks the estimate for a single append may exceed its part of the total.
const MARGIN_BLOCKS: u64 = 8;

/// The size of planned changes, from which [`Tree::admit`] estimates the disk space they need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceEstimate {
    /// The number of records.
    pub records: u64,
    /// The bytes of their heads and values.
    pub bytes: u64,
    /// The number of large values: those above 4 KiB, or above 1 KiB in a table. Each needs
    /// consecutive blocks.
    pub long: u64,
}

impl SpaceEstimate {
    /// Adds the size of another change.
    #[inline]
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

    /// A conservative estimate in blocks. It adds 1/7 for the padding of leaves and for inner
    /// nodes, and allows for rounding each large value up to whole blocks.
    fn blocks(&self) -> u64 {
        let bytes = self.bytes + self.records * RECORD_OVERHEAD_BYTES;
        (bytes + bytes / 7) / BLOCK_BYTES as u64 + self.long + MARGIN_BLOCKS
    }
}

/// The space for a table row whose value has `len` bytes.
#[must_use]
pub fn row_space(len: usize) -> SpaceEstimate {
    SpaceEstimate { records: 1, bytes: len as u64, long: u64::from(len > INLINE_ROW_BYTES) }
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
        let longest = longest.min(estimate.bytes).clamp(1, VALUE_BYTES_MAX as u64);
        let in_pieces = if estimate.long > 0 { self.open_blocks() + estimate.blocks() } else { 0 };
        let pieces = (in_pieces, blocks_of(longest as usize));
        self.allocator.admit(self.unclaimed_blocks() + estimate.blocks(), pieces, reserve)
    }

    /// Admits one record or row of `bytes` bytes, which include an extent of `extent_blocks`.
    pub(crate) fn admit_one(
        &mut self,
        bytes: usize,
        extent_blocks: u32,
        from_reserve: bool,
    ) -> Result<(), Error> {
        // Two more blocks cover rounding and the record's overhead.
        let blocks = self.unclaimed_blocks() + (bytes / BLOCK_BYTES) as u64 + 2;
        let pieces = (extent_blocks.into(), extent_blocks);
        match from_reserve {
            true => self.allocator.admit_from_reserve(blocks, pieces),
            false => self.allocator.admit(blocks, pieces, Reserve::Whole),
        }
    }

    /// The blocks of the nodes whose size is known only when the next checkpoint begins.
    fn unclaimed_blocks(&self) -> u64 {
        OVERHEAD_BLOCKS + self.changes.dirty_blocks + self.open_blocks()
    }

    fn open_blocks(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| blocks_of(open.size.bytes).into())
    }

    /// Lets a busy tree keep freed disk space, instead of returning it to the file system and soon
    /// requesting it again. It keeps as much as it has written in the last 5 to 10 minutes, up to
    /// `bytes_max`, and nothing after 5 s in which it has filled no leaf.
    ///
    /// Call this before each [`Tree::checkpoint`], and call both again at the returned time.
    /// `None` means that the tree is idle. `now` may come from any monotonic clock. By default, a
    /// tree keeps no spare space.
    pub fn keep_spare(&mut self, now: Duration, bytes_max: u64) -> Option<Duration> {
        self.allocator.spare.update(now, bytes_max / BLOCK_BYTES as u64)
    }

    /// Enlarges the reserve by the space for a later change that must succeed on a full disk, up to
    /// [`Options::reserve_bytes`](crate::Options::reserve_bytes). Replaces the previous estimate.
    pub fn reserve_for(&mut self, estimate: SpaceEstimate) {
        self.allocator.reserve.wanted = estimate.blocks() - MARGIN_BLOCKS;
    }

    /// Makes the next change request the usual amount of space from the file system, even if the
    /// disk was full before. Without this call, a change that may use the reserve requests little.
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
        self.set_row(table, key, value, true)
    }

    /// An estimate of the bytes that records and rows take, including those of the next checkpoint,
    /// but not the fixed overhead of an empty tree. Cheap, unlike [`Tree::stats`].
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        let tables = self.tables.iter().filter(|root| !matches!(root, Link::Empty)).count() as u64;
        let map = self.allocator.map();
        let overhead =
            u64::from(FIRST_FREE_BLOCK + self.commit.blocks) + map.pages().len() as u64 + tables;
        let written = map.used().saturating_sub(overhead + self.dirty.swept_blocks);
        let dirty = if self.changed { self.dirty_blocks() - OVERHEAD_BLOCKS } else { 0 };
        (written + dirty) * BLOCK_BYTES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_has_a_block_for_each_row_with_an_extent() {
        let mut sum = SpaceEstimate::default();
        (0..100).for_each(|_| sum.add(row_space(1_100)));
        assert!(sum.blocks() >= 100, "{sum:?}");
        assert_eq!(row_space(INLINE_ROW_BYTES).long, 0);
    }
}
