//! How much garbage a store may keep, and how far writes may get ahead of a pass.
//!
//! With an allowance of A bytes, a pass is due at A bytes of garbage, and leaves at most ¾ A. While
//! it runs, writes need *credit*. They start with [`START_BYTES`] and the unused allowance. They
//! gain up to A/8 as the index is trimmed, up to A/8 for the records that the scan keeps, and half
//! of those that it removes. So passes that follow each other at once converge, and a large
//! compaction slows the writes without stopping them.

use super::sizes::Amount;

/// A span's share of dead bytes is counted in these parts.
pub(super) const SHARES: usize = 24;

/// The credit with which a pass starts.
const START_BYTES: u64 = 1 << 20;

/// Trimming a record frees at most about this much memory.
const INDEX_BYTES_PER_RECORD: u64 = 128;

/// The garbage that may stay on the disk, because a sweep has to rewrite its neighbours.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    /// Of the size of the current data and its history.
    percent: u64,
    bytes_min: u64,
    pub(crate) bytes_max: u64,
    /// A pass sweeps the spans with this share of dead bytes, even if it need not.
    pub(super) share_max: usize,
}

impl Allowance {
    /// A third of the bytes in use. A sweep writes at most twice what it frees.
    pub(crate) const SMALL: Self =
        Self { percent: 50, bytes_min: 0, bytes_max: u64::MAX, share_max: SHARES / 3 };

    /// Postpones nothing, but slows the writes no more than [`Allowance::SMALL`] does.
    pub(crate) const NONE: Self = Self { share_max: 0, ..Self::SMALL };

    /// For continuous writes. After random overwrites, sweeps write a quarter of what they free.
    #[cfg(feature = "db")]
    pub(crate) const LARGE: Self =
        Self { percent: 125, bytes_min: 8 << 20, bytes_max: u64::MAX, share_max: SHARES / 8 * 7 };

    #[cfg(feature = "db")]
    pub(crate) fn at_most(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    pub(super) fn bytes(self, needed: Amount) -> u64 {
        (needed.space() * self.percent / 100).max(self.bytes_min).min(self.bytes_max)
    }

    /// The garbage for which a pass is due.
    pub(super) fn due_bytes(self, needed: Amount) -> u64 {
        if self.share_max == 0 { 1 } else { self.bytes(needed).max(1) }
    }

    /// Small garbage beside large values takes little of the disk, but much of the index.
    pub(super) fn untrimmed_records(self, needed: Amount) -> u64 {
        needed.records.max(self.bytes_min / INDEX_BYTES_PER_RECORD)
    }
}

/// The credit of one pass.
#[derive(Debug)]
pub(super) struct Pace {
    /// Negative if the writes are ahead.
    credit: i64,
    /// The credit for all visits to the index, and for reading the whole tree.
    phase_bytes: u64,
    index_visits: u64,
    tree_bytes: u64,
}

impl Pace {
    pub(super) fn new(allowed: u64, garbage: u64, needed: Amount, index_visits: u64) -> Self {
        Self {
            credit: (START_BYTES + allowed.saturating_sub(garbage)) as i64,
            phase_bytes: allowed / 8,
            index_visits,
            tree_bytes: needed.space() + garbage,
        }
    }

    pub(super) fn credit(&self) -> i64 {
        self.credit
    }

    pub(super) fn written(&mut self, bytes: u64) {
        self.credit -= bytes as i64;
    }

    pub(super) fn trimmed(&mut self, visits: u64) {
        self.add_part(visits, self.index_visits);
    }

    pub(super) fn scanned(&mut self, kept_bytes: u64, removed_bytes: u64) {
        self.add_part(kept_bytes, self.tree_bytes);
        self.credit += (removed_bytes / 2) as i64;
    }

    fn add_part(&mut self, part: u64, whole: u64) {
        let credit = u128::from(self.phase_bytes) * u128::from(part) / u128::from(whole.max(1));
        self.credit += credit.min(self.phase_bytes.into()) as i64;
    }
}
