//! The block allocator: tracks which blocks of the file are used, and when unused blocks may be
//! reused.
//!
//! Each block is in one of these states:
//!
//! - **used** by the last checkpoint or the one in progress: its bit in the allocation map is set;
//! - **retired**: the last checkpoint does not use the block, but the previous checkpoint or a
//!   reader's snapshot still may. Retired blocks wait in batches, one for each checkpoint;
//! - **punching**: the checkpoint in progress will return the block to the file system, by punching
//!   a hole in the file;
//! - **preallocated**: free, and the file system has allocated disk space for the block.
//!   Checkpoints use only such blocks. So a full disk is discovered before a change is made, by a
//!   call such as `append` or `admit`, which can return an error, and never by a checkpoint;
//! - **hole**: free, but without allocated disk space.
//!
//! Preallocated blocks are either **initialized** (written before) or **unwritten**. The first
//! write to a block changes the file system's metadata, so the next sync has to wait for the file
//! system's journal. This more than doubles the time of a small checkpoint. So small checkpoints
//! use initialized blocks. When none are left, a checkpoint first zero-fills a range of unwritten
//! blocks, for its own use and for later checkpoints. Large checkpoints use unwritten blocks
//! directly, because writing each block twice would cost more than the wait.
//!
//! The lowest free blocks are used first, so that the end of the file stays free.
//!
//! Some preallocated blocks form a *reserve* that ordinary appends and puts may not use, so that
//! deleting rows, removing old records and writing checkpoints succeed on a full disk. The reserve
//! grows with the number of used blocks, up to a maximum (64 MiB by default). Always reserving the
//! maximum would add 10% or more to a store of a few hundred MB. The reserve is at least twice the
//! largest recent checkpoint, if the disk has space for that.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::Error;
use crate::first_fit::FirstFit;
use crate::format::{
    BLOCK_BYTES, Encode, FIRST_FREE_BLOCK, LEAF_BYTES, MAP_PAGE_BLOCKS, Run, blocks_of,
};
use crate::link::DiskLocation;
use crate::pages::{Epoch, Pages};
use crate::planted::{Bug, planted};
use crate::runs::RunSet;

/// Usually only free runs of at least this many blocks (64 KiB) are returned to the file system. A
/// checkpoint that needs several runs uses shorter ones only if there are no others.
const LONG_RUN_BLOCKS: u32 = 16;
/// The file grows in steps of 1/32 of its used blocks, within these bounds (1 MiB and 8 MiB).
const STEP_BLOCKS: (u64, u64) = (256, 2048);
/// The minimum reserve (4 MiB), unless the options set a lower limit.
const RESERVE_BLOCKS_MIN: u64 = 1024;
/// Checkpoints of fewer blocks than this (256 KiB) use initialized blocks. For larger ones,
/// zero-filling takes longer than waiting for the journal.
const LARGE_CHECKPOINT_BLOCKS: u32 = 64;
/// A checkpoint zero-fills 1/8 as many blocks as are used, within these bounds (64 KiB and 1 MiB).
const ZERO_FILL_BLOCKS: (u64, u64) = (16, 256);
/// The maximum number of runs that one checkpoint returns to the file system. Bounds its duration.
const PUNCHED_RUNS_MAX: usize = 64;

/// One page of the allocation map: a bit for each block, set if the block is used.
#[derive(Debug)]
struct MapPage {
    words: Vec<u64>,
    /// `None` until a checkpoint first writes the page.
    location: Option<Arc<DiskLocation>>,
    /// True if the page differs from its copy on disk.
    dirty: bool,
}

impl MapPage {
    fn empty() -> MapPage {
        MapPage { words: vec![0; MAP_PAGE_BLOCKS as usize / 64], location: None, dirty: true }
    }
}

/// Blocks that became unused with one checkpoint.
#[derive(Debug)]
struct RetiredBatch {
    /// The first checkpoint that does not use the blocks.
    sequence: u64,
    /// Held by every reader that may still see the blocks: see the pin rule in
    /// [`pages`](crate::pages).
    epoch: Arc<Epoch>,
    runs: Vec<Run>,
    /// False if the file system may have no space allocated for the blocks.
    preallocated: bool,
}

