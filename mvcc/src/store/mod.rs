//! The only writer of a key space.
//!
//! A write adds a record to the history tree, an entry to the index, and an event to the list of
//! pending changes. Readers see nothing of this until [`Store::publish`] shows all of it at once.
//! Until then the writer itself reads its unpublished records from that list.
//!
//! Between any two calls:
//!
//! 1. `revision` is the main number of the newest record ever written, or 1.
//! 2. `pending` has exactly the records above the published revision, in their order.
//! 3. For each key, the index has every record above the compaction floor, and the newest one up to
//!    the floor. The tree may have older records, which wait to be swept.
//! 4. The keys of a lease are the keys whose newest record names that lease.
//! 5. After any [`Fatal`] that is no refusal, every further write returns [`Fatal::Poisoned`],
//!    because a part of the failed write may have happened.

mod compact;
mod export;
mod lease;
mod open;
mod reads;
mod repeat;
mod replace;
mod room;
mod tables;
mod txn;
mod upkeep;
mod write;

pub use compact::{SweepDone, SweepJob};
pub(crate) use lease::is_lease_row;
pub use open::Opened;
pub use repeat::{LeaseRepeated, Repeat};
pub use replace::Retired;
pub use revd_btree::{Checkpoint, Written};
pub use tables::OWNER_TABLES;
pub(crate) use tables::{LEASES, describe_import};

use std::sync::Arc;

use crate::error::{Fatal, Rejected};
use crate::events::{Batch, Change};
use crate::index::{Entries, Map, Recent};
use crate::key_value::Revision;
use crate::leases::{LeaseTable, Numbers};
use crate::record::Records;
use crate::snapshot::Floors;
use crate::view::{Hashed, PinSlot, Reading, Snapshot, View};
use crate::watch::Hub;
use compact::Compaction;

/// A key space, and the only handle that can change it. See the [crate] for an example.
///
/// When it is dropped, the streams of its watchers end. Its [`View`]s can still be read.
#[derive(Debug)]
pub struct Store {
    tree: revd_btree::Tree,
    keys: Map<Entries>,
    recent: Recent,
    leases: LeaseTable,
    numbers: Numbers,
    revision: i64,
    pending: Vec<Change>,
    /// There are unpublished changes besides those in `pending`.
    is_changed: bool,
    compaction: Compaction,
    /// The hashes of the newest finished compactions, in ascending order.
    hashes: Arc<[Hashed]>,
    /// The floors of the exports, which hold back sweeps.
    floors: Arc<Floors>,
    view: View,
    /// Where deferred reads expect the tree of the next publish.
    next_pin: Option<PinSlot>,
    hub: Hub,
    is_poisoned: bool,
    /// A buffer for encoding heads.
    head: Vec<u8>,
    /// The time of the next checkpoint of [`Store::upkeep`].
    checkpoint_at: std::time::Duration,
    options: crate::Options,
}

impl Drop for Store {
    fn drop(&mut self) {
        self.hub.close();
    }
}

/// The outcome of a write: done, refused in the same way on every replica, or failed.
type Outcome<T> = Result<Result<T, Rejected>, Fatal>;

