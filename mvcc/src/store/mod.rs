//! [`Store`], the deterministic core below `Db`, for applications that have their own log, such as
//! a replicated one.
//!
//! It keeps every version of every key, under the revision that wrote it. The versions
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
//! use revd_mvcc::Interval;
//! use revd_mvcc::store::{Compare, Put, Range, Store, StoreOptions, Txn};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let disk = Arc::new(revd_disk::Sim::new(1));
//! let mut store = Store::create(disk, Path::new("tree"), StoreOptions::new([7; 16]), b"")?;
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

// A write adds a record (a new version of a key) to the on-disk B+tree, an entry to the in-memory
// index, and an event to the list of pending changes. Readers see none of this until
// [`Store::publish`] makes it all visible atomically. Until then the writer reads its own
// unpublished records from that list.
//
// Invariants between calls:
//
// 1. The field `revision` is the revision of the newest record ever written, or 1 if there is
//    none. Replaying another store's compaction can raise it further, to the compact revision.
// 2. The field `pending` lists, in order, exactly the records written since the last `publish`,
//    which readers cannot see yet.
// 3. For each key, the index has every record newer than the compact revision, and the newest of
//    the key's other records. The B+tree may also have compacted records that have not been
//    removed yet.
// 4. The keys of a lease are the keys whose newest record names that lease.
// 5. After a [`Fatal`] for which [`Fatal::is_recoverable`] is false, every further write returns
//    [`Fatal::Poisoned`], because the failed write may have been partly applied.

mod compact;
mod export;
#[cfg(feature = "db")]
mod for_db;
mod image;
mod lease;
mod load;
mod maintenance;
mod open;
pub(crate) mod prefix_quotas;
mod reads;
mod replace;
mod replicate;
mod retain;
mod skip;
mod space;
mod staged;
mod tables;
pub(crate) mod txn;
pub(crate) mod write;

pub use crate::compaction::{SweepJob, SweepJobResult};
#[cfg(feature = "db")]
pub(crate) use compact::PINNED_BYTES_MIN;
#[cfg(feature = "db")]
pub(crate) use for_db::{KeyWrite, put_space, read_state};
pub(crate) use lease::{is_lease_row, row as lease_row};
pub(crate) use open::FILE_NAME;
pub use open::OpenReport;
pub use replace::ReplacedStore;
pub use replicate::{LeaseChange, ReplicatedBatch};
pub use retain::RetainedHistory;
pub use revd_btree::{Checkpoint, CheckpointResult};
pub(crate) use staged::Staged;
pub use tables::FIRST_APPLICATION_TABLE;
pub(crate) use tables::{IMAGE_ROW, LEASES, META, write_meta_rows};

pub use crate::encode::{
    encode_event, encode_key_value, encode_range_element, event_len, key_value_len,
};
pub use crate::error::{Fatal, Invalid, OpenError, ReadError, Rejected};
pub use crate::events::Change;
pub use crate::gaps::GAP_MARKER_PREFIX;
pub use crate::image::{ImageJob, ImageTime};
pub use crate::key_value::{KeyValueRef, Revision};
pub use crate::leases::{LEASE_TTL_MAX, Lease};
pub use crate::options::StoreOptions;
pub use crate::quota::Quota;
pub use crate::record::RECORD_BYTES_MAX;
pub use crate::request::{
    Compare, DeleteRange, Op, Operand, Put, Range, SortOrder, SortTarget, Txn,
};
pub use crate::response::{
    DeleteRangeResponse, OpResponse, PutResponse, RangeResponse, TxnResponse,
};
pub use crate::scrub::ScrubJob;
pub use crate::snapshot::{
    BulkLoader, ChunkError, CompactionProgress, EditRow, Export, ExportError, Import, ImportError,
    ImportedSnapshot, SNAPSHOT_HEADER_BYTES, SnapshotPosition, Version, snapshot_chunk_len,
    snapshot_revision,
};
pub use crate::view::{
    DeferredReads, KvHash, Prefetch, PrefetchResult, ReadCost, RemainingRecords, View,
};
pub use crate::watch::{
    Hub, HubStats, NO_WATCHER, QueueBudget, QueueSize, Watch, WatchOptions, WatchOptionsError,
    WatchResponse, WatchStream,
};
pub use crate::work::WorkLimit;
pub use revd_btree::{self as btree, Key, ScrubPosition, ScrubProgress, SpaceEstimate, Table};

use std::borrow::Cow;
use std::sync::{Arc, Weak};

