//! Recovery at open: finds the segments and the end of the WAL, and distinguishes a torn write from
//! corruption.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, BLOCK, Buffer, Disk, Error as DiskError, File, Open};

use crate::directory::Directory;
use crate::error::{Corruption, OpenError};
use crate::format::{
    BatchHeader, NUMBER_MAX, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SegmentHeader,
};
use crate::index::Index;
use crate::options::Options;
use crate::pool::{Pool, Predecessor, Spare};
use crate::scanner::{BatchBoundary, NextBatch, ScanError, Scanner, Tail};
use crate::segment::{FileName, Segment, segment_name, spare_name};
use crate::state::{self, State, StateFiles, missing_segment};

/// The state of a log when it was opened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry; `first - 1` if the log is empty.
    pub last: u64,
    /// How the log ended.
    pub end: End,
    /// The number of segments.
    pub segments: usize,
    /// The number of batches in all segments, truncations included.
    pub batches: u64,
    /// True if there was no log, so that an empty one was created.
    pub created: bool,
}

/// How a log ended. The third possibility, corruption, is an [`OpenError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    /// The log ended after a complete batch.
    Clean,
    /// The last batch was not durable when the power failed, and was never acknowledged. The log
    /// leaves this batch out.
    Torn {
        /// The newest segment.
        segment: PathBuf,
        /// The offset of the batch in the segment.
        offset: u64,
        /// The length of the batch, as far as it is known.
        bytes: u64,
    },
}

/// The parts of an opened log.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) directory: Arc<Directory>,
    pub(crate) index: Index,
    pub(crate) boundary: BatchBoundary,
    pub(crate) pool: Pool,
    pub(crate) state: StateFiles,
    pub(crate) recovery: Recovery,
}

/// The files in the directory of a log.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The log's segments, ascending without a gap.
    pub(crate) segments: VecDeque<Arc<Segment>>,
    /// Released segments, and those from before the last reset. They no longer belong to the log.
    obsolete: Vec<PathBuf>,
    spares: Vec<u64>,
    pub(crate) state: Option<State>,
}

/// Opens or creates the log in `dir`. Changes nothing until it has verified the end of the log and
/// the headers of all segments.
pub(crate) fn recover(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: Options,
) -> Result<Recovered, OpenError> {
    options.validate()?;
    let directory = Directory::lock(disk, dir)?;
    let (disk, dir) = (&*directory.disk, &directory.dir);
    // If an earlier process was killed, names may be visible that are not durable.
    disk.sync_dir(dir)?;
    let listing = Listing::read(disk, dir, Access::Direct, Some(options.owner))?;
    if listing.segments.is_empty() {
        return create(directory, options, listing);
    }
    let mut index = index_sealed(disk, &listing)?;
    let (active, mut last) = (Arc::clone(index.active()), 0..0);
    let (boundary, end) = scan_newest(disk, &active, &mut |header, offset| {
        index.record(header, active.sequence(), offset);
        last = offset..offset + header.padded();
    })?;
    if let Some(state) = &listing.state {
        state.check_extent(&listing.segments[0], &active, &boundary)?;
        index.remove_prefix(state.first_index_in(&listing.segments[0]));
    }
    if last.end == active.end() {
        rewrite_last_batch(&*active.newest_file(), last)?;
    }
    // The bytes that were just read may also be only in the page cache.
    active.newest_file().sync_data()?;
    let state = open_state(&directory, &listing, &index, &boundary)?;
    let pool = recover_pool(Arc::clone(&directory), options, &listing)?;
    let segments = listing.segments.len();
    let (first, last) = (index.first(), index.next - 1);
    let batches = boundary.batch - listing.segments[0].start().batch;
    let recovery = Recovery { first, last, end, segments, batches, created: false };
    Ok(Recovered { directory, index, boundary, pool, state, recovery })
}

/// Indexes all segments but the newest.
pub(crate) fn index_sealed(disk: &dyn Disk, listing: &Listing) -> Result<Index, OpenError> {
    let mut index = Index::new(listing.segments.clone());
    for (segment, successor) in listing.segments.iter().zip(listing.segments.iter().skip(1)) {
        // Without truncations, the two headers give the segment's index range, so it is not read.
        if successor.has_entries_before() {
            check_unread_segment(segment, successor)?;
            segment.set_unread();
            index.record_unread(segment, successor.start().next);
        } else {
            scan_sealed(disk, segment, successor, &mut |header, offset| {
                index.record(header, segment.sequence(), offset);
            })?;
            segment.set_verified();
        }
    }
    Ok(index)
}