/// The state of every block of the file.
#[derive(Debug)]
pub(crate) struct Allocator {
    pages: Arc<Pages>,
    /// The maximum number of blocks that the file may have.
    limit: u32,
    reserve_max: u64,
    /// The blocks that the application wants in the reserve, in addition to the usual ones.
    pub(crate) reserve_wanted: u64,
    /// The file system has denied space, and has not granted a request in full since.
    is_disk_low: bool,
    /// The number of blocks of the largest recent checkpoint.
    largest_checkpoint: u64,
    map: Vec<MapPage>,
    /// Free blocks that were written before, or are in `to_zero_fill`.
    initialized: RunSet,
    /// Free blocks that have disk space, but were never written.
    unwritten: RunSet,
    /// Runs that the next checkpoint fills with zeros before it writes anything else.
    to_zero_fill: Vec<Run>,
    /// See [`Allocator::map_pages_estimate`].
    map_pages_estimate: u32,
    /// The size in blocks of the largest extent that the next checkpoint must write; 0 if none.
    longest: u64,
    holes: RunSet,
    /// Holes below this block may still have disk space from before the file was opened.
    unpunched_below: u32,
    batches: VecDeque<RetiredBatch>,
    retired: u64,
    /// True if the file system had no space at the last request.
    is_full: bool,
    /// True if the mapping could not grow with the file at the last request.
    lacks_address_space: bool,
}

/// A page of the allocation map that a checkpoint will write.
#[derive(Debug)]
pub(crate) struct MapImage {
    pub(crate) location: Arc<DiskLocation>,
    words: Vec<u64>,
}

impl MapImage {
    pub(crate) fn encode(&self, out: &mut impl Encode) {
        self.words.iter().for_each(|word| out.u64(*word));
    }
}

impl Allocator {
    /// Creates the allocator from a checkpoint's allocation map. It is unknown whether the free
    /// blocks have disk space, so they count as holes.
    pub(crate) fn new(
        pages: Arc<Pages>,
        limit: u32,
        reserve: u64,
        map: Vec<(Vec<u64>, Arc<DiskLocation>)>,
    ) -> Allocator {
        let map = map
            .into_iter()
            .map(|(words, location)| MapPage { words, location: Some(location), dirty: false })
            .collect();
        let mut allocator = Allocator {
            limit,
            reserve_max: reserve,
            reserve_wanted: 0,
            is_disk_low: false,
            largest_checkpoint: 0,
            map,
            initialized: RunSet::default(),
            unwritten: RunSet::default(),
            to_zero_fill: Vec::new(),
            map_pages_estimate: 1,
            longest: 0,
            holes: RunSet::default(),
            unpunched_below: pages.blocks(),
            batches: VecDeque::new(),
            retired: 0,
            is_full: false,
            lacks_address_space: false,
            pages,
        };
        allocator.set_used(Run { block: 0, blocks: FIRST_FREE_BLOCK }, true);
        assert!(
            allocator.pages.blocks() >= FIRST_FREE_BLOCK,
            "the file is too small to hold its header and two root slots"
        );
        let mut start = 0;
        for block in 0..allocator.pages.blocks() {
            if allocator.is_used(block) {
                allocator.holes.insert(Run { block: start, blocks: block - start });
                start = block + 1;
            }
        }
        allocator
            .holes
            .insert(Run { block: start, blocks: allocator.pages.blocks().saturating_sub(start) });
        allocator
    }

    /// Retires the free blocks that the checkpoint before `sequence` uses, because recovery may
    /// still fall back to it. `words` is its allocation map.
    pub(crate) fn keep_for_fallback(&mut self, sequence: u64, words: &[Vec<u64>]) {
        let mut runs = RunSet::default();
        for run in self.holes.iter() {
            for block in run.block..run.end() {
                let page = words.get((block / MAP_PAGE_BLOCKS) as usize);
                if page.is_some_and(|words| bit(words, block)) {
                    runs.insert(Run { block, blocks: 1 });
                }
            }
        }
        let runs: Vec<Run> = runs.iter().collect();
        runs.iter().for_each(|run| self.holes.remove(*run));
        self.retire(sequence, Epoch::new(), runs);
    }

