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
//! - **backed**: free, and the file system has allocated disk space for the block. Checkpoints use
//!   only backed blocks. So a full disk is discovered before a change is made, by a call such as
//!   `append`, `put` or `admit`, which can return an error, and never by a checkpoint;
//! - **hole**: free, but without allocated disk space.
//!
//! Backed blocks are either **primed** (written before) or **raw** (never written). The first write
//! to a raw block changes the file system's metadata, so the next sync has to wait for the file
//! system's journal. This more than doubles the time of a small checkpoint. So small checkpoints
//! use primed blocks. When no primed blocks are left, a checkpoint first primes a range of raw
//! blocks by filling them with zeros, for its own use and for later checkpoints. Large checkpoints
//! use raw blocks directly, because writing each block twice would cost more than the wait.
//!
//! The lowest free blocks are used first, so that the end of the file stays free.
//!
//! Some backed blocks form a *reserve* that ordinary appends and puts may not use, so that deleting
//! rows, removing old records and writing checkpoints succeed on a full disk. The reserve grows
//! with the number of used blocks, up to a maximum (64 MiB by default). Always reserving the
//! maximum would add 10% or more to a store of a few hundred MB. The reserve is at least twice
//! the largest recent checkpoint, if the disk has space for that.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::Error;
use crate::format::{
    BLOCK_BYTES, Encode, FIRST_FREE_BLOCK, LEAF_BYTES, MAP_PAGE_BLOCKS, Run, blocks_of,
};
use crate::link::Home;
use crate::pages::{Epoch, Pages};
use crate::placing::Placing;
use crate::planted::{Bug, planted};
use crate::runs::RunSet;

/// Usually only free runs of at least this many blocks (64 KiB) are returned to the file system. A
/// checkpoint that needs several runs uses shorter ones only if there are no others.
const RUN_BLOCKS: u32 = 16;
/// The file grows in steps of a 32nd of what is used, within these bounds (1 MiB and 8 MiB).
const STEP_BLOCKS: (u64, u64) = (256, 2048);
/// The smallest reserve (4 MiB). A small file holds back a 32nd of its used blocks, but at least
/// this many.
const SMALL_RESERVE_BLOCKS: u64 = 1024;
/// Checkpoints of fewer blocks than this (256 KiB) use primed blocks. For larger ones, writing
/// zeros takes longer than waiting for the journal.
const LARGE_BLOCKS: u32 = 64;
/// How many raw blocks to prime at once: an eighth of the used blocks, within these bounds (64 KiB
/// and 1 MiB).
const PRIME_BLOCKS: (u64, u64) = (16, 256);
/// The most runs that one checkpoint returns to the file system. Bounds its duration.
const PUNCHED_RUNS_MAX: usize = 64;

/// One page of the allocation map: a bit for each block, set if the block is used.
#[derive(Debug)]
struct MapPage {
    words: Vec<u64>,
    /// The page's place on disk; `None` for a new page.
    home: Option<Arc<Home>>,
    /// True if the page differs from its copy on disk.
    dirty: bool,
}

impl MapPage {
    fn empty() -> MapPage {
        MapPage { words: vec![0; MAP_PAGE_BLOCKS as usize / 64], home: None, dirty: true }
    }
}

/// Blocks that became unused with one checkpoint.
#[derive(Debug)]
struct Batch {
    /// The first checkpoint that does not use the blocks.
    sequence: u64,
    /// Held by every reader that may still see the blocks: see the pin rule in
    /// [`pages`](crate::pages).
    epoch: Arc<Epoch>,
    runs: Vec<Run>,
    /// False if the file system may have no space allocated for the blocks.
    backed: bool,
}

/// The conditions of all blocks of the file.
#[derive(Debug)]
pub(crate) struct Space {
    pages: Arc<Pages>,
    /// The greatest number of blocks that the file may have.
    limit: u32,
    reserve_most: u64,
    /// The file system has denied space, and has not granted a whole request since.
    is_short: bool,
    /// The number of blocks of the largest recent checkpoint.
    largest: u64,
    map: Vec<MapPage>,
    /// Primed free blocks, including those in `to_prime`.
    primed: RunSet,
    /// Raw free blocks.
    raw: RunSet,
    /// Runs that the next checkpoint fills with zeros before it writes anything else.
    to_prime: Vec<Run>,
    /// See [`Space::map_pages_guess`].
    map_pages_guess: u32,
    /// The number of blocks of the longest value that waits for the next checkpoint; 0 if there is
    /// no long value.
    longest: u64,
    holes: RunSet,
    /// Holes below this block may still have disk space from before the file was opened.
    unpunched_below: u32,
    batches: VecDeque<Batch>,
    retired: u64,
    /// True if the file system had no space at the last request.
    is_full: bool,
    /// True if the mapping could not grow with the file at the last request.
    lacks_address_space: bool,
}

