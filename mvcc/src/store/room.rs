//! Disk space. The space for a write is calculated and checked before anything is changed.
//!
//! On a full disk a write returns [`Fatal::Full`]. Nothing was changed then, the store goes on, and
//! the same write succeeds when there is room. Some writes must leave a part of the reserve free:
//!
//! | write | leaves free |
//! | --- | --- |
//! | a write that [`Store::has_room`] lets in | the tree's whole reserve |
//! | put, transaction with a put, grant | half of the reserve |
//! | deletion, revoke, compaction, rows of the owner, sweeps, checkpoints | nothing |
//!
//! Several writes may be let in before the first of them is applied. They still fit as long as
//! together they take no more than half of the reserve. And everything that frees space can always
//! go on.

use bytes::Bytes;
use revd_btree::{Growth, Reserve};

use super::Store;
use super::tables::{FORMAT, FORMAT_ROW, META};
use crate::error::Fatal;
use crate::interval::Interval;
use crate::record::check_len;
use crate::request::{Op, Put, Range, Txn};
use crate::view::Branch;

/// The most bytes of a head, without the key.
const HEAD_BYTES: usize = 40;
/// Longer values have blocks of their own in the tree.
const LONG_BYTES: usize = 4096;

/// The size of a page of a table. Changing a row copies its page, once for each checkpoint.
pub(super) const PAGE_BYTES: u64 = revd_disk::BLOCK as u64;

/// The space for one record.
pub(super) fn record(key: usize, value: usize) -> Growth {
    let bytes = (HEAD_BYTES + key + value) as u64;
    Growth { records: 1, bytes, long: u64::from(key + value > LONG_BYTES) }
}

impl Put {
    /// The space that the put needs. If it keeps the old value, that is not included.
    #[must_use]
    pub fn growth(&self) -> Growth {
        record(self.key.len(), self.value.len())
    }
}

impl Txn {
    /// The space that the puts of the transaction need, in the larger branch.
    #[must_use]
    pub fn growth(&self) -> Growth {
        let branch = |ops: &[Op]| {
            let mut sum = Growth::default();
            for op in ops {
                match op {
                    Op::Put(put) => sum.add(put.growth()),
                    Op::Txn(txn) => sum.add(txn.growth()),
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
    /// Whether `growth` fits without touching the reserve. If necessary, the store gets the space
    /// from the file system, and keeps it. So a write that was let in will find it.
    ///
    /// # Errors
    /// [`Fatal`] if the file system fails in another way. The store must not be used any more.
    pub fn has_room(&mut self, growth: Growth) -> Result<bool, Fatal> {
        match self.writing(|store| store.admit(growth, Reserve::Whole)) {
            Ok(()) => Ok(true),
            Err(Fatal::Full { .. }) => Ok(false),
            Err(fatal) => Err(fatal),
        }
    }

    /// Makes the next write ask the file system for space, even if the disk was full a moment ago.
    pub fn look_for_room(&mut self) {
        self.tree.look_for_room();
    }

    /// About how many bytes the key space takes on the disk, including the next checkpoint.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.tree.bytes_in_use()
    }

    /// Makes the next call of [`Store::checkpoint`] write one, even if nothing has changed.
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up; nothing was changed. After any other
    /// [`Fatal`] the store must not be used any more.
    pub fn touch(&mut self) -> Result<(), Fatal> {
        self.writing(|store| {
            let put = store.tree.put_from_reserve(META, FORMAT_ROW, &[FORMAT]);
            put.map_err(Fatal::before_change)
        })
    }

    pub(super) fn admit(&mut self, growth: Growth, reserve: Reserve) -> Result<(), Fatal> {
        self.tree.admit(growth, reserve).map_err(Fatal::before_change)
    }

    /// Reserves the space for a checked put.
    pub(super) fn admit_put(&mut self, put: &Put) -> Result<(), Fatal> {
        let growth = self.growth_of(put)?;
        self.admit(growth, Reserve::Half)
    }

    /// Reserves the space for all records of a checked branch.
    pub(super) fn admit_branch(&mut self, branch: &Branch<'_>) -> Result<(), Fatal> {
        let (mut puts, mut tombstones) = (Growth::default(), Growth::default());
        let mut deletions = Vec::new();
        self.sum_branch(branch, (&mut puts, &mut tombstones), &mut deletions)?;
        self.sum_deletions(deletions, &mut tombstones)?;
        if puts.records + tombstones.records == 0 {
            return Ok(());
        }
        let reserve = if puts.records > 0 { Reserve::Half } else { Reserve::None };
        puts.add(tombstones);
        self.admit(puts, reserve)
    }

    fn sum_branch(
        &self,
        branch: &Branch<'_>,
        (puts, tombstones): (&mut Growth, &mut Growth),
        deletions: &mut Vec<Interval>,
    ) -> Result<(), Fatal> {
        let mut nested = branch.nested.iter();
        for op in branch.ops {
            match op {
                Op::Put(put) => {
                    puts.add(self.growth_of(put)?);
                    // A later deletion in the same transaction may delete the key again.
                    tombstones.add(record(put.key.len(), 0));
                }
                Op::DeleteRange(delete) => deletions.push(delete.interval()),
                Op::Txn(_) => {
                    let inner = nested.next().expect("one branch for each nested transaction");
                    self.sum_branch(inner, (puts, tombstones), deletions)?;
                }
                Op::Range(_) | Op::Empty => {}
            }
        }
        Ok(())
    }

    /// Adds a tombstone for each key of the intervals. A key is deleted once, however many
    /// intervals have it. Counted for each, it could need more space than any disk has, and the
    /// transaction would wait for that forever.
    fn sum_deletions(&self, mut intervals: Vec<Interval>, sum: &mut Growth) -> Result<(), Fatal> {
        intervals.retain(|interval| !interval.is_empty());
        intervals.sort_unstable_by(|a, b| a.start().cmp(b.start()));
        // All keys below this one are counted, if they are in any interval.
        let mut counted_below = Bytes::new();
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
            self.reading().visit(&range, self.revision as u64, &mut |key, _| {
                sum.add(record(key.len(), 0));
                Ok(true)
            })?;
            let Some(end) = end else { break };
            counted_below = end;
        }
        Ok(())
    }

    /// The space that a put needs. An error if it is too long to be stored.
    fn growth_of(&self, put: &Put) -> Result<Growth, Fatal> {
        if !put.ignore_value {
            // The caller should have checked this. But if the tree found it out later, the store
            // would be lost.
            check_len(&put.key, &put.value)?;
            return Ok(put.growth());
        }
        let reading = self.reading();
        let kept = reading.get(&put.key, self.revision as u64)?.map_or(0, |kv| kv.value.len());
        Ok(record(put.key.len(), kept))
    }

    /// Reserves the space for the tombstones of these keys.
    pub(super) fn admit_tombstones(&mut self, keys: &[Bytes]) -> Result<(), Fatal> {
        let mut sum = Growth::default();
        keys.iter().for_each(|key| sum.add(record(key.len(), 0)));
        if sum.records == 0 { Ok(()) } else { self.admit(sum, Reserve::None) }
    }
}
