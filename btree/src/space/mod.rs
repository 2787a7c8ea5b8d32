//! The block allocator. Each block of the file passes through these states:
//!
//! 1. **free** ([`free`]), with or without disk space. Only *preallocated* blocks are handed out,
//!    so that a full disk rejects a change, and not the checkpoint that writes it;
//! 2. **claimed** for a leaf or an extent, as soon as its size is known. Admission therefore needs
//!    space only for the next change, however large the checkpoint has become;
//! 3. **used** by the newest checkpoint ([`map`]);
//! 4. **retired**, while a reader or a recovery may need an earlier checkpoint ([`retired`]).
//!
//! # Bounds
//!
//! **Length.** A claim takes the shortest free run that fits. The file is extended only if the free
//! runs that are long enough cannot hold the next change and the reserve, and by at most one step
//! (8 MiB) more. Adjacent free blocks always form one run, with or without disk space. So at that
//! moment each other free run lies between two nodes or extents, and is shorter than the longest
//! new value or 128 KiB. The length thus depends on the data, and not on the bytes ever written.
//! Nothing is moved, so values that only grow can leave such gaps unused.
//!
//! **Disk space.** [`surplus`] returns free blocks, in runs of any length, until they take no more
//! than the reserve, the spare space ([`policy`]), two steps, 1 MiB and 1/8 of the used blocks.

mod erasure;
mod free;
mod map;
mod policy;
mod retired;
mod runs;
mod surplus;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use self::erasure::Erasure;
pub(crate) use self::erasure::ErasureStep;
use self::free::{Denial, FreeSpace, Need};
pub(crate) use self::map::{AllocationMap, MapPage};
use self::policy::{ReserveSize, Spare};
use self::retired::{OldCheckpoint, Retired};
use crate::format::{BLOCK_BYTES, FIRST_FREE_BLOCK, MAP_PAGE_BLOCKS, Run, total_blocks};
use crate::pages::{Epoch, Pages};
use crate::{Error, Options, Reserve, Stats};

/// The first write to a block changes the file system's metadata, so the sync waits for its
/// journal. That more than doubles the time of a checkpoint below this size (256 KiB), which
/// therefore zero-fills the blocks for its successors. For larger ones, that would cost more.
const SMALL_CHECKPOINT_BLOCKS: u64 = 64;

/// A checkpoint zero-fills 1/8 as many blocks as are used, within these bounds (64 KiB and 1 MiB).
const ZERO_FILL_BLOCKS: (u64, u64) = (16, 256);

/// A block of an inner node and of the commit record together list at least this many claims.
const CLAIMS_PER_BLOCK: u64 = 100;

/// The state of every block of the file.
#[derive(Debug)]
pub(crate) struct Allocator {
    pages: Arc<Pages>,
    free: FreeSpace,
    claims: Claims,
    map: AllocationMap,
    /// The number of map pages that the last checkpoint wrote, as an estimate for the next.
    written_map_pages: u32,
    retired: Retired,
    /// The number of the newest checkpoint on disk.
    durable: u64,
    erasure: Option<Erasure>,
    pub(crate) reserve: ReserveSize,
    pub(crate) spare: Spare,
}

#[derive(Debug, Default)]
struct Claims {
    /// Runs of equal length are interchangeable, so a node need not know its own.
    runs: Vec<Run>,
    /// The blocks of the claims for which there was no space.
    unmet: u64,
}

/// The blocks of a checkpoint.
pub(crate) struct Placement {
    /// A run for each of the requested sizes, the transient ones last.
    pub(crate) runs: Vec<Run>,
    pub(crate) map: Vec<MapPage>,
    pub(crate) to_zero_fill: Option<Run>,
    pub(crate) released: Released,
}

/// The blocks that a checkpoint gives up, for [`Allocator::finish`].
#[derive(Debug)]
pub(crate) struct Released {
    previous_map: AllocationMap,
    retired: Vec<Run>,
    pub(crate) punched: Vec<Run>,
    pub(crate) erased: Option<ErasureStep>,
}