/// A page of the allocation map that a checkpoint will write.
#[derive(Debug)]
pub(crate) struct MapImage {
    pub(crate) home: Arc<Home>,
    words: Vec<u64>,
}

impl MapImage {
    pub(crate) fn encode(&self, out: &mut impl Encode) {
        self.words.iter().for_each(|word| out.u64(*word));
    }
}

impl Space {
    /// Takes the map pages of a file, with their homes. All blocks that are not used there are
    /// free. Whether they are backed is unknown, so they count as holes.
    pub(crate) fn new(
        pages: Arc<Pages>,
        limit: u32,
        reserve: u64,
        map: Vec<(Vec<u64>, Arc<Home>)>,
    ) -> Space {
        let map = map
            .into_iter()
            .map(|(words, home)| MapPage { words, home: Some(home), dirty: false })
            .collect();
        let mut space = Space {
            limit,
            reserve_most: reserve,
            is_short: false,
            largest: 0,
            map,
            primed: RunSet::default(),
            raw: RunSet::default(),
            to_prime: Vec::new(),
            map_pages_guess: 1,
            longest: 0,
            holes: RunSet::default(),
            unpunched_below: pages.blocks(),
            batches: VecDeque::new(),
            retired: 0,
            is_full: false,
            lacks_address_space: false,
            pages,
        };
        space.mark(Run { block: 0, blocks: FIRST_FREE_BLOCK }, true);
        assert!(
            space.pages.blocks() >= FIRST_FREE_BLOCK,
            "the file is too small to hold its header and two root slots"
        );
        let mut start = 0;
        for block in 0..space.pages.blocks() {
            if space.is_used(block) {
                space.holes.insert(Run { block: start, blocks: block - start });
                start = block + 1;
            }
        }
        space
            .holes
            .insert(Run { block: start, blocks: space.pages.blocks().saturating_sub(start) });
        space
    }

    /// Retires free blocks that the checkpoint before `sequence` uses. `words` are the map pages of
    /// that checkpoint.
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

    /// Retires all free blocks if another process has marked a root before `sequence`, because it
    /// is unknown which blocks that root uses.
    pub(crate) fn keep_for_marks(&mut self, sequence: u64) {
        if self.is_marked_before(sequence) {
            let runs: Vec<Run> = self.holes.iter().collect();
            self.holes = RunSet::default();
            self.retire(sequence, Epoch::new(), runs);
            self.batches.iter_mut().for_each(|batch| batch.backed = false);
        }
    }

    /// True if another process may see a root before `sequence`, also if the marks cannot be read.
    fn is_marked_before(&self, sequence: u64) -> bool {
        self.pages.file.is_marked(0..sequence).unwrap_or(true)
    }

    /// Makes sure that `dirty` blocks can be written without using the reserve, or returns
    /// [`Error::Full`].
    pub(crate) fn admit(&mut self, dirty: u64) -> Result<(), Error> {
        self.admit_keeping(dirty, self.reserve())
    }

    /// As [`Space::admit`], but keeps `kept` blocks free instead of the reserve.
    pub(crate) fn admit_keeping(&mut self, dirty: u64, kept: u64) -> Result<(), Error> {
        let needed = dirty + kept;
        if self.usable() >= needed {
            return self.back_waiting(dirty);
        }
        if self.is_full && !self.has_space_again()? {
            return Err(full(self.usable(), needed));
        }
        let backed = self.back(needed + self.step());
        self.is_short = backed.is_err();
        self.limit_reserve();
        match backed {
            Ok(()) => self.is_full = false,
            Err(Error::Full { .. }) if self.usable() >= needed => {}
            Err(Error::Full { .. }) => {
                self.is_full = true;
                return Err(full(self.usable(), needed));
            }
            Err(error) => return Err(error),
        }
        self.back_waiting(dirty)
    }

    /// Makes sure that `dirty` blocks can be written, using the reserve if necessary.
    pub(crate) fn admit_from_reserve(&mut self, dirty: u64) -> Result<(), Error> {
        match self.admit(dirty) {
            Err(Error::Full { .. }) if self.usable() >= dirty => self.back_waiting(dirty),
            Err(Error::Full { .. }) => Err(full(self.usable(), dirty)),
            // Any other error of the file system does not mean that it is full.
            done => done,
        }
    }

