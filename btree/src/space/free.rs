//! The free blocks of the file, and the disk space that the file system has allocated for them.
//! A *run* is any range of consecutive blocks.

use std::sync::Arc;

use super::runs::{LEAF_BLOCKS, LONG_BLOCKS, RunSet};
use crate::Error;
use crate::format::{BLOCK_BYTES, Run};
use crate::pages::Pages;

/// The largest request to the file system (32 MiB). One that fails may keep a part of its space.
const REQUEST_BLOCKS_MAX: u64 = 8192;

/// The preallocated blocks that a change needs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Need {
    /// In runs of any length.
    pub(super) anywhere: u64,
    /// In runs that ordinary leaves can fill.
    pub(super) for_leaves: u64,
    pub(super) in_long_runs: u64,
    /// A number of blocks, and the longest of the pieces into which they are divided.
    pub(super) pieces: (u64, u32),
}

/// Why the file has not got the space that it requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    DiskFull,
    SizeLimit,
}

#[derive(Debug)]
pub(super) struct FreeSpace {
    pages: Arc<Pages>,
    /// The maximum number of blocks that the file may have.
    limit: u32,
    all: RunSet,
    /// The part of `all` that has disk space.
    preallocated: RunSet,
    /// The part of `all` that may have disk space, for example from before the file was opened.
    unknown: RunSet,
    /// Blocks, free or not, that have got disk space and were not written since.
    unwritten: RunSet,
    /// Set from a denied request until there is space to spare.
    pub(super) denial: Option<Denial>,
}

impl FreeSpace {
    pub(super) fn new(pages: Arc<Pages>, limit: u32) -> Self {
        let [all, preallocated, unknown, unwritten] = Default::default();
        Self { pages, limit, all, preallocated, unknown, unwritten, denial: None }
    }

    pub(super) fn all(&self) -> &RunSet {
        &self.all
    }

    pub(super) fn preallocated(&self) -> &RunSet {
        &self.preallocated
    }

    pub(super) fn unknown(&self) -> &RunSet {
        &self.unknown
    }

    pub(super) fn insert(&mut self, run: Run, is_preallocated: bool) {
        self.all.insert(run);
        if is_preallocated { self.preallocated.insert(run) } else { self.unknown.insert(run) }
    }

    pub(super) fn insert_hole(&mut self, run: Run) {
        self.all.insert(run);
        self.unwritten.remove(run);
    }

    pub(super) fn remove(&mut self, run: Run) {
        assert!(self.all.blocks_from(run.block) >= run.blocks, "{run:?} is not free");
        self.all.remove(run);
        self.preallocated.remove(run);
        self.unknown.remove(run);
    }

    /// Takes the start of the shortest preallocated run that is long enough. The rest of that run
    /// is then the best fit for the next node, so that writes are sequential.
    pub(super) fn take(&mut self, blocks: u32) -> Option<Run> {
        let run = self.preallocated.best_fit(blocks)?.first(blocks.into());
        self.remove(run);
        // Their contents will change.
        self.pages.invalidate(run);
        Some(run)
    }

    /// Preallocates a hole for `blocks` blocks, if that avoids splitting a longer run.
    pub(super) fn fill_best_hole(&mut self, blocks: u32, step: u64) -> Result<(), Error> {
        let other = self.preallocated.best_fit(blocks).map_or(u32::MAX, |run| run.blocks);
        if other >= LONG_BLOCKS
            && let Some(hole) = self.all.best_fit(blocks).filter(|run| run.blocks < other)
        {
            self.preallocate(hole.first(step.max(blocks.into())))?;
        }
        Ok(())
    }

    /// Records that a checkpoint writes `runs`. If that is the first write to any of them, returns
    /// up to `ahead` unwritten free blocks that follow, which the checkpoint must fill with zeros.
    pub(super) fn record_writes(
        &mut self,
        runs: impl Iterator<Item = Run>,
        ahead: u64,
    ) -> Option<Run> {
        let mut zeros = None;
        for run in runs {
            if self.unwritten.remove(run) && zeros.is_none() {
                let block = run.end();
                let blocks =
                    self.unwritten.blocks_from(block).min(self.preallocated.blocks_from(block));
                zeros = Some(Run { block, blocks }.first(ahead)).filter(|run| run.blocks > 0);
            }
        }
        zeros.inspect(|run| _ = self.unwritten.remove(*run))
    }

    /// How many blocks are missing for `need`, and in runs of what length.
    fn missing(&self, need: Need) -> Option<(u64, u32)> {
        let (have, (total, longest)) = (&self.preallocated, need.pieces);
        let missing = [
            (if total > 0 { have.missing_for(total, longest) } else { 0 }, longest),
            (need.in_long_runs.saturating_sub(have.in_long_runs()), LONG_BLOCKS),
            (need.for_leaves.saturating_sub(have.for_leaves()), LEAF_BLOCKS),
            (need.anywhere.saturating_sub(have.blocks()), 1),
        ];
        missing.into_iter().find(|(blocks, _)| *blocks > 0)
    }

