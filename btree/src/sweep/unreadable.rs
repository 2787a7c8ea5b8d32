//! Sweeps past unreadable leaves, and removes those of which no record is to be kept.
//!
//! Only such a leaf says how many records and which large values it had. They are what the last
//! checkpoint accounts for beyond all other leaves, so they are settled with the last such leaf.

use std::ops::Range;

use super::{LeafPacker, RemovedExtent, Sweep, SweepResult};
use crate::format::LeafTotals;
use crate::verify::Unaccounted;
use crate::{Error, Key};

/// Runs the result of one [`Tree::plan_sweeps`](crate::Tree::plan_sweeps), and removes the records
/// in `ranges`. All results must be applied together.
///
/// # Errors
/// As [`Sweep::run`], if an unreadable leaf overlaps the ranges but is not within one. Also while
/// the last checkpoint has an unreadable leaf before one that is to be removed.
pub fn sweep_ranges(sweeps: Vec<Sweep>, ranges: &[Range<Key>]) -> Result<Vec<SweepResult>, Error> {
    let Some(first) = sweeps.first() else { return Ok(Vec::new()) };
    let (pages, sequence, _epoch) = (first.pages.clone(), first.sequence, first.epoch.clone());
    let mut rest = ranges.iter().peekable();
    let mut keep = |key: Key, _: &[u8]| {
        while rest.next_if(|range| range.end <= key).is_some() {}
        rest.peek().is_none_or(|range| key < range.start)
    };
    let (mut results, mut removed, mut last) = (Vec::new(), Vec::new(), None);
    for (nth, sweep) in sweeps.into_iter().enumerate() {
        results.push(sweep.run_with(
            LeafPacker::default(),
            &mut keep,
            &mut |leaf, pointer, error| {
                if ranges.iter().any(|it| it.start <= leaf.start && leaf.end <= it.end) {
                    removed.push(pointer);
                    last = Some((nth, error));
                    return Ok(false);
                }
                let overlaps = ranges.iter().any(|it| it.start < leaf.end && leaf.start < it.end);
                if overlaps { Err(error) } else { Ok(true) }
            },
        )?);
    }
    let Some((nth, error)) = last else { return Ok(results) };
    let lost = Unaccounted::find(&pages, sequence)?;
    if !lost.leaves.starts_with(&removed) {
        return Err(error);
    }
    if lost.leaves == removed {
        results[nth].removed += lost.records;
        results[nth].before.replace(LeafTotals::default(), lost.totals);
        results[nth].dropped.extend(lost.extents.into_iter().map(RemovedExtent::Disk));
    }
    Ok(results)
}
