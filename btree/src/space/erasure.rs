//! Erases the old contents of free blocks, a part with each checkpoint.
//!
//! Only checkpoints write blocks, one checkpoint at a time. So a checkpoint can write zeros to a
//! free block that the writer claims meanwhile, and the reserve stays available throughout.

use super::Allocator;
use crate::Reserve;
use crate::format::Run;

/// One checkpoint erases at most this many runs, and writes at most this many zeros (16 MiB).
const RUNS_MAX: usize = 2048;
const ZERO_BLOCKS_MAX: u64 = 4096;

#[derive(Clone, Copy, Debug)]
pub(super) struct Erasure {
    /// The first checkpoint without the removed data.
    checkpoint: u64,
    /// The first block that is still to be erased.
    next: u32,
    /// The length of the file at the first step. Later blocks never held that data.
    end: Option<u32>,
}

/// The part of an erasure that one checkpoint does. It also fills those of its holes with zeros
/// that the file system does not punch.
#[derive(Clone, Debug)]
pub(crate) struct ErasureStep {
    pub(crate) zeros: Vec<Run>,
    erasure: Erasure,
}

impl Allocator {
    /// Starts to erase what checkpoint `checkpoint` no longer has.
    pub(crate) fn erase(&mut self, checkpoint: u64) {
        self.erasure = Some(Erasure { checkpoint, next: 0, end: None });
    }

    pub(crate) fn is_erasing(&self) -> bool {
        self.erasure.is_some()
    }

    /// Whether a checkpoint would advance the erasure. It does not while a reader has old data.
    pub(super) fn can_erase(&self) -> bool {
        self.erasure.is_some_and(|it| self.durable <= it.checkpoint || self.has_freed(it))
    }

    fn has_freed(&self, erasure: Erasure) -> bool {
        self.durable > erasure.checkpoint && self.retired.blocks_before(erasure.checkpoint + 1) == 0
    }

    /// Plans the next step. There must be no claims.
    pub(super) fn erasure_step(&mut self, punched: &mut Vec<Run>) -> Option<ErasureStep> {
        let mut erasure = self.erasure.filter(|it| self.has_freed(*it))?;
        let end = *erasure.end.get_or_insert(self.pages.blocks());
        // After a restart on a full disk, the reserve is among the unknown runs.
        let _ = self.admit(0, (0, 0), Reserve::Whole);
        let (mut zeros, mut left) = (Vec::new(), ZERO_BLOCKS_MAX);
        while left > 0 && zeros.len() + punched.len() < RUNS_MAX && erasure.next < end {
            let hole = self.free.unknown().first_from(erasure.next);
            let kept = self.free.preallocated().first_from(erasure.next);
            erasure.next = match hole.into_iter().chain(kept).min_by_key(|run| run.block) {
                Some(run) if Some(run) == hole && self.pages.can_punch_holes() => {
                    self.free.remove(run);
                    punched.push(run);
                    run.end()
                }
                Some(run) => {
                    let run = run.first(left);
                    left -= u64::from(run.blocks);
                    zeros.push(run);
                    run.end()
                }
                None => end,
            };
        }
        Some(ErasureStep { zeros, erasure })
    }

    /// Records that a step is durable, unless the erasure has started again since.
    pub(super) fn finish_erasure_step(&mut self, ErasureStep { erasure, .. }: ErasureStep) {
        if self.erasure.is_some_and(|it| it.checkpoint == erasure.checkpoint) {
            self.erasure = Some(erasure).filter(|it| Some(it.next) < it.end);
        }
    }
}
