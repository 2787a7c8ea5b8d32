//! The *journal*: what a member has applied and the archive does not have yet.
//!
//! Changes to keys are already in the tree's history, so the journal only retains them there. It
//! adds what the history lacks: grants and revocations of leases, changes to users and limits,
//! times, and a short hash of the state after each entry. That hash tells whether an archive
//! continues this member's history or another cluster's.
//!
//! The journal is local: it affects no result of an entry, and is in no snapshot. Each checkpoint
//! stores it, and replaying the WAL recreates the rest. A journal that exceeds its limits is
//! discarded, so that it never delays the cluster.
//!
//! The state machine writes through a `Recorder`, and an archiver reads through a [`Journal`].

mod cut;
mod record;
mod recorder;
mod rows;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use revd_mvcc::store::RetainedHistory;

use crate::auth::Auth;
use crate::tenancy::Current;
pub use cut::{Base, Cut};
pub use record::{AuthState, Grant, KeyChange, Record, Tables};
pub(crate) use recorder::{Recorder, replicated_row};
pub(crate) use rows::JOURNAL;

/// The resolution of time marks.
pub const MARK_INTERVAL_MS: u64 = 100;

/// The state after one entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Point {
    /// The index of the entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The revision.
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// A hash of the history up to here, which is equal on all members.
    #[prost(fixed32, tag = "3")]
    pub check: u32,
}

impl Point {
    /// Creates a point.
    pub const fn new(index: u64, revision: i64, check: u32) -> Self {
        Self { index, revision, check }
    }
}

/// How a point relates to a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The journal has everything after the point.
    Within,
    /// The journal starts after the point.
    Before,
    /// The member has not applied that index.
    Ahead,
    /// The member had another state at that index.
    Diverged,
}

/// The extent of a journal.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The journal has everything after this point.
    pub start: Point,
    /// The published state.
    pub end: Point,
    /// When the oldest change that is not known to be archived was applied, in Unix milliseconds.
    pub pending_since: Option<u64>,
    /// The approximate size of the changes in the journal.
    pub bytes: u64,
    /// Whether the journal has reached a quarter of a limit, or keeps history that a
    /// defragmentation could erase.
    pub is_urgent: bool,
    /// Nothing is recorded while a live migration runs.
    pub is_suspended: bool,
}

/// A record that is not in the key history, and its place in that history.
#[derive(Clone, PartialEq, prost::Message)]
struct Note {
    #[prost(uint64, tag = "10")]
    index: u64,
    /// The record comes after the changes of this revision.
    #[prost(int64, tag = "11")]
    revision: i64,
    /// The total size of the key changes before the entry.
    #[prost(uint64, tag = "12")]
    written: u64,
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    record: Option<Record>,
}

impl Note {
    fn time(&self) -> Option<u64> {
        let Some(Record::Time(time)) = self.record else { return None };
        Some(time)
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.record.as_ref().map_or(0, Record::encoded_len)
    }
}

/// The recorded entries.
#[derive(Debug, Default)]
struct Entries {
    start: Point,
    /// The last time mark before `start`.
    start_time: u64,
    /// [`Point::check`] for each entry after `start`.
    checks: VecDeque<u32>,
    notes: VecDeque<Note>,
    note_bytes: usize,
}

impl Entries {
    fn last_index(&self) -> u64 {
        self.start.index + self.checks.len() as u64
    }

    fn check(&self, index: u64) -> Option<u32> {
        match index.checked_sub(self.start.index)? {
            0 => Some(self.start.check),
            offset => self.checks.get(offset as usize - 1).copied(),
        }
    }

    fn push(&mut self, note: Note) {
        self.note_bytes += note.memory();
        self.notes.push_back(note);
    }

    fn memory(&self) -> usize {
        self.note_bytes + self.checks.len() * size_of::<u32>()
    }

    fn release(&mut self, point: Point) {
        self.checks.drain(..(point.index - self.start.index) as usize);
        self.start = point;
        while let Some(note) = self.notes.pop_front_if(|note| note.index <= point.index) {
            self.note_bytes -= note.memory();
            self.start_time = note.time().unwrap_or(self.start_time);
        }
    }
}

#[derive(Debug)]
struct Shared {
    entries: Entries,
    /// The published state.
    end: Point,
    store: RetainedHistory,
    auth: Arc<Auth>,
    limits: Option<Arc<Current>>,
    /// The total size of the key changes up to `end`, and how much of it may be retained.
    written: u64,
    bytes_max: u64,
    /// See [`Journal::hasten`].
    purged: i64,
    memory_max: usize,
    /// The name of the timeline that has this member's history; empty if unknown.
    timeline: String,
    location: Option<u64>,
    /// The time of the oldest discarded change, until the archive continues.
    lost_since: Option<u64>,
    is_suspended: bool,
}

impl Shared {
    fn bytes(&self) -> u64 {
        self.entries.notes.front().map_or(0, |first| self.written.saturating_sub(first.written))
    }

    /// The time of the journal's first change.
    fn first_time(&self) -> Option<u64> {
        let Entries { start, start_time, notes, .. } = &self.entries;
        let is_empty = notes.is_empty() && start.revision == self.end.revision;
        let leading = notes.front().filter(|note| note.revision == start.revision);
        (!is_empty).then(|| leading.and_then(Note::time).unwrap_or(*start_time))
    }
}

/// A handle for reading a member's journal from any thread.
#[derive(Clone, Debug)]
pub struct Journal(Arc<Mutex<Shared>>);

impl Journal {
    /// Returns the journal's extent.
    pub fn progress(&self) -> Progress {
        let shared = self.0.lock();
        let bytes = shared.bytes();
        Progress {
            start: shared.entries.start,
            end: shared.end,
            pending_since: shared.lost_since.or(shared.first_time()),
            bytes,
            is_urgent: bytes > shared.bytes_max / 4
                || shared.purged > shared.entries.start.revision
                || shared.entries.memory() > shared.memory_max / 4,
            is_suspended: shared.is_suspended,
        }
    }

    /// Makes the changes up to `revision` urgent.
    pub(crate) fn hasten(&self, revision: i64) {
        self.0.lock().purged = revision;
    }

    /// The timeline of the last successful [`Journal::release`]. It survives restarts.
    pub fn timeline(&self) -> Option<String> {
        Some(self.0.lock().timeline.clone()).filter(|name| !name.is_empty())
    }

    /// The argument of the last [`Journal::set_location`]. It survives restarts.
    pub fn location(&self) -> Option<u64> {
        self.0.lock().location
    }

    /// Stores a hash that identifies the location of the archive.
    pub fn set_location(&self, hash: u64) {
        self.0.lock().location = Some(hash);
    }

    /// Forgets the timeline, because it has another history than this member.
    pub fn leave_timeline(&self) {
        self.0.lock().timeline.clear();
    }

    /// Reports that `timeline` ends at `point`. If the result is [`Relation::Within`], the journal
    /// has dropped everything up to there.
    pub fn release(&self, timeline: &str, point: Point) -> Relation {
        let mut shared = self.0.lock();
        match shared.entries.check(point.index) {
            None if point.index < shared.entries.start.index => return Relation::Before,
            None => return Relation::Ahead,
            Some(check) if check != point.check => return Relation::Diverged,
            Some(_) => {}
        }
        if !(shared.entries.start.revision..=shared.end.revision).contains(&point.revision) {
            return Relation::Diverged;
        }
        shared.entries.release(point);
        shared.lost_since = None;
        timeline.clone_into(&mut shared.timeline);
        Relation::Within
    }
}