    /// Retires all free blocks if another process reads a checkpoint before `sequence`, because it
    /// is unknown which blocks that checkpoint uses.
    pub(crate) fn keep_for_other_processes(&mut self, sequence: u64) {
        if self.has_external_reader_before(sequence) {
            let runs: Vec<Run> = self.holes.iter().collect();
            self.holes = RunSet::default();
            self.retire(sequence, Epoch::new(), runs);
            self.batches.iter_mut().for_each(|batch| batch.preallocated = false);
        }
    }

    /// Whether another process may be reading a checkpoint before `sequence`. If the file's locks
    /// cannot be queried, the safe result is true.
    fn has_external_reader_before(&self, sequence: u64) -> bool {
        self.pages.file.is_marked(0..sequence).unwrap_or(true)
    }

    /// Makes sure that `dirty` blocks can be written without using the reserve, or returns
    /// [`Error::Full`].
    pub(crate) fn admit(&mut self, dirty: u64) -> Result<(), Error> {
        self.admit_keeping(dirty, self.reserve())
    }

    /// As [`Allocator::admit`], but keeps `kept` blocks free instead of the reserve.
    pub(crate) fn admit_keeping(&mut self, dirty: u64, kept: u64) -> Result<(), Error> {
        let needed = dirty + kept;
        if self.usable() >= needed {
            return self.ensure_pending_extents_fit(dirty);
        }
        if self.is_full && !self.has_space_again()? {
            return Err(full(self.usable(), needed));
        }
        let preallocated = self.preallocate(needed + self.step());
        self.is_disk_low = preallocated.is_err();
        self.limit_reserve();
        match preallocated {
            Ok(()) => self.is_full = false,
            Err(Error::Full { .. }) if self.usable() >= needed => {}
            Err(Error::Full { .. }) => {
                self.is_full = true;
                return Err(full(self.usable(), needed));
            }
            Err(error) => return Err(error),
        }
        self.ensure_pending_extents_fit(dirty)
    }

    /// Makes sure that `dirty` blocks can be written, using the reserve if necessary.
    pub(crate) fn admit_from_reserve(&mut self, dirty: u64) -> Result<(), Error> {
        match self.admit(dirty) {
            Err(Error::Full { .. }) if self.usable() >= dirty => {
                self.ensure_pending_extents_fit(dirty)
            }
            Err(Error::Full { .. }) => Err(full(self.usable(), dirty)),
            // Any other error of the file system does not mean that it is full.
            done => done,
        }
    }

    /// Makes sure that `dirty` blocks can be allocated despite fragmentation, if they include
    /// extents of up to `longest` consecutive blocks. Either one free run must hold everything, or
    /// the runs must suffice even if the end of each is wasted.
    pub(crate) fn ensure_extents_fit(&mut self, dirty: u64, longest: u64) -> Result<(), Error> {
        let longest = longest.max(self.longest).max(1);
        // Zero-filling may split one run in two.
        let capacity = (self.initialized.usable_blocks(longest)
            + self.unwritten.usable_blocks(longest))
        .saturating_sub(longest);
        let fits = |run: Run| u64::from(run.blocks) >= dirty;
        if capacity >= dirty || self.initialized.iter().any(fits) || self.unwritten.iter().any(fits)
        {
            return Ok(());
        }
        self.preallocate_contiguous(dirty)
    }

    /// As [`Allocator::ensure_extents_fit`], for the extents that the next checkpoint already has
    /// to write.
    fn ensure_pending_extents_fit(&mut self, dirty: u64) -> Result<(), Error> {
        if self.longest > 0 { self.ensure_extents_fit(dirty, 0) } else { Ok(()) }
    }

    /// Records that the next checkpoint must write an extent of this size.
    pub(crate) fn record_extent(&mut self, blocks: u64) {
        self.longest = self.longest.max(blocks);
    }

    /// Probes a disk that was full with a small allocation. So each rejected change costs only one
    /// system call, and a change succeeds as soon as there is space for it.
    fn has_space_again(&mut self) -> Result<bool, Error> {
        match self.preallocate_in_steps(self.usable() + 1, u64::from(LONG_RUN_BLOCKS)) {
            Err(Error::Full { .. }) => Ok(false),
            preallocated => preallocated.map(|()| true),
        }
    }

