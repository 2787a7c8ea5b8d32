//! The adapters for `db` and `sustained`: stores with byte keys that several threads share.

use std::collections::VecDeque;
use std::ops::Bound;
use std::path::Path;

use fjall::{PersistMode, Readable as _};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use revd_mvcc::Db;
use revd_mvcc::db::{Options, Retention, WriteBatch};

use super::rocksdb::{BLOB_FILES, RocksDb};
use super::{REVD_DB, Snapshot, touch};
use crate::Result;

pub(crate) type MapKey = [u8; 24];

/// A key and its new value. `None` removes it.
pub(crate) type Write<'a> = (MapKey, Option<&'a [u8]>);

/// The puts of [`Map::put_each`] that may wait for their sync.
const IN_FLIGHT: usize = 256;

/// A store with byte keys. All writes are durable on return.
pub(crate) trait Map: Sync {
    /// Applies the writes atomically.
    fn write(&self, writes: &[Write<'_>]) -> Result<()>;

    /// Independent puts. An engine without asynchronous calls gets them in batches.
    fn put_each(&self, puts: &mut dyn Iterator<Item = Write<'_>>) -> Result<()> {
        loop {
            match &Vec::from_iter((&mut *puts).take(IN_FLIGHT))[..] {
                [] => return Ok(()),
                batch => self.write(batch)?,
            }
        }
    }

    /// Whether a commit only appends to a log.
    fn has_log(&self) -> bool {
        true
    }

    /// Waits for the background work that is due, if the engine can tell.
    fn settle(&self) -> Result<()> {
        Ok(())
    }

    /// Touches up to `count` values from a key on, and returns their number.
    fn scan(&self, from: &[u8], count: usize) -> Result<usize>;

    /// Reads each key, and touches its value.
    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64>;
}

type Open = fn(&Path) -> Result<Box<dyn Map>>;

/// All engines, by name.
pub(crate) const MAPS: &[(&str, Open)] = &[
    (REVD_DB, |dir| Ok(Box::new(Db::open_with(dir, db_options())?))),
    ("rocksdb", |dir| Ok(Box::new(RocksDb::open(dir, "")?))),
    ("rocksdb-blob", |dir| Ok(Box::new(RocksDb::open(dir, BLOB_FILES)?))),
    ("lmdb", |dir| Ok(Box::new(super::lmdb::create(dir)?))),
    ("redb", |dir| Ok(Box::new(super::redb::create(dir)?))),
    ("fjall", |dir| Ok(Box::new(super::fjall::create(dir)?))),
];

/// The default retention keeps as much history as data, and the rivals keep none.
/// The quota must not be what limits the space.
fn db_options() -> Options {
    Options::default().retention(Retention::Bytes(16 << 20)).quota(32 << 30)
}

pub(super) const MISSING: &str = "a key is missing";

pub(super) fn count_touched(touched: impl Iterator<Item = Result<u64>>) -> Result<usize> {
    touched.map(|sum| sum.map(std::hint::black_box).map(|_| 1)).sum()
}

impl Map for Db {
    fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        if let [(key, Some(value))] = writes {
            return Ok(self.put(key, value).map(drop)?);
        }
        let mut batch = WriteBatch::new();
        for (key, value) in writes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        Ok(Db::write(self, batch).map(drop)?)
    }

    fn put_each(&self, puts: &mut dyn Iterator<Item = Write<'_>>) -> Result<()> {
        let mut pending = VecDeque::new();
        for (key, value) in puts {
            pending.push_back(self.put_async(key, value.unwrap_or_default()));
            let excess = pending.len() / IN_FLIGHT;
            pending.drain(..excess).try_for_each(|put| put.wait().map(drop))?;
        }
        Ok(pending.into_iter().try_for_each(|put| put.wait().map(drop))?)
    }

    fn settle(&self) -> Result<()> {
        Ok(self.maintain()?)
    }

    fn scan(&self, from: &[u8], count: usize) -> Result<usize> {
        count_touched(self.range(from..).take(count).map(|kv| Ok(touch(&kv?.value))))
    }

    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64> {
        let held = self.snapshot();
        let get = |key| if snapshot == Snapshot::Fresh { self.get(key) } else { held.get(key) };
        keys.map(|key| Ok(touch(&get(key)?.ok_or(MISSING)?))).sum()
    }
}

impl Map for (&'static heed::Env, super::lmdb::Records) {
    fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        let mut txn = self.0.write_txn()?;
        for (key, value) in writes {
            match value {
                Some(value) => self.1.put(&mut txn, key, value)?,
                None => _ = self.1.delete(&mut txn, key)?,
            }
        }
        Ok(txn.commit()?)
    }

    fn has_log(&self) -> bool {
        false
    }

    fn scan(&self, from: &[u8], count: usize) -> Result<usize> {
        let txn = self.0.read_txn()?;
        let range = self.1.range(&txn, &(Bound::Included(from), Bound::Unbounded))?;
        count_touched(range.take(count).map(|kv| Ok(touch(kv?.1))))
    }

    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64> {
        let get = |txn: &heed::RoTxn<'_>, key| Ok(touch(self.1.get(txn, key)?.ok_or(MISSING)?));
        if snapshot == Snapshot::Fresh {
            return keys.map(|key| get(&*self.0.read_txn()?, key)).sum();
        }
        let held = self.0.read_txn()?;
        keys.map(|key| get(&held, key)).sum()
    }
}

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

impl Map for redb::Database {
    fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        let txn = self.begin_write()?;
        let mut table = txn.open_table(TABLE)?;
        for (key, value) in writes {
            match value {
                Some(value) => _ = table.insert(&key[..], value)?,
                None => _ = table.remove(&key[..])?,
            }
        }
        drop(table);
        Ok(txn.commit()?)
    }

    fn has_log(&self) -> bool {
        false
    }

    fn scan(&self, from: &[u8], count: usize) -> Result<usize> {
        let table = self.begin_read()?.open_table(TABLE)?;
        count_touched(table.range(from..)?.take(count).map(|kv| Ok(touch(kv?.1.value()))))
    }

    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64> {
        let (mut sum, mut table) = (0, self.begin_read()?.open_table(TABLE)?);
        for key in keys {
            if snapshot == Snapshot::Fresh {
                table = self.begin_read()?.open_table(TABLE)?;
            }
            sum += touch(table.get(key)?.ok_or(MISSING)?.value());
        }
        Ok(sum)
    }
}

impl Map for (fjall::Database, fjall::Keyspace) {
    fn write(&self, writes: &[Write<'_>]) -> Result<()> {
        let mut batch = self.0.batch();
        for (key, value) in writes {
            match value {
                Some(value) => batch.insert(&self.1, &key[..], *value),
                None => batch.remove(&self.1, &key[..]),
            }
        }
        batch.commit()?;
        // A separate call lets one thread's sync cover the writes of others.
        Ok(self.0.persist(PersistMode::SyncData)?)
    }

    fn scan(&self, from: &[u8], count: usize) -> Result<usize> {
        count_touched(self.1.range(from..).take(count).map(|kv| Ok(touch(&kv.value()?))))
    }

    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64> {
        let held = self.0.snapshot();
        let get = |key| match snapshot {
            Snapshot::Fresh => self.1.get(key),
            Snapshot::Reused => held.get(&self.1, key),
        };
        keys.map(|key| Ok(touch(&get(key)?.ok_or(MISSING)?))).sum()
    }
}
