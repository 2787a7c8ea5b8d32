//! Sets of file blocks, stored as runs of consecutive blocks.

use std::collections::BTreeMap;

use crate::format::{LEAF_BYTES, Run, blocks_of};

/// A set of blocks, stored as the longest possible runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunSet {
    /// The length of each run, by its first block. Adjacent runs are always merged.
    runs: BTreeMap<u32, u32>,
    blocks: u64,
    /// The number of blocks in runs that are too short for a leaf.
    short: u64,
    /// The cached argument and result of [`RunSet::usable_blocks`]. `None` if the set has changed
    /// since.
    usable_blocks: Option<(u64, u64)>,
}

impl RunSet {
    /// The number of blocks.
    pub(crate) fn blocks(&self) -> u64 {
        self.blocks
    }

    /// The number of blocks in runs that are long enough for a leaf.
    pub(crate) fn usable(&self) -> u64 {
        self.blocks - self.short
    }

    /// The number of blocks that allocations of up to `longest` blocks each are guaranteed to fill.
    /// Up to `longest - 1` blocks may be wasted at the end of each run.
    pub(crate) fn usable_blocks(&mut self, longest: u64) -> u64 {
        if let Some((cached_for, usable_blocks)) = self.usable_blocks
            && cached_for == longest
        {
            return usable_blocks;
        }
        let usable_blocks =
            self.runs.values().map(|&blocks| (u64::from(blocks) + 1).saturating_sub(longest));
        let usable_blocks = usable_blocks.sum();
        self.usable_blocks = Some((longest, usable_blocks));
        usable_blocks
    }

    /// The runs, lowest first.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Run> {
        self.runs.iter().map(|(&block, &blocks)| Run { block, blocks })
    }

    /// The runs that start below `end`, lowest first.
    pub(crate) fn below(&self, end: u32) -> impl DoubleEndedIterator<Item = Run> {
        self.runs.range(..end).map(|(&block, &blocks)| Run { block, blocks })
    }

    /// True if the set has all blocks of the run.
    pub(crate) fn contains(&self, run: Run) -> bool {
        let enclosing = self.runs.range(..=run.block).next_back();
        enclosing.is_some_and(|(&block, &blocks)| run.end() <= block + blocks)
    }

    /// Adds blocks. None of them may be in the set already.
    pub(crate) fn insert(&mut self, run: Run) {
        if run.blocks == 0 {
            return;
        }
        let mut merged = run;
        if let Some((&block, &blocks)) = self.runs.range(..run.end()).next_back() {
            let before = Run { block, blocks };
            assert!(before.end() <= run.block, "{run:?} is free already: it overlaps {before:?}");
            if before.end() == run.block {
                self.take(block);
                merged = Run { block, blocks: blocks + run.blocks };
            }
        }
        merged.blocks += self.take(run.end());
        self.put(merged);
    }

    /// Removes blocks. All of them must be in the set.
    pub(crate) fn remove(&mut self, run: Run) {
        if run.blocks == 0 {
            return;
        }
        let enclosing = self.runs.range(..=run.block).next_back();
        let enclosing = enclosing.map(|(&block, &blocks)| Run { block, blocks });
        let Some(enclosing) = enclosing.filter(|enclosing| run.end() <= enclosing.end()) else {
            panic!(
                "{run:?} is not entirely free; the nearest free range before it is {enclosing:?}"
            );
        };
        self.take(enclosing.block);
        self.put(Run { block: enclosing.block, blocks: run.block - enclosing.block });
        self.put(Run { block: run.end(), blocks: enclosing.end() - run.end() });
    }

    /// Removes the run that begins at `block`. Returns its length, or 0 if there is none.
    fn take(&mut self, block: u32) -> u32 {
        let blocks = self.runs.remove(&block).unwrap_or(0);
        self.blocks -= u64::from(blocks);
        self.short -= short(blocks);
        self.usable_blocks = None;
        blocks
    }

    /// Adds a run that is not adjacent to another.
    fn put(&mut self, run: Run) {
        if run.blocks > 0 {
            self.runs.insert(run.block, run.blocks);
            self.blocks += u64::from(run.blocks);
            self.short += short(run.blocks);
            self.usable_blocks = None;
        }
    }
}

/// The length of a run if it is too short for a leaf, otherwise 0.
fn short(blocks: u32) -> u64 {
    if blocks < blocks_of(LEAF_BYTES) { u64::from(blocks) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_merge_and_split() {
        let mut set = RunSet::default();
        for block in [10, 12, 11, 20, 21, 9] {
            set.insert(Run { block, blocks: 1 });
        }
        let runs: Vec<_> = set.iter().collect();
        assert_eq!(runs, [Run { block: 9, blocks: 4 }, Run { block: 20, blocks: 2 }]);
        set.remove(Run { block: 10, blocks: 2 });
        let runs: Vec<_> = set.iter().map(|run| (run.block, run.blocks)).collect();
        assert_eq!(runs, [(9, 1), (12, 1), (20, 2)]);
        assert_eq!((set.blocks(), set.usable()), (4, 0));
        set.insert(Run { block: 13, blocks: 3 });
        assert_eq!((set.blocks(), set.usable()), (7, 4));
        // The set has runs of 1, 4 and 2 blocks.
        assert_eq!([1, 2, 4, 5].map(|longest| set.usable_blocks(longest)), [7, 4, 1, 0]);
        set.remove(Run { block: 12, blocks: 1 });
        assert_eq!(set.usable_blocks(4), 0);
    }

    #[test]
    #[should_panic(expected = "is free already")]
    fn a_block_is_not_freed_twice() {
        let mut set = RunSet::default();
        set.insert(Run { block: 10, blocks: 5 });
        set.insert(Run { block: 8, blocks: 3 });
    }
}
