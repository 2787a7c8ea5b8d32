//! Makes a corrupt log usable again, by dropping entries. Only an explicit call does that.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Error as DiskError, Open, replace_file_with};

use crate::directory::Directory;
use crate::error::{Corruption, OpenError};
use crate::format::BatchHeader;
use crate::options::Options;
use crate::read_only::is_file_of_log;
use crate::recover::{scan_newest, scan_sealed};
use crate::scanner::{BatchBoundary, NextBatch, ScanError, Scanner};
use crate::segment::{FileName, Segment, segment_name};
use crate::state::{self, State, StateFiles, missing_segment};

const COPY_BYTES: usize = 1 << 20;

/// What [`repair`] has found and done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairReport {
    /// The corruption that was found. If there is none, nothing was changed.
    pub corruption: Vec<Corruption>,
    /// The indexes of the entries that the log has now.
    pub kept: Range<u64>,
    /// The indexes after `kept` that are known to have existed.
    pub dropped: Range<u64>,
    /// Whether both copies of the [metadata](crate::Wal::metadata) were corrupt. It is then empty.
    pub is_metadata_lost: bool,
    /// The files that were dropped or changed, as they were. Remove them when you have no more use
    /// for them.
    pub saved_files: Vec<PathBuf>,
}

/// Verifies the whole log in `dir`, and drops everything from the first corruption on. If its
/// oldest segments are missing or have no valid header, the log begins after them instead.
///
/// **This loses durable data.** A suffix truncation that comes after the corruption is lost too,
/// so the entries that it removed return. No file is deleted: see [`RepairReport::saved_files`].
///
/// # Errors
///
/// [`OpenError::Disk`], also if the log is open; [`OpenError::Absent`]; [`OpenError::Foreign`];
/// [`OpenError::Version`]. A repair that has failed or was interrupted can be repeated.
pub fn repair(
    disk: Arc<dyn Disk>,
    dir: &Path,
    options: &Options,
) -> Result<RepairReport, OpenError> {
    if !crate::exists(&*disk, dir)? {
        return Err(OpenError::Absent { dir: dir.to_owned() });
    }
    let directory = Directory::lock(disk, dir)?;
    let mut repair = Repair { directory, report: RepairReport::default(), unusable: Vec::new() };
    let Directory { disk, dir, .. } = &*Arc::clone(&repair.directory);
    let stored = repair.unless_corrupt(State::read(&**disk, dir))?;
    repair.report.is_metadata_lost = stored.is_none();
    let stored = stored.flatten();
    let mut state = stored.clone().unwrap_or_default();
    repair.report.dropped.end = state.next_index;
    let segments = repair.open_segments(options, state.oldest)?;
    let cut = repair.find_cut(&segments, &state)?;
    let newest = segments.last().map_or(0, Segment::sequence);
    repair.unless_corrupt(state.check_newest(dir, newest).map_err(OpenError::from))?;
    let (first, next) = match cut {
        Some((_, end)) => {
            (state.first_index_in(&segments[0]).max(segments[0].start().next), end.next)
        }
        None => (options.first_index, options.first_index),
    };
    repair.report.kept = first.min(next)..next;
    let is_intact = repair.report.corruption.is_empty();
    repair.report.dropped =
        next..if is_intact { next } else { repair.report.dropped.end.max(next) };
    if is_intact {
        return Ok(repair.report);
    }
    state = State { store_id: options.owner, first_index: repair.report.kept.start, ..state };
    (state.oldest, state.newest, state.next_batch) = (0, 0, 0);
    if let Some((last, end)) = cut {
        state.oldest = segments[0].sequence();
        state.set_end(segments[last].sequence(), &end);
    }
    repair.drop_files(&segments, cut)?;
    StateFiles::open(Arc::clone(&repair.directory), stored.as_ref(), state)?.commit(|_| {})?;
    Ok(repair.report)
}

/// Copies the closed log in `from` to the new directory `to`, without changing `from`. Returns
/// whether the entries from `first` on are intact. If not, it has [repaired](repair) the copy, or
/// has found no log.
///
/// # Errors
///
/// As [`repair`].
pub fn salvage(
    disk: &Arc<dyn Disk>,
    from: &Path,
    to: &Path,
    first: u64,
    options: &Options,
) -> Result<bool, OpenError> {
    if !crate::exists(&**disk, from)? {
        return Ok(false);
    }
    disk.create_dir(to)?;
    for name in disk.list(from)?.iter().filter(|name| is_file_of_log(from, name)) {
        copy_prefix(&**disk, &from.join(name), &to.join(name), u64::MAX, 0)?;
    }
    let entries = crate::replay_read_only(Arc::clone(disk), to, first);
    let is_intact = entries.is_ok_and(|mut entries| entries.all(|entry| entry.is_ok()));
    if !is_intact {
        repair(Arc::clone(disk), to, options)?
            .saved_files
            .iter()
            .try_for_each(|it| disk.remove(it))?;
    }
    Ok(is_intact)
}

/// The position of the last segment to keep, and the end of its last valid batch.
type Cut = Option<(usize, BatchBoundary)>;

struct Repair {
    directory: Arc<Directory>,
    report: RepairReport,
    /// The segments without a valid header.
    unusable: Vec<PathBuf>,
}

