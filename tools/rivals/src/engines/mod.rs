//! The traits that the benchmarked WALs and ordered stores implement, and the list of engines.

mod fjall;
mod floor;
mod lmdb;
mod maps;
mod okaywal;
mod raft_engine;
mod redb;
mod revd_btree;
mod revd_wal;
mod rocksdb;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

pub(crate) use floor::RECORD_BYTES_FILE;
pub(crate) use maps::{MAPS, Map, MapKey, Write};
pub(crate) use rocksdb::version as rocksdb_version;

use crate::Result;
use crate::content::Key;
use crate::measure;

/// Writes the same bytes with the least that the system can do. Ratios compare engines with this.
pub(crate) const FLOOR: &str = "floor";
/// The floor with a lock around write and sync. For several appenders, this is sometimes faster.
pub(crate) const FLOOR_LOCKED: &str = "floor-locked";
/// revd's log.
pub(crate) const REVD_WAL: &str = "revd-wal";
/// revd's tree.
pub(crate) const REVD_BTREE: &str = "revd-btree";
/// revd-mvcc's durable handle.
pub(crate) const REVD_DB: &str = "revd-mvcc";
/// LMDB, through the crate heed.
pub(crate) const LMDB: &str = "lmdb";

/// All logs, the floor first.
pub(crate) const LOGS: &[LogEngine] = &[
    LogEngine { name: FLOOR, open: floor::open_log, replay: Some(floor::replay) },
    LogEngine { name: FLOOR_LOCKED, open: floor::open_locked_log, replay: None },
    LogEngine { name: REVD_WAL, open: revd_wal::open, replay: Some(revd_wal::replay) },
    LogEngine { name: "okaywal", open: okaywal::open, replay: Some(okaywal::replay) },
    LogEngine { name: "raft-engine", open: raft_engine::open, replay: Some(raft_engine::replay) },
];

/// All ordered stores, the floor first.
pub(crate) const STORES: &[StoreEngine] = &[
    StoreEngine { name: FLOOR, reads: false, open: floor::open_store },
    StoreEngine { name: REVD_BTREE, reads: true, open: revd_btree::open },
    StoreEngine { name: LMDB, reads: true, open: lmdb::open },
    StoreEngine { name: "lmdb-append", reads: false, open: lmdb::open_appending },
    StoreEngine { name: "redb", reads: true, open: redb::open },
    StoreEngine { name: "fjall", reads: true, open: fjall::open },
];

/// A log engine.
pub(crate) struct LogEngine {
    /// The name in the tables and for `--only`.
    pub name: &'static str,
    /// Opens an empty log in an empty directory.
    pub open: fn(&Path, LogShape) -> Result<Box<dyn Log>>,
    /// Opens a log that was filled before, and passes every record to the sink, in order.
    pub replay: Option<Replay>,
}

/// See [`LogEngine::replay`].
pub(crate) type Replay = fn(&Path, Sink) -> Result<(Sink, Replayed)>;

/// An engine with an ordered store.
pub(crate) struct StoreEngine {
    /// The name in the tables and for `--only`.
    pub name: &'static str,
    /// Whether it takes part in reading. An engine does not, if it reads like another one.
    pub reads: bool,
    /// Opens the store in a directory, or creates one in an empty directory.
    pub open: fn(&Path) -> Result<Box<dyn Store>>,
}

/// The workload of a log, so that it can get suitable settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogShape {
    /// How many threads append.
    pub appenders: usize,
    /// The bytes of all records in one batch.
    pub batch_bytes: usize,
    /// Whether all records are kept for a replay. Otherwise, old ones may be removed.
    pub keep: bool,
}

/// An open log.
pub(crate) trait Log: Send + Sync {
    /// An appender that appends the same records again and again as one batch. Work that is the
    /// same for each batch is done here.
    fn appender<'l>(&'l self, number: usize, records: &'l [&'l [u8]]) -> Box<dyn Appender + 'l>;

    /// Background work, which another thread does every [`UPKEEP_EVERY`].
    ///
    /// # Errors
    ///
    /// A disk operation fails.
    fn maintain(&self) -> Result<()> {
        Ok(())
    }
}

