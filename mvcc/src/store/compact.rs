//! Compaction: it takes effect at once, and frees space incrementally in bounded steps.
//!
//! [`Store::compact`] only raises the compact revision, called the *floor*. Once `Store::publish`
//! has made that change visible to readers, reads below the floor are rejected. *Sweep jobs* then
//! remove the compacted records. A job rewrites a bounded number of adjacent leaves of the on-disk
//! B-tree, leaving out the compacted records. Any thread may run a job, because the job works from
//! an immutable copy of the index. When the job has finished, the store's writer only links the new
//! leaves into the B-tree, and removes compacted versions from a bounded number of index entries.
//!
//! A job may remove a record only if no reader can need it. Jobs are therefore planned only after
//! the new floor is visible to readers. A read that started earlier can still use the old leaves,
//! because their pages are not reused until it ends.
//!
//! Before the first sweep of a compaction, hash jobs compute the `HashKV` that etcd records for
//! each compaction. That hash covers the compacted records, so they must not be removed earlier.
//!
//! The B-tree has one metadata row for the floor, and one for the last floor whose sweep has
//! finished. If the two differ when the store is opened, the sweep restarts. It rereads the leaves
//! that were already swept, but does not rewrite them. Such a compaction has no hash, because some
//! of its records may be gone.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use revd_btree::{Key, Sweep, Swept};

use super::tables::{FINISHED_ROW, META, SCHEDULED_ROW};
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::index::{Entries, Map, Trimmed};
use crate::key_value::Revision;
use crate::options::Options;
use crate::planted::{Bug, planted};
use crate::record::{self, Name};
use crate::view::{HashBound, HashState, Hashed, Snapshot, View, remember};

const FIRST: Key = Key { main: 0, sub: 0, kind: 0 };

/// The progress of compaction.
#[derive(Debug)]
pub(super) struct Compaction {
    /// The floor; -1 if the store was never compacted.
    pub(super) scheduled: i64,
    /// The published floor.
    pub(super) published: i64,
    /// The last floor whose sweep is finished.
    pub(super) finished: i64,
    /// The state of the hash that must be completed before the first sweep. `None` once it is
    /// complete, or if this compaction has no hash.
    hashing: Option<HashState>,
    /// A job has started on the hash, but the hash is not complete.
    is_hash_begun: bool,
    /// The completed hash, which is recorded when the compaction finishes.
    hashed: Option<Hashed>,
    /// The first record that the sweep has not reached; `None` when it has finished.
    tree_at: Option<Key>,
    /// The sweep removes no record above this revision. It is below the floor if records were
    /// retained ([`Store::retain_after`]). It never rises during a sweep, which would remove a
    /// tombstone and leave the earlier put.
    pub(super) limit: i64,
    /// The first key whose entry is not trimmed yet; `None` when all are trimmed.
    index_at: Option<Bytes>,
    /// Alive while a job or its result exists. If the job is dropped, another can be planned.
    in_flight: Weak<()>,
}

impl Compaction {
    pub(super) fn none() -> Self {
        Self::resume(-1, -1)
    }

    /// The state after opening. The rebuilt index has nothing below the floor.
    pub(super) fn resume(scheduled: i64, finished: i64) -> Self {
        let tree_at = (scheduled > finished).then_some(FIRST);
        Self {
            scheduled,
            published: scheduled,
            finished,
            hashing: None,
            is_hash_begun: false,
            hashed: None,
            tree_at,
            limit: scheduled,
            index_at: None,
            in_flight: Weak::new(),
        }
    }

    /// Raises the floor. `keys` is the index of the store.
    fn begin(&mut self, keys: &Map<Entries>, revision: i64) {
        // A compaction to revision 0 has no hash, because 0 means the newest revision in a `HashKV`
        // request. Nor does one that supersedes an unfinished hash. So when compactions come in
        // quick succession, at least every second one reaches its sweep.
        let is_hashed = revision > 0 && !self.is_hash_begun;
        self.is_hash_begun = false;
        self.hashing = is_hashed.then(|| HashState::new(keys.clone(), self.scheduled, revision));
        self.hashed = None;
        self.scheduled = revision;
        self.index_at = Some(Bytes::new());
        self.restart_sweep();
    }

    pub(super) fn restart_sweep(&mut self) {
        (self.tree_at, self.limit) = (Some(FIRST), self.scheduled);
    }

    /// Stores a job's hash state, or drops it if another compaction has started since.
    fn take_hash(&mut self, hashing: HashState, is_complete: bool, is_current: bool) {
        match (is_current, is_complete) {
            (false, _) => {}
            (true, false) => self.hashing = Some(hashing),
            (true, true) => {
                self.hashing = None;
                self.hashed = Some(hashing.hashed());
                self.is_hash_begun = false;
            }
        }
    }