    /// Makes sure that `dirty` blocks can be placed if they include values of up to `longest`
    /// blocks. Each such value needs consecutive blocks. Either one free run takes everything, or
    /// there are enough runs even if the end of each stays unused.
    pub(crate) fn back_long(&mut self, dirty: u64, longest: u64) -> Result<(), Error> {
        let longest = longest.max(self.longest).max(1);
        // Priming may cut one run in two.
        let room = (self.primed.usable_blocks(longest) + self.raw.usable_blocks(longest))
            .saturating_sub(longest);
        let fits = |run: Run| u64::from(run.blocks) >= dirty;
        if room >= dirty || self.primed.iter().any(fits) || self.raw.iter().any(fits) {
            return Ok(());
        }
        self.back_in_one_piece(dirty)
    }

    /// As [`Space::back_long`], for the values that are already waiting, if there are any.
    fn back_waiting(&mut self, dirty: u64) -> Result<(), Error> {
        if self.longest > 0 { self.back_long(dirty, 0) } else { Ok(()) }
    }

    /// Records that a long value of this many blocks waits for the next checkpoint.
    pub(crate) fn note_long(&mut self, blocks: u64) {
        self.longest = self.longest.max(blocks);
    }

    /// Probes a disk that was full with a small allocation. So each rejected change costs only one
    /// system call, and a change succeeds as soon as there is space for it.
    fn has_space_again(&mut self) -> Result<bool, Error> {
        match self.back_by(self.usable() + 1, u64::from(RUN_BLOCKS)) {
            Err(Error::Full { .. }) => Ok(false),
            backed => backed.map(|()| true),
        }
    }

    /// Makes sure that `target` blocks are backed, including the reserve.
    pub(crate) fn back(&mut self, target: u64) -> Result<(), Error> {
        self.back_by(target, 4 * STEP_BLOCKS.1)
    }

    /// As [`Space::back`], but requests at most `most` blocks at a time.
    fn back_by(&mut self, target: u64, mut most: u64) -> Result<(), Error> {
        while self.usable() < target {
            let missing = (target - self.usable()).max(self.step()).min(most);
            let run = match self.holes.iter().next() {
                Some(hole) => Run { blocks: hole.blocks.min(missing as u32), ..hole },
                None => {
                    let run = self.beyond_the_end(missing);
                    run.ok_or_else(|| full(self.usable(), target))?
                }
            };
            match self.allocate(run) {
                // The disk may still have space for fewer blocks.
                Err(Error::Full { .. }) if run.blocks > RUN_BLOCKS => {
                    most = u64::from(run.blocks / 2);
                }
                Err(Error::Full { .. }) => return Err(full(self.usable(), target)),
                done => done?,
            }
        }
        Ok(())
    }

    /// Assigns blocks for a checkpoint: one run of `brief` blocks, and a run for each of `sizes`,
    /// of which the first block is returned. If there is not enough space, assigns nothing.
    ///
    /// Nodes and extents get the lowest free blocks. The brief run is for everything that the next
    /// checkpoint writes again: the open leaf, map pages and the commit record. It comes from the
    /// smallest free run that is long enough. So brief runs reuse each other's blocks and leave
    /// long runs for leaves.
    pub(crate) fn place(&mut self, brief: u32, sizes: &[u32]) -> Result<(Run, Vec<u32>), Error> {
        let total = sizes.iter().map(|&size| u64::from(size)).sum::<u64>() + u64::from(brief);
        let is_small = total < u64::from(LARGE_BLOCKS);
        if is_small && !self.primed.iter().any(|run| run.blocks >= brief) {
            self.prime(brief);
        }
        let brief = self.take_smallest(brief)?;
        let mut placing = Placing::new(sizes);
        if is_small {
            placing.place(&mut self.primed, RUN_BLOCKS);
            placing.place(&mut self.primed, 1);
            if placing.rest() > 0 && self.prime(placing.rest() as u32) {
                placing.place(&mut self.primed, 1);
            }
        }
        for least in [LARGE_BLOCKS, RUN_BLOCKS, 1] {
            placing.place(&mut self.primed, least);
            placing.place(&mut self.raw, least);
        }
        while placing.rest() > 0 {
            if let Err(error) = self.back_in_one_piece(placing.rest()) {
                self.primed.insert(brief);
                placing.taken.into_iter().for_each(|run| self.primed.insert(run));
                return Err(error);
            }
            placing.place(&mut self.raw, 1);
        }
        self.give(brief);
        placing.taken.into_iter().for_each(|run| self.give(run));
        self.longest = 0;
        Ok((brief, placing.blocks))
    }

