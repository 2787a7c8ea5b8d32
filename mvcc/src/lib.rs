//! An embedded, durable key-value store with etcd's semantics: revisions, transactions, watches
//! and leases. It recovers after a crash, and maintains itself.
//!
//! ```
//! # #[cfg(not(feature = "db"))] fn main() {}
//! # #[cfg(feature = "db")] fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! let db = revd_mvcc::Db::open(&dir)?;
//! let revision = db.put("greeting", "hello")?; // durable when it returns
//! assert_eq!(db.get("greeting")?.unwrap(), "hello");
//!
//! let users = db.table("users");
//! db.transact(|txn| {
//!     txn.table(&users).put("ann", "admin")?;
//!     txn.delete("greeting")?;
//!     Ok(())
//! })?;
//! for user in users.iter() {
//!     assert_eq!(user?.key, "ann");
//! }
//! assert!(db.snapshot_at(revision)?.contains_key("greeting"));
//! # Ok(())
//! # }
//! ```
//!
//! | to | use |
//! |---|---|
//! | read and write keys | [`Db`], [`Iter`] |
//! | keep kinds of keys apart | [`Table`] |
//! | write several keys atomically | [`WriteBatch`]; [`Transaction`] if you read them first |
//! | read one state, or an earlier one | [`Snapshot`] |
//! | follow the changes, and resume after a restart | [`Watcher`] |
//! | set the quota, or how much history to keep | [`Options`], [`Retention`] |
//! | read from another process | [`ReadOnlyDb`] |
//! | copy a store | [`Db::backup`], [`Backup`] |
//! | build a replicated store, with a log of your own | the module [`store`] |
//!
//! All keys must fit in memory; the values need not. The README has the guarantees and the limits.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
// Without `Db`, the links above have no targets.
#![cfg_attr(not(feature = "db"), allow(rustdoc::broken_intra_doc_links))]

// Requests and responses.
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
mod gaps;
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
pub mod store;
mod view;
mod watch;

#[cfg(feature = "db")]
pub mod db;

#[cfg(test)]
mod interleavings;

#[cfg(feature = "stream")]
pub use db::WatcherStream;
#[cfg(feature = "db")]
#[doc(inline)]
pub use db::{
    Backup, BoxError, Db, Error, FileError, Iter, Keys, Options, Pending, ReadOnlyDb, RepairReport,
    Result, Retention, Snapshot, Table, Transaction, Watcher, WriteBatch,
};
pub use events::Event;
pub use interval::Interval;
pub use key_value::{KeyValue, KeyValueRef, LeaseId};
#[cfg(any(test, feature = "planted-bugs"))]
#[doc(hidden)]
pub use planted::{Bug, with_bug};
pub use snapshot::salvage::Losses;
pub use store::{Compare, DeleteRange, Hub, Put, Quota, Range, Store, Txn, View, Watch};
/// Dependencies whose types appear in the API.
pub use {bytes::Bytes, revd_disk as disk};

use store::*;

/// For revd's other crates. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::damage::{DamageReport, KnownDamage};
    pub use crate::error::{is_file_lost, is_postponement};
    pub use crate::index::PREFETCH_KEYS;
    pub use crate::snapshot::salvage::{salvage, salvaged_rows};
    pub use crate::store::prefix_quotas::{PrefixQuota, SharedUsage, Usage, covering, set_quotas};
    pub use crate::store::txn::take_put_rejection;
    pub use crate::store::write::prefetch_keys;

    /// Counts the work of a thread.
    pub mod work {
        pub use crate::work::{UNIT_BYTES, add, done, total};
    }
}

/// Compiles the examples of the README and of `STORE.md`.
#[cfg(all(doctest, feature = "db"))]
#[doc = include_str!("../README.md")]
#[doc = include_str!("../STORE.md")]
struct Readme;
