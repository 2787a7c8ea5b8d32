//! Disk space admission: the space for a write is computed and reserved before anything is changed.
//!
//! On a full disk a write returns [`Fatal::Full`]. Nothing was changed, the store remains usable,
//! and the write can be retried when there is space. The B+tree keeps some free disk space as a
//! *reserve*. How much of it a write may use depends on the kind of write:
//!
//! | kind of write | part of the reserve that must stay free |
//! | --- | --- |
//! | a write admitted by [`Store::has_space`] | all of it |
//! | put, transaction with a put, lease grant | half |
//! | deletion, lease revocation, compaction, removal of compacted records | none |
//! | write to an application table, checkpoint | none |
//!
//! `has_space` may accept several writes before the first of them is applied, so together they may
//! need more space than it found. They still fit as long as they take no more than half of the
//! reserve. Operations that free space can always proceed.
//!
//! A deletion writes a tombstone for each key. So the reserve also has the space for the tombstones
//! of all keys, up to its size limit, and no put may use that part.

use std::time::Duration;

use bytes::Bytes;
use revd_btree::{Reserve, SpaceEstimate};

use super::Store;
use super::tables::{FORMAT, FORMAT_ROW, META};
use crate::error::Fatal;
use crate::interval::Interval;
use crate::record::check_len;
use crate::request::{Op, Put, Range, Txn};
use crate::view::Branch;

/// The maximum size of a record head, excluding the key.
const HEAD_OVERHEAD_BYTES: usize = 40;
/// The maximum size of a tombstone in its leaf, excluding the key.
const TOMBSTONE_OVERHEAD_BYTES: usize = 24;
/// The tree may store larger values in separate blocks.
const INLINE_VALUE_BYTES_MAX: usize = 4096;

/// The size of a table page. Changing a row copies its page once per checkpoint.
pub(super) const PAGE_BYTES: u64 = revd_disk::BLOCK as u64;

/// What the selected branch of a transaction writes, including its nested branches.
#[derive(Default)]
struct BranchWrites {
    puts: SpaceEstimate,
    longest_put: u64,
    tombstones: SpaceEstimate,
    /// The deleted ranges. They may overlap, so their tombstones are counted afterwards.
    deletions: Vec<Interval>,
}

/// The space for one record.
pub(super) fn record_space(key: usize, value: usize) -> SpaceEstimate {
    let bytes = (HEAD_OVERHEAD_BYTES + key + value) as u64;
    SpaceEstimate { records: 1, bytes, long: u64::from(key + value > INLINE_VALUE_BYTES_MAX) }
}

/// The space for a tombstone. Its overhead is known, and far below what the tree assumes for a
/// record, so it is given in bytes.
pub(super) fn tombstone_space(key: usize) -> SpaceEstimate {
    let bytes = (TOMBSTONE_OVERHEAD_BYTES + key) as u64;
    SpaceEstimate { records: 0, bytes, long: u64::from(key > INLINE_VALUE_BYTES_MAX) }
}

impl Put {
    /// The disk space that the put needs. With `ignore_value`, the retained value is not included.
    #[must_use]
    pub fn space_estimate(&self) -> SpaceEstimate {
        record_space(self.key.len(), self.value.len())
    }
}

impl Txn {
    /// The disk space that the transaction's puts need, in its larger branch.
    #[must_use]
    pub fn space_estimate(&self) -> SpaceEstimate {
        let branch = |ops: &[Op]| {
            let mut sum = SpaceEstimate::default();
            for op in ops {
                match op {
                    Op::Put(put) => sum.add(put.space_estimate()),
                    Op::Txn(txn) => sum.add(txn.space_estimate()),
                    _ => {}
                }
            }
            sum
        };
        let (success, failure) = (branch(&self.success), branch(&self.failure));
        if success.bytes >= failure.bytes { success } else { failure }
    }
}

