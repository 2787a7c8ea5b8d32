//! Snapshot import: verifies chunks and writes their content to a temporary B+tree file, which then
//! replaces the store's file.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Table};
use revd_disk::Disk;

use super::bulk_loader::{BulkLoader, CompactionProgress};
use super::cell::{Cell, HISTORY};
use super::chunk::{Chunk, Kind, Opening, StreamPos};
use super::error::{ChunkError, ImportError};
use super::extend_hash;
use super::position::SnapshotPosition;
use super::staging::{self, StagedFile, StagingTree};
use crate::StoreOptions;
use crate::key_value::Revision;
use crate::store::write_meta_rows;

/// The prefix of an unfinished import's checkpoint metadata. The table, the position and the
/// opening follow.
const UNFINISHED: &[u8; 8] = b"revdpart";

/// The progress of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Progress {
    opening: Opening,
    stream_pos: StreamPos,
    /// The table of the last cell; 0 before the first cell.
    table: u8,
    key: Key,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Empty,
    Open(Progress),
    Ended(Progress),
}

/// A snapshot import in progress.
///
/// It writes to a staging file named after the store's file, with `.import` appended. If the import
/// is dropped before it finishes, the file stays, and [`Import::begin`] resumes from it.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// use revd_mvcc::store::{Import, StoreOptions};
/// use revd_mvcc::{Put, Store};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let disk = Arc::new(revd_disk::Sim::new(1));
/// let mut store = Store::create(disk.clone(), Path::new("old"), StoreOptions::new([7; 16]), b"")?;
/// store.put(&Put { key: "fruit".into(), value: "pear".into(), ..Put::default() })??;
///
/// let mut export = store.export(b"my log up to entry 1")?;
/// let mut import = Import::begin(disk.clone(), Path::new("new"), StoreOptions::new([8; 16]))?;
/// while let Some(chunk) = export.next_chunk(64 << 10)? {
///     import.push(&chunk)?;
/// }
/// assert_eq!(import.metadata(), Some(&b"my log up to entry 1"[..]));
/// import.finish(b"installed at entry 1")?.install()?;
///
/// let (copy, _) = Store::open(disk, Path::new("new"), StoreOptions::new([8; 16]))?;
/// assert_eq!(copy.revision(), store.revision());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Import {
    staging: StagingTree,
    stage: Stage,
    has_failed: bool,
}

impl Import {
    /// Starts an import for a store at `path`, or resumes an unfinished one. [`Import::position`]
    /// shows which.
    ///
    /// # Errors
    /// [`ImportError::Create`] or [`ImportError::Disk`] if the file cannot be created.
    pub fn begin(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: StoreOptions,
    ) -> Result<Self, ImportError> {
        let path = &*disk.absolute(path)?;
        let left = StagingTree::reopen(&disk, path, &options)?;
        let unfinished = left.and_then(|staging| {
            Progress::decode(staging.tree.checkpoint_metadata())
                .map(|progress| (staging, Stage::Open(progress)))
        });
        let (staging, stage) = match unfinished {
            Some(unfinished) => unfinished,
            None => (StagingTree::create(disk, path, &options)?, Stage::Empty),
        };
        Ok(Self { staging, stage, has_failed: false })
    }

    /// Removes the files of an unfinished import for a store at `path`.
    ///
    /// # Errors
    /// [`ImportError::Disk`].
    pub fn clear(disk: &dyn Disk, path: &Path) -> Result<(), ImportError> {
        staging::clear(disk, path)
    }

    /// The position from which the exporter must resume
    /// ([`Export::resume`](crate::Export::resume)). `None` until the first history record has
    /// arrived. A stream interrupted before that cannot be resumed: call [`Import::clear`], and
    /// restart both export and import.
    #[must_use]
    pub fn position(&self) -> Option<SnapshotPosition> {
        match &self.stage {
            Stage::Open(progress) if progress.table == HISTORY => {
                let StreamPos { id, cells, hash } = progress.stream_pos;
                Some(SnapshotPosition { id, after: progress.key, cells, hash })
            }
            _ => None,
        }
    }

    /// The application's metadata in the snapshot; `None` before the first chunk.
    #[must_use]
    pub fn metadata(&self) -> Option<&[u8]> {
        match &self.stage {
            Stage::Empty => None,
            Stage::Open(progress) | Stage::Ended(progress) => Some(&progress.opening.metadata),
        }
    }

    /// Reads a row of the snapshot, if it has arrived.
    ///
    /// # Errors
    /// [`ImportError::Write`] if the new file cannot be read.
    pub fn row(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, ImportError> {
        Ok(self.staging.tree.row(table, key)?)
    }

    /// True when the whole snapshot has arrived.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Ended(_))
    }