    /// Preallocates what is missing for `need`, and then `step` more blocks. Stops at a denial.
    fn request(&mut self, need: Need, step: u64) -> Result<(), Error> {
        while let Some((blocks, run_min)) = self.missing(need)
            && self.grow(blocks + step, run_min)?
        {
            self.denial = None;
        }
        Ok(())
    }

    /// As [`FreeSpace::request`], but only probes a disk that was full. A large request can take
    /// long to fail, and a deletion makes one for each key.
    pub(super) fn refill(&mut self, need: Need, step: u64) -> Result<(), Error> {
        match self.missing(need) {
            Some(_) if self.denial.is_none() => self.request(need, step),
            Some((_, run_min)) => self.grow(LONG_BLOCKS.into(), run_min).map(drop),
            None => Ok(()),
        }
    }

    /// As [`FreeSpace::request`], but uses up the last of the disk space if necessary.
    pub(super) fn ensure(&mut self, need: Need, step: u64) -> Result<(), Error> {
        if step > 0 {
            self.request(need, step)?;
        }
        let needed = need.anywhere.max(need.for_leaves).max(need.pieces.0);
        let mut may_exchange = true;
        while let Some((missing, run_min)) = self.missing(need) {
            let blocks = missing.max(run_min.into());
            if self.grow(blocks, run_min)? {
                may_exchange = true;
                continue;
            }
            let is_fragmented = self.preallocated.blocks() >= needed;
            let has_progress = self.denial == Some(Denial::DiskFull)
                && (self.probe_unknown(blocks)?
                    || is_fragmented
                        && std::mem::take(&mut may_exchange)
                        && self.exchange(blocks, run_min));
            if !has_progress {
                let bytes = |blocks: u64| blocks * BLOCK_BYTES as u64;
                let free_bytes = bytes(needed.saturating_sub(missing));
                return Err(Error::Full { free_bytes, needed_bytes: bytes(needed) });
            }
        }
        Ok(())
    }

    /// Preallocates up to `blocks` blocks in the longest free runs. Extends the file only if all
    /// runs of `run_min` blocks or more are preallocated. Returns false after a denial.
    fn grow(&mut self, blocks: u64, run_min: u32) -> Result<bool, Error> {
        let (mut left, mut runs) = (blocks.min(REQUEST_BLOCKS_MAX), Vec::new());
        for run in self.all.at_least(run_min).rev() {
            let rest = run.blocks - self.preallocated.blocks_from(run.block);
            let part = run.last(rest.into()).first(left);
            runs.extend((part.blocks > 0).then_some(part));
            left -= u64::from(part.blocks);
            if left == 0 {
                break;
            }
        }
        if runs.is_empty() {
            let block = self.pages.blocks();
            let run = Run { block, blocks: self.limit.saturating_sub(block) }.first(left);
            if run.blocks == 0 || self.pages.map_up_to(run.end()).is_err() {
                self.denial = Some(Denial::SizeLimit);
                return Ok(false);
            }
            runs.push(run);
        }
        runs.into_iter().try_fold(true, |is_granted, run| Ok(is_granted && self.preallocate(run)?))
    }

    /// Allocates disk space for free blocks, or for new ones at the end of the file. Returns false
    /// if the disk is full.
    fn preallocate(&mut self, run: Run) -> Result<bool, Error> {
        match self.pages.file.allocate(run.offset(), run.bytes()) {
            Err(error) if error.is_full() => {
                self.denial = Some(Denial::DiskFull);
                return Ok(false);
            }
            done => done?,
        }
        if run.end() > self.pages.blocks() {
            self.pages.grown_to(run.end());
        } else {
            self.remove(run);
        }
        self.insert(run, true);
        self.unwritten.remove(run);
        self.unwritten.insert(run);
        Ok(true)
    }

    /// Looks for disk space in an unknown run, where the reserve is after a restart on a full disk.
    /// Returns false if there is no such run.
    fn probe_unknown(&mut self, blocks: u64) -> Result<bool, Error> {
        let Some(run) = self.unknown.longest() else { return Ok(false) };
        let mut part = run.first(blocks.min(REQUEST_BLOCKS_MAX));
        while part.blocks > 0 && !self.preallocate(part)? {
            part.blocks /= 2;
        }
        if part.blocks == 0 {
            // Any space that lies further inside the run becomes available to the next request.
            self.pages.punch(run);
            self.unknown.remove(run);
        }
        Ok(true)
    }

    /// Returns `blocks` blocks in runs shorter than `run_min` to a full disk, so that it can grant
    /// a longer run. Returns false if there are none.
    fn exchange(&mut self, blocks: u64, run_min: u32) -> bool {
        let before = self.preallocated.blocks();
        // The file system also needs blocks to record the new holes.
        while before - self.preallocated.blocks() < blocks + u64::from(LEAF_BLOCKS)
            && let Some(run) = self.preallocated.best_fit(1).filter(|run| run.blocks < run_min)
            && self.pages.punch(run)
        {
            self.preallocated.remove(run);
        }
        self.preallocated.blocks() < before
    }
}