impl Store {
    /// Whether `estimate` fits without using the reserve. If necessary, the store allocates the
    /// space from the file system and keeps it, so that it is still available when the write is
    /// applied.
    ///
    /// # Errors
    /// [`Fatal`] if the file system fails for another reason. The store must no longer be used.
    pub fn has_space(&mut self, estimate: SpaceEstimate) -> Result<bool, Fatal> {
        Ok(self.missing_bytes(estimate)?.is_none())
    }

    /// The least that the disk lacks for a write. `None` if the write fits.
    pub(crate) fn missing_bytes(&mut self, estimate: SpaceEstimate) -> Result<Option<u64>, Fatal> {
        // The estimate may be a sum of many writes. Each checks its own longest value later.
        let mean = estimate.bytes / estimate.long.max(1);
        match self.poison_on_error(|store| store.admit_with_longest(estimate, mean, Reserve::Whole))
        {
            Ok(()) => Ok(None),
            Err(Fatal::Full { needed_bytes, free_bytes }) => {
                Ok(Some(needed_bytes.saturating_sub(free_bytes)))
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// Makes the next write request space from the file system again, even if the disk was just
    /// found full.
    pub fn recheck_space(&mut self) {
        self.tree.recheck_space();
    }

    /// As [`revd_btree::Tree::keep_spare`].
    pub fn keep_spare(&mut self, now: Duration, bytes_max: u64) -> Option<Duration> {
        self.tree.keep_spare(now, bytes_max)
    }

    /// As [`revd_btree::Tree::has_surplus`].
    pub fn has_surplus(&mut self) -> bool {
        self.tree.has_surplus()
    }

    /// As [`revd_btree::Tree::erase_removed`]. Compacted records are removed by sweeps.
    pub fn erase_removed(&mut self) {
        self.tree.erase_removed();
    }

    /// As [`revd_btree::Tree::is_erasing`].
    #[must_use]
    pub fn is_erasing(&self) -> bool {
        self.tree.is_erasing()
    }

    /// The approximate size of the key space on disk, including the next checkpoint.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.tree.bytes_in_use()
    }

    /// The estimated size of the next checkpoint, which is also about the memory that it will free.
    /// Cheap, unlike [`Store::stats`].
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        self.tree.dirty_bytes()
    }

    /// Makes the next call of [`Store::checkpoint`] write one, even if nothing has changed.
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up; nothing was changed. After any other
    /// [`Fatal`] the store must no longer be used.
    pub fn touch(&mut self) -> Result<(), Fatal> {
        self.poison_on_error(|store| {
            let put = store.tree.put_row_from_reserve(META, FORMAT_ROW, &[FORMAT]);
            put.map_err(Fatal::before_change)
        })
    }

    pub(super) fn admit(&mut self, estimate: SpaceEstimate, reserve: Reserve) -> Result<(), Fatal> {
        self.tree.admit(estimate, reserve).map_err(Fatal::before_change)
    }

    pub(super) fn admit_with_longest(
        &mut self,
        estimate: SpaceEstimate,
        longest: u64,
        reserve: Reserve,
    ) -> Result<(), Fatal> {
        self.tree.admit_with_longest(estimate, longest, reserve).map_err(Fatal::before_change)
    }

    /// Adapts the reserve to a key that was created or deleted.
    pub(super) fn reserve_tombstone(&mut self, key: &[u8], exists: bool) {
        match exists {
            true => self.tombstones.add(tombstone_space(key.len())),
            false => self.tombstones.subtract(tombstone_space(key.len())),
        }
        self.tree.reserve_for(self.tombstones);
    }

    /// Reserves the space for a validated put.
    pub(super) fn admit_put(&mut self, put: &Put) -> Result<(), Fatal> {
        let estimate = self.estimate_put(put)?;
        self.admit(estimate, Reserve::Half)
    }

    /// Reserves the space for all records of a validated branch.
    pub(super) fn admit_branch(&mut self, branch: &Branch<'_>) -> Result<(), Fatal> {
        let mut writes = BranchWrites::default();
        self.sum_branch(branch, &mut writes)?;
        let BranchWrites { mut puts, longest_put, mut tombstones, deletions } = writes;
        let longest = self.sum_deletions(deletions, &mut tombstones)?.max(longest_put);
        if puts.bytes + tombstones.bytes == 0 {
            return Ok(());
        }
        let reserve = if puts.records > 0 { Reserve::Half } else { Reserve::None };
        puts.add(tombstones);
        self.admit_with_longest(puts, longest, reserve)
    }

    fn sum_branch(&self, branch: &Branch<'_>, writes: &mut BranchWrites) -> Result<(), Fatal> {
        let mut nested = branch.nested.iter();
        for op in branch.ops {
            match op {
                Op::Put(put) => {
                    let estimate = self.estimate_put(put)?;
                    writes.puts.add(estimate);
                    writes.longest_put = writes.longest_put.max(estimate.bytes);
                    // A later deletion in the same transaction may delete the key again.
                    writes.tombstones.add(tombstone_space(put.key.len()));
                }
                Op::DeleteRange(delete) => writes.deletions.push(delete.interval()),
                Op::Txn(_) => {
                    let inner = nested.next().expect("every nested txn has a selected branch");
                    self.sum_branch(inner, writes)?;
                }
                Op::Range(_) | Op::Empty => {}
            }
        }
        Ok(())
    }

    /// Adds one tombstone for each key in the intervals. A key is deleted only once, however many
    /// intervals contain it. Counting it per interval could exceed any disk, and the transaction
    /// would wait for space forever. Returns the length of the longest key.
    fn sum_deletions(
        &self,
        mut intervals: Vec<Interval>,
        sum: &mut SpaceEstimate,
    ) -> Result<u64, Fatal> {
        intervals.retain(|interval| !interval.is_empty());
        intervals.sort_unstable_by(|a, b| a.start().cmp(b.start()));
        // All keys below this one that are in any interval have been counted.
        let mut counted_below = Bytes::new();
        let mut longest = 0;
        for interval in intervals {
            let key = interval.start().max(&counted_below).clone();
            let end = match interval.is_single() {
                true => Some([interval.start(), &[0][..]].concat().into()),
                false => interval.end().cloned(),
            };
            if end.as_ref().is_some_and(|end| *end <= key) {
                continue;
            }
            let range_end = end.clone().unwrap_or(Bytes::from_static(b"\0"));
            let range = Range { key, range_end, ..Range::default() };
            self.read_context().visit(&range, self.revision as u64, &mut |key, _| {
                sum.add(tombstone_space(key.len()));
                longest = longest.max(key.len() as u64);
                Ok(true)
            })?;
            let Some(end) = end else { break };
            counted_below = end;
        }
        Ok(longest)
    }

    /// The space that a put needs. An error if it is too long to be stored.
    fn estimate_put(&self, put: &Put) -> Result<SpaceEstimate, Fatal> {
        if !put.ignore_value {
            // The caller should have checked this. Check again, because a failure inside the tree
            // would poison the store.
            check_len(&put.key, &put.value)?;
            return Ok(put.space_estimate());
        }
        let context = self.read_context();
        let kept = context.get(&put.key, self.revision as u64)?.map_or(0, |kv| kv.value.len());
        Ok(record_space(put.key.len(), kept))
    }

    /// Reserves the space for the tombstones of these keys.
    pub(super) fn admit_tombstones(&mut self, keys: &[Bytes]) -> Result<(), Fatal> {
        let mut sum = SpaceEstimate::default();
        keys.iter().for_each(|key| sum.add(tombstone_space(key.len())));
        // A tombstone's value is empty, or its key.
        let Some(longest) = keys.iter().map(|key| key.len() as u64).max() else { return Ok(()) };
        self.admit_with_longest(sum, longest, Reserve::None)
    }
}
