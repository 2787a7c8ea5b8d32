//! The state machine's side of the journal: recording entries, and enforcing the limits.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use revd_mvcc::store::{Fatal, Key, Table};
use revd_raft::Position;
use xxhash_rust::xxh3::xxh3_64;

use super::rows::{self, JOURNAL, Saved};
use super::{Entries, Grant, Journal, MARK_INTERVAL_MS, Note, Point, Record, Shared};
use crate::auth;
use crate::planted::{Bug, planted};
use crate::state::machine::{LeaseChange, Machine};
use crate::tenancy::Limits;

/// The limit for the journal's memory. Its rows count against the quota, so it is also limited to a
/// sixteenth of that.
const MEMORY_BYTES_MAX: usize = 32 << 20;

/// How much compacted history may be retained without a quota, and on a full disk.
const UNLIMITED_QUOTA_BYTES_MAX: u64 = 512 << 20;
const FULL_DISK_BYTES_MAX: u64 = 1 << 20;

/// What the tree stores for a change besides its key and value, roughly.
const CHANGE_OVERHEAD_BYTES: usize = 24;

/// Collects the entries of a batch until they are published.
#[derive(Debug)]
pub(crate) struct Recorder {
    journal: Journal,
    checks: Vec<u32>,
    notes: Vec<Note>,
    /// What the entry that is being applied has done to users, roles or limits.
    change: Option<Record>,
    end: Point,
    written: u64,
    /// The current time, and that of the last mark.
    time: u64,
    marked: Option<u64>,
    /// Whether an entry of the batch cannot be expressed as records.
    is_interrupted: bool,
    saved: Saved,
}

/// Leaves the journal's rows out of a snapshot.
pub(crate) fn replicated_row(table: Table, _: Key, value: &[u8]) -> Option<Vec<u8>> {
    (table != JOURNAL).then(|| value.to_vec())
}

impl Recorder {
    pub(crate) fn auth_changed(&mut self, change: &auth::Change) {
        self.change = Some(Record::auth_change(change));
    }

    pub(crate) fn limits_changed(&mut self, limits: &Limits) {
        self.change = Some(Record::Limits(limits.encode_to_vec().into()));
    }

    pub(crate) fn interrupt(&mut self) {
        self.is_interrupted = true;
    }
}