/// The contents of a store in numbers.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Stats {
    /// Keys that exist.
    pub keys: u64,
    /// Older versions and tombstones in the index.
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
    /// The owner's note in the last checkpoint.
    #[must_use]
    pub fn note(&self) -> &[u8] {
        self.tree.note()
    }

    /// The revision after all writes so far, published or not.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// The changes that the next [`Store::publish`] will show, in their order.
    #[must_use]
    pub fn unpublished(&self) -> &[Change] {
        &self.pending
    }

    /// The compaction floor; -1 if the store was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compaction.scheduled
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
        let weight = self.keys.weight();
        Stats {
            keys: weight.live,
            spare: weight.spare,
            leases: self.leases.count(),
            revision: self.revision,
            compacted: self.compaction.scheduled,
            finished: self.compaction.finished,
            pending: self.pending.len(),
            tree: self.tree.stats(),
        }
    }

    /// Shows all writes so far to readers, in one step, and then to watchers.
    ///
    /// The cost is the same for one write and for a thousand, so publish once for a batch.
    pub fn publish(&mut self) {
        if self.pending.is_empty() && !self.is_changed {
            return self.release_reads();
        }
        // Without a change the revision rises only by a compaction that another store has made.
        let has_risen = self.revision > self.view.revision().0;
        let snapshot = Snapshot {
            keys: self.keys.clone(),
            recent: self.recent.clone(),
            leases: self.leases.clone(),
            revision: self.revision,
            compacted: self.compaction.scheduled,
            hashes: Arc::clone(&self.hashes),
        };
        self.view.publish(snapshot, || self.tree.publish());
        self.release_reads();
        self.compaction.published = self.compaction.scheduled;
        self.is_changed = false;
        let changes = std::mem::take(&mut self.pending);
        if has_risen {
            self.hub.publish(&Batch { changes, revision: self.revision });
        }
    }

    /// Publishes, and returns the published state with `note` as a [`Checkpoint`]. Its `write`
    /// makes both durable in one atomic step, on any thread. `None` if nothing has changed since
    /// the last checkpoint.
    ///
    /// # Errors
    /// [`Fatal::CheckpointPending`] until the last checkpoint's result was given to
    /// [`Store::checkpointed`]; [`Fatal::TooLarge`]; [`Fatal::Full`] if even the reserve is used
    /// up. In these cases the store goes on. Any other [`Fatal`] if the store has failed before, or
    /// the tree fails.
    pub fn checkpoint(&mut self, note: &[u8]) -> Result<Option<Checkpoint>, Fatal> {
        self.writing(|store| {
            store.publish();
            store.tree.checkpoint(note).map_err(Fatal::before_change)
        })
    }

    /// Whether the last checkpoint or its result still exists, and the store has not got it back.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.tree.is_checkpointing()
    }

    /// Takes the result of a checkpoint's `write`. If the write has failed, drop the store instead:
    /// it must not be used any more.
    pub fn checkpointed(&mut self, written: Written) {
        self.tree.checkpointed(written);
    }

    /// Checks the whole tree, and then that the index agrees with it.
    ///
    /// # Errors
    /// [`Fatal`] for the first fault that is found.
    ///
    /// # Panics
    /// If the index contradicts itself. Only a bug in this crate can cause that.
    pub fn verify(&self) -> Result<(), Fatal> {
        self.keys.assert_sound();
        self.leases.assert_sound();
        self.tree.verify()?;
        let reading = self.reading();
        for (key, entry) in self.keys.range(b"", None) {
            let floor = u64::try_from(self.compaction.scheduled).unwrap_or(0);
            for place in entry.since(floor).chain(entry.survivor(floor)) {
                let meta = reading.records.load_head(key, place)?;
                let is_newest = place == entry.place();
                if is_newest && (meta.create, meta.version) != entry.generation() {
                    let reason = "its head does not agree with the index";
                    return Err(Fatal::BadRecord { main: place.main, sub: place.sub(), reason });
                }
            }
        }
        Ok(())
    }

    /// The state as the writer sees it, with its unpublished writes.
    fn reading(&self) -> Reading<'_> {
        let records = Records::new(self.view.pin(), &self.pending);
        Reading::new(&self.keys, &self.recent, records, self.revision)
    }

    /// Runs a write. An error in it poisons the store, unless it refused the write before any
    /// change.
    fn writing<T>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<T, Fatal>,
    ) -> Result<T, Fatal> {
        if self.is_poisoned {
            return Err(Fatal::Poisoned);
        }
        let done = write(self);
        self.is_poisoned = done.as_ref().is_err_and(|fatal| !fatal.is_refusal());
        done
    }
}