    /// Requests disk space until `target` free blocks are usable, including the reserve.
    pub(crate) fn preallocate(&mut self, target: u64) -> Result<(), Error> {
        self.preallocate_in_steps(target, 4 * STEP_BLOCKS.1)
    }

    /// As [`Allocator::preallocate`], but requests at most `max` blocks at a time.
    fn preallocate_in_steps(&mut self, target: u64, mut max: u64) -> Result<(), Error> {
        while self.usable() < target {
            let missing = (target - self.usable()).max(self.step()).min(max);
            let run = match self.holes.iter().next() {
                Some(hole) => Run { blocks: hole.blocks.min(missing as u32), ..hole },
                None => {
                    let run = self.run_past_end(missing);
                    run.ok_or_else(|| full(self.usable(), target))?
                }
            };
            match self.preallocate_run(run) {
                // The disk may still have space for fewer blocks.
                Err(Error::Full { .. }) if run.blocks > LONG_RUN_BLOCKS => {
                    max = u64::from(run.blocks / 2);
                }
                Err(Error::Full { .. }) => return Err(full(self.usable(), target)),
                done => done?,
            }
        }
        Ok(())
    }

    /// Allocates the blocks of a checkpoint, all or nothing. Returns one run of `transient` blocks,
    /// and the first block for each of `sizes`.
    ///
    /// Nodes and extents get the lowest free blocks (first fit). The transient run holds what the
    /// next checkpoint replaces: the open leaf, map pages and the commit record. It is allocated by
    /// best fit, so transient runs reuse each other's blocks and leave long runs for leaves.
    pub(crate) fn allocate(
        &mut self,
        transient: u32,
        sizes: &[u32],
    ) -> Result<(Run, Vec<u32>), Error> {
        let total = sizes.iter().map(|&size| u64::from(size)).sum::<u64>() + u64::from(transient);
        let is_small = total < u64::from(LARGE_CHECKPOINT_BLOCKS);
        if is_small && !self.initialized.iter().any(|run| run.blocks >= transient) {
            self.schedule_zero_fill(transient);
        }
        let transient = self.take_best_fit(transient)?;
        let mut first_fit = FirstFit::new(sizes);
        if is_small {
            first_fit.place(&mut self.initialized, LONG_RUN_BLOCKS);
            first_fit.place(&mut self.initialized, 1);
            if first_fit.remaining_blocks() > 0
                && self.schedule_zero_fill(first_fit.remaining_blocks() as u32)
            {
                first_fit.place(&mut self.initialized, 1);
            }
        }
        for blocks_min in [LARGE_CHECKPOINT_BLOCKS, LONG_RUN_BLOCKS, 1] {
            first_fit.place(&mut self.initialized, blocks_min);
            first_fit.place(&mut self.unwritten, blocks_min);
        }
        while first_fit.remaining_blocks() > 0 {
            if let Err(error) = self.preallocate_contiguous(first_fit.remaining_blocks()) {
                self.initialized.insert(transient);
                first_fit.taken.into_iter().for_each(|run| self.initialized.insert(run));
                return Err(error);
            }
            first_fit.place(&mut self.unwritten, 1);
        }
        self.mark_allocated(transient);
        first_fit.taken.into_iter().for_each(|run| self.mark_allocated(run));
        self.longest = 0;
        Ok((transient, first_fit.blocks))
    }

    /// Takes `blocks` blocks from the smallest free run that has enough.
    fn take_best_fit(&mut self, blocks: u32) -> Result<Run, Error> {
        let smallest = |set: &RunSet| {
            set.iter().filter(|run| run.blocks >= blocks).min_by_key(|run| run.blocks)
        };
        if let Some(run) = smallest(&self.initialized) {
            let run = Run { blocks, ..run };
            self.initialized.remove(run);
            return Ok(run);
        }
        if smallest(&self.unwritten).is_none() {
            self.preallocate_contiguous(u64::from(blocks))?;
        }
        let run =
            smallest(&self.unwritten).expect("enough consecutive free blocks were allocated above");
        let run = Run { blocks, ..run };
        self.unwritten.remove(run);
        Ok(run)
    }

