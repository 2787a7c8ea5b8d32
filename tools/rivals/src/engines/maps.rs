//! The adapters for the `db` workload: stores with byte keys that several threads share.

use std::path::Path;

use fjall::{PersistMode, Readable as _};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use revd_mvcc::Db;

use super::{REVD_DB, Snapshot, touch};
use crate::Result;

/// A store with byte keys.
pub(crate) trait Map: Sync {
    /// Writes these keys and values. They are durable on return.
    fn put(&self, puts: &[(&[u8], &[u8])]) -> Result<()>;

    /// Writes these as separate puts would, but faster. They are durable on return.
    fn put_each(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        self.put(puts)
    }

    /// Reads each key, and touches its value.
    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64>;
}

type Open = fn(&Path) -> Result<Box<dyn Map>>;

/// All engines, by name.
pub(crate) const MAPS: &[(&str, Open)] = &[
    (REVD_DB, |dir| Ok(Box::new(Db::open(dir)?))),
    ("lmdb", |dir| Ok(Box::new(super::lmdb::create(dir)?))),
    ("redb", |dir| Ok(Box::new(super::redb::create(dir)?))),
    ("fjall", |dir| Ok(Box::new(super::fjall::create(dir)?))),
];

const MISSING: &str = "a key is missing";

impl Map for Db {
    fn put(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        puts.iter().try_for_each(|(key, value)| Ok(Db::put(self, key, value).map(drop)?))
    }

    fn put_each(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        let pending: Vec<_> = puts.iter().map(|(key, value)| self.put_async(key, value)).collect();
        pending.into_iter().try_for_each(|put| put.wait().map(drop))?;
        Ok(self.maintain()?)
    }

    fn gets(&self, keys: &mut dyn Iterator<Item = &[u8]>, snapshot: Snapshot) -> Result<u64> {
        let held = self.snapshot();
        let get = |key| if snapshot == Snapshot::Fresh { self.get(key) } else { held.get(key) };
        keys.map(|key| Ok(touch(&get(key)?.ok_or(MISSING)?))).sum()
    }
}

impl Map for (&'static heed::Env, super::lmdb::Records) {
    fn put(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        let mut txn = self.0.write_txn()?;
        puts.iter().try_for_each(|(key, value)| self.1.put(&mut txn, key, value))?;
        Ok(txn.commit()?)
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
    fn put(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        let txn = self.begin_write()?;
        let mut table = txn.open_table(TABLE)?;
        puts.iter().try_for_each(|(key, value)| table.insert(key, value).map(drop))?;
        drop(table);
        Ok(txn.commit()?)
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
    fn put(&self, puts: &[(&[u8], &[u8])]) -> Result<()> {
        let mut batch = self.0.batch();
        puts.iter().for_each(|(key, value)| batch.insert(&self.1, *key, *value));
        batch.commit()?;
        // A separate call lets one thread's sync cover the writes of others.
        Ok(self.0.persist(PersistMode::SyncData)?)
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