use crate::compaction::Compaction;
use crate::gaps::Gaps;
use crate::index::{KeyIndex, RecentChanges};
use crate::leases::{LeaseNumbers, LeaseTable};
use crate::record::Records;
use crate::snapshot::ExportPins;
use crate::view::{PinSlot, ReadContext, SharedKeys, Snapshot};

/// A key space, and the only handle that can change it. See the [module](self) for an example.
///
/// Dropping it closes its watch streams. Its [`View`]s remain readable.
#[derive(Debug)]
pub struct Store {
    tree: revd_btree::Tree,
    keys: SharedKeys,
    /// Whether `keys` has changed since the last publish.
    has_edited_keys: bool,
    recent: RecentChanges,
    leases: LeaseTable,
    numbers: LeaseNumbers,
    quotas: prefix_quotas::PrefixQuotas,
    revision: i64,
    gaps: Gaps,
    /// The space that deleting all keys would take.
    tombstones: revd_btree::SpaceEstimate,
    pending: Vec<Change>,
    /// There are unpublished changes other than those in `pending`.
    is_changed: bool,
    compaction: Compaction,
    repack: crate::compaction::Repack,
    image: crate::image::Schedule,
    /// Alive while a sweep job or its result exists. If the job is dropped, another can be planned.
    sweep_in_flight: Weak<()>,
    /// The records that were removed since [`Store::take_freed_memory`] last returned true.
    removed_records: u64,
    /// The hashes of the newest finished compactions, in ascending order.
    hashes: Arc<[KvHash]>,
    exports: Arc<ExportPins>,
    /// Sweeps keep all records above this revision.
    retained_after: i64,
    /// Replaced to cancel the readers of retained records.
    retained_readers: Arc<()>,
    view: View,
    /// The slot that the next publish fills with a pin, for deferred reads.
    next_pin: Option<PinSlot>,
    prefetched: Option<PrefetchResult>,
    /// See [`txn::take_put_rejection`].
    put_rejection: Option<crate::Rejected>,
    hub: Hub,
    is_poisoned: bool,
    /// A buffer for encoding heads.
    head: Vec<u8>,
    /// When [`Store::maintain`] writes its next checkpoint.
    next_checkpoint_at: std::time::Duration,
    options: crate::StoreOptions,
}

impl Drop for Store {
    fn drop(&mut self) {
        self.hub.close();
    }
}

/// The outcome of a write: applied, rejected (identically on every replica), or failed.
pub(crate) type Outcome<T> = Result<Result<T, Rejected>, Fatal>;

/// Statistics about a store.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Keys that exist.
    pub keys: u64,
    /// The number of historical records in the index: older versions and tombstones.
    pub spare: u64,
    /// Leases that exist.
    pub leases: u64,
    /// The store's revision.
    pub revision: i64,
    /// The compaction floor; -1 if the store was never compacted.
    pub compacted: i64,
    /// The last compaction whose sweep is finished; -1 if there was none.
    pub finished: i64,
    /// Changes that are not published yet.
    pub pending: usize,
    /// The tree's own statistics.
    pub tree: revd_btree::Stats,
}

impl Store {
    /// The application's metadata from the last checkpoint.
    #[must_use]
    pub fn checkpoint_metadata(&self) -> &[u8] {
        self.tree.checkpoint_metadata()
    }

    /// The revision after all writes so far, published or not.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// The changes that the next [`Store::publish`] will make visible, in order.
    #[must_use]
    pub fn unpublished(&self) -> &[Change] {
        &self.pending
    }

