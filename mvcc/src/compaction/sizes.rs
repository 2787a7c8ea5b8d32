//! How large the current data, the history and the garbage in the index are. Each write updates
//! these sums from the sizes in the index, so nothing is read to measure them.

use std::collections::VecDeque;
use std::ops::{AddAssign, Sub};

use crate::index::{KeyIndex, RecordPos, from_class, to_class};

/// About what the tree adds to each key and value.
const RECORD_OVERHEAD_BYTES: u64 = 16;

/// Revisions are counted together until they have this part of the history's bytes or records.
const STEP_ONE_IN: u64 = 64;

/// Opening counts revisions together whose ages agree in this many bits after the highest one.
const AGE_BITS: u32 = 8;

/// Some records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    /// Of their keys and values, as [`RecordPos::bytes`] rounds them.
    pub(crate) bytes: u64,
    pub(crate) records: u64,
}

impl Amount {
    pub(super) fn of(pos: RecordPos) -> Self {
        Self { bytes: pos.bytes(), records: 1 }
    }

    /// About the space that they take in the tree.
    pub(crate) fn space(self) -> u64 {
        self.bytes + RECORD_OVERHEAD_BYTES * self.records
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        (self.bytes, self.records) = (self.bytes + other.bytes, self.records + other.records);
    }
}

impl Sub for Amount {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let records = self.records.saturating_sub(other.records);
        Self { bytes: self.bytes.saturating_sub(other.bytes), records }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sizes {
    /// The newest versions of the keys that exist.
    live: Amount,
    /// All other records in the index.
    old: Amount,
    /// Floors in ascending order, each with what it compacts beyond the one before.
    steps: VecDeque<(i64, Amount)>,
    /// The step for the tombstones of the latest revision, which only the next one compacts.
    tombstones: (i64, Amount),
    /// The sum of the steps.
    history: Amount,
}

impl Sizes {
    /// Measures an index that has no compacted records.
    pub(crate) fn of(keys: &KeyIndex, revision: i64) -> Self {
        let (mut sizes, mut by_age) = (Self::default(), Vec::new());
        let mut add_old = |floor: u64, pos| {
            let class = to_class(revision as u64 + 1 - floor, AGE_BITS) as usize;
            by_age.resize(by_age.len().max(class + 1), Amount::default());
            by_age[class] += Amount::of(pos);
        };
        for (pos, replaced_at) in keys.queue().records() {
            add_old(if pos.is_tombstone() { pos.main + 1 } else { replaced_at }, pos);
        }
        keys.for_each(|_, entry| match entry.pos() {
            pos if pos.is_tombstone() => add_old(pos.main + 1, pos),
            pos => sizes.live += Amount::of(pos),
        });
        for (class, amount) in by_age.into_iter().enumerate().rev() {
            sizes.old += amount;
            sizes.history += amount;
            match revision + 1 - from_class(class as u64, AGE_BITS) as i64 {
                floor if floor > revision => sizes.tombstones = (floor, amount),
                floor => sizes.add_step(floor, amount),
            }
        }
        sizes
    }

    /// Counts the newest record, which follows `before` in the history of its key.
    pub(super) fn add(&mut self, pos: RecordPos, before: Option<RecordPos>) {
        let revision = pos.main as i64;
        if self.tombstones.0 <= revision {
            let (floor, amount) =
                std::mem::replace(&mut self.tombstones, (revision + 1, Amount::default()));
            self.add_step(floor, amount);
        }
        let mut old = Amount::default();
        if let Some(replaced) = before.filter(|before| !before.is_tombstone()) {
            old = Amount::of(replaced);
            self.live = self.live - old;
            self.add_step(revision, old);
        }
        if pos.is_tombstone() {
            self.tombstones.1 += Amount::of(pos);
            old += Amount::of(pos);
        } else {
            self.live += Amount::of(pos);
        }
        self.old += old;
        self.history += old;
    }

    fn add_step(&mut self, floor: i64, amount: Amount) {
        let Amount { bytes, records } = self.history;
        let is_small =
            |it: Amount| it.bytes < bytes / STEP_ONE_IN && it.records < records / STEP_ONE_IN;
        match self.steps.back_mut() {
            _ if amount.records == 0 => {}
            Some(last) if last.0 == floor || is_small(last.1) => {
                last.0 = floor;
                last.1 += amount;
            }
            _ => self.steps.push_back((floor, amount)),
        }
    }

    pub(super) fn compact(&mut self, floor: i64) {
        while let Some(&(_, amount)) = self.steps.front().filter(|step| step.0 <= floor) {
            self.history = self.history - amount;
            self.steps.pop_front();
        }
        if self.tombstones.0 <= floor {
            self.history = self.history - std::mem::take(&mut self.tombstones.1);
        }
    }

    /// Records that a compacted record has left the index.
    pub(super) fn trim(&mut self, pos: RecordPos) {
        self.old = self.old - Amount::of(pos);
    }

    /// The old versions and tombstones that are not compacted. It may include some that are, up to
    /// a step.
    #[cfg(feature = "db")]
    pub(crate) fn history(&self) -> Amount {
        self.history
    }

    #[cfg(feature = "db")]
    pub(crate) fn live(&self) -> Amount {
        self.live
    }

    /// Each floor that would compact more, in ascending order, with the history that it leaves.
    #[cfg(feature = "db")]
    pub(crate) fn floors(&self) -> impl Iterator<Item = (i64, Amount)> {
        self.steps.iter().scan(self.history, |left, (floor, amount)| {
            *left = *left - *amount;
            Some((*floor, *left))
        })
    }

    /// The number of records in the index.
    pub(crate) fn records(&self) -> u64 {
        self.live.records + self.old.records
    }

    /// The current data and its history.
    pub(super) fn needed(&self) -> Amount {
        let mut needed = self.live;
        needed += self.history;
        needed
    }

    /// The compacted records that are still in the index.
    pub(super) fn untrimmed(&self) -> Amount {
        self.old - self.history
    }

    /// # Panics
    /// If the sums are not those of `keys`. Only a bug in this crate can cause that.
    pub(crate) fn assert_describes(&self, keys: &KeyIndex) {
        let exact = Self::of(keys, keys.weight().newest as i64);
        assert_eq!((self.live, self.old), (exact.live, exact.old), "the sizes are not the index's");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(main: u64, bytes: usize) -> RecordPos {
        RecordPos::new(main, 0, false).with_bytes(bytes)
    }

    #[test]
    fn a_tombstone_is_history_until_the_next_revision_is_compacted() {
        let mut sizes = Sizes::default();
        sizes.add(put(2, 1_024), None);
        sizes.add(RecordPos::new(3, 0, true).with_bytes(8), Some(put(2, 1_024)));
        sizes.compact(3);
        assert_eq!((sizes.untrimmed().bytes, sizes.needed().bytes), (1_024, 8));
        sizes.add(put(4, 64), None);
        sizes.compact(4);
        assert_eq!((sizes.untrimmed().bytes, sizes.needed().bytes), (1_032, 64));
    }

    #[test]
    fn a_long_history_has_few_steps() {
        let mut sizes = Sizes::default();
        (3..1_000_000).for_each(|main| sizes.add(put(main, 64), Some(put(main - 1, 64))));
        assert!(sizes.steps.len() < 1_000, "{}", sizes.steps.len());
        sizes.compact(500_000);
        assert!((490_000..500_000).contains(&sizes.untrimmed().records));
    }
}