    /// Takes `blocks` blocks from the smallest free run that has enough.
    fn take_smallest(&mut self, blocks: u32) -> Result<Run, Error> {
        let smallest = |set: &RunSet| {
            set.iter().filter(|run| run.blocks >= blocks).min_by_key(|run| run.blocks)
        };
        if let Some(run) = smallest(&self.primed) {
            let run = Run { blocks, ..run };
            self.primed.remove(run);
            return Ok(run);
        }
        if smallest(&self.raw).is_none() {
            self.back_in_one_piece(u64::from(blocks))?;
        }
        let run = smallest(&self.raw).expect("enough consecutive free blocks were allocated above");
        let run = Run { blocks, ..run };
        self.raw.remove(run);
        Ok(run)
    }

    /// Lets the next checkpoint prime a run of at least `blocks` raw blocks. Returns false if there
    /// is no such run.
    fn prime(&mut self, blocks: u32) -> bool {
        let Some(run) = self.raw.iter().find(|run| run.blocks >= blocks) else { return false };
        let step = (self.used_blocks() / 8).clamp(PRIME_BLOCKS.0, PRIME_BLOCKS.1) as u32;
        let run = Run { blocks: run.blocks.min(step.max(blocks)), ..run };
        self.raw.remove(run);
        self.primed.insert(run);
        self.to_prime.push(run);
        true
    }

    /// The runs that the new checkpoint must fill with zeros before it writes anything else. They
    /// are free or assigned to this checkpoint.
    pub(crate) fn take_to_prime(&mut self) -> Vec<Run> {
        std::mem::take(&mut self.to_prime)
    }

    /// Marks assigned blocks as used.
    fn give(&mut self, run: Run) {
        self.pages.forget(run);
        self.mark(run, true);
    }

    /// Backs `blocks` consecutive blocks, in the lowest hole that is long enough or at the end of
    /// the file.
    fn back_in_one_piece(&mut self, blocks: u64) -> Result<(), Error> {
        let hole = self.holes.iter().find(|hole| u64::from(hole.blocks) >= blocks);
        let run = match hole {
            Some(hole) => Some(Run { blocks: blocks as u32, ..hole }),
            None => self.beyond_the_end(blocks).filter(|run| u64::from(run.blocks) == blocks),
        };
        match run.map(|run| self.allocate(run)) {
            None | Some(Err(Error::Full { .. })) => Err(full(self.longest_run(), blocks)),
            Some(done) => done,
        }
    }

    /// The length of the longest backed run.
    fn longest_run(&self) -> u64 {
        let runs = self.primed.iter().chain(self.raw.iter());
        runs.map(|run| u64::from(run.blocks)).max().unwrap_or(0)
    }

    /// A run past the end of the file, of `blocks` blocks or as many as the limit allows. `None` if
    /// the file has reached its limit.
    fn beyond_the_end(&self, blocks: u64) -> Option<Run> {
        let end = self.pages.blocks();
        let blocks = blocks.min(u64::from(self.limit.saturating_sub(end)));
        (blocks > 0).then_some(Run { block: end, blocks: blocks as u32 })
    }

    /// See [`Stats::is_at_size_limit`](crate::Stats::is_at_size_limit).
    pub(crate) fn is_at_size_limit(&self) -> bool {
        self.lacks_address_space || self.pages.blocks() >= self.limit
    }

    /// Allocates disk space for a run.
    fn allocate(&mut self, run: Run) -> Result<(), Error> {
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
        self.raw.insert(run);
        Ok(())
    }