impl Machine {
    /// Whether the last checkpoint has a journal.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub fn has_stored_journal(&self) -> Result<bool, Fatal> {
        rows::exist(&self.store)
    }

    /// Starts recording the journal, and resumes the one in the last checkpoint. Call it before
    /// anything is applied or swept. Without this call, the next checkpoint removes that journal.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub(crate) fn enable_journal(&mut self) -> Result<Journal, Fatal> {
        let end = self.point(self.applied());
        let mut shared = Shared {
            entries: Entries { start: end, ..Entries::default() },
            end,
            store: self.store.retained(),
            auth: Arc::clone(&self.auth),
            limits: self.tenancy.current(),
            written: 0,
            bytes_max: UNLIMITED_QUOTA_BYTES_MAX,
            purged: 0,
            memory_max: MEMORY_BYTES_MAX,
            timeline: String::new(),
            location: None,
            lost_since: None,
            is_suspended: self.members.source().is_some(),
        };
        let saved = rows::load(&self.store, &mut shared)?;
        let (written, journal) = (shared.written, Journal(Arc::new(Mutex::new(shared))));
        self.recorder = Some(Box::new(Recorder {
            journal: journal.clone(),
            checks: Vec::new(),
            notes: Vec::new(),
            change: None,
            end,
            written,
            time: 0,
            marked: None,
            is_interrupted: false,
            saved,
        }));
        self.retain_journal();
        Ok(journal)
    }

    /// Sets the time for the marks of the next entries. `unix_ms` is called only with a journal.
    pub(crate) fn set_journal_time(&mut self, unix_ms: impl FnOnce() -> u64) {
        if let Some(recorder) = &mut self.recorder {
            recorder.time = unix_ms() / MARK_INTERVAL_MS * MARK_INTERVAL_MS;
        }
    }

    /// Discards the journal if it exceeds a limit, and then returns which one. Call it after
    /// applying, and regularly while idle, so that released history is swept.
    pub fn limit_journal(
        &mut self,
        quota: Option<u64>,
        is_disk_full: bool,
    ) -> Option<&'static str> {
        let mut shared = self.recorder.as_ref()?.journal.0.lock();
        let free = quota.map(|quota| (quota, quota.saturating_sub(self.store.quota_bytes())));
        shared.bytes_max = match free {
            _ if is_disk_full => FULL_DISK_BYTES_MAX,
            Some((quota, free)) => free.clamp(quota / 100, quota / 4),
            None => UNLIMITED_QUOTA_BYTES_MAX,
        };
        shared.memory_max = MEMORY_BYTES_MAX.min(quota.unwrap_or(u64::MAX) as usize / 16);
        let compacted = self.store.compacted();
        let exceeded = if shared.entries.memory() > shared.memory_max {
            Some("memory for changes that are not archived")
        } else if compacted > shared.entries.start.revision && shared.bytes() > shared.bytes_max {
            Some("space for compacted history that is not archived")
        } else {
            None
        };
        drop(shared);
        if exceeded.is_some() {
            self.restart_journal();
        }
        self.retain_journal();
        exceeded
    }

    fn point(&self, at: Position) -> Point {
        let revision = self.store.revision().0;
        let state = [self.state_hash().unwrap_or(0), at.term.0, revision as u64];
        let check = xxh3_64(state.map(u64::to_le_bytes).as_flattened()) as u32;
        Point { index: at.index.0, revision, check }
    }

    /// Records an applied entry, whose key changes start at the unpublished change `first`.
    pub(crate) fn record_entry(&mut self, at: Position, first: usize, leases: &[LeaseChange]) {
        let end = self.recorder.as_ref().map(|_| self.point(at));
        let (Some(recorder), Some(end)) = (&mut self.recorder, end) else { return };
        let leases = leases.iter().filter_map(|change| match *change {
            LeaseChange::Granted { id, ttl } => Some(Record::Grant(Grant { id, ttl })),
            LeaseChange::Revoked { id } => Some(Record::Revoke(id)),
            _ => None,
        });
        let mut records = leases.chain(recorder.change.take()).peekable();
        let (changes, written) = (&self.store.unpublished()[first..], recorder.written);
        let note = |revision, it| Note { index: end.index, revision, written, record: Some(it) };
        let has_effect = !changes.is_empty() || records.peek().is_some();
        if has_effect && recorder.marked.replace(recorder.time) != Some(recorder.time) {
            recorder.notes.push(note(recorder.end.revision, Record::Time(recorder.time)));
        }
        let is_early = planted(Bug::JournalRevokeBeforeKeys);
        let revision = if is_early { recorder.end.revision } else { end.revision };
        recorder.notes.extend(records.map(|record| note(revision, record)));
        let sizes =
            changes.iter().map(|c| CHANGE_OVERHEAD_BYTES + c.kv.key.len() + c.kv.value.len());
        recorder.written += sizes.sum::<usize>() as u64;
        recorder.checks.push(end.check);
        recorder.end = end;
    }

    /// Passes the recorded entries to the journal's reader. The store must be published.
    pub(crate) fn publish_journal(&mut self) {
        let Some(recorder) = &mut self.recorder else { return };
        if recorder.is_interrupted {
            return self.restart_journal();
        }
        let mut shared = recorder.journal.0.lock();
        shared.entries.checks.extend(recorder.checks.drain(..));
        recorder.notes.drain(..).for_each(|note| shared.entries.push(note));
        (shared.end, shared.written) = (recorder.end, recorder.written);
        (shared.store, shared.auth) = (self.store.retained(), Arc::clone(&self.auth));
        shared.limits = self.tenancy.current();
        assert_eq!(shared.entries.last_index(), shared.end.index, "each entry is recorded once");
    }

    /// Discards the journal, and continues from the published state.
    pub(crate) fn restart_journal(&mut self) {
        let end = self.point(self.applied());
        let Some(recorder) = &mut self.recorder else { return };
        recorder.checks.clear();
        recorder.notes.clear();
        (recorder.end, recorder.marked, recorder.is_interrupted) = (end, None, false);
        recorder.saved = Saved::default();
        self.store.cancel_retained();
        let mut shared = recorder.journal.0.lock();
        shared.lost_since = shared.lost_since.or(shared.first_time());
        shared.entries = Entries { start: end, ..Entries::default() };
        (shared.end, shared.written) = (end, recorder.written);
        (shared.store, shared.auth) = (self.store.retained(), Arc::clone(&self.auth));
        shared.limits = self.tenancy.current();
        shared.is_suspended = self.members.source().is_some();
    }

    /// Tells the store which history the journal needs. Must precede each sweep.
    pub(crate) fn retain_journal(&mut self) {
        let Some(recorder) = &self.recorder else { return };
        let start = recorder.journal.0.lock().entries.start;
        self.store.retain_after(start.revision + i64::from(planted(Bug::JournalSweepsChange)));
    }

    /// Writes the journal to the tree. Must precede each checkpoint.
    pub(crate) fn save_journal(&mut self) -> Result<(), Fatal> {
        match self.recorder.as_deref_mut() {
            Some(Recorder { journal, saved, .. }) => rows::save(&mut self.store, journal, saved),
            None => rows::remove(&mut self.store, 0..=u64::MAX),
        }
    }
}
