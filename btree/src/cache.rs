//! Tracks which blocks were verified and have stayed in the page cache since.
//!
//! The kernel does not announce evictions, and a query takes longer than a whole cached lookup. So
//! one query covers a group of 64 blocks, and its result is reused: for a second while the file
//! fits in memory, and for one tick of the clock while the kernel evicts its pages.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use revd_disk::Mapping;

use crate::format::Run;

const GROUP_BLOCKS: u32 = u64::BITS;

/// The groups of one allocation: 12 KiB for 128 MiB of the file.
const CHUNK_GROUPS: usize = 512;

/// How long the result of a query is reused while no evictions are seen.
const REUSE_MILLISECONDS: u64 = 1_000;

/// How long an eviction counts as a sign of memory pressure.
const MEMORY_PRESSURE_MILLISECONDS: u64 = 10_000;

/// After this time without a query, blocks are verified again. The kernel may have evicted them,
/// and another program, such as a backup, may have loaded them from a damaged disk.
const UNOBSERVED_MILLISECONDS: u64 = 10_000;

/// Where the blocks of a node or extent are, from the worst case to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Residency {
    Disk,
    /// In the page cache, but not compared with their checksum since they were loaded.
    Unverified,
    Verified,
}

#[derive(Debug, Default)]
struct Group {
    /// One bit for each block.
    verified: AtomicU64,
    /// The blocks that the last query did not find in the page cache.
    missing: AtomicU64,
    /// The time of that query, on [`Mapping::cache_clock`].
    queried_at: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct CacheMap {
    /// Allocated on first use, because most files stay far below their maximum size.
    chunks: Vec<OnceLock<Box<[Group; CHUNK_GROUPS]>>>,
    memory_pressure_until: AtomicU64,
}

impl CacheMap {
    pub(crate) fn new(blocks_max: u64) -> Self {
        let chunks = blocks_max.div_ceil(u64::from(GROUP_BLOCKS) * CHUNK_GROUPS as u64);
        Self {
            chunks: (0..chunks).map(|_| OnceLock::new()).collect(),
            memory_pressure_until: 0.into(),
        }
    }

    /// The time of the oldest query whose result may still be used.
    #[inline]
    pub(crate) fn valid_since(&self, mapping: &Mapping) -> u64 {
        let now = mapping.cache_clock();
        let has_pressure = now < self.memory_pressure_until.load(Relaxed);
        if has_pressure { now } else { now.saturating_sub(REUSE_MILLISECONDS) }
    }

    /// Whether `run` is known to be [`Residency::Verified`], without a new query.
    #[inline]
    pub(crate) fn is_verified(&self, run: Run, valid_since: u64) -> bool {
        masks(run).all(|(index, mask)| {
            let group = self.group(index);
            group.queried_at.load(Acquire) >= valid_since
                && group.verified.load(Relaxed) & mask == mask
        })
    }

    #[inline]
    pub(crate) fn residency(&self, run: Run, mapping: &Mapping) -> Residency {
        if self.is_verified(run, self.valid_since(mapping)) {
            return Residency::Verified;
        }
        let now = mapping.cache_clock();
        let parts = masks(run).map(|(index, mask)| {
            let group = self.group(index);
            if group.queried_at.load(Acquire) != now {
                self.query(index, mapping, now);
            }
            match (group.verified.load(Relaxed) & mask, group.missing.load(Relaxed) & mask) {
                (verified, _) if verified == mask => Residency::Verified,
                (_, 0) => Residency::Unverified,
                _ => Residency::Disk,
            }
        });
        parts.min().unwrap_or(Residency::Unverified)
    }

    /// Asks the kernel which blocks of a group are cached. Evicted ones must be verified again.
    fn query(&self, index: u32, mapping: &Mapping, now: u64) {
        let group = self.group(index);
        // In this order, a block that another thread loads meanwhile does not count as evicted.
        let verified = group.verified.load(Relaxed);
        let missing = !mapping.cached_blocks(u64::from(index * GROUP_BLOCKS));
        let evicted = verified & missing;
        if evicted != 0 {
            group.verified.fetch_and(!evicted, Relaxed);
            self.memory_pressure_until.store(now + MEMORY_PRESSURE_MILLISECONDS, Relaxed);
        }
        if now > group.queried_at.load(Relaxed) + UNOBSERVED_MILLISECONDS {
            group.verified.fetch_and(!verified, Relaxed);
        }
        group.missing.store(missing, Relaxed);
        group.queried_at.store(now, Release);
    }

    /// Makes the next read query these blocks, because they are being loaded in the background.
    pub(crate) fn expire(&self, run: Run, mapping: &Mapping) {
        let expired = mapping.cache_clock().saturating_sub(REUSE_MILLISECONDS + 1);
        masks(run)
            .for_each(|(index, _)| _ = self.group(index).queried_at.fetch_min(expired, Relaxed));
    }

    pub(crate) fn set_verified(&self, run: Run) {
        for (index, mask) in masks(run) {
            self.group(index).verified.fetch_or(mask, Relaxed);
        }
    }

    pub(crate) fn invalidate_all(&self) {
        let groups = self.chunks.iter().filter_map(OnceLock::get).flat_map(|chunk| chunk.iter());
        groups.for_each(|group| group.verified.store(0, Relaxed));
    }

    pub(crate) fn invalidate(&self, run: Run) {
        for (index, mask) in masks(run) {
            self.group(index).verified.fetch_and(!mask, Relaxed);
        }
    }

    #[inline]
    fn group(&self, index: u32) -> &Group {
        let chunk = &self.chunks[index as usize / CHUNK_GROUPS];
        let groups = chunk.get_or_init(|| Box::new(std::array::from_fn(|_| Group::default())));
        &groups[index as usize % CHUNK_GROUPS]
    }
}

/// The groups that a run touches, each with the bits of the run's blocks.
#[inline]
fn masks(run: Run) -> impl Iterator<Item = (u32, u64)> {
    let mut block = run.block;
    std::iter::from_fn(move || {
        let (index, first) = (block / GROUP_BLOCKS, block % GROUP_BLOCKS);
        let count = (run.end() - block).min(GROUP_BLOCKS - first);
        block += count;
        (count > 0).then(|| (index, u64::MAX >> (GROUP_BLOCKS - count) << first))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_split_at_group_boundaries() {
        let of = |block, blocks| masks(Run { block, blocks }).collect::<Vec<_>>();
        assert_eq!(of(66, 2), [(1, 0b1100)]);
        assert_eq!(of(63, 67), [(0, 1 << 63), (1, u64::MAX), (2, 0b11)]);
        assert_eq!(of(5, 0), []);
    }
}
