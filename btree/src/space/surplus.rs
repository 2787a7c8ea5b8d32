//! Selects the free blocks that a checkpoint returns to the file system, by punching holes.

use super::Allocator;
use super::policy::STEP_BLOCKS;
use crate::Reserve;
use crate::format::{BLOCK_BYTES, Run};

/// The maximum number of runs that one checkpoint returns. Bounds its duration.
const RUNS_MAX: usize = 256;

/// A smaller amount (1 MiB) is not worth a hole or a checkpoint.
const BLOCKS_MIN: u64 = STEP_BLOCKS.0;

impl Allocator {
    /// Whether another checkpoint, even without any change, would return space to the file system,
    /// free it on a full disk, or erase it.
    pub(crate) fn has_surplus(&mut self) -> bool {
        let freed = self.retired.freed_by_next(&*self.pages.file);
        let can_punch = self.pages.can_punch_holes();
        let is_surplus = self.spare.blocks == 0
            || self.free.preallocated().blocks() + freed >= self.kept() + BLOCKS_MIN;
        // A full disk may reject every change, so nothing else would cause that checkpoint.
        (freed >= BLOCKS_MIN && (self.free.denial.is_some() || can_punch && is_surplus))
            || self.can_erase()
            || can_punch
                && (self.next_surplus(BLOCKS_MIN).is_some() || self.has_unknown_surplus(BLOCKS_MIN))
    }

    /// Takes the runs for the new checkpoint to punch.
    pub(super) fn take_surplus(&mut self) -> Vec<Run> {
        let mut runs = Vec::new();
        // The checkpoint has taken its own blocks from the surplus that has caused it. With the
        // same limit as there, it could return nothing and cause the next one, for ever.
        while runs.len() < RUNS_MAX
            && let Some(run) = self.next_surplus(if runs.is_empty() { BLOCKS_MIN / 2 } else { 1 })
        {
            self.free.remove(run);
            runs.push(run);
        }
        // The other half takes the changes that arrive during the checkpoint.
        let has_unknown = self.has_unknown_surplus(BLOCKS_MIN / 2);
        let mut left = if has_unknown { self.free.all().blocks() / 2 } else { 0 };
        while runs.len() < RUNS_MAX
            && left > 0
            && let Some(run) = self.free.unknown().longest().map(|run| run.last(left))
        {
            left -= u64::from(run.blocks);
            self.free.remove(run);
            runs.push(run);
        }
        runs
    }

    /// The number of free blocks that keep their disk space in any case.
    fn kept(&self) -> u64 {
        self.ample() + self.spare.blocks
    }

    /// Each hole adds an extent to the file, so short runs may keep this many blocks in addition.
    fn kept_in_short_runs(&self) -> u64 {
        self.map.used() / 8
    }

    /// The next run to punch, if the surplus has at least `blocks_min` blocks.
    fn next_surplus(&self, blocks_min: u64) -> Option<Run> {
        let (have, kept) = (self.free.preallocated(), self.kept());
        if have.in_long_runs() >= kept + blocks_min {
            // Best fit would use the longest run last.
            return have.longest().map(|run| run.last(have.in_long_runs() - kept));
        }
        let excess = have.blocks().saturating_sub(kept + self.kept_in_short_runs());
        have.best_fit(1).filter(|run| excess >= blocks_min.max(run.blocks.into()))
    }

    /// Whether the file takes `blocks_min` more than is accounted for. The reserve comes first,
    /// because a full disk has no other space for it.
    fn has_unknown_surplus(&mut self, blocks_min: u64) -> bool {
        let allowed = self.kept() + self.kept_in_short_runs();
        let taken = u64::from(self.pages.blocks()) - self.free.all().blocks();
        let known = taken + allowed.max(self.free.preallocated().blocks());
        let bytes_max = (known + blocks_min) * BLOCK_BYTES as u64;
        self.free.unknown().blocks() >= blocks_min
            && self.pages.file.allocated().is_ok_and(|bytes| bytes > bytes_max)
            && self.admit(0, (0, 0), Reserve::Whole).is_ok()
    }
}