    /// The compaction floor; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compaction.floor
    }

    /// A handle for reading from any thread.
    #[must_use]
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// A handle for watching from any thread.
    #[must_use]
    pub fn hub(&self) -> Hub {
        self.hub.clone()
    }

    /// The current statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let keys = self.keys.read().weight().live;
        Stats {
            keys,
            spare: self.compaction.sizes.records() - keys,
            leases: self.leases.count(),
            revision: self.revision,
            compacted: self.compaction.floor,
            finished: self.compaction.finished,
            pending: self.pending.len(),
            tree: self.tree.stats(),
        }
    }

    /// Atomically makes all writes so far visible to readers, and then sends them to watchers.
    ///
    /// The cost is the same for one write as for 1,000, so publish once per batch.
    pub fn publish(&mut self) {
        if self.pending.is_empty() && !self.is_changed {
            return self.pin_deferred_reads();
        }
        self.stage().publish(|| self.tree.publish());
        self.pin_deferred_reads();
    }

    fn stage(&mut self) -> Staged {
        let snapshot = Snapshot {
            keys: (),
            key_count: self.keys.read().weight().live,
            recent: self.recent.clone(),
            leases: self.leases.clone(),
            revision: self.revision,
            compacted: self.compaction.floor,
            gaps: self.gaps.clone(),
            hashes: Arc::clone(&self.hashes),
        };
        (self.is_changed, self.has_edited_keys) = (false, false);
        let changes = std::mem::take(&mut self.pending);
        Staged { snapshot, changes, view: self.view.clone(), hub: self.hub.clone() }
    }

    /// Publishes, and returns the published state as a [`Checkpoint`], with `metadata` as its
    /// metadata. The checkpoint's `write` makes both durable atomically, on any thread. `None` if
    /// nothing has changed since the last checkpoint.
    ///
    /// # Errors
    /// [`Fatal::CheckpointPending`] until the last checkpoint's result was passed to
    /// [`Store::finish_checkpoint`]; [`Fatal::TooLarge`]; [`Fatal::Full`] if even the reserve is
    /// used up. In these cases the store remains usable. Any other [`Fatal`] if the store has
    /// failed earlier, or the tree fails.
    pub fn checkpoint(&mut self, metadata: &[u8]) -> Result<Option<Checkpoint>, Fatal> {
        self.poison_on_error(|store| {
            store.publish();
            store.tree.checkpoint(metadata).map_err(Fatal::before_change)
        })
    }

    /// Whether a checkpoint is in flight: neither passed to [`Store::finish_checkpoint`] nor
    /// dropped.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.tree.is_checkpointing()
    }

    /// Completes a checkpoint with the result of its `write`. If the write found the disk full, the
    /// next [`Store::checkpoint`] retries it. After any other failure, drop the store.
    pub fn finish_checkpoint(&mut self, written: CheckpointResult) {
        self.image.swept(written.swept_bytes());
        self.tree.finish_checkpoint(written);
    }

    /// Verifies the whole tree, and then that the index agrees with it.
    ///
    /// # Errors
    /// [`Fatal`] for the first inconsistency found.
    ///
    /// # Panics
    /// If the index violates its own invariants. Only a bug in this crate can cause that.
    pub fn verify(&self) -> Result<(), Fatal> {
        self.keys().assert_invariants();
        self.leases.assert_invariants();
        self.compaction.sizes.assert_describes(&self.keys());
        self.tree.verify()?;
        self.read_context().verify(self.compaction.floor)
    }

    /// Whether the write that `prefetch` describes could run now without waiting for the disk.
    #[must_use]
    pub fn is_cached(&self, prefetch: &Prefetch) -> bool {
        let records = Records::new(self.view.pin().may_wait(false), &self.pending);
        let context =
            ReadContext::new(Cow::Owned(self.keys()), &self.recent, records, self.revision);
        prefetch.load(&context).is_ok()
    }

    /// Counts the damage that reads have found since the store was opened or replaced.
    #[must_use]
    pub fn read_faults(&self) -> revd_btree::ReadFaults {
        self.tree.read_faults()
    }

    /// Takes the result of [`View::prefetch`] on a view of this store. The next transaction uses it
    /// if it is the prefetched one, and no key has changed since.
    pub fn apply_prefetch(&mut self, done: PrefetchResult) {
        self.prefetched = Some(done);
    }

    /// The state as the writer sees it, with its unpublished writes.
    pub(crate) fn read_context(&self) -> ReadContext<'_> {
        let records = Records::new(self.view.pin(), &self.pending);
        ReadContext::new(Cow::Owned(self.keys()), &self.recent, records, self.revision)
    }

    /// A copy of the key index. Drop it before the next change, which would otherwise copy nodes.
    fn keys(&self) -> KeyIndex {
        self.keys.read().clone()
    }

    /// Makes one short change to the key index. A reader may wait for it.
    fn edit_keys<T>(&mut self, edit: impl FnOnce(&mut KeyIndex) -> T) -> T {
        self.release_keys();
        edit(&mut self.keys.write())
    }

    /// Precedes each change to the key index, so that it need not copy nodes for nobody.
    fn release_keys(&mut self) {
        // Only once, so that busy readers cause at most one more copy of each node.
        if !std::mem::replace(&mut self.has_edited_keys, true) {
            self.view.release_keys();
        }
    }

    /// Runs a write. An error poisons the store, unless it occurred before any change.
    fn poison_on_error<T>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        if self.is_poisoned {
            return Err(Fatal::Poisoned);
        }
        let done = write(self);
        self.is_poisoned = done.as_ref().is_err_and(|fatal| !fatal.is_recoverable());
        done
    }
}
