//! The state files, which hold what the segments cannot: the application's metadata, the first
//! index, and how far the log is known to extend. `FORMAT.md` has the layout.
//!
//! There are two copies, so that one can be torn, corrupt or missing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, BLOCK, Disk, Error as DiskError, File, Open, replace_file};

use crate::directory::Directory;
use crate::error::{Corruption, OpenError};
use crate::scanner::BatchBoundary;
use crate::segment::{Segment, corruption, segment_name};

const NAMES: [&str; 2] = ["state.0", "state.1"];
const MAGIC: [u8; 8] = *b"revdstat";
const NUMBERS_AT: usize = 32;
const METADATA_AT: usize = 96;

/// The maximum length of a log's [metadata](crate::Wal::set_metadata).
pub const METADATA_BYTES_MAX: usize = BLOCK - METADATA_AT;

/// The contents of a state file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) store_id: [u8; 16],
    /// Grows with each change, and so tells which copy is newer.
    pub(crate) counter: u64,
    /// The sequence numbers of the oldest segment that was not released, and of the newest one.
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
    /// The batches below this number were durable.
    pub(crate) next_batch: u64,
    /// The index of the next entry after those batches.
    pub(crate) next_index: u64,
    /// The entries below this index were removed.
    pub(crate) first_index: u64,
    pub(crate) metadata: Vec<u8>,
}

impl State {
    /// The newer valid copy; `None` if there is no file, as in a log of release 0.1.2.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<State>, OpenError> {
        let [first, second] = NAMES.map(|name| read_copy(disk, dir.join(name)));
        let copies = [first?, second?];
        let valid = copies.iter().flatten().flatten().max_by_key(|state| state.counter).cloned();
        match copies.into_iter().flatten().find_map(Result::err) {
            Some(corruption) if valid.is_none() => Err(corruption.into()),
            _ => Ok(valid),
        }
    }

    pub(crate) fn set_end(&mut self, newest: u64, end: &BatchBoundary) {
        (self.newest, self.next_batch, self.next_index) = (newest, end.batch, end.next);
    }

    /// The first index, unless a reset has made the log begin with `oldest` since it was stored.
    pub(crate) fn first_index_in(&self, oldest: &Segment) -> u64 {
        if oldest.is_origin() && oldest.sequence() > self.newest { 0 } else { self.first_index }
    }

    /// Checks that the newest segment in `dir`, which has the sequence number `found`, is not older
    /// than the stored one.
    pub(crate) fn check_newest(&self, dir: &Path, found: u64) -> Result<(), Corruption> {
        if found >= self.newest {
            return Ok(());
        }
        Err(missing_segment(dir, self.newest, found))
    }

    /// Checks that a log with these segments and this end has lost nothing.
    pub(crate) fn check_extent(
        &self,
        oldest: &Segment,
        newest: &Segment,
        end: &BatchBoundary,
    ) -> Result<(), Corruption> {
        if end.batch < self.next_batch {
            let what = "a batch that was durable is invalid; the number of the next batch";
            return Err(newest.corruption(end.offset, what, self.next_batch, end.batch));
        }
        // If the log has grown, release 0.1.2 may have used it, and released segments unrecorded.
        let is_current = (newest.sequence(), end.batch) == (self.newest, self.next_batch);
        if is_current && oldest.sequence() > self.oldest {
            let dir = oldest.path().parent().unwrap_or(Path::new(""));
            return Err(missing_segment(dir, oldest.sequence() - 1, oldest.sequence()));
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let Self { counter, oldest, newest, next_batch, next_index, first_index, .. } = *self;
        let len = (self.metadata.len() as u32).to_le_bytes();
        let mut block = [&MAGIC[..], &[0; 4], &len, &self.store_id].concat();
        for number in [counter, oldest, newest, next_batch, next_index, first_index] {
            block.extend(number.to_le_bytes());
        }
        block.resize(METADATA_AT, 0);
        block.extend(&self.metadata);
        block.resize(BLOCK, 0);
        let checksum = crc32fast::hash(&block[12..]);
        block[8..12].copy_from_slice(&checksum.to_le_bytes());
        block
    }

    fn decode(block: &[u8; BLOCK]) -> Option<State> {
        let [checksum, len] = [2, 3].map(|at| u32::from_le_bytes(block.as_chunks().0[at]));
        let numbers = block[NUMBERS_AT..].as_chunks().0;
        let [counter, oldest, newest, next_batch, next_index, first_index] =
            std::array::from_fn(|at| u64::from_le_bytes(numbers[at]));
        let is_valid = block.starts_with(&MAGIC) && checksum == crc32fast::hash(&block[12..]);
        let metadata = block[METADATA_AT..].get(..len as usize).filter(|_| is_valid)?.to_vec();
        let store_id = block.as_chunks().0[1];
        Some(State {
            store_id,
            counter,
            oldest,
            newest,
            next_batch,
            next_index,
            first_index,
            metadata,
        })
    }
}