    fn is_done(&self) -> bool {
        self.tree_at.is_none() && self.index_at.is_none()
    }
}

/// A bounded step of compaction, which any thread may run.
#[derive(Debug)]
#[must_use = "compaction is paused until the job is run and passed to `swept`, or dropped"]
pub struct SweepJob {
    in_flight: Arc<()>,
    step: Step,
    /// For the hash, and for the few records whose key is too long for a head.
    view: View,
    floor: i64,
}

#[derive(Debug)]
enum Step {
    Hash(Box<HashState>, HashBound),
    /// The number is [`Compaction::limit`].
    Sweep(Box<Sweep>, Arc<Snapshot>, i64),
    /// Only trim the index.
    Trim,
}

/// The result of a [`SweepJob`], for [`Store::swept`].
#[derive(Debug)]
pub struct SweepDone {
    in_flight: Arc<()>,
    done: Done,
    floor: i64,
}

#[derive(Debug)]
enum Done {
    /// The second value is true if the hash is complete.
    Hash(Box<HashState>, bool),
    Sweep(Swept),
    Trim,
}

impl SweepDone {
    /// The number of records that this step removes.
    #[must_use]
    pub fn removed(&self) -> u64 {
        match &self.done {
            Done::Sweep(swept) => swept.removed(),
            Done::Hash(..) | Done::Trim => 0,
        }
    }
}

impl SweepJob {
    /// Reads a run of leaves, and either hashes them or rewrites them without the compacted
    /// records.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read. The store must no longer be used.
    pub fn run(self) -> Result<SweepDone, Fatal> {
        let Self { in_flight, step, view, floor } = self;
        let done = match step {
            Step::Trim => Done::Trim,
            Step::Hash(mut hashing, bound) => {
                let is_complete = hashing.step(&view.pin(), bound)?;
                Done::Hash(hashing, is_complete)
            }
            Step::Sweep(sweep, snapshot, limit) => {
                Done::Sweep(rewrite(*sweep, &snapshot, &view, (floor, limit))?)
            }
        };
        Ok(SweepDone { in_flight, done, floor })
    }
}

fn rewrite(
    sweep: Sweep,
    snapshot: &Snapshot,
    view: &View,
    bounds: (i64, i64),
) -> Result<Swept, Fatal> {
    let mut failed = None;
    let swept = sweep.run(&mut |key, head| match keeps(snapshot, view, bounds, key, head) {
        Ok(keep) => keep,
        Err(fatal) => {
            failed.get_or_insert(fatal);
            true
        }
    })?;
    failed.map_or(Ok(swept), Err)
}

/// Whether compaction keeps a record: it keeps all records above the limit, and the newest record
/// of each key at or below the floor.
fn keeps(
    snapshot: &Snapshot,
    view: &View,
    (floor, limit): (i64, i64),
    key: Key,
    head: &[u8],
) -> Result<bool, Fatal> {
    if key.main as i64 > limit {
        return Ok(true);
    }
    let pos = record::pos(key)?;
    let survivor =
        |name: &[u8]| snapshot.keys.get(name).and_then(|entry| entry.survivor(floor as u64));
    let survivor = match record::decode_head(pos, head)?.name {
        Name::InHead(name) => survivor(name),
        Name::InValue(_) => match view.pin().get(key)? {
            Some(record) => survivor(record::user_key(&record)?),
            None => None,
        },
    };
    Ok(survivor == Some(pos))
}

impl Store {
    /// Raises the compaction floor. `revision` itself stays readable, but nothing below it. Returns
    /// the store's revision, which does not change.
    ///
    /// Rejected with [`Rejected::Compacted`] or [`Rejected::FutureRevision`], checked in that
    /// order.
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up; nothing was changed. After any other
    /// [`Fatal`] the store must no longer be used.
    pub fn compact(&mut self, revision: i64) -> Outcome<Revision> {
        self.guarded(|store| {
            if revision <= store.compaction.scheduled {
                return Ok(Err(Rejected::Compacted));
            }
            if revision > store.revision {
                return Ok(Err(Rejected::FutureRevision));
            }
            if planted(Bug::FloorBeforeWrite) {
                store.compaction.scheduled = revision;
            }
            let row = revision.to_le_bytes();
            let put = store.tree.put_from_reserve(META, SCHEDULED_ROW, &row);
            put.map_err(Fatal::before_change)?;
            store.compaction.begin(&store.keys, revision);
            store.is_changed = true;
            Ok(Ok(Revision(store.revision)))
        })
    }

