//! Assigns file blocks to the nodes and extents (large values) that a checkpoint writes.

use crate::format::Run;
use crate::runs::RunSet;

/// The nodes and extents of one checkpoint, in the order in which they are placed.
pub(crate) struct Placing<'s> {
    sizes: &'s [u32],
    /// The first block of each node or extent placed so far.
    pub(crate) blocks: Vec<u32>,
    /// The runs that these take in total.
    pub(crate) taken: Vec<Run>,
}

impl<'s> Placing<'s> {
    pub(crate) fn new(sizes: &'s [u32]) -> Placing<'s> {
        Placing { sizes, blocks: Vec::with_capacity(sizes.len()), taken: Vec::new() }
    }

    /// The number of blocks that are not placed yet.
    pub(crate) fn rest(&self) -> u64 {
        self.sizes[self.blocks.len()..].iter().map(|&size| u64::from(size)).sum()
    }

    /// Places further nodes and extents into free runs of at least `least` blocks, lowest first.
    pub(crate) fn place(&mut self, free: &mut RunSet, least: u32) {
        let least = u64::from(least).min(self.rest());
        let mut used = Vec::new();
        for run in free.iter().filter(|run| u64::from(run.blocks) >= least) {
            let mut next = run.block;
            while let Some(&size) = self.sizes.get(self.blocks.len())
                && size <= run.end() - next
            {
                self.blocks.push(next);
                next += size;
            }
            if next > run.block {
                used.push(Run { block: run.block, blocks: next - run.block });
            }
            if self.blocks.len() == self.sizes.len() {
                break;
            }
        }
        used.iter().for_each(|run| free.remove(*run));
        self.taken.extend(used);
    }
}