    /// Schedules a run of at least `blocks` unwritten blocks for zero-filling by the next
    /// checkpoint. Returns false if there is no such run.
    fn schedule_zero_fill(&mut self, blocks: u32) -> bool {
        let Some(run) = self.unwritten.iter().find(|run| run.blocks >= blocks) else {
            return false;
        };
        let step = (self.used_blocks() / 8).clamp(ZERO_FILL_BLOCKS.0, ZERO_FILL_BLOCKS.1) as u32;
        let run = Run { blocks: run.blocks.min(step.max(blocks)), ..run };
        self.unwritten.remove(run);
        self.initialized.insert(run);
        self.to_zero_fill.push(run);
        true
    }

    /// The runs that the new checkpoint must fill with zeros before it writes anything else. They
    /// are free or assigned to this checkpoint.
    pub(crate) fn take_zero_fill_runs(&mut self) -> Vec<Run> {
        std::mem::take(&mut self.to_zero_fill)
    }

    /// Marks blocks as used, and as unverified because their contents will change.
    fn mark_allocated(&mut self, run: Run) {
        self.pages.invalidate(run);
        self.set_used(run, true);
    }

    /// Preallocates `blocks` consecutive blocks, in the lowest hole that is long enough or at the
    /// end of the file.
    fn preallocate_contiguous(&mut self, blocks: u64) -> Result<(), Error> {
        let hole = self.holes.iter().find(|hole| u64::from(hole.blocks) >= blocks);
        let run = match hole {
            Some(hole) => Some(Run { blocks: blocks as u32, ..hole }),
            None => self.run_past_end(blocks).filter(|run| u64::from(run.blocks) == blocks),
        };
        match run.map(|run| self.preallocate_run(run)) {
            None | Some(Err(Error::Full { .. })) => Err(full(self.longest_run(), blocks)),
            Some(done) => done,
        }
    }

    /// The length of the longest preallocated run.
    fn longest_run(&self) -> u64 {
        let runs = self.initialized.iter().chain(self.unwritten.iter());
        runs.map(|run| u64::from(run.blocks)).max().unwrap_or(0)
    }

    /// A run past the end of the file, of `blocks` blocks or as many as the limit allows. `None` if
    /// the file has reached its limit.
    fn run_past_end(&self, blocks: u64) -> Option<Run> {
        let end = self.pages.blocks();
        let blocks = blocks.min(u64::from(self.limit.saturating_sub(end)));
        (blocks > 0).then_some(Run { block: end, blocks: blocks as u32 })
    }

    /// See [`Stats::is_at_size_limit`](crate::Stats::is_at_size_limit).
    pub(crate) fn is_at_size_limit(&self) -> bool {
        self.lacks_address_space || self.pages.blocks() >= self.limit
    }

    /// Allocates disk space for a run.
    fn preallocate_run(&mut self, run: Run) -> Result<(), Error> {
        let needed = u64::from(run.blocks);
        if run.end() > self.pages.blocks() {
            self.lacks_address_space = self.pages.map_up_to(run.end()).is_err();
            if self.lacks_address_space {
                return Err(full(0, needed));
            }
        }
        let done = self.pages.file.allocate(run.offset(), run.bytes());
        done.map_err(|error| if error.is_full() { full(0, needed) } else { error.into() })?;
        if run.end() > self.pages.blocks() {
            self.pages.grown_to(run.end());
        } else {
            self.holes.remove(run);
        }
        self.unwritten.insert(run);
        Ok(())
    }

    /// Marks blocks as used or unused in the map of the next checkpoint.
    pub(crate) fn set_used(&mut self, run: Run, used: bool) {
        for block in run.block..run.end() {
            let index = (block / MAP_PAGE_BLOCKS) as usize;
            while self.map.len() <= index {
                self.map.push(MapPage::empty());
            }
            let page = &mut self.map[index];
            let at = block % MAP_PAGE_BLOCKS;
            let word = &mut page.words[at as usize / 64];
            let changed = if used { *word | 1 << (at % 64) } else { *word & !(1 << (at % 64)) };
            page.dirty |= changed != *word;
            *word = changed;
        }
    }