    /// Whether compacted records are still waiting to be removed.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.compaction.scheduled > self.compaction.finished || self.compaction.tree_at.is_some()
    }

    /// The revision of the last finished compaction; -1 if there was none.
    #[must_use]
    pub fn finished(&self) -> i64 {
        self.compaction.finished
    }

    /// Returns the next compaction job, if any. There is none while another job is in flight,
    /// before the floor is published, or while an export with a lower floor exists.
    ///
    /// Pass the job's result to [`Store::swept`]. Later checkpoints free the space. If the job or
    /// its result is dropped, nothing changes, and the next call returns the same job.
    pub fn sweep(&mut self) -> Option<SweepJob> {
        let floor = self.compaction.scheduled;
        let is_due = self.is_compacting() && self.compaction.published == floor;
        let is_held = self.floors.is_any_below(floor);
        if self.is_poisoned || self.is_sweeping() || !is_due || is_held {
            return None;
        }
        let step = if let Some(hashing) = &self.compaction.hashing {
            self.compaction.is_hash_begun = true;
            let Options { sweep_bytes: bytes, sweep_revisions: revisions, .. } = self.options;
            Step::Hash(Box::new(hashing.clone()), HashBound { bytes, revisions })
        } else if let Some(sweep) = self.plan() {
            Step::Sweep(Box::new(sweep), self.view.snapshot(), self.compaction.limit)
        } else {
            // Any remaining records up to the floor are in the leaf that is still being filled. The
            // next compaction will sweep it.
            self.compaction.tree_at = None;
            Step::Trim
        };
        let in_flight = Arc::new(());
        self.compaction.in_flight = Arc::downgrade(&in_flight);
        Some(SweepJob { in_flight, step, view: self.view.clone(), floor })
    }

    /// Whether a job from [`Store::sweep`] is in flight: neither passed to [`Store::swept`] nor
    /// dropped.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.compaction.in_flight.strong_count() > 0
    }

    fn plan(&mut self) -> Option<Sweep> {
        let from = self.compaction.tree_at?;
        self.compaction.limit = self.compaction.limit.min(self.retained_after);
        if from.main as i64 > self.compaction.limit {
            return None;
        }
        let end = Key { main: from.main.saturating_add(self.options.sweep_revisions), ..FIRST };
        Some(self.tree.plan_sweep(from, self.options.sweep_bytes)?.before(end))
    }

    /// Applies a job's result: adopts the rewritten leaves, and trims a bounded part of the index.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must no longer be used.
    pub fn swept(&mut self, done: SweepDone) -> Result<(), Fatal> {
        drop(done.in_flight);
        self.guarded(|store| {
            let is_current = done.floor == store.compaction.scheduled;
            match done.done {
                Done::Hash(hashing, is_complete) => {
                    store.compaction.take_hash(*hashing, is_complete, is_current);
                    return Ok(());
                }
                Done::Sweep(swept) => {
                    let next = swept.next();
                    match store.tree.adopt(swept) {
                        Ok(()) if is_current => store.compaction.tree_at = next,
                        // The leaves have changed since the job was planned. The next job plans
                        // them again.
                        Ok(()) | Err(revd_btree::Error::StaleSweep { .. }) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Done::Trim => {}
            }
            if is_current {
                store.trim();
                store.finish_compaction()?;
            }
            Ok(())
        })
    }

    /// Trims index entries from `index_at` on, up to the limit for one step.
    fn trim(&mut self) {
        let Some(from) = self.compaction.index_at.take() else { return };
        let floor = self.compaction.scheduled as u64;
        let mut left = self.options.sweep_keys.max(1);
        let mut droppable = Vec::new();
        let mut next = None;
        self.keys.visit_historical(&from, &mut |key, entry| {
            if left == 0 {
                next = Some(Bytes::copy_from_slice(key));
                return false;
            }
            left -= 1;
            if entry.has_droppable(floor) {
                droppable.push(Bytes::copy_from_slice(key));
            }
            true
        });
        for key in &droppable {
            let trimmed = self.keys.modify(key, |entry| {
                (None, entry.map_or(Trimmed::Kept, |mut entry| entry.trim(floor)))
            });
            if trimmed == Trimmed::Gone {
                self.keys.remove(key);
            }
        }
        self.is_changed |= !droppable.is_empty();
        self.compaction.index_at = next;
    }

    fn finish_compaction(&mut self) -> Result<(), Fatal> {
        if self.compaction.is_done() {
            let finished = self.compaction.scheduled;
            let row = finished.to_le_bytes();
            match self.tree.put_from_reserve(META, FINISHED_ROW, &row) {
                Ok(()) => {
                    self.compaction.finished = finished;
                    if let Some(hashed) = self.compaction.hashed.take() {
                        remember(&mut self.hashes, hashed);
                        self.is_changed = true;
                    }
                }
                // The next job has no other work, and retries this write.
                Err(revd_btree::Error::Full { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
