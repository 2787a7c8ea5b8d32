//! First-fit assignment of free blocks to the nodes and extents (large values) of a checkpoint.

use crate::format::Run;
use crate::runs::RunSet;

/// An assignment in progress. It keeps the order of `sizes`, so that writes are sequential.
pub(crate) struct FirstFit<'s> {
    /// The number of blocks of each node or extent.
    sizes: &'s [u32],
    /// The first block of each node or extent placed so far.
    pub(crate) blocks: Vec<u32>,
    /// The runs removed from the free sets, which the caller marks as used or puts back.
    pub(crate) taken: Vec<Run>,
}

impl<'s> FirstFit<'s> {
    pub(crate) fn new(sizes: &'s [u32]) -> FirstFit<'s> {
        FirstFit { sizes, blocks: Vec::with_capacity(sizes.len()), taken: Vec::new() }
    }

    /// The number of blocks that are not placed yet.
    pub(crate) fn remaining_blocks(&self) -> u64 {
        self.sizes[self.blocks.len()..].iter().map(|&size| u64::from(size)).sum()
    }

    /// Places further nodes and extents into free runs of at least `blocks_min` blocks, lowest
    /// first.
    pub(crate) fn place(&mut self, free: &mut RunSet, blocks_min: u32) {
        let blocks_min = u64::from(blocks_min).min(self.remaining_blocks());
        let mut used = Vec::new();
        for run in free.iter().filter(|run| u64::from(run.blocks) >= blocks_min) {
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