    /// Checks that each run is within the file, is used, and overlaps no other run.
    pub(crate) fn check_used(&self, mut runs: Vec<Run>) -> Result<(), Error> {
        runs.retain(|run| run.blocks > 0);
        runs.sort_unstable_by_key(|run| run.block);
        let mut free = FIRST_FREE_BLOCK;
        for run in runs {
            let end = u64::from(run.block) + u64::from(run.blocks);
            let is_disjoint = run.block >= free && end <= u64::from(self.pages.blocks());
            if !is_disjoint || !(run.block..run.end()).all(|block| self.is_used(block)) {
                let what = "a checkpoint would free blocks that are not in use";
                return Err(self.pages.corrupt(run.block, what, u64::from(run.blocks), 0));
            }
            free = run.end();
        }
        Ok(())
    }

    pub(crate) fn is_used(&self, block: u32) -> bool {
        let page = self.map.get((block / MAP_PAGE_BLOCKS) as usize);
        page.is_some_and(|page| bit(&page.words, block))
    }

    /// The maximum number of map pages after `blocks` blocks and the map itself are placed. In the
    /// worst case the file grows by all of these blocks and one step.
    pub(crate) fn map_pages_after(&self, blocks: u64) -> usize {
        let end = u64::from(self.pages.blocks()) + 2 * (blocks + STEP_BLOCKS.1);
        (end / u64::from(MAP_PAGE_BLOCKS)) as usize + 2
    }

    /// Assigns a new block to each changed map page. This may change further pages, so it repeats
    /// until no page is left. Takes the blocks from `spare`; the rest of `spare` becomes free
    /// again. Returns the pages to write, and the old blocks of these pages.
    pub(crate) fn assign_map_pages(
        &mut self,
        spare: Run,
    ) -> Result<(Vec<MapImage>, Vec<Run>), Error> {
        let mut assigned = Vec::new();
        let mut old = Vec::new();
        let mut spare: Vec<_> = (spare.block..spare.end()).rev().collect();
        while let Some(index) = self.next_dirty(&mut spare) {
            if !assigned.contains(&index) {
                let run = match spare.pop() {
                    Some(block) => Run { block, blocks: 1 },
                    None => {
                        let run = self.take_best_fit(1)?;
                        self.mark_allocated(run);
                        run
                    }
                };
                let location = Arc::new(DiskLocation::default());
                location.assign(run);
                if let Some(run) =
                    self.map[index].location.replace(location).and_then(|location| location.run())
                {
                    self.set_used(run, false);
                    old.push(run);
                }
                assigned.push(index);
            }
            self.map[index].dirty = false;
        }
        self.map_pages_estimate = assigned.len().max(1) as u32;
        let images = assigned.into_iter().map(|index| {
            let page = &self.map[index];
            let location =
                page.location.clone().expect("this allocation-map page was assigned a disk block");
            MapImage { location, words: page.words.clone() }
        });
        Ok((images.collect(), old))
    }

    /// The index of a changed map page. If there is none, frees the rest of `spare`, which may
    /// change one more page.
    fn next_dirty(&mut self, spare: &mut Vec<u32>) -> Option<usize> {
        let dirty = |map: &[MapPage]| map.iter().position(|page| page.dirty);
        if dirty(&self.map).is_none() {
            for block in spare.drain(..) {
                let run = Run { block, blocks: 1 };
                self.set_used(run, false);
                self.initialized.insert(run);
            }
        }
        dirty(&self.map)
    }

    /// An estimate of the map pages that the next checkpoint writes, taken from the last one.
    pub(crate) fn map_pages_estimate(&self) -> u32 {
        self.map_pages_estimate
    }

    /// The number of pages of the allocation map.
    pub(crate) fn map_pages(&self) -> u64 {
        self.map.len() as u64
    }

    pub(crate) fn map_locations(&self) -> Vec<Arc<DiskLocation>> {
        self.map.iter().filter_map(|page| page.location.clone()).collect()
    }

    /// Retires blocks that checkpoint `sequence` is the first not to use.
    pub(crate) fn retire(&mut self, sequence: u64, epoch: Arc<Epoch>, runs: Vec<Run>) {
        self.retired += runs.iter().map(|run| u64::from(run.blocks)).sum::<u64>();
        self.batches.push_back(RetiredBatch { sequence, epoch, runs, preallocated: true });
    }

