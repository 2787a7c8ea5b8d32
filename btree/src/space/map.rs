//! The allocation map: a bit for each block, which is set if the newest checkpoint uses the block.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::format::{Encode, MAP_PAGE_BLOCKS, Run};
use crate::link::DiskLocation;

/// One block of the map.
#[derive(Clone, Debug)]
pub(crate) struct MapPage {
    pub(crate) words: Arc<[u64]>,
    /// Unassigned until a checkpoint first writes the page.
    pub(crate) location: Arc<DiskLocation>,
}

impl MapPage {
    pub(crate) fn encode(&self, out: &mut impl Encode) {
        self.words.iter().for_each(|word| out.u64(*word));
    }
}

/// A clone shares the pages until they change.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllocationMap {
    pages: Vec<MapPage>,
    /// The pages that differ from their copies on disk.
    dirty: BTreeSet<usize>,
    used: u64,
}

impl AllocationMap {
    pub(crate) fn new(pages: Vec<MapPage>) -> Self {
        let words = pages.iter().flat_map(|page| &*page.words);
        let used = words.map(|word| u64::from(word.count_ones())).sum();
        Self { pages, dirty: BTreeSet::new(), used }
    }

    pub(crate) fn pages(&self) -> &[MapPage] {
        &self.pages
    }

    /// The number of used blocks.
    pub(crate) fn used(&self) -> u64 {
        self.used
    }

    pub(crate) fn is_used(&self, block: u32) -> bool {
        self.word(block) >> (block % 64) & 1 == 1
    }

    /// The 64 bits among which is that of `block`.
    pub(super) fn word(&self, block: u32) -> u64 {
        let page = self.pages.get((block / MAP_PAGE_BLOCKS) as usize);
        page.map_or(0, |page| page.words[(block % MAP_PAGE_BLOCKS) as usize / 64])
    }

    pub(super) fn set_used(&mut self, run: Run, is_used: bool) {
        for block in run.block..run.end() {
            if self.is_used(block) == is_used {
                continue;
            }
            let index = (block / MAP_PAGE_BLOCKS) as usize;
            while self.pages.len() <= index {
                self.dirty.insert(self.pages.len());
                let words = Arc::new([0; MAP_PAGE_BLOCKS as usize / 64]);
                self.pages.push(MapPage { words, location: Arc::default() });
            }
            let words = Arc::make_mut(&mut self.pages[index].words);
            words[(block % MAP_PAGE_BLOCKS) as usize / 64] ^= 1 << (block % 64);
            self.dirty.insert(index);
            self.used = if is_used { self.used + 1 } else { self.used - 1 };
        }
    }

    /// Moves each changed page to a block from `allocate`, which may change further pages. Returns
    /// the pages to write, and adds their old blocks to `retired`.
    pub(super) fn relocate(
        &mut self,
        mut allocate: impl FnMut() -> Run,
        retired: &mut Vec<Run>,
    ) -> Vec<MapPage> {
        let mut moved = BTreeSet::new();
        while let Some(index) = self.dirty.pop_first() {
            if !moved.insert(index) {
                continue;
            }
            let (old, new) = (std::mem::take(&mut self.pages[index].location), allocate());
            self.pages[index].location.assign(new);
            self.set_used(new, true);
            if let Some(old) = old.run() {
                self.set_used(old, false);
                retired.push(old);
            }
        }
        moved.into_iter().map(|index| self.pages[index].clone()).collect()
    }
}

/// The runs within `blocks` whose bits are set. `word` is like [`AllocationMap::word`].
pub(super) fn runs_of(blocks: Run, word: impl Fn(u32) -> u64) -> Vec<Run> {
    let (mut runs, mut block, end) = (Vec::<Run>::new(), blocks.block, blocks.end());
    while block < end {
        let bits = word(block) >> (block % 64);
        let equal = bits.trailing_ones().max(bits.trailing_zeros());
        let blocks = equal.min(64 - block % 64).min(end - block);
        match runs.last_mut() {
            _ if bits & 1 == 0 => {}
            Some(last) if last.end() == block => last.blocks += blocks,
            _ => runs.push(Run { block, blocks }),
        }
        block += blocks;
    }
    runs
}
