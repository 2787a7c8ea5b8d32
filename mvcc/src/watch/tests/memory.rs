//! An in-memory list of all versions ever written, which replaces the store in watch tests.
//! Watchers read past events from it, and the tests derive the expected events from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{WatchOptions, WatchStream};
use crate::encode::take_varint;
use crate::error::{Fatal, ReadError, Rejected};
use crate::events::{Batch, Change};
use crate::index::RecordPos;
use crate::key_value::{KeyValue, KeyValueRef};
use crate::watch::Hub;
use crate::watch::history::{History, PastEvent, Positions, RecordSink, Selection};
use crate::work;

/// A writer, its history and the hub.
#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) past: Arc<Memory>,
    pub(super) hub: Hub,
}

/// A change to make.
#[derive(Debug, Clone, Copy)]
pub(super) enum Op<'a> {
    Put(&'a str, &'a str),
    Delete(&'a str),
}

impl World {
    pub(super) fn new() -> World {
        let past = Arc::new(Memory::default());
        past.state.lock().revision = 1;
        past.state.lock().compacted = -1;
        World { hub: Hub::with_history(past.clone()), past }
    }

    pub(super) fn stream(&self) -> WatchStream {
        self.hub.stream(WatchOptions::default())
    }

    pub(super) fn put(&self, key: &str, value: &str) -> i64 {
        self.batch(&[&[Op::Put(key, value)]])
    }

    pub(super) fn delete(&self, key: &str) -> i64 {
        self.batch(&[&[Op::Delete(key)]])
    }

    /// Makes all changes in one revision.
    pub(super) fn txn(&self, ops: &[Op<'_>]) -> i64 {
        self.batch(&[ops])
    }

    /// Publishes several revisions at once, and returns the last.
    pub(super) fn batch(&self, revisions: &[&[Op<'_>]]) -> i64 {
        let batch = self.past.write(revisions);
        self.hub.publish(&batch);
        batch.revision
    }

    pub(super) fn compact(&self, revision: i64) {
        self.past.state.lock().compact(revision);
    }
}

#[derive(Debug, Default)]
pub(super) struct Memory {
    pub(super) state: Mutex<Versions>,
}

#[derive(Debug, Default)]
pub(super) struct Versions {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// All changes that are not compacted, in ascending order of (main, sub).
    changes: Arc<Vec<Change>>,
    /// All changes, also compacted ones.
    pub(super) all: Vec<Change>,
    live: BTreeMap<Bytes, KeyValue>,
    /// The number of reads of the history.
    pub(super) reads: usize,
    /// The number of reads of single records.
    pub(super) lookups: usize,
    pub(super) is_broken: bool,
}

impl Memory {
    /// Writes, but does not publish to the hub.
    pub(super) fn write(&self, revisions: &[&[Op<'_>]]) -> Batch {
        let mut state = self.state.lock();
        let before = state.all.len();
        for ops in revisions {
            state.revision += 1;
            for (sub, op) in ops.iter().enumerate() {
                let change = state.change(sub as u64, *op);
                Arc::make_mut(&mut state.changes).push(change.clone());
                state.all.push(change);
            }
        }
        Batch { changes: state.all[before..].to_vec(), revision: state.revision }
    }

    pub(super) fn is_live(&self, key: &str) -> bool {
        self.state.lock().live.contains_key(key.as_bytes())
    }
}

impl Versions {
    fn change(&mut self, sub: u64, op: Op<'_>) -> Change {
        let main = self.revision;
        match op {
            Op::Put(key, value) => {
                let key = Bytes::copy_from_slice(key.as_bytes());
                let before = self.live.get(&key);
                let kv = KeyValue {
                    create_revision: before.map_or(main, |before| before.create_revision),
                    mod_revision: main,
                    version: before.map_or(1, |before| before.version + 1),
                    value: Bytes::copy_from_slice(value.as_bytes()),
                    lease: 0,
                    key: key.clone(),
                };
                self.live.insert(key, kv.clone());
                Change { is_put: true, sub, kv }
            }
            Op::Delete(key) => {
                let key = Bytes::copy_from_slice(key.as_bytes());
                self.live.remove(&key).expect("a deleted key was there");
                let kv = KeyValue { key, mod_revision: main, ..KeyValue::default() };
                Change { is_put: false, sub, kv }
            }
        }
    }

    /// Removes the changes that a compaction at `revision` does not keep.
    pub(super) fn compact(&mut self, revision: i64) {
        self.compacted = revision;
        let mut newest = BTreeMap::new();
        for (slot, change) in self.changes.iter().enumerate() {
            if change.kv.mod_revision <= revision {
                newest.insert(change.kv.key.clone(), slot);
            }
        }
        let mut slot = 0;
        Arc::make_mut(&mut self.changes).retain(|change| {
            let main = change.kv.mod_revision;
            let is_newest = newest.get(&change.kv.key) == Some(&slot);
            slot += 1;
            main > revision || (is_newest && (change.is_put || main == revision))
        });
    }

    pub(super) fn record_at(&self, key: &[u8], revision: i64) -> Option<KeyValue> {
        if revision < self.compacted {
            return None;
        }
        let of_key = |change: &&Change| change.kv.key == key && change.kv.mod_revision <= revision;
        let newest = self.changes.iter().rev().find(of_key)?;
        newest.is_put.then(|| newest.kv.clone())
    }
}

struct StoredEvent<'a> {
    versions: &'a Versions,
    change: &'a Change,
    previous: Option<KeyValue>,
}

impl PastEvent for StoredEvent<'_> {
    fn is_put(&self) -> bool {
        self.change.is_put
    }

    fn kv(&self) -> KeyValueRef<'_> {
        self.change.kv.as_ref()
    }

    fn previous(&self) -> Result<Option<KeyValueRef<'_>>, Fatal> {
        assert!(self.versions.revision >= self.change.kv.mod_revision);
        Ok(self.previous.as_ref().map(KeyValue::as_ref))
    }
}

impl StoredEvent<'_> {
    fn new<'a>(versions: &'a Versions, change: &'a Change) -> StoredEvent<'a> {
        let kv = &change.kv;
        let is_creation = change.is_put && kv.create_revision == kv.mod_revision;
        let previous = versions.record_at(&kv.key, kv.mod_revision - 1);
        StoredEvent { versions, change, previous: previous.filter(|_| !is_creation) }
    }
}

