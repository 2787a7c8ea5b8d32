//! The journal's rows in the tree. Earlier releases ignore them.
//!
//! | key (main, 0, 0) | value |
//! |---|---|
//! | 0 | [`StateRow`] |
//! | a log index | [`EntriesRow`]: the entries up to that index, since the previous row |
//!
//! The rows are valid only if the state row ends at the checkpoint's applied index.

use std::ops::RangeInclusive;

use prost::Message;
use revd_btree::internal::row_space;
use revd_mvcc::Store;
use revd_mvcc::store::{Fatal, Key, Table};

use super::{Entries, Journal, Note, Point, Shared};
use crate::planted::{Bug, planted};

/// The table of the journal.
pub(crate) const JOURNAL: Table = Table(14);

#[derive(Clone, PartialEq, Message)]
struct StateRow {
    #[prost(message, required, tag = "1")]
    start: Point,
    #[prost(message, required, tag = "2")]
    end: Point,
    #[prost(uint64, tag = "3")]
    start_time: u64,
    #[prost(uint64, tag = "4")]
    written: u64,
    #[prost(string, tag = "5")]
    timeline: String,
    #[prost(uint64, optional, tag = "6")]
    lost_since: Option<u64>,
    #[prost(fixed64, optional, tag = "7")]
    location: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct EntriesRow {
    #[prost(fixed32, repeated, tag = "1")]
    checks: Vec<u32>,
    #[prost(message, repeated, tag = "2")]
    notes: Vec<Note>,
}

/// The state row that the tree has, if its rows are valid.
#[derive(Debug, Default)]
pub(super) struct Saved(Option<StateRow>);

const fn key(main: u64) -> Key {
    Key { main, sub: 0, kind: 0 }
}

pub(super) fn exist(store: &Store) -> Result<bool, Fatal> {
    Ok(store.row(JOURNAL, key(0))?.is_some())
}

/// Reads the stored journal into `shared`, if it is valid.
pub(super) fn load(store: &Store, shared: &mut Shared) -> Result<Saved, Fatal> {
    let state = store.row(JOURNAL, key(0))?.and_then(|row| StateRow::decode(&row[..]).ok());
    let Some(state) = state.filter(|state| state.end == shared.end) else { return Ok(Saved(None)) };
    let StateRow { start, start_time, .. } = state;
    let mut entries = Entries { start, start_time, ..Entries::default() };
    store.scan_rows(JOURNAL, key(start.index + 1), &mut |last, row| {
        let Ok(EntriesRow { checks, notes }) = EntriesRow::decode(row) else { return false };
        let needed = (last.main - entries.last_index()) as usize;
        let Some(released) = checks.len().checked_sub(needed) else { return false };
        entries.checks.extend(&checks[released..]);
        let notes = notes.into_iter().filter(|_| !planted(Bug::JournalForgetsNotes));
        notes.filter(|note| note.index > start.index).for_each(|note| entries.push(note));
        true
    })?;
    (shared.timeline, shared.lost_since) = (state.timeline.clone(), state.lost_since);
    shared.location = state.location;
    if entries.last_index() != state.end.index {
        return Ok(Saved(None));
    }
    (shared.entries, shared.written) = (entries, state.written);
    Ok(Saved(Some(state)))
}

/// Brings the rows up to date. The journal must never prevent a checkpoint, so entries for which
/// the disk has no space are left out, and a restart then discards the journal.
pub(super) fn save(store: &mut Store, journal: &Journal, saved: &mut Saved) -> Result<(), Fatal> {
    let shared = journal.0.lock();
    let Shared { ref entries, end, written, lost_since, location, .. } = *shared;
    let (start, start_time, timeline) =
        (entries.start, entries.start_time, shared.timeline.clone());
    let state = StateRow { start, end, start_time, written, timeline, lost_since, location };
    if saved.0.as_ref() == Some(&state) {
        return Ok(());
    }
    let previous = saved.0.take();
    let after = previous.as_ref().map_or(0, |saved| saved.end.index).max(start.index);
    let first_note = entries.notes.partition_point(|note| note.index <= after);
    let row = EntriesRow {
        checks: entries.checks.range((after - start.index) as usize..).copied().collect(),
        notes: entries.notes.range(first_note..).cloned().collect(),
    };
    drop(shared);
    remove(store, 1..=if previous.is_some() { start.index } else { u64::MAX })?;
    if after < end.index {
        put(store, end.index, &row.encode_to_vec())?;
    }
    if !put(store, 0, &state.encode_to_vec())? {
        remove(store, 0..=0)?;
    }
    saved.0 = Some(state);
    Ok(())
}

/// Returns false if the row does not fit.
fn put(store: &mut Store, main: u64, row: &[u8]) -> Result<bool, Fatal> {
    let growth = row_space(row.len());
    match store.admit_rows(growth).and_then(|()| store.put_row(JOURNAL, key(main), row)) {
        Err(fatal) if fatal.is_recoverable() => Ok(false),
        done => done.map(|()| true),
    }
}

pub(super) fn remove(store: &mut Store, rows: RangeInclusive<u64>) -> Result<(), Fatal> {
    let mut keys = Vec::new();
    store.scan_rows(JOURNAL, key(*rows.start()), &mut |key, _| {
        keys.extend(rows.contains(&key.main).then_some(key));
        key.main < *rows.end()
    })?;
    keys.into_iter().try_for_each(|key| store.delete_row(JOURNAL, key).map(drop))
}
