//! A multi-version, watchable key space: revisions, transactions, watch, leases, compaction.
//!
//! The crate keeps every version of every key, under the revision that wrote it. The versions are
//! in one file of [`revd_btree`], and an index of all keys is in memory. The crate does not know
//! consensus, sockets, clocks or protobuf libraries, and has no threads. The same requests have the
//! same effect on every replica.
//!
//! A [`Store`] is the only writer. [`Store::publish`] shows its writes to readers, and
//! [`Store::checkpoint`] makes them durable. Until then, the owner of the store must have them in a
//! log. A [`View`] reads the published state on any thread and never waits for the writer. A
//! [`Hub`] makes streams of watches, which get every change from a revision on, once and in order.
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
//! let done = store.put(&Put::new("fruit", "pear"))??;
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
//! assert_eq!(view.get_at("fruit", done.revision)?.expect("it is kept").value, "pear");
//!
//! if let Some(checkpoint) = store.checkpoint(b"applied: 1")? {
//!     store.checkpointed(checkpoint.write()?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! There are two kinds of errors, one within the other. [`Rejected`]: the store's answer, and
//! nothing was changed. One of these answers is [`Invalid`]: the request contradicts itself, which
//! the `check` of each request type finds without a store. [`Fatal`]: the end of this store, unless
//! [`Fatal::is_refusal`] is true. Then nothing was changed, for example because the disk is full.

// Requests and answers.
mod answer;
mod error;
mod interval;
mod key_value;
mod options;
mod overlap;
mod planted;
mod request;

// Keys and their versions.
mod decode;
mod encode;
mod events;
mod index;
mod leases;
mod lock;
mod record;

// The writer, the readers, the watchers, and snapshots for other replicas.
mod scrub;
mod snapshot;
mod store;
mod view;
mod watch;

#[cfg(test)]
mod interleavings;

pub use answer::{Deleted, OpDone, PutDone, Ranged, TxnDone};
pub use encode::{encode_event, encode_key_value, encode_range_element, event_len, key_value_len};
pub use error::{Fatal, Invalid, OpenError, ReadError, Rejected};
pub use events::{Change, Event};
pub use interval::Interval;
pub use key_value::{KeyValue, KeyValueRef, LeaseId, Revision};
pub use leases::{LEASE_TTL_MAX, Lease};
pub use options::Options;
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::{Bug, with_bug};
pub use record::RECORD_BYTES_MAX;
pub use request::{Compare, DeleteRange, Op, Operand, Put, Range, SortOrder, SortTarget, Txn};
pub use revd_btree::{Growth, Key, ScrubAt, Scrubbed, Table};
pub use scrub::ScrubJob;
pub use snapshot::{
    ChunkError, Compactions, EditRow, Export, ExportError, Fill, Import, ImportError, Imported,
    SNAPSHOT_HEADER_BYTES, SnapshotPosition, Version, snapshot_chunk_len,
};
pub use store::{
    Checkpoint, LeaseRepeated, OWNER_TABLES, Opened, Repeat, Retired, Stats, Store, SweepDone,
    SweepJob, Written,
};
pub use view::{DeferredReads, Hashed, ReadCost, Rest, View};
pub use watch::{
    Hub, HubStats, NO_WATCHER, QueueBudget, Watch, WatchOptions, WatchOptionsError, WatchResponse,
    WatchStream,
};
/// What the interface needs of other crates.
pub use {bytes::Bytes, revd_btree as btree, revd_disk as disk};

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
