//! The blocks that only earlier checkpoints use, which a reader or a recovery may still need.
//!
//! Each such block belongs to the newest remaining checkpoint that uses it. When a checkpoint is no
//! longer needed, its blocks pass to the one before it if that one's allocation map has them,
//! and are otherwise free. So a reader keeps only the blocks of its own checkpoint.

use std::sync::Arc;

use revd_disk::File;

use super::map::AllocationMap;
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
    pub(super) fn is_marked(&self, file: &dyn File) -> bool {
        let first = if self.map.is_some() { self.successor.saturating_sub(2) } else { 0 };
        file.is_marked(first..self.successor).unwrap_or(true)
    }

    fn is_read(&mut self, file: &dyn File) -> bool {
        let is_pinned = Arc::get_mut(&mut self.epoch).is_none() && !planted(Bug::ReuseWhileRead);
        is_pinned || self.is_marked(file)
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
    pub(super) fn new(opened_blocks: u32) -> Self {
        Self { checkpoints: Vec::new(), opened_blocks }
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
            for run in old.runs {
                match self.checkpoints.last_mut() {
                    Some((older, blocks)) if uses(older, run, self.opened_blocks) => {
                        older.runs.push(run);
                        *blocks += u64::from(run.blocks);
                    }
                    _ => free(run, old.map.is_some()),
                }
            }
        }
    }

    /// The number of blocks that one more checkpoint would free.
    pub(super) fn freed_by_next(&mut self, file: &dyn File) -> u64 {
        let Some(((newest, _), rest)) = self.checkpoints.split_last_mut() else { return 0 };
        let is_freed = |run: &&Run| {
            rest.last().is_none_or(|(older, _)| !uses(older, **run, self.opened_blocks))
        };
        if newest.is_read(file) { 0 } else { total_blocks(newest.runs.iter().filter(is_freed)) }
    }

    /// The number of blocks of the checkpoints that were replaced before checkpoint `sequence`.
    pub(super) fn blocks_before(&self, sequence: u64) -> u64 {
        let earlier = self.checkpoints.iter().filter(|(old, _)| old.successor < sequence);
        earlier.map(|(_, blocks)| blocks).sum()
    }
}

/// A checkpoint's blocks are not reused while it remains, so it has all of a node or none.
fn uses(checkpoint: &OldCheckpoint, run: Run, opened_blocks: u32) -> bool {
    checkpoint.map.as_ref().map_or(run.block < opened_blocks, |map| map.is_used(run.block))
}
