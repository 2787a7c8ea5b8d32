//! Read-only inspection of a WAL's segments and batches, without taking its lock.

use std::path::{Path, PathBuf};

use revd_disk::{Access, Disk};

use crate::error::OpenError;
use crate::format::{BatchHeader, BatchKind};
use crate::recover::{End, Listing, scan_newest, scan_sealed};
use crate::segment::Segment;

/// A part of a log, as [`inspect`] reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// A segment, followed by its batches.
    Segment {
        /// The file of the segment.
        path: PathBuf,
        /// The sequence number of the segment.
        sequence: u64,
        /// The store ID.
        owner: [u8; 16],
        /// The length of the file when it was allocated.
        capacity: u64,
        /// The index of the next entry when the segment was started.
        next: u64,
        /// True if nothing in earlier segments belongs to the log.
        origin: bool,
    },
    /// A complete batch.
    Batch {
        /// The offset of the batch in its segment.
        offset: u64,
        /// The number of the batch.
        number: u64,
        /// The effect of the batch on the log.
        kind: BatchKind,
        /// The index of the first entry. In a truncation: the index of the first entry that is
        /// removed.
        first: u64,
        /// The number of entries in the batch.
        count: u32,
        /// The length of the batch, without padding.
        bytes: u64,
    },
}

/// Reads the log in `dir`, calls `visit` with each of its parts in order, and returns how the log
/// ends. Accepts the log of any store.
///
/// This changes nothing, and works while the log is open. In that case a segment that is released
/// concurrently may be missing, and a batch that is being written looks torn.
///
/// # Errors
///
/// As [`Wal::open`](crate::Wal::open), after `visit` has received the parts in front of the
/// corruption. [`OpenError::Absent`] if there is no log.
pub fn inspect(disk: &dyn Disk, dir: &Path, visit: &mut dyn FnMut(Part)) -> Result<End, OpenError> {
    let listing = Listing::read(disk, dir, Access::Read, None)?;
    let Some(newest) = listing.segments.back() else {
        return Err(OpenError::Absent { dir: dir.to_owned() });
    };
    for (segment, successor) in listing.segments.iter().zip(listing.segments.iter().skip(1)) {
        visit(segment_part(segment));
        let visit = &mut |header: &_, offset| visit(batch_part(header, offset));
        scan_sealed(disk, segment, successor, visit)?;
    }
    visit(segment_part(newest));
    let visit = &mut |header: &_, offset| visit(batch_part(header, offset));
    let (_, end) = scan_newest(disk, newest, visit)?;
    Ok(end)
}

fn segment_part(segment: &Segment) -> Part {
    Part::Segment {
        path: segment.path().to_owned(),
        sequence: segment.sequence(),
        owner: segment.store_id(),
        capacity: segment.capacity(),
        next: segment.start().next,
        origin: segment.is_origin(),
    }
}

fn batch_part(header: &BatchHeader, offset: u64) -> Part {
    Part::Batch {
        offset,
        number: header.batch,
        kind: header.kind,
        first: header.first,
        count: header.count,
        bytes: header.bytes,
    }
}