impl Allocator {
    /// Continues from checkpoint `sequence`. `older` has the maps of the earlier ones that may be
    /// needed, by their numbers, or is `None` if they are unknown.
    pub(crate) fn new(
        pages: Arc<Pages>,
        options: &Options,
        sequence: u64,
        mut map: AllocationMap,
        older: Option<BTreeMap<u64, AllocationMap>>,
    ) -> Self {
        let end = pages.blocks();
        assert!(end >= FIRST_FREE_BLOCK, "the file is too small for its header and root slots");
        map.set_used(Run { block: 0, blocks: FIRST_FREE_BLOCK }, true);
        let older = match older {
            Some(maps) => maps.into_iter().map(|(number, map)| (number + 1, Some(map))).collect(),
            None => vec![(sequence, None)],
        };
        let (retired, unused) = Retired::new(end, &map, older);
        let mut free =
            FreeSpace::new(pages.clone(), (options.map_bytes / BLOCK_BYTES as u64) as u32);
        unused.into_iter().for_each(|run| free.insert(run, false));
        let reserve =
            ReserveSize { max: options.reserve_bytes.div_ceil(BLOCK_BYTES as u64), wanted: 0 };
        let (claims, spare) = Default::default();
        Self {
            pages,
            free,
            claims,
            map,
            written_map_pages: 1,
            retired,
            durable: sequence,
            erasure: None,
            reserve,
            spare,
        }
    }

    pub(crate) fn map(&self) -> &AllocationMap {
        &self.map
    }

    fn reserve(&self, part: Reserve) -> u64 {
        let used = self.map.used();
        match part {
            Reserve::Whole => self.reserve.whole(used),
            Reserve::Half => self.reserve.whole(used) - self.reserve.usual(used).div_ceil(2),
            Reserve::None => 0,
        }
    }

    fn step(&self) -> u64 {
        policy::step(self.map.used())
    }

    /// The preallocated blocks with which the next changes need no call to the file system.
    fn ample(&self) -> u64 {
        self.reserve(Reserve::Whole) + 2 * self.step()
    }

    /// What the next checkpoint needs besides its claims, if its other nodes take `blocks`.
    fn unclaimed(&self, blocks: u64) -> u64 {
        blocks
            + self.claims.unmet
            + self.claims.runs.len() as u64 / CLAIMS_PER_BLOCK
            + self.map.pages().len() as u64
    }

    fn need(&self, blocks: u64, pieces: (u64, u32), reserve: Reserve) -> Need {
        let kept = self.reserve(reserve);
        // On a full disk, sweeps need some long runs for the leaves with large values.
        let in_long_runs = if kept > 0 { kept / 4 + pieces.0 } else { 0 };
        Need { for_leaves: self.unclaimed(blocks) + kept, in_long_runs, pieces, anywhere: 0 }
    }

    /// Makes sure that `blocks` more blocks can be written, beside that part of the reserve. They
    /// include [`Need::pieces`].
    pub(crate) fn admit(
        &mut self,
        blocks: u64,
        pieces: (u64, u32),
        reserve: Reserve,
    ) -> Result<(), Error> {
        self.ensure(self.need(blocks, pieces, reserve), self.step())
    }

    fn ensure(&mut self, need: Need, step: u64) -> Result<(), Error> {
        match self.free.ensure(need, step) {
            // Readers may have finished since the last checkpoint.
            Err(Error::Full { .. }) if self.release() => self.free.ensure(need, step),
            done => done,
        }
    }

    /// As [`Allocator::admit`], but uses the reserve if necessary. It cannot fail for a part of an
    /// admitted change, because it also counts the short runs that earlier parts have left.
    pub(crate) fn admit_from_reserve(
        &mut self,
        blocks: u64,
        pieces: (u64, u32),
    ) -> Result<(), Error> {
        self.free.refill(self.need(blocks, pieces, Reserve::Whole), self.step())?;
        self.ensure(Need { anywhere: self.unclaimed(blocks), pieces, ..Need::default() }, 0)
    }

