//! Reads past changes from the store as watch events, for watchers that have to catch up (etcd's
//! unsynced watchers).

use std::sync::Arc;

use revd_btree::{Key, Record};

use super::{Snapshot, View};
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::RecordPos;
use crate::key_value::{KeyValue, KeyValueRef};
use crate::record::{self, Records, tree_key};
use crate::watch::{History, PastEvent, Positions, RecordSink, Selection};
use crate::work;

/// How many listed records are loaded together after a page cache miss.
const PREFETCH_RECORDS_MAX: usize = 256;

/// A historical event, read from one pinned state.
struct StoredEvent<'p> {
    pos: RecordPos,
    kv: KeyValueRef<'p>,
    snapshot: &'p Snapshot,
    records: &'p Records<'p>,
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
        visible(self.snapshot, self.records, self.kv.key, self.kv.mod_revision - 1)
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

impl<K> Snapshot<K> {
    fn first_start(&self, from: i64) -> i64 {
        self.gaps.first_start(from.max(self.compacted))
    }
}

impl View {
    /// The published state, if it has the history from revision `from` on.
    fn history_from(&self, from: i64) -> Result<(Arc<Snapshot>, Records<'static>), Rejected> {
        let (snapshot, pin) = self.pinned();
        if snapshot.first_start(from) != from {
            return Err(Rejected::Compacted);
        }
        Ok((snapshot, Records::new(pin, &[])))
    }
}

impl History for View {
    fn cached_only(self: Arc<Self>) -> Arc<dyn History> {
        Arc::new(View::cached_only(&self))
    }

    fn revision(&self) -> i64 {
        View::revision(self).0
    }

    fn first_start(&self, from: i64) -> i64 {
        self.shared.read(|state| state.latest.first_start(from))
    }

    fn scan(&self, from: i64, sink: &mut dyn RecordSink) -> Result<i64, ReadError> {
        let (snapshot, records) = self.history_from(from)?;
        for stored in records.pin().history(Key { main: from.max(1) as u64, sub: 0, kind: 0 }) {
            let stored = stored?;
            if stored.key.main as i64 > snapshot.revision
                || !offer(&snapshot, &records, &stored, sink)?
            {
                break;
            }
        }
        Ok(snapshot.revision)
    }

    fn load(
        &self,
        from: i64,
        positions: &[RecordPos],
        sink: &mut dyn RecordSink,
    ) -> Result<(), ReadError> {
        let (snapshot, records) = self.history_from(from)?;
        let pin = records.pin();
        for (at, pos) in positions.iter().enumerate() {
            let stored = match pin.cached_record(tree_key(*pos)) {
                Some(stored) => Some(stored),
                None => {
                    let next = positions[at..].iter().take(PREFETCH_RECORDS_MAX);
                    pin.prefetch(next.copied().map(tree_key));
                    pin.record(tree_key(*pos))?
                }
            };
            match stored {
                Some(stored) if !offer(&snapshot, &records, &stored, sink)? => break,
                Some(_) => {}
                // A sweep removes the records of the floor revision that it has overwritten itself.
                None if pos.main as i64 == snapshot.compacted => {}
                None => return Err(record::missing(b"", *pos).into()),
            }
        }
        Ok(())
    }

    fn changed_keys(
        &self,
        bounds: (&[u8], Option<&[u8]>),
        from: i64,
        each: &mut dyn FnMut(&[u8], Positions<'_>) -> bool,
    ) {
        self.snapshot().keys.visit_changed(bounds, from.max(1) as u64, &mut |key, entry| {
            each(key, &|from, each| _ = entry.since(from).all(each))
        });
    }

    fn record_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fatal> {
        let (snapshot, pin) = self.pinned();
        let records = Records::new(pin, &[]);
        Ok(visible(&snapshot, &records, key, revision)?.map(|kv| kv.to_owned()))
    }
}

/// Offers a record to `sink`, and returns whether that wants later ones.
fn offer(
    snapshot: &Snapshot,
    records: &Records<'_>,
    stored: &Record<'_>,
    sink: &mut dyn RecordSink,
) -> Result<bool, Fatal> {
    work::add(1);
    let (pos, key) = (record::pos(stored.key)?, record::user_key(stored)?);
    let selection = sink.select(key, pos);
    if selection == Selection::Take && survives(snapshot, key, pos) {
        sink.take(&StoredEvent { pos, kv: record::key_value(stored)?, snapshot, records })?;
    }
    Ok(selection != Selection::Stop)
}

/// Whether a record is part of the history. At the floor revision itself, only the records that
/// compaction keeps are, whether or not a sweep has removed the others.
fn survives(snapshot: &Snapshot, key: &[u8], pos: RecordPos) -> bool {
    if snapshot.gaps.is_marker(pos.main as i64) {
        return false;
    }
    if pos.main as i64 != snapshot.compacted {
        return true;
    }
    let entry = snapshot.keys.get(key);
    entry.and_then(|entry| entry.survivor(pos.main)) == Some(pos)
}