    /// Frees the batches that no checkpoint on disk, no pin and no other process needs. `durable`
    /// is the newest checkpoint on disk.
    pub(crate) fn release(&mut self, durable: u64) {
        while let Some(batch) = self.batches.front_mut() {
            let is_pinned =
                Arc::get_mut(&mut batch.epoch).is_none() && !planted(Bug::ReuseWhileRead);
            if batch.sequence >= durable || is_pinned {
                return;
            }
            let sequence = batch.sequence;
            if self.has_external_reader_before(sequence) {
                return;
            }
            let Some(RetiredBatch { runs, preallocated, .. }) = self.batches.pop_front() else {
                return;
            };
            self.retired -= runs.iter().map(|run| u64::from(run.blocks)).sum::<u64>();
            let free = if preallocated { &mut self.initialized } else { &mut self.holes };
            runs.into_iter().for_each(|run| free.insert(run));
            self.is_full = false;
        }
    }

    /// The number of retired blocks that only a pin or another process needs.
    pub(crate) fn pinned_blocks(&self, durable: u64) -> u64 {
        let kept = self.batches.iter().filter(|batch| batch.sequence < durable);
        kept.flat_map(|batch| &batch.runs).map(|run| u64::from(run.blocks)).sum()
    }

    /// Takes free runs, highest first, that are to be returned to the file system. Leaves enough
    /// preallocated blocks for the reserve.
    pub(crate) fn take_surplus(&mut self) -> Vec<Run> {
        let keep = self.reserve() + 2 * self.step();
        let mut taken = Vec::new();
        while let Some(run) = self.surplus(keep)
            && taken.len() < PUNCHED_RUNS_MAX
        {
            let set = if self.unwritten.contains(run) {
                &mut self.unwritten
            } else {
                &mut self.initialized
            };
            set.remove(run);
            taken.push(run);
        }
        let holes = Vec::from_iter(self.unpunched_holes().take(PUNCHED_RUNS_MAX - taken.len()));
        for run in holes {
            self.holes.remove(run);
            self.unpunched_below = run.block;
            taken.push(run);
        }
        taken
    }

    /// The holes that may still have disk space, highest first. Empty unless the file uses much
    /// more disk space than the allocator accounts for. Also empty until the reserve is
    /// preallocated, because a full disk has no other space for it.
    fn unpunched_holes(&self) -> impl Iterator<Item = Run> {
        let known = u64::from(self.pages.blocks()) - self.holes.blocks();
        let max = (known + self.step()) * BLOCK_BYTES as u64;
        let is_due = self.holes.blocks() > self.step()
            && self.usable() >= self.reserve()
            && self.pages.file.allocated().is_ok_and(|bytes| bytes > max);
        self.holes.below(if is_due { self.unpunched_below } else { 0 }).rev()
    }

    /// The highest free run that is worth punching while `keep` blocks stay preallocated.
    fn surplus(&self, keep: u64) -> Option<Run> {
        let excess = self.preallocated_blocks().saturating_sub(keep);
        // Scattered removals may leave much of the file free, but only in short runs.
        let blocks_min = if excess > self.used_blocks() / 2 { 1 } else { LONG_RUN_BLOCKS };
        // The reserve consists of runs that are long enough for a leaf.
        let is_spare = |run: &Run| self.usable() > keep || run.blocks < blocks_of(LEAF_BYTES);
        let last = |set: &RunSet| {
            set.iter()
                .rev()
                .find(|run| run.blocks >= LONG_RUN_BLOCKS || (blocks_min == 1 && is_spare(run)))
        };
        let run = last(&self.initialized)
            .into_iter()
            .chain(last(&self.unwritten))
            .max_by_key(|r| r.block)?;
        let blocks = u64::from(run.blocks).min(excess) as u32;
        (blocks >= blocks_min).then_some(Run { block: run.end() - blocks, blocks })
    }

    /// True if another checkpoint, even without any change, would return a considerable amount of
    /// space to the file system, or free it on a full disk. `durable` is the newest checkpoint on
    /// disk. Blocks that a pin or another process needs do not count, because a checkpoint cannot
    /// free them.
    pub(crate) fn has_surplus(&self, durable: u64) -> bool {
        let freed = self.freed_by_next(durable);
        // A full disk may reject every change, so nothing else would trigger that checkpoint.
        let is_needed = self.is_disk_low && freed >= STEP_BLOCKS.0;
        if is_needed && !self.has_external_reader_before(durable) {
            return true;
        }
        if !self.pages.can_punch_holes() {
            return false;
        }
        let keep = self.reserve() + 2 * self.step() + STEP_BLOCKS.0;
        let creates_surplus = freed >= STEP_BLOCKS.0 && self.preallocated_blocks() + freed > keep;
        self.surplus(keep).is_some()
            || self.unpunched_holes().next().is_some()
            || (creates_surplus && !self.has_external_reader_before(durable))
    }

