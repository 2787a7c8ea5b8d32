//! Which blocks of a [`Mapping`] are in the page cache, and requests to load others.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{Mapping, Memory};
use crate::{BLOCK, system};

/// Linux truncates a request to the device's readahead size, which defaults to this.
const PREFETCH_BYTES_MAX: usize = 128 << 10;

/// How far an eviction advances the simulated clock: enough to expire every earlier result.
const EVICTION_MILLISECONDS: u64 = 3_600_000;

/// The page cache of a simulated file. It has every block that a test has not evicted.
#[derive(Debug, Default)]
pub(super) struct SimCache {
    evicted: Mutex<BTreeSet<u64>>,
    milliseconds: AtomicU64,
}

// `Mapping` is unwind safe. Any set of evicted blocks is valid, so a panic breaks no invariant.
impl std::panic::RefUnwindSafe for SimCache {}

impl Mapping {
    /// Returns one bit for each of 64 blocks, with `first_block` in the lowest. A bit is clear if
    /// reading its block would wait for the disk. If the system cannot tell, all bits are set.
    ///
    /// The system may evict a block at any time, so the result is a hint. It takes a system call.
    #[must_use]
    pub fn cached_blocks(&self, first_block: u64) -> u64 {
        let offset = first_block.saturating_mul(BLOCK as u64);
        if let Some(cache) = &self.memory.simulated {
            let evicted = cache.evicted.lock();
            let evicted = evicted.range(first_block..first_block.saturating_add(64));
            return evicted.fold(u64::MAX, |bits, block| bits & !(1 << (block - first_block)));
        }
        let page = rustix::param::page_size();
        let range = self.pages_of(offset, 64 * BLOCK as u64);
        let mut pages = [1_u8; 64];
        assert!(range.len().div_ceil(page) <= pages.len(), "a page is smaller than a block");
        let start = self.memory.raw.as_ptr().wrapping_add(range.start).cast_mut();
        // SAFETY: the call does not access the range. It writes one byte for each of its pages,
        // and `pages` has as many.
        let result = unsafe { libc::mincore(start.cast(), range.len(), pages.as_mut_ptr().cast()) };
        if result != 0 {
            return u64::MAX;
        }
        let skipped = (offset % page as u64) as usize;
        let bit = |block: usize| pages[(skipped + block * BLOCK) >> page.ilog2()] & 1;
        (0..64).fold(0, |bits, block| bits | u64::from(bit(block)) << block)
    }

    /// A cheap clock in milliseconds, with which a caller can reuse a result of
    /// [`Mapping::cached_blocks`] for a while. It advances every few milliseconds, and for a
    /// simulated file only with [`Sim::evict`](crate::Sim::evict).
    #[must_use]
    #[inline]
    pub fn cache_clock(&self) -> u64 {
        match &self.memory.simulated {
            Some(cache) => cache.milliseconds.load(Relaxed),
            None => system::coarse_milliseconds(),
        }
    }

    /// Starts to load exactly these bytes into the page cache. Waits only while the device's queue
    /// is full. Errors are left for a later read to report.
    pub fn prefetch(&self, offset: u64, len: u64) {
        if let Some(cache) = &self.memory.simulated {
            return cache.load(offset, len);
        }
        let range = self.pages_of(offset, len);
        for at in range.clone().step_by(PREFETCH_BYTES_MAX) {
            let start = self.memory.raw.as_ptr().wrapping_add(at).cast_mut();
            let len = PREFETCH_BYTES_MAX.min(range.end - at);
            // SAFETY: the range is within the mapping, and this advice changes none of its bytes.
            unsafe { libc::madvise(start.cast(), len, libc::MADV_WILLNEED) };
        }
    }

    /// The part of a range that is within the mapping, from the start of its first page.
    fn pages_of(&self, offset: u64, len: u64) -> Range<usize> {
        let end = offset.saturating_add(len).min(self.len());
        let start = offset.min(end) as usize;
        start - start % rustix::param::page_size()..end as usize
    }
}

impl SimCache {
    fn load(&self, offset: u64, len: u64) {
        let blocks = offset / BLOCK as u64..offset.saturating_add(len).div_ceil(BLOCK as u64);
        let mut evicted = self.evicted.lock();
        while let Some(&block) = evicted.range(blocks.clone()).next() {
            evicted.remove(&block);
        }
    }
}

impl Memory {
    /// Removes the first `len` bytes from the simulated page cache.
    pub(crate) fn evict(&self, len: u64) {
        if let Some(cache) = &self.mapping.memory.simulated {
            *cache.evicted.lock() = (0..len.div_ceil(BLOCK as u64)).collect();
            cache.milliseconds.fetch_add(EVICTION_MILLISECONDS, Relaxed);
        }
    }
}
