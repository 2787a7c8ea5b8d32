//! The compacted records that a scan has found, and that are still in the B+tree.
//!
//! A put whose tombstone is gone would bring its key back when the store is next opened. Scans find
//! a put no later than its tombstone, and sweeps take the lowest keys first, so no checkpoint has
//! such a put.

use std::collections::BTreeMap;
use std::ops::Range;

use revd_btree::{Key, Sweep, SweepResult};

use crate::encode::{put_varint, take_varint};
use crate::error::Fatal;
use crate::planted::{Bug, planted};

/// The maximum number of ranges in one job.
const JOB_RANGES_MAX: usize = 1024;

/// Ranges of keys that hold only compacted records: each start with its end. They may overlap. They
/// cover at most one step of a scan, plus the records that the application retains, or all that
/// precede an unreadable leaf.
#[derive(Debug, Default)]
pub(crate) struct Garbage(BTreeMap<Key, Key>);

impl Garbage {
    pub(crate) fn insert(&mut self, range: Range<Key>) {
        let end = self.0.entry(range.start).or_default();
        *end = range.end.max(*end);
    }

    pub(crate) fn has_any_before(&self, limit: Key) -> bool {
        self.0.first_key_value().is_some_and(|(start, _)| *start < limit)
    }

    /// Returns the ranges for the next job, and the key up to which they include all garbage.
    pub(crate) fn lowest(&self, limit: Key) -> (Vec<Range<Key>>, Key) {
        let limit = self.0.range(..limit).nth(JOB_RANGES_MAX).map_or(limit, |(start, _)| *start);
        (self.0.range(..limit).map(|(start, end)| *start..limit.min(*end)).collect(), limit)
    }

    /// Records that all garbage before `limit` was removed.
    pub(crate) fn clear_before(&mut self, limit: Key) {
        while let Some(range) = self.0.first_entry().filter(|range| *range.key() < limit) {
            let end = range.remove();
            if end > limit {
                self.insert(limit..end);
            }
        }
    }
}

/// The form that an [image](crate::image) has.
impl Garbage {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let keys = self.0.iter().filter(|_| !planted(Bug::ImageWithoutGarbage));
        for key in keys.flat_map(|(start, end)| [start, end]) {
            put_varint(key.main, out);
            put_varint(key.sub, out);
            out.push(key.kind);
        }
    }

    pub(crate) fn decode(mut rest: &[u8]) -> Option<Self> {
        let key = |rest: &mut &[u8]| {
            Some(Key::new(take_varint(rest)?, take_varint(rest)?, *rest.split_off_first()?))
        };
        let mut garbage = Self::default();
        while !rest.is_empty() {
            garbage.insert(key(&mut rest)?..key(&mut rest)?);
        }
        Some(garbage)
    }
}

/// Runs sweeps that remove the records in `ranges`. Both are in ascending order.
pub(crate) fn sweep(sweeps: Vec<Sweep>, ranges: &[Range<Key>]) -> Result<Vec<SweepResult>, Fatal> {
    let skipped = usize::from(planted(Bug::TombstoneBeforePut) && ranges.len() > 1);
    Ok(revd_btree::internal::sweep_ranges(sweeps, &ranges[skipped..])?)
}