    /// Verifies and writes the next chunk. Some calls also make the progress so far durable.
    ///
    /// # Errors
    /// [`ImportError::Chunk`]: the chunk is corrupt or out of order. Nothing was changed, and the
    /// correct one can follow. [`ImportError::Write`]: the import cannot continue.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ImportError> {
        if self.has_failed {
            return Err(ImportError::Failed);
        }
        let chunk = Chunk::open(bytes)?;
        match (&self.stage, chunk.kind) {
            (Stage::Empty, Kind::Opening) => self.stage = Stage::Open(verify_opening(&chunk)?),
            (Stage::Empty, _) => {
                let found = chunk.before.cells;
                return Err(ChunkError::OutOfOrder { expected: 0, found }.into());
            }
            (Stage::Open(progress), Kind::Cells) => {
                let next = progress.verify(&chunk)?;
                let written = self.take(chunk.payload, bytes.len(), next);
                self.has_failed = written.is_err();
                written?;
            }
            (Stage::Open(progress), Kind::Closing) => {
                progress.verify_end(&chunk)?;
                self.stage = Stage::Ended(progress.clone());
            }
            (Stage::Open(progress), Kind::Opening) => {
                progress.verify_stream_pos(&chunk)?;
                let (expected, found) = (progress.stream_pos.cells, 0);
                return Err(ChunkError::OutOfOrder { expected, found }.into());
            }
            (Stage::Ended(_), _) => return Err(ChunkError::Ended.into()),
        }
        Ok(())
    }

    /// Converts the complete import into a [`BulkLoader`], so that rows can be added before it is
    /// installed. Also returns its compaction progress.
    ///
    /// # Errors
    /// [`ImportError::Unfinished`] before the last chunk.
    pub fn into_bulk_loader(self) -> Result<(BulkLoader, CompactionProgress), ImportError> {
        match self.stage {
            Stage::Ended(progress) => {
                let floor = Some(progress.opening.compacted).filter(|floor| *floor >= 0);
                let last = (progress.key.main, progress.key.sub);
                let compactions = CompactionProgress { scheduled: floor, finished: floor };
                Ok((BulkLoader::resume_after(self.staging, last), compactions))
            }
            Stage::Open(progress) => {
                Err(ImportError::Unfinished { cells: progress.stream_pos.cells })
            }
            Stage::Empty => Err(ImportError::Unfinished { cells: 0 }),
        }
    }

    /// Makes the imported store durable, with `metadata` as its checkpoint metadata.
    ///
    /// # Errors
    /// [`ImportError::Unfinished`] before the last chunk; [`ImportError::Write`].
    pub fn finish(mut self, metadata: &[u8]) -> Result<ImportedSnapshot, ImportError> {
        if self.has_failed {
            return Err(ImportError::Failed);
        }
        let progress = match &self.stage {
            Stage::Ended(progress) => progress,
            Stage::Open(Progress { stream_pos: StreamPos { cells, .. }, .. }) => {
                return Err(ImportError::Unfinished { cells: *cells });
            }
            Stage::Empty => return Err(ImportError::Unfinished { cells: 0 }),
        };
        let Progress { opening: Opening { revision, compacted, .. }, stream_pos, .. } = *progress;
        write_meta_rows(&mut self.staging.tree, compacted, compacted)?;
        self.staging.save(metadata)?;
        let file = self.staging.close();
        Ok(ImportedSnapshot {
            file,
            revision,
            compacted,
            cells: stream_pos.cells,
            hash: stream_pos.hash,
        })
    }

    /// Writes the cells of a verified chunk.
    fn take(&mut self, payload: &[u8], len: usize, next: Progress) -> Result<(), ImportError> {
        let mut rest = payload;
        while let Some(cell) = Cell::decode(&mut rest) {
            if cell.table == HISTORY {
                self.staging.tree.append(cell.key, cell.head, cell.value)?;
            } else {
                self.staging.tree.put_row(Table(cell.table), cell.key, cell.value)?;
            }
        }
        self.staging.record_write(len, || next.encode())?;
        self.stage = Stage::Open(next);
        Ok(())
    }
}

/// A complete and durable snapshot that has not been installed yet.
#[derive(Debug)]
#[must_use = "the snapshot does not replace the store until it is installed"]
pub struct ImportedSnapshot {
    file: StagedFile,
    revision: i64,
    compacted: i64,
    cells: u64,
    hash: u64,
}

impl ImportedSnapshot {
    /// The newest revision in the snapshot.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// The compaction floor of the snapshot; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The number of rows and records in the snapshot.
    #[must_use]
    pub fn cells(&self) -> u64 {
        self.cells
    }