    /// Forgets that the disk was full, so that the next change requests a whole step.
    pub(crate) fn recheck_space(&mut self) {
        self.free.denial = None;
    }

    /// Sets blocks aside for a leaf or an extent of the next checkpoint. After an error, that
    /// checkpoint tries again, and reports it.
    pub(crate) fn claim(&mut self, blocks: u32) {
        let ample = self.ample() + u64::from(blocks);
        if self.free.denial.is_none() && self.free.preallocated().in_long_runs() < ample {
            let _ = self.free.fill_best_hole(blocks, self.step());
        }
        self.spare.claimed += u64::from(blocks);
        match self.free.take(blocks) {
            Some(run) => self.claims.runs.push(run),
            None => self.claims.unmet += u64::from(blocks),
        }
    }

    /// The maximum number of map pages after `blocks` blocks and the map itself are placed.
    pub(crate) fn map_pages_after(&self, blocks: u64) -> usize {
        let end = u64::from(self.pages.blocks()) + 2 * (blocks + policy::STEP_BLOCKS.1);
        (end / u64::from(MAP_PAGE_BLOCKS)) as usize + 2
    }

    /// Assigns the blocks of a checkpoint, all or nothing, and builds its allocation map without
    /// `retired`. The last `transient` of `sizes` are for what the next checkpoint will replace:
    /// the open leaf, if any, and the commit record.
    pub(crate) fn place(
        &mut self,
        sizes: &[u32],
        transient: usize,
        mut retired: Vec<Run>,
    ) -> Result<Placement, Error> {
        let (lasting, transient) = sizes.split_at(sizes.len() - transient);
        let (commit, open) = transient.split_last().expect("there is a commit record");
        let mut runs = self.match_claims(lasting);
        // In one run with the map pages, they take one write, and leave a gap for their successors.
        let total = transient.iter().sum::<u32>() + self.written_map_pages;
        let mut rest = self.free.take(total).unwrap_or(Run { block: 0, blocks: 0 });
        runs.extend(open.iter().map(|blocks| rest.split_off_first(*blocks)));
        let mut for_map = rest.split_off_first(self.written_map_pages).unwrap_or(rest);
        runs.push(rest.split_off_first(*commit));
        let placed = self.place_unclaimed(sizes, &mut runs);
        let runs = Vec::from_iter(runs.into_iter().flatten());
        if let Err(error) = placed {
            self.free.insert(for_map, true);
            let unmet = sizes.iter().copied().map(u64::from).sum::<u64>() - total_blocks(&runs);
            self.claims = Claims { runs, unmet };
            return Err(error);
        }

        let previous_map = self.map.clone();
        runs.iter().for_each(|run| self.map.set_used(*run, true));
        retired.iter().for_each(|run| self.map.set_used(*run, false));
        let allocate = || {
            let block = for_map.split_off_first(1).or_else(|| self.free.take(1));
            block.expect("there is a preallocated block for each map page")
        };
        let map = self.map.relocate(allocate, &mut retired);
        self.free.insert(for_map, true);
        self.written_map_pages = map.len() as u32;

        let mut punched = self.take_surplus();
        let erased = self.erasure_step(&mut punched);
        let ahead = match total_blocks(&runs) < SMALL_CHECKPOINT_BLOCKS {
            true => (self.map.used() / 8).clamp(ZERO_FILL_BLOCKS.0, ZERO_FILL_BLOCKS.1),
            false => 0,
        };
        let written = runs.iter().copied().chain(map.iter().filter_map(|page| page.location.run()));
        let to_zero_fill = self.free.record_writes(written, ahead);
        Ok(Placement {
            runs,
            map,
            to_zero_fill,
            released: Released { previous_map, retired, punched, erased },
        })
    }

    /// Distributes the claimed runs in their order. Frees those whose nodes no longer exist.
    fn match_claims(&mut self, sizes: &[u32]) -> Vec<Option<Run>> {
        let mut claimed = BTreeMap::<u32, VecDeque<Run>>::new();
        for run in std::mem::take(&mut self.claims).runs {
            claimed.entry(run.blocks).or_default().push_back(run);
        }
        let runs = sizes.iter().map(|blocks| claimed.get_mut(blocks)?.pop_front()).collect();
        claimed.into_values().flatten().for_each(|run| self.free.insert(run, true));
        runs
    }

