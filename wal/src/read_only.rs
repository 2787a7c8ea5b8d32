//! Reads a log without locking or changing it.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Access, Disk, Error as DiskError};

use crate::directory::Directory;
use crate::error::OpenError;
use crate::format::BatchHeader;
use crate::recover::{Listing, index_sealed, scan_batches};
use crate::replay::{ReadOptions, Replay};
use crate::scanner::{NextBatch, Scanner};
use crate::segment::FileName;
use crate::state;

/// A writer may recycle the file, so it must not be mapped.
const READ: ReadOptions = ReadOptions { buffer_bytes: 256 << 10, mapped: false };

/// Whether `dir` has any file of a log.
///
/// # Errors
///
/// If the directory exists, but cannot be listed.
pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
    let names = if disk.exists(dir)? { disk.list(dir)? } else { Vec::new() };
    Ok(names.iter().any(|name| is_file_of_log(dir, name)))
}

pub(crate) fn is_file_of_log(dir: &Path, name: &str) -> bool {
    matches!(FileName::parse(name), Some(FileName::Segment(_)))
        || state::paths(dir).contains(&dir.join(name))
}

/// Returns the entries of the log in `dir` from `first` on, or from its first entry if that is
/// later. Changes nothing, and accepts the log of any store.
///
/// This works while the log is open, also in another process. The last batch may then not be
/// durable yet, and a segment that is released meanwhile causes an error: try again.
///
/// # Errors
///
/// As [`Wal::open`](crate::Wal::open). [`OpenError::Absent`] if there is no log.
pub fn replay_read_only(disk: Arc<dyn Disk>, dir: &Path, first: u64) -> Result<Replay, OpenError> {
    if !exists(&*disk, dir)? {
        return Err(OpenError::Absent { dir: dir.to_owned() });
    }
    let directory = Directory::unlocked(disk, dir)?;
    let (disk, dir) = (&*directory.disk, &directory.dir);
    let listing = Listing::read(disk, dir, Access::Read, None)?;
    let (Some(oldest), Some(newest)) = (listing.segments.front(), listing.segments.back()) else {
        return Err(OpenError::Absent { dir: dir.to_owned() });
    };
    let mut index = index_sealed(disk, &listing)?;
    let mut scanner = Scanner::new(newest, disk)?;
    let visit = &mut |header: &BatchHeader, offset| index.record(header, newest.sequence(), offset);
    let found = scan_batches(&mut scanner, visit)?;
    let end = scanner.boundary;
    if let Err(error) = scanner.tail(found) {
        // Later batches prove no corruption if a writer has appended them since.
        let mut again = Scanner::new(newest, disk)?;
        again.boundary = end;
        let NextBatch::Batch(_) = again.step()? else { return Err(error.into()) };
    }
    newest.set_end(end.offset);
    if let Some(state) = &listing.state {
        state.check_extent(oldest, newest, &end)?;
        index.remove_prefix(state.first_index_in(oldest));
    }
    let first = first.clamp(index.first(), index.next);
    let (segments, points) = index.read_plan(first);
    Ok(Replay::new(directory, segments, points, first, index.next, READ)?)
}
