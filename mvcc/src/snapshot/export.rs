//! Snapshot export: streams the state of the store at one revision as a sequence of chunks.

use std::sync::Arc;

use revd_btree::{Key, Record, Table};

use super::cell::{Cell, HISTORY, tables};
use super::chunk::{BUDGET_MAX, Kind, METADATA_BYTES_MAX, Opening, StreamPos, new_buffer, seal};
use super::error::ExportError;
use super::extend_hash;
use super::pins::{ExportGuard, ExportPins};
use super::position::SnapshotPosition;
use crate::error::Fatal;
use crate::index::KeyIndex;
use crate::key_value::Revision;
use crate::record;
use crate::store::FIRST_APPLICATION_TABLE;
use crate::view::View;

/// The maximum number of records visited at once, so that a cancellation takes effect within
/// milliseconds however many compacted records are skipped.
const RECORDS_PER_PIN_MAX: usize = 64 * 1024;

/// Where the next chunk starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Opening,
    /// At a row of this table or a later one, from this key on.
    Row(u8, Key),
    /// At the first record from this key on.
    Record(Key),
    Closing,
    Nothing,
}

/// A snapshot export in progress, created by [`Store::export`](crate::Store::export).
///
/// It may be used on any thread while the store continues. It keeps the blocks and the index nodes
/// of its own state, and delays no compaction.
#[derive(Debug)]
#[must_use = "the blocks of the exported state are not reused while this export exists"]
pub struct Export {
    pub(super) hold: ExportGuard,
    opening: Opening,
    /// The index of the exported state, which determines the records at or below the floor that
    /// belong to the snapshot.
    keys: KeyIndex,
    edit: Option<EditRow>,
    id: u64,
    next: Next,
    cells: u64,
    hash: u64,
}

/// Rewrites one of the application's rows for a snapshot, or omits it by returning `None`.
pub type EditRow = fn(Table, Key, &[u8]) -> Option<Vec<u8>>;

/// A chunk that is being built.
struct ChunkBuilder {
    buffer: Vec<u8>,
    /// The target payload size.
    budget: usize,
    cells: u64,
    hash: u64,
}

impl ChunkBuilder {
    fn payload(&self) -> usize {
        self.buffer.len() - super::SNAPSHOT_HEADER_BYTES
    }

    /// Whether `len` more bytes fit within the target size. An empty payload accepts any size.
    fn has_space(&self, len: usize) -> bool {
        self.payload() == 0 || self.payload() + len <= self.budget
    }

    fn push(&mut self, cell: &Cell<'_>) {
        let start = self.buffer.len();
        cell.encode(&mut self.buffer);
        self.hash = extend_hash(self.hash, &self.buffer[start..]);
        self.cells += 1;
    }
}

impl Export {
    /// Exports the state of `view`, which must be the writer's newest state.
    pub(crate) fn begin(
        view: &View,
        pins: &Arc<ExportPins>,
        metadata: &[u8],
    ) -> Result<Self, ExportError> {
        if metadata.len() > METADATA_BYTES_MAX {
            return Err(ExportError::NoteTooLong {
                bytes: metadata.len(),
                limit: METADATA_BYTES_MAX,
            });
        }
        let (snapshot, pin) = view.pinned();
        let (revision, compacted) = (snapshot.revision, snapshot.compacted);
        pins.check_limit()?;
        let hold = pins.hold(pin);
        let opening = Opening { revision, compacted, metadata: metadata.to_vec() };
        let (keys, id) = (snapshot.keys.clone(), opening.id());
        let (edit, next) = (None, Next::Opening);
        Ok(Self { hold, opening, keys, edit, id, next, cells: 0, hash: id })
    }

    /// Applies `edit` to the application's rows in the stream. An exporter that resumes the stream
    /// must use the same function.
    pub fn with_row_editor(self, edit: EditRow) -> Self {
        Self { edit: Some(edit), ..self }
    }