    /// Fills in the missing runs, and makes sure that every map page can then get a block.
    fn place_unclaimed(&mut self, sizes: &[u32], runs: &mut [Option<Run>]) -> Result<(), Error> {
        for (&blocks, run) in sizes.iter().zip(runs).filter(|(_, run)| run.is_none()) {
            self.free
                .ensure(Need { pieces: (blocks.into(), blocks), ..Need::default() }, self.step())?;
            *run = Some(self.free.take(blocks).expect("a run of this length is preallocated"));
        }
        self.free.ensure(Need { anywhere: self.map_pages_after(0) as u64, ..Need::default() }, 0)
    }

    /// Records that checkpoint `sequence` is durable. `epoch` is that of the one before it.
    pub(crate) fn finish(&mut self, sequence: u64, epoch: Arc<Epoch>, released: Released) {
        let Released { previous_map, retired: runs, punched, erased } = released;
        erased.into_iter().for_each(|step| self.finish_erasure_step(step));
        self.durable = sequence;
        self.retired.push(OldCheckpoint {
            successor: sequence,
            epoch,
            map: Some(previous_map),
            runs,
        });
        for run in punched {
            if self.pages.can_punch_holes() {
                self.free.insert_hole(run)
            } else {
                self.free.insert(run, false)
            }
            self.free.denial = None;
        }
    }

    /// Frees the retired blocks that no reader or recovery needs. Returns whether there were any.
    pub(crate) fn release(&mut self) -> bool {
        let before = self.free.all().blocks();
        let free = |run, is_preallocated| self.free.insert(run, is_preallocated);
        self.retired.release(self.durable, &*self.pages.file, free);
        self.free.all().blocks() > before
    }

    /// Checks that each run is within the file, is used, and overlaps no other run.
    pub(crate) fn check_used(&self, mut runs: Vec<Run>) -> Result<(), Error> {
        runs.retain(|run| run.blocks > 0);
        runs.sort_unstable_by_key(|run| run.block);
        let mut free = FIRST_FREE_BLOCK;
        for run in runs {
            let end = u64::from(run.block) + u64::from(run.blocks);
            let is_disjoint = run.block >= free && end <= u64::from(self.pages.blocks());
            if !is_disjoint || !(run.block..run.end()).all(|block| self.map.is_used(block)) {
                let what = "a checkpoint would free blocks that are not in use";
                return Err(self.pages.corrupt(run.block, what, u64::from(run.blocks), 0));
            }
            free = run.end();
        }
        Ok(())
    }

    /// The statistics about space. `pending` belongs to the checkpoint in progress.
    pub(crate) fn stats(&self, pending: Option<&Released>) -> Stats {
        let bytes = |blocks: u64| blocks * BLOCK_BYTES as u64;
        let (file, retired) =
            (u64::from(self.pages.blocks()), self.retired.blocks_before(u64::MAX));
        let used = self.map.used() + pending.map_or(0, |it| total_blocks(&it.retired));
        let (preallocated, reserve) =
            (self.free.preallocated().blocks(), self.reserve(Reserve::Whole));
        let holes = self.free.all().blocks() - preallocated
            + pending.map_or(0, |it| total_blocks(&it.punched));
        Stats {
            file_bytes: bytes(file),
            used_bytes: bytes(used),
            used_pages: used,
            free_bytes: bytes(file.saturating_sub(used + retired + holes)),
            hole_bytes: bytes(holes),
            retired_bytes: bytes(retired),
            pinned_bytes: bytes(self.retired.blocks_before(self.durable)),
            reserve_bytes: bytes(reserve),
            spare_bytes: bytes(preallocated.saturating_sub(self.ample()).min(self.spare.blocks)),
            is_at_size_limit: self.free.denial == Some(Denial::SizeLimit),
            ..Stats::default()
        }
    }
}