/// The error for a segment that is missing next to the one with the sequence number `found`.
pub(crate) fn missing_segment(dir: &Path, sequence: u64, found: u64) -> Corruption {
    let what = "the file is missing; segment sequence number";
    corruption(&dir.join(segment_name(sequence)), 0, what, sequence, found)
}

/// `None` if the file does not exist.
fn read_copy(
    disk: &dyn Disk,
    path: PathBuf,
) -> Result<Option<Result<State, Corruption>>, DiskError> {
    let file = match disk.open(&path, Open::read()) {
        Err(error) if error.is_not_found() => return Ok(None),
        file => file?,
    };
    let mut block = [0; BLOCK];
    let len = file.read_at(&mut block, 0)?;
    let state = State::decode(&block).filter(|_| len == BLOCK);
    let what = "neither copy of the log's state is valid; valid copies";
    Ok(Some(state.ok_or_else(|| corruption(&path, 0, what, 2, 0))))
}

/// The state files of an open log.
#[derive(Debug)]
pub(crate) struct StateFiles {
    directory: Arc<Directory>,
    state: State,
    /// `None` while the disk is too full to create or sync the file.
    files: [Option<Arc<dyn File>>; 2],
    /// The copy to write first. The other one is valid and up to date.
    older: usize,
}

/// The copies that [`StateFiles::record`] overwrites. The value is their number.
#[derive(Clone, Copy)]
pub(crate) enum Copies {
    Older = 1,
    Both = 2,
}

impl StateFiles {
    /// Makes both copies equal to `state`. `stored` is what [`State::read`] has returned.
    pub(crate) fn open(
        directory: Arc<Directory>,
        stored: Option<&State>,
        state: State,
    ) -> Result<StateFiles, DiskError> {
        let mut files = StateFiles { directory, state, files: [None, None], older: 0 };
        for (copy, name) in NAMES.into_iter().enumerate() {
            let (disk, path) = (&*files.directory.disk, files.directory.dir.join(name));
            let found = read_copy(disk, path.clone())?;
            if found.is_some() {
                files.files[copy] = Some(disk.open(&path, Open::existing(Access::Buffered))?);
            }
            if found.and_then(Result::ok).as_ref() != stored {
                files.older = copy;
            }
        }
        // After a kill, what was read may be only in the page cache. The older copy must not be
        // overwritten before the newer one is durable.
        if let Some(newer) = files.files[1 - files.older].as_ref() {
            newer.sync_data()?;
        }
        unless_full(files.create_missing())?;
        files.record(Copies::Both, |_| {})?;
        Ok(files)
    }

    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    /// Stores how far the log extends, in one copy or in both. These fields are all in the first
    /// sector, so no crash tears them. They only help to detect damage, so a full disk is no error.
    pub(crate) fn record(
        &mut self,
        copies: Copies,
        change: impl FnOnce(&mut State),
    ) -> Result<(), DiskError> {
        change(&mut self.state);
        self.state.counter += 1;
        let block = self.state.encode();
        match (0..copies as usize).try_for_each(|_| self.write_older(&block)) {
            Err(error) if error.is_full() => Ok(()),
            written => written,
        }
    }

    /// Stores a change that must not be lost. After an error, a later open may or may not find it.
    pub(crate) fn commit(&mut self, change: impl FnOnce(&mut State)) -> Result<(), DiskError> {
        self.create_missing()?;
        self.state.counter += 1;
        let mut next = self.state.clone();
        change(&mut next);
        self.write_older(&next.encode())?;
        self.state = next;
        self.record(Copies::Older, |_| {})
    }

    fn write_older(&mut self, block: &[u8]) -> Result<(), DiskError> {
        let older = if self.files[self.older].is_some() { self.older } else { 1 - self.older };
        let Some(file) = &self.files[older] else { return Ok(()) };
        file.write_at(block, 0)?;
        // After a failed sync the file accepts no writes, so the next commit replaces it.
        file.sync_data().inspect_err(|_| self.files[older] = None)?;
        self.older = 1 - older;
        Ok(())
    }

    /// A file gets its name only once it is valid, so two invalid ones prove corruption.
    fn create_missing(&mut self) -> Result<(), DiskError> {
        let Directory { disk, dir, .. } = &*self.directory;
        for (file, name) in self.files.iter_mut().zip(NAMES).filter(|(file, _)| file.is_none()) {
            replace_file(&**disk, &dir.join(name), &self.state.encode())?;
            *file = Some(disk.open(&dir.join(name), Open::existing(Access::Buffered))?);
        }
        Ok(())
    }
}

fn unless_full(result: Result<(), DiskError>) -> Result<(), DiskError> {
    result.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
}

/// The paths of the state files in `dir`.
pub(crate) fn paths(dir: &Path) -> [PathBuf; 2] {
    NAMES.map(|name| dir.join(name))
}
