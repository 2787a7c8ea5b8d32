//! Tells a writer that opens the file which blocks the readers in other processes need.
//!
//! A reader marks the number of its checkpoint, which is enough for the writer that wrote it. A
//! later writer cannot find that checkpoint through the root slots. So the reader also marks the
//! *location* of the commit record, with a second handle, because a handle has one mark.

use std::collections::BTreeMap;
use std::ops::Range;

use revd_disk::File;

use crate::format::{Commit, Run};
use crate::open::{read_map, read_run};
use crate::pages::Pages;
use crate::space::AllocationMap;

/// The offsets that stand for locations. No checkpoint has so high a number.
const LOCATIONS: Range<u64> = 1 << 62..3 << 61;

/// The location that a reader marks until it has selected its checkpoint. It has no commit record.
pub(crate) const UNDECIDED: u64 = LOCATIONS.start;

/// The offset that stands for the commit record in these blocks.
pub(crate) fn location_of(commit: Run) -> u64 {
    let offset = LOCATIONS.start + (u64::from(commit.blocks) << 32 | u64::from(commit.block));
    if LOCATIONS.contains(&offset) { offset } else { UNDECIDED }
}

/// The maps of the checkpoints before `sequence` that a recovery or a reader may need, by their
/// numbers. `fallback` is that of the last one. `None` if a reader may need an unknown one.
pub(crate) fn needed_maps(
    pages: &Pages,
    sequence: u64,
    fallback: Option<AllocationMap>,
) -> Option<BTreeMap<u64, AllocationMap>> {
    let file = &*pages.file;
    let mut maps = BTreeMap::from_iter(sequence.checked_sub(1).zip(fallback));
    if !file.is_marked(0..sequence).ok()? {
        return Some(maps);
    }
    // `UNDECIDED` comes first. Without it, no reader moves to another old checkpoint any more.
    let mut rest = LOCATIONS;
    while file.is_marked(rest.clone()).ok()? {
        let offset = lowest_mark(file, rest.clone())?;
        let run = Run { block: offset as u32, blocks: ((offset - LOCATIONS.start) >> 32) as u32 };
        // Only the slot had the checksum of the record. The record has those of the map.
        let commit = Commit::decode(&read_run(pages, run).ok()?)?;
        if commit.sequence < sequence {
            maps.insert(commit.sequence, read_map(pages, &commit).ok()?);
        }
        rest.start = offset + 1;
    }
    let mut unknown = 0;
    for &known in maps.keys().chain([&sequence]) {
        if unknown < known && file.is_marked(unknown..known).ok()? {
            return None;
        }
        unknown = known + 1;
    }
    Some(maps)
}

/// Bisects a range that has a mark. If that is removed meanwhile, the result is arbitrary.
fn lowest_mark(file: &dyn File, mut range: Range<u64>) -> Option<u64> {
    while range.end - range.start > 1 {
        let middle = range.start.midpoint(range.end);
        match file.is_marked(range.start..middle).ok()? {
            true => range.end = middle,
            false => range.start = middle,
        }
    }
    Some(range.start)
}
