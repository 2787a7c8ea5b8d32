//! Sets of file blocks, stored as runs of consecutive blocks.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::{BLOCK_BYTES, LEAF_BYTES, Run};

/// The blocks of an ordinary leaf.
pub(super) const LEAF_BLOCKS: u32 = (LEAF_BYTES / BLOCK_BYTES) as u32;

/// A *long* run has at least this many blocks (128 KiB), which hold a leaf with two large values.
pub(super) const LONG_BLOCKS: u32 = 32;

/// A set of blocks, stored as the longest possible runs.
#[derive(Clone, Debug, Default)]
pub(super) struct RunSet {
    /// The length of each run, by its first block.
    by_block: BTreeMap<u32, u32>,
    /// The length and the first block of each run.
    by_length: BTreeSet<(u32, u32)>,
    blocks: u64,
    for_leaves: u64,
    in_long_runs: u64,
}

impl RunSet {
    pub(super) fn blocks(&self) -> u64 {
        self.blocks
    }

    /// The number of blocks that ordinary leaves can fill.
    pub(super) fn for_leaves(&self) -> u64 {
        self.for_leaves
    }

    pub(super) fn in_long_runs(&self) -> u64 {
        self.in_long_runs
    }

    /// How many blocks are missing to place `total` blocks in pieces of up to `longest`, in any
    /// order. A piece finds no run only if each run has less than `longest` left.
    pub(super) fn missing_for(&self, total: u64, longest: u32) -> u64 {
        let (mut missing, mut waste) = (total, 0);
        for run in self.at_least(longest).rev() {
            missing = missing.saturating_sub(u64::from(run.blocks - waste));
            if missing == 0 {
                break;
            }
            waste = longest - 1;
        }
        missing
    }

    /// The runs of at least `blocks` blocks, shortest first, and lowest first among equals.
    pub(super) fn at_least(&self, blocks: u32) -> impl DoubleEndedIterator<Item = Run> {
        self.by_length.range((blocks, 0)..).map(|&(blocks, block)| Run { block, blocks })
    }

    pub(super) fn best_fit(&self, blocks: u32) -> Option<Run> {
        self.at_least(blocks).next()
    }

    pub(super) fn longest(&self) -> Option<Run> {
        self.at_least(0).next_back()
    }

    /// The first run from `block` on.
    pub(super) fn first_from(&self, block: u32) -> Option<Run> {
        match self.blocks_from(block) {
            0 => self.by_block.range(block..).next().map(|(&block, &blocks)| Run { block, blocks }),
            blocks => Some(Run { block, blocks }),
        }
    }

    /// The number of consecutive blocks in the set from `block` on.
    pub(super) fn blocks_from(&self, block: u32) -> u32 {
        self.last_before(block.saturating_add(1)).map_or(0, |run| run.end().saturating_sub(block))
    }

    /// Adds blocks. None of them may be in the set already.
    pub(super) fn insert(&mut self, mut run: Run) {
        if run.blocks == 0 {
            return;
        }
        if let Some(before) = self.last_before(run.end()) {
            assert!(before.end() <= run.block, "{run:?} is free already: it overlaps {before:?}");
            if before.end() == run.block {
                run = Run { block: before.block, blocks: self.take(before.block) + run.blocks };
            }
        }
        run.blocks += self.take(run.end());
        self.put(run);
    }

    /// Removes those blocks of `run` that are in the set. Returns whether there were any.
    pub(super) fn remove(&mut self, run: Run) -> bool {
        let before = self.blocks;
        while run.blocks > 0
            && let Some(old) = self.last_before(run.end()).filter(|old| old.end() > run.block)
        {
            self.take(old.block);
            self.put(old.first(run.block.saturating_sub(old.block).into()));
            self.put(old.last(old.end().saturating_sub(run.end()).into()));
        }
        self.blocks < before
    }

    fn last_before(&self, end: u32) -> Option<Run> {
        self.by_block.range(..end).next_back().map(|(&block, &blocks)| Run { block, blocks })
    }

    /// Removes the run that begins at `block`. Returns its length, or 0 if there is none.
    fn take(&mut self, block: u32) -> u32 {
        let Some(blocks) = self.by_block.remove(&block) else { return 0 };
        self.by_length.remove(&(blocks, block));
        self.count(blocks, |total, part| total - part);
        blocks
    }

    /// Adds a run that is not adjacent to another.
    fn put(&mut self, run: Run) {
        if run.blocks > 0 {
            self.by_block.insert(run.block, run.blocks);
            self.by_length.insert((run.blocks, run.block));
            self.count(run.blocks, |total, part| total + part);
        }
    }

    fn count(&mut self, blocks: u32, change: fn(u64, u64) -> u64) {
        self.blocks = change(self.blocks, blocks.into());
        self.for_leaves = change(self.for_leaves, (blocks - blocks % LEAF_BLOCKS).into());
        if blocks >= LONG_BLOCKS {
            self.in_long_runs = change(self.in_long_runs, blocks.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_of(runs: &[(u32, u32)]) -> RunSet {
        let mut set = RunSet::default();
        runs.iter().for_each(|&(block, blocks)| set.insert(Run { block, blocks }));
        set
    }

    #[test]
    fn runs_merge_and_split() {
        let runs = |set: &RunSet| Vec::from_iter(set.at_least(0).map(|it| (it.block, it.blocks)));
        let mut set = set_of(&[(10, 1), (12, 1), (11, 1), (20, 2), (9, 1), (30, 41)]);
        assert_eq!(runs(&set), [(20, 2), (9, 4), (30, 41)]);
        assert_eq!((set.blocks(), set.for_leaves(), set.in_long_runs()), (47, 44, 41));
        assert_eq!([8, 9, 12, 13].map(|block| set.blocks_from(block)), [0, 4, 1, 0]);
        assert!(!set.remove(Run { block: 13, blocks: 7 }));
        assert!(set.remove(Run { block: 11, blocks: 29 }));
        assert_eq!(runs(&set), [(9, 2), (40, 31)]);
        assert_eq!((set.blocks(), set.for_leaves(), set.in_long_runs()), (33, 28, 0));
    }

    #[test]
    fn pieces_fit_in_any_order_if_nothing_is_missing() {
        let runs = set_of(&[(0, 7), (10, 3), (20, 4), (30, 9)]);
        assert_eq!([14, 15].map(|total| runs.missing_for(total, 4)), [0, 1]);
        for order in 0..4_u32.pow(6) {
            let pieces = Vec::from_iter((0..6).map(|at| 1 + (order >> (2 * at)) % 4));
            let mut set = runs.clone();
            if set.missing_for(pieces.iter().sum::<u32>().into(), 4) == 0 {
                for blocks in pieces {
                    set.remove(set.best_fit(blocks).expect("it fits").first(blocks.into()));
                }
            }
        }
    }

    #[test]
    #[should_panic(expected = "is free already")]
    fn a_block_is_not_freed_twice() {
        set_of(&[(10, 5), (8, 3)]);
    }
}