    /// Marks blocks as used or unused in the map of the next checkpoint.
    pub(crate) fn mark(&mut self, run: Run, used: bool) {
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
            let is_apart = run.block >= free && end <= u64::from(self.pages.blocks());
            if !is_apart || !(run.block..run.end()).all(|block| self.is_used(block)) {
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

    /// The greatest number of map pages after `blocks` blocks and the map itself are placed. In the
    /// worst case the file grows by all of these blocks and one step.
    pub(crate) fn map_pages_after(&self, blocks: u64) -> usize {
        let end = u64::from(self.pages.blocks()) + 2 * (blocks + STEP_BLOCKS.1);
        (end / u64::from(MAP_PAGE_BLOCKS)) as usize + 2
    }

    /// Assigns a new block to each changed map page. This may change further pages, so it repeats
    /// until no page is left. Takes the blocks from `places`; the rest of `places` becomes free
    /// again. Returns the pages to write, and the old blocks of these pages.
    pub(crate) fn settle_map(&mut self, places: Run) -> Result<(Vec<MapImage>, Vec<Run>), Error> {
        let mut settled = Vec::new();
        let mut old = Vec::new();
        let mut places: Vec<_> = (places.block..places.end()).rev().collect();
        while let Some(index) = self.next_dirty(&mut places) {
            if !settled.contains(&index) {
                let run = match places.pop() {
                    Some(block) => Run { block, blocks: 1 },
                    None => {
                        let run = self.take_smallest(1)?;
                        self.give(run);
                        run
                    }
                };
                let home = Arc::new(Home::default());
                home.settle(run);
                if let Some(run) = self.map[index].home.replace(home).and_then(|home| home.run()) {
                    self.mark(run, false);
                    old.push(run);
                }
                settled.push(index);
            }
            self.map[index].dirty = false;
        }
        self.map_pages_guess = settled.len().max(1) as u32;
        let images = settled.into_iter().map(|index| {
            let page = &self.map[index];
            let home =
                page.home.clone().expect("this allocation-map page was assigned a disk block");
            MapImage { home, words: page.words.clone() }
        });
        Ok((images.collect(), old))
    }

    /// The index of a changed map page. If there is none, frees the rest of `places`, which may
    /// change one more page.
    fn next_dirty(&mut self, places: &mut Vec<u32>) -> Option<usize> {
        let dirty = |map: &[MapPage]| map.iter().position(|page| page.dirty);
        if dirty(&self.map).is_none() {
            for block in places.drain(..) {
                let run = Run { block, blocks: 1 };
                self.mark(run, false);
                self.primed.insert(run);
            }
        }
        dirty(&self.map)
    }

    /// An estimate of the map pages that the next checkpoint writes, taken from the last one.
    pub(crate) fn map_pages_guess(&self) -> u32 {
        self.map_pages_guess
    }

    /// The number of pages of the allocation map.
    pub(crate) fn map_pages(&self) -> u64 {
        self.map.len() as u64
    }

    /// The places of all map pages.
    pub(crate) fn map_homes(&self) -> Vec<Arc<Home>> {
        self.map.iter().filter_map(|page| page.home.clone()).collect()
    }

    /// Retires blocks that checkpoint `sequence` is the first not to use.
    pub(crate) fn retire(&mut self, sequence: u64, epoch: Arc<Epoch>, runs: Vec<Run>) {
        self.retired += runs.iter().map(|run| u64::from(run.blocks)).sum::<u64>();
        self.batches.push_back(Batch { sequence, epoch, runs, backed: true });
    }

    /// Frees the batches that no root on disk, no pin and no other process needs. `durable` is the
    /// newest checkpoint on disk.
    pub(crate) fn release(&mut self, durable: u64) {
        while let Some(batch) = self.batches.front_mut() {
            let is_seen = Arc::get_mut(&mut batch.epoch).is_none() && !planted(Bug::ReuseWhileRead);
            if batch.sequence >= durable || is_seen {
                return;
            }
            let sequence = batch.sequence;
            if self.is_marked_before(sequence) {
                return;
            }
            let Some(Batch { runs, backed, .. }) = self.batches.pop_front() else { return };
            self.retired -= runs.iter().map(|run| u64::from(run.blocks)).sum::<u64>();
            let free = if backed { &mut self.primed } else { &mut self.holes };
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
    /// backed blocks for the reserve.
    pub(crate) fn take_surplus(&mut self) -> Vec<Run> {
        let keep = self.reserve() + 2 * self.step();
        let mut taken = Vec::new();
        while let Some(run) = self.surplus(keep)
            && taken.len() < PUNCHED_RUNS_MAX
        {
            let set = if self.raw.has(run) { &mut self.raw } else { &mut self.primed };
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

    /// The holes that may have disk space, highest first, if the file takes much more than it
    /// should. The reserve must be backed first, because a full disk has no other space for it.
    fn unpunched_holes(&self) -> impl Iterator<Item = Run> {
        let known = u64::from(self.pages.blocks()) - self.holes.blocks();
        let most = (known + self.step()) * BLOCK_BYTES as u64;
        let is_due = self.holes.blocks() > self.step()
            && self.usable() >= self.reserve()
            && self.pages.file.allocated().is_ok_and(|bytes| bytes > most);
        self.holes.below(if is_due { self.unpunched_below } else { 0 }).rev()
    }

    fn surplus(&self, keep: u64) -> Option<Run> {
        let excess = self.backed_blocks().saturating_sub(keep);
        // Scattered removals may leave much of the file free, but only in short runs.
        let least = if excess > self.used_blocks() / 2 { 1 } else { RUN_BLOCKS };
        // The reserve consists of runs that are long enough for a leaf.
        let is_spare = |run: &Run| self.usable() > keep || run.blocks < blocks_of(LEAF_BYTES);
        let last = |set: &RunSet| {
            set.iter().rev().find(|run| run.blocks >= RUN_BLOCKS || (least == 1 && is_spare(run)))
        };
        let run = last(&self.primed).into_iter().chain(last(&self.raw)).max_by_key(|r| r.block)?;
        let blocks = u64::from(run.blocks).min(excess) as u32;
        (blocks >= least).then_some(Run { block: run.end() - blocks, blocks })
    }

    /// True if another checkpoint, even without any change, would return a considerable amount of
    /// space to the file system, or free it on a full disk. `durable` is the newest checkpoint on
    /// disk. Blocks that a pin or another process needs do not count, because a checkpoint cannot
    /// free them.
    pub(crate) fn has_surplus(&self, durable: u64) -> bool {
        let freed = self.freed_by_next(durable);
        // On a full disk, no change may be admitted that would cause the next checkpoint.
        let is_needed = self.is_short && freed >= STEP_BLOCKS.0;
        if is_needed && !self.is_marked_before(durable) {
            return true;
        }
        if !self.pages.can_shrink() {
            return false;
        }
        let keep = self.reserve() + 2 * self.step() + STEP_BLOCKS.0;
        let is_worth_it = freed >= STEP_BLOCKS.0 && self.backed_blocks() + freed > keep;
        self.surplus(keep).is_some()
            || self.unpunched_holes().next().is_some()
            || (is_worth_it && !self.is_marked_before(durable))
    }

    /// The number of backed blocks that the checkpoint after `durable` frees, if no other process
    /// needs them.
    fn freed_by_next(&self, durable: u64) -> u64 {
        let waits =
            |batch: &&Batch| batch.sequence >= durable && Arc::strong_count(&batch.epoch) == 1;
        let freed = self.batches.iter().take_while(waits).filter(|batch| batch.backed);
        freed.flat_map(|batch| &batch.runs).map(|run| u64::from(run.blocks)).sum()
    }

    /// Records that runs were returned to the file system.
    pub(crate) fn punched(&mut self, runs: Vec<Run>) {
        runs.into_iter().for_each(|run| self.holes.insert(run));
        self.is_full = false;
    }

    /// Records the size of a checkpoint, on which the reserve depends.
    pub(crate) fn note_checkpoint(&mut self, blocks: u64) {
        self.largest = blocks.max(self.largest - self.largest / 16);
        self.limit_reserve();
    }

    /// Drops the part of the reserve that is due to large checkpoints, if the disk has no space for
    /// it. It shrinks only with further checkpoints, so it would otherwise block all changes.
    fn limit_reserve(&mut self) {
        if self.is_short && self.usable() < 2 * self.largest {
            self.largest = 0;
        }
    }

    /// The reserve: the number of free blocks that growth must leave.
    pub(crate) fn reserve(&self) -> u64 {
        let share = (self.used_blocks() / 32).max(SMALL_RESERVE_BLOCKS);
        self.reserve_most.min(share).max(2 * self.largest)
    }

    /// Forgets that the disk was full, so that the next change requests space again.
    pub(crate) fn recheck_space(&mut self) {
        self.is_full = false;
    }

    /// The number of blocks in use, without retired ones.
    pub(crate) fn data_blocks(&self) -> u64 {
        self.used_blocks().saturating_sub(self.retired)
    }

    pub(crate) fn backed_blocks(&self) -> u64 {
        self.primed.blocks() + self.raw.blocks()
    }

    /// The number of backed blocks in runs that are long enough for a leaf.
    fn usable(&self) -> u64 {
        self.primed.usable() + self.raw.usable()
    }

    /// The number of blocks that are neither backed nor holes.
    fn used_blocks(&self) -> u64 {
        u64::from(self.pages.blocks()).saturating_sub(self.backed_blocks() + self.holes.blocks())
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