/// How often a log's background work is done.
pub(crate) const UPKEEP_EVERY: Duration = Duration::from_millis(2);

/// One thread that appends.
pub(crate) trait Appender: Send {
    /// Appends the batch once more. It is durable on return.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn append(&mut self) -> Result<()>;
}

/// Takes the records of a replay.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sink {
    /// How many records have come.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The sum of the touched bytes. It keeps the compiler from leaving out the reads.
    sum: u64,
    /// The most memory in use, in bytes and without mapped files. It is looked at every
    /// [`LOOK_EVERY`] bytes.
    pub memory: u64,
}

/// After how many bytes a sink looks at the memory in use.
const LOOK_EVERY: u64 = 32 << 20;

impl Sink {
    /// Takes a record.
    pub(crate) fn take(&mut self, record: &[u8]) {
        if self.bytes / LOOK_EVERY != (self.bytes + record.len() as u64) / LOOK_EVERY {
            self.memory = self.memory.max(measure::anonymous_bytes());
        }
        self.records += 1;
        self.bytes += record.len() as u64;
        self.sum = self.sum.wrapping_add(touch(record));
    }
}

/// How long a replay took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replayed {
    /// The time to open the log.
    pub open: Duration,
    /// The time to pass on all records. `None` if the engine does that while it opens.
    pub replay: Option<Duration>,
}

/// An open store. One thread changes it, and others may read.
pub(crate) trait Store {
    /// Puts records with rising keys. They are durable after the next commit.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn put(&mut self, puts: &[(Key, &[u8])]) -> Result<()>;

    /// Makes all puts and deletes durable.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn commit(&mut self) -> Result<()>;

    /// Like [`Store::commit`], for a loop that must not block. Work on other threads may continue
    /// after this returns.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn commit_aside(&mut self) -> Result<()> {
        self.commit()
    }

    /// Does a small step of removing all records up to `last` except each tenth. Returns how many
    /// were removed, or [`Purged::Done`] if none is left.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn purge(&mut self, last: u64) -> Result<Purged>;

    /// A reader of the committed records, for any thread.
    fn reader(&self) -> Box<dyn Reader + '_>;

    /// The last record, if the store has any.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn last(&self) -> Result<Option<u64>>;
}

/// The result of one step of [`Store::purge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purged {
    /// This step has deleted this many records.
    Some(u64),
    /// Another thread is working on it.
    Waiting,
    /// All records are removed.
    Done,
}

/// Whether a reader takes a new snapshot for each get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Snapshot {
    /// One snapshot for all gets.
    Reused,
    /// A new snapshot for each get.
    Fresh,
}

/// Reads committed records. It touches the first and the last byte of each value in its place.
pub(crate) trait Reader: Send + Sync {
    /// Gets these records, all of which exist.
    ///
    /// # Errors
    ///
    /// The engine fails, or a record is missing.
    fn gets(&self, mains: &[u64], snapshot: Snapshot) -> Result<u64>;

    /// Reads `count` records from each of these on, and returns how many they were.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn scans(&self, mains: &[u64], count: usize) -> Result<u64>;
}

/// Touches a value. So a store that only returns a pointer has to fetch the bytes.
fn touch(value: &[u8]) -> u64 {
    match value {
        [first, .., last] => u64::from(*first) + u64::from(*last),
        _ => 0,
    }
}

/// The keys that a purge deletes, in order, for engines that delete key by key.
#[derive(Debug)]
struct Doomed {
    next: u64,
}

/// How many records are deleted in one step, as in etcd.
const PURGE_BATCH: usize = 1000;

impl Doomed {
    fn new() -> Doomed {
        Doomed { next: 1 }
    }

    /// The next keys to delete; empty if none is left.
    fn take(&mut self, last: u64) -> Vec<Key> {
        let from = self.next;
        let keys: Vec<Key> =
            (from..=last).filter(|main| !is_kept(*main)).take(PURGE_BATCH).map(Key).collect();
        self.next = keys.last().map_or(last + 1, |key| key.0 + 1);
        keys
    }
}

/// Whether a purge keeps this record.
fn is_kept(main: u64) -> bool {
    main.is_multiple_of(10)
}