fn position(change: &Change) -> RecordPos {
    RecordPos::new(change.kv.mod_revision as u64, change.sub, !change.is_put)
}

impl Memory {
    /// Offers the changes from revision `from` on that are `listed`, and returns the revision.
    fn read(
        &self,
        from: i64,
        is_listed: impl Fn(RecordPos) -> bool,
        sink: &mut dyn RecordSink,
    ) -> Result<i64, ReadError> {
        let versions = {
            let mut state = self.state.lock();
            state.reads += 1;
            Versions {
                revision: state.revision,
                compacted: state.compacted,
                changes: state.changes.clone(),
                is_broken: state.is_broken,
                ..Versions::default()
            }
        };
        if versions.is_broken {
            return Err(Fatal::Poisoned.into());
        }
        if from < versions.compacted {
            return Err(Rejected::Compacted.into());
        }
        let begin = versions.changes.partition_point(|change| change.kv.mod_revision < from);
        for change in versions.changes[begin..].iter().filter(|it| is_listed(position(it))) {
            work::add(1);
            match sink.select(&change.kv.key, position(change)) {
                Selection::Take => sink.take(&StoredEvent::new(&versions, change))?,
                Selection::Skip => {}
                Selection::Stop => break,
            }
        }
        Ok(versions.revision)
    }
}

impl History for Memory {
    fn cached_only(self: Arc<Self>) -> Arc<dyn History> {
        self
    }

    fn revision(&self) -> i64 {
        self.state.lock().revision
    }

    fn first_start(&self, from: i64) -> i64 {
        self.state.lock().compacted.max(from)
    }

    fn scan(&self, from: i64, sink: &mut dyn RecordSink) -> Result<i64, ReadError> {
        self.read(from, |_| true, sink)
    }

    fn load(
        &self,
        from: i64,
        positions: &[RecordPos],
        sink: &mut dyn RecordSink,
    ) -> Result<(), ReadError> {
        self.read(from, |pos| positions.binary_search(&pos).is_ok(), sink).map(drop)
    }

    fn changed_keys(
        &self,
        (start, end): (&[u8], Option<&[u8]>),
        from: i64,
        each: &mut dyn FnMut(&[u8], Positions<'_>) -> bool,
    ) {
        let changes = self.state.lock().changes.clone();
        let mut index = BTreeMap::<&[u8], Vec<RecordPos>>::new();
        for change in changes.iter().filter(|change| change.kv.mod_revision >= from) {
            let key = &change.kv.key[..];
            if key >= start && end.is_none_or(|end| key < end) {
                index.entry(key).or_default().push(position(change));
            }
        }
        index.into_iter().all(|(key, positions)| {
            each(key, &|from, each| {
                positions.iter().copied().filter(|pos| pos.main >= from).all(each);
            })
        });
    }

    fn record_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fatal> {
        let mut state = self.state.lock();
        state.lookups += 1;
        if state.is_broken { Err(Fatal::Poisoned) } else { Ok(state.record_at(key, revision)) }
    }
}

/// A decoded event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) is_put: bool,
    pub(super) kv: KeyValue,
    pub(super) previous: Option<KeyValue>,
}

/// Decodes an `mvccpb.Event`. Panics if the bytes are not one.
pub(super) fn decode(event: &[u8]) -> Seen {
    let mut seen = Seen { is_put: true, kv: KeyValue::default(), previous: None };
    fields(event, |field, number, bytes| match field {
        1 => seen.is_put = number == 0,
        2 => seen.kv = decode_key_value(bytes),
        3 => seen.previous = Some(decode_key_value(bytes)),
        other => panic!("field {other} in an event"),
    });
    seen
}

fn decode_key_value(message: &[u8]) -> KeyValue {
    let mut kv = KeyValue::default();
    fields(message, |field, number, bytes| match field {
        1 => kv.key = Bytes::copy_from_slice(bytes),
        2 => kv.create_revision = number,
        3 => kv.mod_revision = number,
        4 => kv.version = number,
        5 => kv.value = Bytes::copy_from_slice(bytes),
        6 => kv.lease = number,
        other => panic!("field {other} in a key-value"),
    });
    kv
}

fn fields(mut message: &[u8], mut each: impl FnMut(u64, i64, &[u8])) {
    while !message.is_empty() {
        let tag = take_varint(&mut message).unwrap();
        let number = take_varint(&mut message).unwrap();
        match tag & 7 {
            0 => each(tag >> 3, number as i64, &[]),
            2 => {
                let (bytes, rest) = message.split_at(usize::try_from(number).unwrap());
                message = rest;
                each(tag >> 3, 0, bytes);
            }
            other => panic!("wire type {other}"),
        }
    }
}