impl Repair {
    /// Records corruption, and returns any other error.
    fn unless_corrupt<T>(&mut self, result: Result<T, OpenError>) -> Result<Option<T>, OpenError> {
        match result {
            Err(OpenError::Corrupt(corruption)) => self.report.corruption.push(corruption),
            other => return other.map(Some),
        }
        Ok(None)
    }

    /// The segments with a valid header since the last reset and from `oldest` on, in order.
    fn open_segments(&mut self, options: &Options, oldest: u64) -> Result<Vec<Segment>, OpenError> {
        let Directory { disk, dir, .. } = &*Arc::clone(&self.directory);
        let mut segments = Vec::new();
        for name in disk.list(dir)?.into_iter().rev() {
            let Some(FileName::Segment(sequence)) = FileName::parse(&name) else { continue };
            if sequence < oldest {
                break;
            }
            let (path, owner) = (dir.join(segment_name(sequence)), Some(options.owner));
            let opened = Segment::open_header(&**disk, path.clone(), sequence, Access::Read, owner);
            let Some(segment) = self.unless_corrupt(opened)? else {
                self.unusable.push(path);
                continue;
            };
            segment.close();
            self.report.dropped.end = self.report.dropped.end.max(segment.start().next);
            segments.push(segment);
            if segments.last().is_some_and(Segment::is_origin) {
                break;
            }
        }
        segments.reverse();
        Ok(segments)
    }

    /// Verifies the segments in order, up to the first corruption.
    fn find_cut(&mut self, segments: &[Segment], state: &State) -> Result<Cut, OpenError> {
        let Directory { disk, dir, .. } = &*Arc::clone(&self.directory);
        for (at, segment) in segments.iter().enumerate() {
            let (next, visit) = (segment.sequence() + 1, &mut |_: &BatchHeader, _| {});
            let scanned = match segments.get(at + 1) {
                Some(later) if later.sequence() != next => {
                    Err(missing_segment(dir, next, later.sequence()).into())
                }
                Some(successor) => scan_sealed(&**disk, segment, successor, visit),
                None => scan_newest(&**disk, segment, visit)
                    .and_then(|(end, _)| Ok(state.check_extent(&segments[0], segment, &end)?)),
            };
            let checked = segment.check_length(&**disk).and_then(|()| Ok(scanned?));
            if self.unless_corrupt(checked)?.is_none() || at + 1 == segments.len() {
                return Ok(Some((at, valid_end(&**disk, segment)?)));
            }
        }
        Ok(None)
    }

    /// Drops the newest data first, so that an interruption leaves the corruption in place.
    fn drop_files(&mut self, segments: &[Segment], cut: Cut) -> Result<(), DiskError> {
        let Directory { disk, dir, .. } = &*Arc::clone(&self.directory);
        let mut dropped = std::mem::take(&mut self.unusable);
        let later = segments.iter().skip(cut.map_or(0, |(last, _)| last + 1));
        dropped.extend(later.map(|segment| segment.path().to_owned()));
        dropped.sort_unstable_by(|a, b| b.cmp(a));
        dropped.extend(state::paths(dir).into_iter().filter(|_| self.report.is_metadata_lost));
        for path in dropped {
            if disk.exists(&path)? {
                disk.rename(&path, &self.saved_name(&path)?)?;
                disk.sync_dir(dir)?;
            }
        }
        let Some((last, end)) = cut else { return Ok(()) };
        let path = segments[last].path();
        copy_prefix(&**disk, path, &self.saved_name(path)?, u64::MAX, 0)?;
        copy_prefix(&**disk, path, path, end.offset, segments[last].capacity())
    }

    fn saved_name(&mut self, path: &Path) -> Result<PathBuf, DiskError> {
        for number in 1.. {
            let mut name = path.as_os_str().to_owned();
            name.push(format!(".damaged-{number}"));
            if !self.directory.disk.exists(Path::new(&name))? {
                self.report.saved_files.push(name.into());
                break;
            }
        }
        Ok(self.report.saved_files.last().cloned().expect("a name was added"))
    }
}

fn valid_end(disk: &dyn Disk, segment: &Segment) -> Result<BatchBoundary, DiskError> {
    let mut scanner = Scanner::new(segment, disk)?;
    loop {
        match scanner.step() {
            Ok(NextBatch::Batch(_)) => {}
            Err(ScanError::Disk(error)) => return Err(error),
            _ => return Ok(scanner.boundary),
        }
    }
}

/// Replaces `to` by at most `bytes` of `from`, followed by zeros up to `capacity`.
fn copy_prefix(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    bytes: u64,
    capacity: u64,
) -> Result<(), DiskError> {
    let source = disk.open(from, Open::read())?;
    let bytes = bytes.min(source.len()?);
    replace_file_with(disk, to, |target| {
        target.allocate(0, capacity)?;
        let mut buffer = vec![0; COPY_BYTES];
        (0..bytes).step_by(COPY_BYTES).try_for_each(|offset| {
            let part = &mut buffer[..(bytes - offset).min(COPY_BYTES as u64) as usize];
            source.read_exact_at(part, offset)?;
            target.write_at(part, offset)
        })
    })
}
