//! Reads past changes from the store as watch events, for watchers that have to catch up (etcd's
//! unsynced watchers).

use std::cell::Cell;
use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::{Snapshot, View};
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::RecordPos;
use crate::key_value::{KeyValue, KeyValueRef};
use crate::record::{self, Records};
use crate::watch::{History, HistoryProgress, PastEvent, ReadLimits};

/// A historical event, read from one pinned state.
struct StoredEvent<'p> {
    pos: RecordPos,
    kv: KeyValueRef<'p>,
    snapshot: &'p Snapshot,
    records: &'p Records<'p>,
    /// The bytes of the previous version, if it was read.
    previous_bytes: Cell<usize>,
}

impl PastEvent for StoredEvent<'_> {
    fn is_put(&self) -> bool {
        !self.pos.is_tombstone()
    }

    fn kv(&self) -> KeyValueRef<'_> {
        self.kv
    }

    fn previous(&self) -> Result<Option<KeyValueRef<'_>>, Fatal> {
        if self.kv.create_revision == self.kv.mod_revision {
            return Ok(None);
        }
        let previous = visible(self.snapshot, self.records, self.kv.key, self.kv.mod_revision - 1)?;
        self.previous_bytes.set(previous.map_or(0, |kv| kv.key.len() + kv.value.len()));
        Ok(previous)
    }
}

/// The record of `key` that is visible at `revision`; none if that revision is compacted.
fn visible<'r>(
    snapshot: &Snapshot,
    records: &'r Records<'_>,
    key: &[u8],
    revision: i64,
) -> Result<Option<KeyValueRef<'r>>, Fatal> {
    if revision < 1 || revision < snapshot.compacted {
        return Ok(None);
    }
    let version = snapshot.keys.get(key).and_then(|entry| entry.visible_at(revision as u64));
    version.map(|version| records.load(key, version.pos)).transpose()
}

/// What a scan has found so far, to be compared with its limits.
#[derive(Default)]
struct Progress {
    revisions: usize,
    bytes: usize,
    records: usize,
    last_found: u64,
}

impl Progress {
    fn is_at(&self, bound: &ReadLimits) -> bool {
        self.revisions >= bound.revisions
            || self.bytes >= bound.bytes
            || self.records >= bound.records
    }

    fn found(&mut self, kv: KeyValueRef<'_>) {
        self.bytes += kv.key.len() + kv.value.len();
        self.revisions += usize::from(kv.mod_revision as u64 != self.last_found);
        self.last_found = kv.mod_revision as u64;
    }
}

impl History for View {
    fn cached_only(self: Arc<Self>) -> Arc<dyn History> {
        Arc::new(View::cached_only(&self))
    }

    fn revision(&self) -> i64 {
        View::revision(self).0
    }

    fn compacted(&self) -> i64 {
        View::compacted(self)
    }

    fn events(
        &self,
        from: i64,
        bound: ReadLimits,
        wanted: &mut dyn FnMut(&[u8], i64) -> bool,
        each: &mut dyn FnMut(&dyn PastEvent) -> Result<(), ReadError>,
    ) -> Result<HistoryProgress, ReadError> {
        let (snapshot, pin) = self.pinned();
        if from < snapshot.compacted {
            return Err(Rejected::Compacted.into());
        }
        let records = Records::new(pin, &[]);
        scan(&snapshot, &records, from, bound, wanted, each)
    }

    fn record_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fatal> {
        let (snapshot, pin) = self.pinned();
        let records = Records::new(pin, &[]);
        Ok(visible(&snapshot, &records, key, revision)?.map(|kv| kv.to_owned()))
    }
}

fn scan(
    snapshot: &Snapshot,
    records: &Records<'_>,
    from: i64,
    bound: ReadLimits,
    wanted: &mut dyn FnMut(&[u8], i64) -> bool,
    each: &mut dyn FnMut(&dyn PastEvent) -> Result<(), ReadError>,
) -> Result<HistoryProgress, ReadError> {
    let newest = snapshot.revision;
    let from = from.max(1);
    let done = HistoryProgress { next: from.max(newest.saturating_add(1)), revision: newest };
    let pin: &Pin<'_> = records.pin();
    let mut progress = Progress::default();
    let mut last_main = 0;
    for stored in pin.history(Key { main: from as u64, sub: 0, kind: 0 }) {
        let stored = stored?;
        let main = stored.key.main;
        if main as i64 > newest {
            break;
        }
        if main != last_main && progress.is_at(&bound) {
            return Ok(HistoryProgress { next: main as i64, revision: newest });
        }
        last_main = main;
        progress.records += 1;
        crate::work::add(1);
        let pos = record::pos(stored.key)?;
        let key = record::user_key(&stored)?;
        if wanted(key, main as i64) && survives(snapshot, key, pos) {
            let kv = record::key_value(&stored)?;
            progress.found(kv);
            let past = StoredEvent { pos, kv, snapshot, records, previous_bytes: Cell::new(0) };
            each(&past)?;
            progress.bytes += past.previous_bytes.get();
        }
    }
    Ok(done)
}

/// Whether a record is part of the history. At the floor revision itself, only the records that
/// compaction keeps are, whether or not a sweep has removed the others.
fn survives(snapshot: &Snapshot, key: &[u8], pos: RecordPos) -> bool {
    if pos.main as i64 != snapshot.compacted {
        return true;
    }
    let entry = snapshot.keys.get(key);
    entry.and_then(|entry| entry.survivor(pos.main)) == Some(pos)
}
