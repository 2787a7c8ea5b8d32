//! A copy of the key index with a transaction's writes, for its iterators. The index is
//! copy-on-write, so an iterator's clone costs only the nodes that later writes change.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::KeyValue;
use crate::index::{Entries, KeyEntry, Map, RecordPos};

#[derive(Clone)]
pub(super) struct Overlay {
    pub(super) keys: Map<Entries>,
    /// The puts, each at the index that `keys` has as its sub-revision.
    puts: Arc<Mutex<Vec<KeyValue>>>,
}

impl Overlay {
    pub(super) fn new(keys: Map<Entries>) -> Self {
        Self { keys, puts: Arc::default() }
    }

    pub(super) fn write(&mut self, key: &[u8], put: Option<KeyValue>) {
        let Some(kv) = put else {
            self.keys.remove(key);
            return;
        };
        let mut puts = self.puts.lock();
        let pos = RecordPos::new(kv.mod_revision as u64, puts.len() as u64, false);
        self.keys.insert(key, KeyEntry::new(pos, pos.main, 1, 0));
        puts.push(kv);
    }

    pub(super) fn get(&self, pos: RecordPos) -> KeyValue {
        self.puts.lock()[pos.sub() as usize].clone()
    }
}
