//! The state that Raft replicates: a `Store`, and the index of the last command in it.

use std::io::{self, Read};
use std::time::Duration;

use revd_mvcc::{DeleteRange, Put, Store};
use revd_raft::Index;
use revd_raft::storage::{SnapshotStream, State};

use crate::Result;
use crate::clients::words;

/// Each checkpoint has `applied` as its metadata, so Raft's log is the only write-ahead log.
pub(crate) struct Keys {
    dir: String,
    pub(crate) store: Store,
    applied: Index,
}

impl Keys {
    pub(crate) fn open(dir: String) -> Result<Self> {
        let store = Store::open_dir(&dir)?;
        let applied = store.checkpoint_metadata().try_into().map_or(0, u64::from_le_bytes);
        Ok(Self { dir, store, applied: Index(applied) })
    }

    /// Frees compacted space, and writes a checkpoint if one is due.
    pub(crate) fn maintain(&mut self, now: Duration) -> Result<()> {
        match self.store.maintain(now, 1 << 20, &self.applied.0.to_le_bytes()) {
            Err(error) if !error.is_full() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

impl State for Keys {
    type Response = String;

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<String> {
        let (store, command) = (&mut self.store, String::from_utf8_lossy(command));
        let result = match words(&command) {
            ["put", key, value] => {
                store.put(&Put::new(key.to_owned(), value.to_owned()))?.map(drop)
            }
            ["del", key, _] => store.delete_range(&DeleteRange::new(key.to_owned()))?.map(drop),
            [_, revision, _] => store.compact(revision.parse().unwrap_or(0))?.map(drop),
        };
        store.publish();
        self.applied = index;
        Ok(result
            .map_or_else(|why| format!("error: {why}"), |()| format!("ok {}", store.revision().0)))
    }

    fn applied(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.applied = index;
        Ok(self.store.save(&index.0.to_le_bytes())?)
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        Ok(Box::new(self.store.export(b"")?.into_reader()))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        self.store.restore_dir(&self.dir, snapshot, &index.0.to_le_bytes())?;
        self.applied = index;
        Ok(())
    }
}