    /// The newest revision in the snapshot.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.opening.revision)
    }

    /// The compaction floor of the snapshot; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.opening.compacted
    }

    /// Resumes after `position`, which an import of this snapshot has reached. The earlier chunks
    /// may have come from another replica.
    ///
    /// # Errors
    /// [`ExportError::OtherSnapshot`].
    pub fn resume(&mut self, position: &SnapshotPosition) -> Result<(), ExportError> {
        if position.id != self.id {
            let (expected, found) = (self.id, position.id);
            return Err(ExportError::OtherSnapshot { expected, found });
        }
        self.next = position.after.next().map_or(Next::Closing, Next::Record);
        (self.cells, self.hash) = (position.cells, position.hash);
        Ok(())
    }

    /// Returns the next chunk, of about `budget` bytes, or `None` after the last one. The budget is
    /// capped at 64 MiB, and a record that exceeds it gets its own chunk. After an error the call
    /// can be retried.
    ///
    /// # Errors
    /// [`ExportError::Released`]; [`ExportError::Fatal`] if storage fails.
    pub fn next_chunk(&mut self, budget: usize) -> Result<Option<Vec<u8>>, ExportError> {
        let before = StreamPos { id: self.id, cells: self.cells, hash: self.hash };
        let budget = budget.min(BUDGET_MAX);
        let mut chunk =
            ChunkBuilder { buffer: new_buffer(budget), budget, cells: self.cells, hash: self.hash };
        let mut next = self.next;
        let kind = match next {
            Next::Nothing => return Ok(None),
            Next::Opening => {
                chunk.buffer.extend_from_slice(&self.opening.encode());
                next = Next::Row(0, Key::MIN);
                Kind::Opening
            }
            _ => {
                self.fill(&mut chunk, &mut next)?;
                if chunk.payload() > 0 {
                    Kind::Cells
                } else {
                    next = Next::Nothing;
                    Kind::Closing
                }
            }
        };
        self.next = next;
        (self.cells, self.hash) = (chunk.cells, chunk.hash);
        Ok(Some(seal(chunk.buffer, kind, before)))
    }

    /// Adds cells to the chunk until it is full or no cell is left.
    fn fill(&self, chunk: &mut ChunkBuilder, next: &mut Next) -> Result<(), ExportError> {
        if let Next::Row(table, from) = *next {
            if let Some(at) = self.fill_rows(chunk, table, from)? {
                *next = at;
                return Ok(());
            }
            *next = Next::Record(Key::MIN);
        }
        let mut is_full = false;
        while let (Next::Record(from), false) = (*next, is_full) {
            (*next, is_full) = self.fill_records(chunk, from)?;
        }
        Ok(())
    }

    /// Adds rows from `from` on. Returns the first row that does not fit.
    fn fill_rows(
        &self,
        chunk: &mut ChunkBuilder,
        first: u8,
        from: Key,
    ) -> Result<Option<Next>, ExportError> {
        let pin = self.hold.pin()?;
        for table in tables().filter(|table| table.0 >= first) {
            let from = if table.0 == first { from } else { Key::MIN };
            for row in pin.rows(table, from) {
                let (key, mut value) = row.map_err(Fatal::from)?;
                let edited;
                if let Some(edit) = self.edit.filter(|_| table.0 >= FIRST_APPLICATION_TABLE) {
                    edited = edit(table, key, value);
                    let Some(edited) = &edited else { continue };
                    value = edited;
                }
                let cell = Cell { table: table.0, key, head: &[], value };
                if !chunk.has_space(Cell::encoded_len(key, 0, value.len())) {
                    return Ok(Some(Next::Row(table.0, key)));
                }
                chunk.push(&cell);
            }
        }
        Ok(None)
    }

    /// Adds records from `from` on, up to the limit for one pin. Returns what comes next, and
    /// whether the chunk is full.
    fn fill_records(
        &self,
        chunk: &mut ChunkBuilder,
        from: Key,
    ) -> Result<(Next, bool), ExportError> {
        let (next, is_full) = self.scan(from, true, &mut |stored| {
            let (head, len) = (stored.head, stored.value_len());
            if !chunk.has_space(Cell::encoded_len(stored.key, head.len(), len)) {
                return Ok(false);
            }
            let value = stored.value()?;
            chunk.push(&Cell { table: HISTORY, key: stored.key, head, value });
            Ok(true)
        })?;
        Ok((next.map_or(Next::Closing, Next::Record), is_full))
    }

    /// Passes the snapshot's records from `from` on to `take`, until it returns false or the limit
    /// for one pin is reached. Returns the next record, and whether `take` stopped the scan.
    pub(super) fn scan(
        &self,
        from: Key,
        reads_values: bool,
        take: &mut dyn FnMut(&Record<'_>) -> Result<bool, Fatal>,
    ) -> Result<(Option<Key>, bool), ExportError> {
        let pin = self.hold.pin()?;
        let cursor = pin.history(from);
        let cursor = if reads_values { cursor.with_values(Key::MAX) } else { cursor };
        for (visited, stored) in cursor.enumerate() {
            let stored = stored.map_err(Fatal::from)?;
            if stored.key.main > self.opening.revision as u64 {
                break;
            }
            if visited == RECORDS_PER_PIN_MAX {
                return Ok((Some(stored.key), false));
            }
            crate::work::add(1);
            if self.is_kept(&stored)? && !take(&stored)? {
                return Ok((Some(stored.key), true));
            }
        }
        Ok((None, false))
    }

    /// Whether the snapshot includes a record. It has every record above the floor, and the newest
    /// record of each key at or below it, whether or not a sweep has removed the others.
    fn is_kept(&self, stored: &Record<'_>) -> Result<bool, Fatal> {
        let floor = self.opening.compacted;
        if stored.key.main as i64 > floor {
            return Ok(true);
        }
        let pos = record::pos(stored.key)?;
        let entry = self.keys.get(record::user_key(stored)?);
        Ok(entry.and_then(|entry| entry.survivor(floor as u64)) == Some(pos))
    }
}