    /// The number of preallocated blocks that the checkpoint after `durable` frees, if no other
    /// process needs them.
    fn freed_by_next(&self, durable: u64) -> u64 {
        let waits = |batch: &&RetiredBatch| {
            batch.sequence >= durable && Arc::strong_count(&batch.epoch) == 1
        };
        let freed = self.batches.iter().take_while(waits).filter(|batch| batch.preallocated);
        freed.flat_map(|batch| &batch.runs).map(|run| u64::from(run.blocks)).sum()
    }

    /// Records that runs were returned to the file system.
    pub(crate) fn punched(&mut self, runs: Vec<Run>) {
        runs.into_iter().for_each(|run| self.holes.insert(run));
        self.is_full = false;
    }

    /// Records the size of a checkpoint, on which the reserve depends.
    pub(crate) fn record_checkpoint(&mut self, blocks: u64) {
        self.largest_checkpoint =
            blocks.max(self.largest_checkpoint - self.largest_checkpoint / 16);
        self.limit_reserve();
    }

    /// Drops the part of the reserve that is due to large checkpoints, if the disk has no space for
    /// it. It shrinks only with further checkpoints, so it would otherwise block all changes.
    fn limit_reserve(&mut self) {
        if self.is_disk_low && self.usable() < 2 * self.largest_checkpoint {
            self.largest_checkpoint = 0;
        }
    }

    /// The reserve: the number of free blocks that appends and puts may not use.
    pub(crate) fn reserve(&self) -> u64 {
        self.reserve_with(self.reserve_wanted)
    }

    /// The reserve without half of its usual part.
    pub(crate) fn reduced_reserve(&self) -> u64 {
        self.reserve() - self.reserve_with(0).div_ceil(2)
    }

    fn reserve_with(&self, wanted: u64) -> u64 {
        let share = (self.used_blocks() / 32).max(RESERVE_BLOCKS_MIN);
        let usual = self.reserve_max.min(share).max(2 * self.largest_checkpoint);
        usual.max(self.reserve_max.min(usual + wanted))
    }

    /// Forgets that the disk was full, so that the next change requests space again.
    pub(crate) fn recheck_space(&mut self) {
        self.is_full = false;
    }

    /// The number of blocks in use, without retired ones.
    pub(crate) fn data_blocks(&self) -> u64 {
        self.used_blocks().saturating_sub(self.retired)
    }

    pub(crate) fn preallocated_blocks(&self) -> u64 {
        self.initialized.blocks() + self.unwritten.blocks()
    }

    /// The number of preallocated blocks in runs that are long enough for a leaf.
    fn usable(&self) -> u64 {
        self.initialized.usable() + self.unwritten.usable()
    }

    /// The number of blocks that are neither preallocated nor holes.
    fn used_blocks(&self) -> u64 {
        u64::from(self.pages.blocks())
            .saturating_sub(self.preallocated_blocks() + self.holes.blocks())
    }

    pub(crate) fn hole_blocks(&self) -> u64 {
        self.holes.blocks()
    }

    pub(crate) fn retired_blocks(&self) -> u64 {
        self.retired
    }

    fn step(&self) -> u64 {
        (self.used_blocks() / 32).clamp(STEP_BLOCKS.0, STEP_BLOCKS.1)
    }
}

/// The error for a lack of free blocks.
fn full(free: u64, needed: u64) -> Error {
    let bytes = BLOCK_BYTES as u64;
    Error::Full { free_bytes: free * bytes, needed_bytes: needed * bytes }
}

/// The bit of a block in its map page.
pub(crate) fn bit(words: &[u64], block: u32) -> bool {
    let at = block % MAP_PAGE_BLOCKS;
    words.get(at as usize / 64).is_some_and(|word| word & (1 << (at % 64)) != 0)
}