/// Records the extent of a log that is durable up to `end`.
fn open_state(
    directory: &Arc<Directory>,
    listing: &Listing,
    index: &Index,
    end: &BatchBoundary,
) -> Result<StateFiles, DiskError> {
    let (oldest, mut state) = (&index.segments[0], listing.state.clone().unwrap_or_default());
    state.first_index = state.first_index_in(oldest).min(end.next);
    (state.store_id, state.oldest) = (oldest.store_id(), state.oldest.max(oldest.sequence()));
    state.set_end(index.active().sequence(), end);
    StateFiles::open(Arc::clone(directory), listing.state.as_ref(), state)
}

/// A function that gets each batch header of a segment, with the offset of the batch.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(&BatchHeader, u64);

/// Scans all complete batches of a segment. Returns what follows them.
pub(crate) fn scan_batches(
    scanner: &mut Scanner<'_>,
    visit: Visit<'_>,
) -> Result<NextBatch, ScanError> {
    loop {
        let offset = scanner.boundary.offset;
        match scanner.step()? {
            NextBatch::Batch(header) => visit(&header, offset),
            end => return Ok(end),
        }
    }
}

/// Scans a sealed segment, and checks that its end matches its successor's header.
pub(crate) fn scan_sealed(
    disk: &dyn Disk,
    segment: &Segment,
    successor: &Segment,
    visit: Visit<'_>,
) -> Result<(), ScanError> {
    let mut scanner = Scanner::new(segment, disk)?;
    scan_batches(&mut scanner, visit)?;
    scanner.check_successor(successor)?;
    segment.set_end(scanner.boundary.offset);
    segment.set_filled(scanner.boundary.offset);
    Ok(())
}

/// Scans the newest segment, and decides how the log ends.
pub(crate) fn scan_newest(
    disk: &dyn Disk,
    segment: &Segment,
    visit: Visit<'_>,
) -> Result<(BatchBoundary, End), ScanError> {
    let mut scanner = Scanner::new(segment, disk)?;
    let found = scan_batches(&mut scanner, visit)?;
    let offset = scanner.boundary.offset;
    segment.set_end(offset);
    segment.set_filled(offset);
    let end = match scanner.tail(found)? {
        Tail::Clean => End::Clean,
        Tail::Torn(bytes) => End::Torn { segment: segment.path().to_owned(), offset, bytes },
    };
    segment.set_verified();
    Ok((scanner.boundary, end))
}

/// Checks a segment that was not read and holds only entries. Its header and that of its successor
/// must be consistent: each batch has at least one entry and takes at least one block.
fn check_unread_segment(segment: &Segment, successor: &Segment) -> Result<(), Corruption> {
    let (start, end) = (segment.start(), successor.start());
    let entries = end.next.checked_sub(start.next);
    let batches = end.batch.checked_sub(start.batch);
    let blocks = (segment.capacity() - SEGMENT_HEADER_BYTES) / BLOCK as u64;
    if batches.is_none_or(|batches| batches > blocks) {
        let what = "the segment's first batch number";
        return Err(successor.corruption(0, what, start.batch, end.batch));
    }
    if entries.is_none_or(|entries| Some(entries) < batches)
        || (entries == Some(0)) != (batches == Some(0))
    {
        return Err(successor.corruption(0, "first index", start.next, end.next));
    }
    if batches == Some(0) && start.chain != end.chain {
        let (expected, found) = (u64::from(start.chain), u64::from(end.chain));
        return Err(successor.corruption(0, "last checksum before", expected, found));
    }
    Ok(())
}

impl Listing {
    /// Lists the files of a log, and reads the segment headers back to the last reset. The newest
    /// segment is opened with the access `newest`, and stays open.
    pub(crate) fn read(
        disk: &dyn Disk,
        dir: &Path,
        newest: Access,
        store_id: Option<[u8; 16]>,
    ) -> Result<Listing, OpenError> {
        // It comes first, because a concurrent writer only adds to the end that it describes.
        let mut listing = Listing { state: State::read(disk, dir)?, ..Listing::default() };
        let mut sequences = Vec::new();
        for name in disk.list(dir)? {
            match FileName::parse(&name) {
                Some(FileName::Segment(sequence)) => sequences.push(sequence),
                Some(FileName::Spare(number)) => listing.spares.push(number),
                None => {}
            }
        }
        sequences.sort_unstable();
        while let Some(sequence) = sequences.pop() {
            let path = dir.join(segment_name(sequence));
            let newer = listing.segments.front();
            // A copy in several passes keeps the segments that were released between them.
            let is_released = listing.state.as_ref().is_some_and(|state| sequence < state.oldest);
            if newer.is_some_and(|newer| newer.is_origin() || is_released) {
                listing.obsolete.push(path);
                continue;
            }
            if let Some(newer) = newer.filter(|newer| newer.sequence() != sequence + 1) {
                return Err(missing_segment(dir, newer.sequence() - 1, sequence).into());
            }
            let is_newest = newer.is_none();
            let access = if is_newest { newest } else { Access::Read };
            let segment = Segment::open_header(disk, path, sequence, access, store_id)?;
            segment.check_length(disk)?;
            if !is_newest {
                segment.close();
            }
            listing.segments.push_front(Arc::new(segment));
        }
        if let Some(state) = &listing.state {
            if let Some(expected) = store_id.filter(|store_id| *store_id != state.store_id) {
                let [path, _] = state::paths(dir);
                return Err(OpenError::Foreign { path, expected, found: state.store_id });
            }
            state.check_newest(dir, listing.segments.back().map_or(0, |it| it.sequence()))?;
        }
        Ok(listing)
    }
}

