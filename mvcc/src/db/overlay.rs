//! The writes that a transaction has collected, which its reads must see.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::index::{KeyIndex, NewRecord, RecordPos};
use crate::view::Snapshot;
use crate::{KeyValue, LeaseId};

/// Writes on top of a state, which each call takes as `base`. The keys are stored keys.
#[derive(Default)]
pub(super) struct Writes {
    /// The last write of each key; `None` for the deletion of a key of the state.
    pub(super) last: BTreeMap<Bytes, Option<(Bytes, LeaseId)>>,
    /// Created for the first iterator.
    overlay: Option<Overlay>,
}

/// The create revision and the version of a key, if it exists.
fn generation(base: &Snapshot, key: &[u8]) -> Option<(u64, u64)> {
    Some(base.keys.get(key).filter(|entry| entry.is_live())?.generation())
}

/// The version that a put will create.
fn next_version(base: &Snapshot, key: &Bytes, put: &(Bytes, LeaseId)) -> KeyValue {
    let (mod_revision, (value, LeaseId(lease))) = (base.revision + 1, put.clone());
    let (create, version) = generation(base, key).unwrap_or((mod_revision as u64, 0));
    let (create_revision, version) = (create as i64, version as i64 + 1);
    KeyValue { key: key.clone(), create_revision, mod_revision, version, value, lease }
}

impl Writes {
    /// `None` if the key was not written.
    pub(super) fn get(&self, base: &Snapshot, key: &[u8]) -> Option<Option<KeyValue>> {
        let (key, put) = self.last.get_key_value(key)?;
        Some(put.as_ref().map(|put| next_version(base, key, put)))
    }

    pub(super) fn put(&mut self, base: &Snapshot, key: Bytes, put: (Bytes, LeaseId)) {
        if let Some(overlay) = &mut self.overlay {
            overlay.write(&key, Some(next_version(base, &key, &put)));
        }
        self.last.insert(key, Some(put));
    }

    /// Returns whether the key existed.
    pub(super) fn delete(&mut self, base: &Snapshot, key: &[u8]) -> bool {
        self.overlay.iter_mut().for_each(|overlay| overlay.write(key, None));
        let was_stored = generation(base, key).is_some();
        let written = if was_stored {
            self.last.insert(super::copy(key), None)
        } else {
            self.last.remove(key)
        };
        written.map_or(was_stored, |put| put.is_some())
    }

    /// `None` if there are no writes.
    pub(super) fn overlay(&mut self, base: &Snapshot) -> Option<Overlay> {
        let new = || {
            let mut overlay = Overlay { keys: base.keys.clone(), puts: Arc::default() };
            for (key, put) in &self.last {
                overlay.write(key, put.as_ref().map(|put| next_version(base, key, put)));
            }
            overlay
        };
        (!self.last.is_empty()).then(|| self.overlay.get_or_insert_with(new).clone())
    }
}

/// A copy of the key index with the writes, for iterators. The index is copy-on-write, so an
/// iterator's clone costs only the nodes that later writes change.
#[derive(Clone)]
pub(super) struct Overlay {
    pub(super) keys: KeyIndex,
    /// The puts, each at the index that `keys` has as its sub-revision.
    puts: Arc<Mutex<Vec<KeyValue>>>,
}

impl Overlay {
    fn write(&mut self, key: &[u8], put: Option<KeyValue>) {
        let Some(kv) = put else { return self.keys.overwrite(key, None) };
        let mut puts = self.puts.lock();
        let pos = RecordPos::new(kv.mod_revision as u64, puts.len() as u64, false);
        self.keys.overwrite(key, Some(NewRecord::put(pos, 0, None)));
        puts.push(kv);
    }

    pub(super) fn get(&self, pos: RecordPos) -> KeyValue {
        self.puts.lock()[pos.sub() as usize].clone()
    }
}
