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

use crate::checkpoint::Outstanding;
use crate::format::{BLOCK_BYTES, FIRST_FREE_BLOCK, INLINE_ROW_BYTES, ROW_BYTES_MAX};
use crate::link::Link;
use crate::tree::{OVERHEAD_BLOCKS, check_size, extent_blocks};
use crate::{Error, Key, Table, Tree};

/// The most bytes that a record takes in its leaf besides head and value.
const RECORD_OVERHEAD: u64 = 64;
/// By how many blocks the estimate for a single append may exceed its part of the total.
const MARGIN_BLOCKS: u64 = 4;

/// The size of planned appends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Growth {
    /// The number of records.
    pub records: u64,
    /// The bytes of their heads and values.
    pub bytes: u64,
    /// The number of values longer than 4 KiB. Each of them needs consecutive blocks.
    pub long: u64,
}

impl Growth {
    /// Adds the size of another change.
    pub fn add(&mut self, other: Growth) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.long += other.long;
    }

    /// Subtracts the size of a change that was added before.
    pub fn subtract(&mut self, other: Growth) {
        self.records = self.records.saturating_sub(other.records);
        self.bytes = self.bytes.saturating_sub(other.bytes);
        self.long = self.long.saturating_sub(other.long);
    }

    /// An estimate of the blocks, rather too high than too low. It adds a sixteenth for headers, as
    /// the writer does, and the rounding of each long value.
    fn blocks(&self) -> u64 {
        let bytes = self.bytes + self.records * RECORD_OVERHEAD;
        (bytes + bytes / 16) / BLOCK_BYTES as u64 + 2 * self.long + MARGIN_BLOCKS
    }
}

/// How much of the reserve must stay free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserve {
    /// The whole reserve.
    Whole,
    /// Half of the reserve.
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
    pub fn admit(&mut self, growth: Growth, reserve: Reserve) -> Result<(), Error> {
        self.admit_with_longest(growth, u64::MAX, reserve)
    }

    /// As [`Tree::admit`], for values of at most `longest` bytes each. Where the free space is
    /// fragmented, this admits more.
    ///
    /// # Errors
    ///
    /// As [`Tree::admit`].
    pub fn admit_with_longest(
        &mut self,
        growth: Growth,
        longest: u64,
        reserve: Reserve,
    ) -> Result<(), Error> {
        self.check_usable()?;
        let dirty = self.dirty_blocks() + growth.blocks();
        let kept = match reserve {
            Reserve::Whole => self.space.reserve(),
            Reserve::Half => self.space.reserve() / 2,
            Reserve::None => 0,
        };
        self.space.admit_keeping(dirty, kept)?;
        let longest = longest.div_ceil(BLOCK_BYTES as u64).min(growth.blocks());
        if growth.long > 0 { self.space.back_long(dirty, longest) } else { Ok(()) }
    }

    /// Makes the next change request the usual amount of space from the file system, even if the
    /// disk was full before. Without this call, the change first probes with a small amount.
    pub fn recheck_space(&mut self) {
        self.space.recheck_space();
    }

    /// Sets a row as [`Tree::put`] does, but may use the reserve of a full disk. For the few rows
    /// without which an owner cannot continue on a full disk.
    ///
    /// # Errors
    ///
    /// As [`Tree::put`], but [`Error::Full`] only if the reserve is used up.
    pub fn put_from_reserve(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Error> {
        self.check_usable()?;
        check_size("a table row", value, ROW_BYTES_MAX)?;
        let dirty = self.dirty_blocks() + value.len() as u64 / BLOCK_BYTES as u64 + 4;
        self.space.admit_from_reserve(dirty)?;
        if value.len() > INLINE_ROW_BYTES {
            self.space.back_long(dirty, extent_blocks(value))?;
        }
        self.put_row(table, key, value)
    }

    /// An estimate of the bytes that records and rows take, those of the next checkpoint included.
    /// What even an empty tree takes does not count. Cheap, unlike [`Tree::stats`].
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        let tables = self.tables.iter().filter(|root| !matches!(root, Link::Empty)).count() as u64;
        let own =
            u64::from(FIRST_FREE_BLOCK + self.commit.blocks) + self.space.map_pages() + tables;
        // Until a checkpoint is durable, the file holds both the blocks that it writes and those
        // that it replaces.
        let replaced = self.outstanding.as_ref().map_or(0, Outstanding::given_up);
        let written =
            self.space.data_blocks().saturating_sub(own + replaced + self.dirty.swept_blocks);
        let dirty = if self.changed { self.dirty_blocks() - OVERHEAD_BLOCKS } else { 0 };
        (written + dirty) * BLOCK_BYTES as u64
    }
}
