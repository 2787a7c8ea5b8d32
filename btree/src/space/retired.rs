//! The blocks that only earlier checkpoints use, which a reader or a recovery may still need.
//!
//! Each such block belongs to the newest remaining checkpoint that uses it. When a checkpoint is no
//! longer needed, its blocks pass to the one before it if that one's allocation map has them,
//! and are otherwise free. So a reader keeps only the blocks of its own checkpoint.

use std::sync::Arc;

use revd_disk::File;

use super::map::{AllocationMap, runs_of};
use crate::format::{Run, total_blocks};
use crate::pages::Epoch;
use crate::planted::{Bug, planted};

#[derive(Debug)]
pub(super) struct OldCheckpoint {
    /// The number of the checkpoint that has replaced this one.
    pub(super) successor: u64,
    /// Held by its readers in this process: see the pin rule in [`pages`](crate::pages).
    pub(super) epoch: Arc<Epoch>,
    /// `None` stands for all checkpoints from before the file was opened, whose maps are unknown.
    pub(super) map: Option<AllocationMap>,
    pub(super) runs: Vec<Run>,
}

impl OldCheckpoint {
    /// Whether another process may be reading it. Such a reader starts with a mark on the
    /// checkpoint before. If the marks cannot be queried, the safe result is true.
    fn is_marked(&self, file: &dyn File) -> bool {
        let first = if self.map.is_some() { self.successor.saturating_sub(2) } else { 0 };
        file.is_marked(first..self.successor).unwrap_or(true)
    }

    fn is_read(&mut self, file: &dyn File) -> bool {
        let is_pinned = Arc::get_mut(&mut self.epoch).is_none() && !planted(Bug::ReuseWhileRead);
        is_pinned || self.is_marked(file)
    }

    /// The 64 bits of its map among which is that of `block`.
    fn word(&self, block: u32, opened_blocks: u32) -> u64 {
        let known = opened_blocks.saturating_sub(block / 64 * 64);
        let opened = || u64::MAX.checked_shl(known).map_or(u64::MAX, |later| !later);
        self.map.as_ref().map_or_else(opened, |map| map.word(block))
    }

    /// Adds the parts of `run` that it uses to its runs, and returns their size. A run from
    /// before the file was opened may consist of several nodes, of which it has only some.
    fn take_used(&mut self, run: Run, opened_blocks: u32, unused: impl FnMut(Run)) -> u64 {
        runs_of(run, |at| !self.word(at, opened_blocks)).into_iter().for_each(unused);
        let used = runs_of(run, |at| self.word(at, opened_blocks));
        self.runs.extend(&used);
        total_blocks(&used)
    }
}

/// Each of the old checkpoints, oldest first, with the number of blocks in its runs.
#[derive(Debug)]
pub(super) struct Retired {
    checkpoints: Vec<(OldCheckpoint, u64)>,
    /// The length of the file when it was opened. No unknown checkpoint uses a later block.
    opened_blocks: u32,
}

impl Retired {
    /// Distributes the blocks that the `newest` checkpoint does not use among the `older` ones,
    /// which are given oldest first, each with its successor. Also returns the remaining blocks.
    pub(super) fn new(
        opened_blocks: u32,
        newest: &AllocationMap,
        older: Vec<(u64, Option<AllocationMap>)>,
    ) -> (Self, Vec<Run>) {
        let mut retired = Self { checkpoints: Vec::new(), opened_blocks };
        let mut rest = runs_of(Run { block: 0, blocks: opened_blocks }, |at| !newest.word(at));
        for (successor, map) in older.into_iter().rev() {
            let mut old = OldCheckpoint { successor, epoch: Epoch::new(), map, runs: Vec::new() };
            for run in std::mem::take(&mut rest) {
                old.take_used(run, opened_blocks, |unused| rest.push(unused));
            }
            retired.push(old);
        }
        retired.checkpoints.reverse();
        (retired, rest)
    }

    pub(super) fn push(&mut self, checkpoint: OldCheckpoint) {
        let blocks = total_blocks(&checkpoint.runs);
        self.checkpoints.push((checkpoint, blocks));
    }

    /// Passes the unneeded runs to `free`, with whether they are known to have disk space.
    /// A recovery may fall back to the checkpoint before `durable`.
    pub(super) fn release(
        &mut self,
        durable: u64,
        file: &dyn File,
        mut free: impl FnMut(Run, bool),
    ) {
        for (mut old, blocks) in std::mem::take(&mut self.checkpoints) {
            if old.successor >= durable || old.is_read(file) {
                self.checkpoints.push((old, blocks));
                continue;
            }
            let mut free = |run| free(run, old.map.is_some());
            for run in old.runs {
                match self.checkpoints.last_mut() {
                    Some((older, blocks)) => {
                        *blocks += older.take_used(run, self.opened_blocks, &mut free);
                    }
                    None => free(run),
                }
            }
        }
    }

    /// About the number of blocks that one more checkpoint would free.
    pub(super) fn freed_by_next(&mut self, file: &dyn File) -> u64 {
        let Some(((newest, _), rest)) = self.checkpoints.split_last_mut() else { return 0 };
        let is_freed = |run: &&Run| {
            let word = rest.last().map_or(0, |(old, _)| old.word(run.block, self.opened_blocks));
            word >> (run.block % 64) & 1 == 0
        };
        if newest.is_read(file) { 0 } else { total_blocks(newest.runs.iter().filter(is_freed)) }
    }

    /// The number of blocks of the checkpoints that were replaced before checkpoint `sequence`.
    pub(super) fn blocks_before(&self, sequence: u64) -> u64 {
        let earlier = self.checkpoints.iter().filter(|(old, _)| old.successor < sequence);
        earlier.map(|(_, blocks)| blocks).sum()
    }
}
