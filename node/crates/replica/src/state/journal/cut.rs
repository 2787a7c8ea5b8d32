//! Reads the journal's oldest changes, or the member's whole state, as records.

use std::sync::Arc;

use revd_mvcc::store::{ExportError, Fatal, RetainedHistory};

use super::{Grant, Journal, MARK_INTERVAL_MS, Note, Point, Record};
use crate::auth::Auth;
use crate::planted::{Bug, planted};
use crate::tenancy::Current;

/// Limits the time for which a cut holds the journal's lock.
const NOTES_PER_CUT: usize = 50_000;

/// The changes between two points.
#[derive(Debug)]
pub struct Cut {
    /// The state before the changes.
    pub start: Point,
    /// The state after them.
    pub end: Point,
    /// The time of the next change, if the journal has more.
    pub next_time: Option<u64>,
    /// The state at `end`, if it was requested and the journal has no more changes.
    pub base: Option<Base>,
    first_time: Option<u64>,
    notes: Vec<Note>,
    store: RetainedHistory,
}

/// The keys, leases and users at one point. The member retains them while this value exists, unless
/// it runs out of space.
#[derive(Debug)]
pub struct Base {
    store: RetainedHistory,
    auth: Arc<Auth>,
    limits: Option<Arc<Current>>,
}

impl Journal {
    /// Returns the oldest changes, up to the first time mark after `bytes`. They stay in the
    /// journal until they are released.
    pub fn cut(&self, bytes: u64, with_base: bool) -> Cut {
        self.cut_at(Some(bytes), with_base)
    }

    /// Returns an empty cut at the published state.
    pub fn cut_at_end(&self, with_base: bool) -> Cut {
        self.cut_at(None, with_base)
    }

    fn cut_at(&self, bytes: Option<u64>, with_base: bool) -> Cut {
        let shared = self.0.lock();
        let (start, end, store) = (shared.end, shared.end, shared.store.clone());
        let (next_time, first_time, notes) = (None, None, Vec::new());
        let mut cut = Cut { start, end, next_time, base: None, first_time, notes, store };
        if let Some(bytes) = bytes {
            (cut.start, cut.first_time) = (shared.entries.start, shared.first_time());
            for note in &shared.entries.notes {
                let size = cut.notes.first().map_or(0, |first| note.written - first.written);
                if note.time().is_some() && (size > bytes || cut.notes.len() > NOTES_PER_CUT) {
                    let index = note.index - 1;
                    let check = shared.entries.check(index).expect("each entry has a check");
                    cut.end = Point { index, revision: note.revision, check };
                    cut.next_time = note.time();
                    return cut;
                }
                cut.notes.push(note.clone());
            }
        }
        if with_base {
            // No sweep has passed this state, because the writer would first need the lock.
            let store = if planted(Bug::JournalSweepsBase) {
                cut.store.clone()
            } else {
                cut.store.pinned()
            };
            cut.base =
                Some(Base { store, auth: Arc::clone(&shared.auth), limits: shared.limits.clone() });
        }
        cut
    }
}

impl Cut {
    /// The time by which the last change had been applied, in Unix milliseconds.
    pub fn end_time(&self) -> Option<u64> {
        let mark = self.notes.iter().rev().find_map(Note::time).or(self.first_time)?;
        Some(mark.saturating_add(MARK_INTERVAL_MS))
    }

    /// Passes the records to `visit` in the order in which they were applied.
    ///
    /// # Errors
    /// That of `visit`, or [`ExportError`] if the journal was discarded or storage fails.
    pub fn read<E: From<ExportError>>(
        &self,
        mut visit: impl FnMut(&Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut notes = self.notes.iter().peekable();
        if let Some(time) = self.first_time {
            notes.next_if(|note| note.time() == Some(time));
            visit(&Record::Time(time))?;
        }
        let mut last = (self.start.revision, 0);
        for change in self.store.changes(self.start.revision) {
            let change = change?;
            let at = (change.kv.mod_revision, change.sub);
            if at.0 > self.end.revision {
                break;
            }
            if at != (last.0, last.1 + 1) && at != (last.0 + 1, 0) {
                return Err(missing_after(last.0).into());
            }
            last = at;
            while let Some(note) = notes.next_if(|note| note.revision < at.0) {
                note.record.iter().try_for_each(&mut visit)?;
            }
            visit(&change.into())?;
        }
        if last.0 != self.end.revision {
            return Err(missing_after(last.0).into());
        }
        notes.flat_map(|note| &note.record).try_for_each(visit)
    }
}

fn missing_after(revision: i64) -> ExportError {
    Fatal::corrupt_row(format!("the retained history lacks a change after revision {revision}"))
        .into()
}

impl Base {
    /// Passes the leases, the users and roles, the limits, and then the keys to `visit`.
    ///
    /// # Errors
    /// As [`Cut::read`].
    pub fn read<E: From<ExportError>>(
        &self,
        mut visit: impl FnMut(&Record) -> Result<(), E>,
    ) -> Result<(), E> {
        for (id, lease) in self.store.leases() {
            visit(&Record::Grant(Grant { id: id.0, ttl: lease.ttl }))?;
        }
        Record::auth_state(&self.auth).try_for_each(|record| visit(&record))?;
        self.limits
            .iter()
            .filter_map(|it| Record::limits(&it.limits))
            .try_for_each(|it| visit(&it))?;
        self.store.keys().try_for_each(|change| visit(&change?.into()))
    }
}