    /// The hash of the stream. It is the same for all replicas with the same state and metadata.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Atomically replaces the store's file with the snapshot, durably on return. A store that has
    /// the old file open must no longer be used.
    ///
    /// # Errors
    /// [`ImportError::Disk`]. After a crash there is either the old file or the new one.
    pub fn install(self) -> Result<(), ImportError> {
        self.file.install()
    }
}

/// Checks the first chunk of a stream.
fn verify_opening(chunk: &Chunk<'_>) -> Result<Progress, ChunkError> {
    let malformed = |what| ChunkError::Malformed { cell: 0, what };
    let opening = Opening::decode(chunk.payload).map_err(malformed)?;
    let id = opening.id();
    let stream_pos = StreamPos { id, cells: 0, hash: id };
    if chunk.before != stream_pos {
        return Err(malformed("the first chunk does not match the snapshot id"));
    }
    Ok(Progress { opening, stream_pos, table: 0, key: Key::MIN })
}

impl Progress {
    /// Checks that a chunk continues this stream.
    fn verify_stream_pos(&self, chunk: &Chunk<'_>) -> Result<(), ChunkError> {
        let (expected, found) = (self.stream_pos, chunk.before);
        if found.id != expected.id {
            return Err(ChunkError::OtherSnapshot { expected: expected.id, found: found.id });
        }
        if found.cells != expected.cells {
            return Err(ChunkError::OutOfOrder { expected: expected.cells, found: found.cells });
        }
        if found.hash != expected.hash {
            let (expected, found) = (expected.hash, found.hash);
            return Err(ChunkError::Hash { cells: self.stream_pos.cells, expected, found });
        }
        Ok(())
    }

    /// Checks a chunk of cells. Returns the progress after these cells.
    fn verify(&self, chunk: &Chunk<'_>) -> Result<Progress, ChunkError> {
        self.verify_stream_pos(chunk)?;
        let mut next = self.clone();
        let mut rest = chunk.payload;
        let malformed = |cell, what| ChunkError::Malformed { cell, what };
        if rest.is_empty() {
            return Err(malformed(next.stream_pos.cells, "a data chunk contains no records"));
        }
        while !rest.is_empty() {
            let number = next.stream_pos.cells;
            let start = rest;
            let cell =
                Cell::decode(&mut rest).ok_or(malformed(number, "the record is truncated"))?;
            cell.check(self.opening.revision).map_err(|what| malformed(number, what))?;
            // No cell is in table 0, so the first cell is above the initial key.
            if (cell.table, cell.key) <= (next.table, next.key) {
                return Err(malformed(number, "the record's key is out of order"));
            }
            (next.table, next.key) = (cell.table, cell.key);
            next.stream_pos.hash =
                extend_hash(next.stream_pos.hash, &start[..start.len() - rest.len()]);
            next.stream_pos.cells += 1;
        }
        Ok(next)
    }

    /// Checks the last chunk.
    fn verify_end(&self, chunk: &Chunk<'_>) -> Result<(), ChunkError> {
        self.verify_stream_pos(chunk)?;
        let malformed = |what| ChunkError::Malformed { cell: self.stream_pos.cells, what };
        if !chunk.payload.is_empty() {
            return Err(malformed("the final chunk must be empty, but has a payload"));
        }
        // The newest revision has a record, unless compaction has removed it, in which case the
        // floor equals that revision.
        let newest = if self.table == HISTORY { self.key.main as i64 } else { 1 };
        if newest.max(self.opening.compacted) < self.opening.revision {
            return Err(malformed("the stream has no record at the snapshot's revision"));
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let StreamPos { id, cells, hash } = self.stream_pos;
        let position = SnapshotPosition { id, after: self.key, cells, hash };
        let opening = self.opening.encode();
        [&UNFINISHED[..], &[self.table], &position.encode(), &opening].concat()
    }

    /// Decodes the progress from checkpoint metadata. `None` unless the import has reached the
    /// history.
    fn decode(metadata: &[u8]) -> Option<Self> {
        let (&table, rest) = metadata.strip_prefix(UNFINISHED)?.split_first()?;
        let (position, opening) = rest.split_at_checked(SnapshotPosition::BYTES)?;
        let SnapshotPosition { id, after, cells, hash } = SnapshotPosition::decode(position)?;
        let opening = Opening::decode(opening).ok()?;
        let progress =
            Self { opening, stream_pos: StreamPos { id, cells, hash }, table, key: after };
        (table == HISTORY && progress.opening.id() == id).then_some(progress)
    }
}
