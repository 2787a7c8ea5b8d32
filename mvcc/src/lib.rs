//! An embeddable MVCC key-value store with etcd's semantics: revisions, transactions, watches,
//! leases and compaction.
//!
//! **Start with `Db`**, in the module `db`: a durable store that threads can share, and that
//! maintains itself. The rest of this page describes [`Store`], the deterministic core below it,
//! for applications that have their own log, such as a replicated one.
//!
//! The crate keeps every version of every key, under the revision that wrote it. The versions
//! (*records*) are in one [`revd_btree`] file, and an index of all keys is in memory. A `Store` has
//! no consensus, sockets, clocks, threads or protobuf dependency. It is deterministic: the same
//! requests have the same effect on every replica.
//!
//! A [`Store`] is the only writer. [`Store::publish`] makes its writes visible to readers, and
//! [`Store::checkpoint`] makes them durable. Until a write is in a checkpoint, the application must
//! keep it in a write-ahead log. Each checkpoint stores opaque metadata from the application, such
//! as its log position. A [`View`] reads the published state on any thread, concurrently with the
//! writer. A [`Hub`] creates watch streams, which deliver every change from a given revision on,
//! once and in order. [`Store::compact`] raises the *compaction floor*, the oldest readable
//! revision (etcd's compact revision), and background jobs called *sweeps* then remove the
//! compacted records.
//!
//! ```
//! # use std::{path::Path, sync::Arc};
//! use revd_mvcc::{Compare, Interval, Options, Put, Range, Store, Txn};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let disk = Arc::new(revd_disk::Sim::new(1));
//! let mut store = Store::create(disk, Path::new("tree"), Options::new([7; 16]), b"")?;
//! let view = store.view();
//!
//! let response = store.put(&Put::new("fruit", "pear"))??;
//! assert!(view.get("fruit")?.is_none(), "not published yet");
//! store.publish();
//! assert_eq!(view.get("fruit")?.expect("it was put").value, "pear");
//!
//! let txn = Txn::new().when(Compare::value("fruit", "pear")).then(Put::new("fruit", "plum"));
//! assert!(store.txn(&txn)??.succeeded);
//! store.publish();
//! for record in view.scan(&Range::new(Interval::prefix("fr")))? {
//!     assert_eq!(record?.value, "plum");
//! }
//! assert_eq!(view.get_at("fruit", response.revision)?.expect("it is kept").value, "pear");
//!
//! if let Some(checkpoint) = store.checkpoint(b"applied: 1")? {
//!     store.finish_checkpoint(checkpoint.write()?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Writes return two nested results. The inner error, [`Rejected`], is the store's response to the
//! request, and nothing was changed. One such response is [`Invalid`]: the request is malformed,
//! which each request type's `check` method detects without a store. The outer error, [`Fatal`],
//! makes the store unusable unless [`Fatal::is_recoverable`] is true. In that case nothing was
//! changed, for example because the disk is full.

// Requests and responses.
mod compat;
mod error;
mod interval;
mod key_value;
mod options;
mod overlap;
mod planted;
mod quota;
mod request;
mod response;
mod work;

// Keys and their versions.
mod decode;
mod encode;
mod events;
mod index;
mod leases;
mod lock;
mod record;

// The writer, the readers, the watchers, and snapshots for other replicas.
mod compaction;
mod damage;
mod image;
mod scrub;
mod snapshot;
mod store;
mod view;
mod watch;

#[cfg(feature = "db")]
pub mod db;

#[cfg(test)]
mod interleavings;

#[doc(hidden)]
#[allow(deprecated, reason = "re-exports former names")]
pub use compat::{
    Compactions, Deleted, Fill, Growth, Hashed, Imported, LeaseRepeated, OWNER_TABLES, OpDone,
    Opened, PutDone, Ranged, Repeat, Rest, Retained, Retired, ScrubAt, Scrubbed, SweepDone,
    TxnDone, Written,
};
#[cfg(feature = "db")]
pub use db::Db;
pub use encode::{encode_event, encode_key_value, encode_range_element, event_len, key_value_len};
pub use error::{Fatal, Invalid, OpenError, ReadError, Rejected};
pub use events::{Change, Event};
pub use image::{ImageJob, ImageTime};
pub use interval::Interval;
pub use key_value::{KeyValue, KeyValueRef, LeaseId, Revision};
pub use leases::{LEASE_TTL_MAX, Lease};
pub use options::Options;
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::{Bug, with_bug};
pub use quota::Quota;
pub use record::RECORD_BYTES_MAX;
pub use request::{Compare, DeleteRange, Op, Operand, Put, Range, SortOrder, SortTarget, Txn};
pub use response::{DeleteRangeResponse, OpResponse, PutResponse, RangeResponse, TxnResponse};
pub use revd_btree::{Key, ScrubPosition, ScrubProgress, SpaceEstimate, Table};
pub use scrub::ScrubJob;
pub use snapshot::salvage::Losses;
pub use snapshot::{
    BulkLoader, ChunkError, CompactionProgress, EditRow, Export, ExportError, Import, ImportError,
    ImportedSnapshot, SNAPSHOT_HEADER_BYTES, SnapshotPosition, Version, snapshot_chunk_len,
    snapshot_revision,
};
pub use store::{
    Checkpoint, CheckpointResult, FIRST_APPLICATION_TABLE, LeaseChange, OpenReport, ReplacedStore,
    ReplicatedBatch, RetainedHistory, Stats, Store, SweepJob, SweepJobResult,
};
pub use view::{DeferredReads, KvHash, Prefetch, PrefetchResult, ReadCost, RemainingRecords, View};
pub use watch::{
    Hub, HubStats, NO_WATCHER, QueueBudget, Watch, WatchOptions, WatchOptionsError, WatchResponse,
    WatchStream,
};
/// Dependencies whose types appear in the API.
pub use {bytes::Bytes, revd_btree as btree, revd_disk as disk};

/// For revd's other crates. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::damage::{DamageReport, KnownDamage};
    pub use crate::error::{is_file_lost, is_postponement};
    pub use crate::index::PREFETCH_KEYS;
    pub use crate::snapshot::salvage::{salvage, salvaged_rows};
    pub use crate::store::{prefetch_keys, take_put_rejection};

    /// Counts and limits the work of a thread.
    pub mod work {
        pub use crate::work::*;
    }
}

/// Compiles the examples of the README and of `STORE.md`.
#[cfg(all(doctest, feature = "db"))]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../STORE.md")]
struct Readme;