/// The number of bytes of the last batch that are in memory at once.
const CHUNK_BYTES: u64 = 1 << 20;

/// Writes the last batch of the log again, byte for byte. An earlier process may have failed to
/// sync it. The page cache may still show such a batch, and a later sync would not write it.
///
/// A batch that took one synchronous direct write is already durable, and is skipped.
fn rewrite_last_batch(file: &dyn File, batch: Range<u64>) -> Result<(), DiskError> {
    // The write may have included a block of zeros after the batch.
    let write_bytes = batch.end - batch.start + BLOCK as u64;
    if file.is_direct() && write_bytes <= crate::append::SYNCHRONOUS_BYTES_MAX as u64 {
        return Ok(());
    }
    for at in batch.clone().step_by(CHUNK_BYTES as usize) {
        let mut chunk = Buffer::zeroed(CHUNK_BYTES.min(batch.end - at) as usize);
        file.read_exact_at(&mut chunk, at)?;
        file.write_at(&chunk, at)?;
    }
    Ok(())
}

/// Creates an empty log.
fn create(
    directory: Arc<Directory>,
    options: Options,
    listing: Listing,
) -> Result<Recovered, OpenError> {
    let next = options.first_index;
    let mut pool = recover_pool(Arc::clone(&directory), options, &listing)?;
    let start = BatchBoundary { offset: 0, batch: 1, chain: 0, next };
    let segment =
        pool.create_segment(1, start, Predecessor::None, 0).map_err(|failure| failure.error)?;
    let boundary = segment.start();
    let index = Index::new(VecDeque::from([segment]));
    let (first, last, end) = (next, next - 1, End::Clean);
    let recovery = Recovery { first, last, end, segments: 1, batches: 0, created: true };
    let state = open_state(&directory, &listing, &index, &boundary)?;
    Ok(Recovered { directory, index, boundary, pool, state, recovery })
}

/// Whether a spare was a segment, so that its blocks were probably written. A wrong result only
/// makes the next use of the file slower.
fn was_segment(file: &dyn File) -> bool {
    let mut block = [0; SEGMENT_HEADER_USED];
    file.read_at(&mut block, 0).is_ok() && SegmentHeader::decode(&block).is_ok()
}

/// Keeps the usable spare files, and removes all other files that do not belong to the log. If a
/// crash undoes the removal of a spare, the next open repeats it. The removal of obsolete segments
/// must be durable before the first segment after the reset is released, because only its header
/// marks them as obsolete.
fn recover_pool(
    directory: Arc<Directory>,
    options: Options,
    listing: &Listing,
) -> Result<Pool, DiskError> {
    let (disk, dir) = (&*directory.disk, &directory.dir);
    for path in &listing.obsolete {
        disk.remove(path)?;
    }
    if !listing.obsolete.is_empty() {
        disk.sync_dir(dir)?;
    }
    let mut spares = VecDeque::new();
    let newest = listing.segments.back().map_or(0, |segment| segment.capacity());
    let capacity = options.grown_bytes(newest);
    for &number in &listing.spares {
        let path = dir.join(spare_name(number));
        let file = disk.open(&path, Open::existing(Access::Direct))?;
        let is_ours = number <= NUMBER_MAX;
        if is_ours && spares.len() < options.spares_max && file.len()? == capacity {
            if was_segment(&*file) {
                spares.push_front(Spare { path, file, capacity, filled: capacity, recycled: true });
            } else {
                // It is unknown what the file holds, and how many of its blocks were ever written.
                spares.push_back(Spare { path, file, capacity, filled: 0, recycled: true });
            }
        } else {
            disk.remove(&path)?;
        }
    }
    let ours = listing.spares.iter().filter(|number| **number <= NUMBER_MAX);
    let next_spare = ours.max().map_or(0, |number| number + 1);
    Ok(Pool::new(directory, options, capacity, spares, next_spare))
}
