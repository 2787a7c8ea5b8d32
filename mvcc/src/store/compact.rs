//! Compaction: it takes effect at once, and frees space in bounded steps.
//!
//! [`Store::compact`] only raises the floor. From the next publish on, reads below the floor are
//! refused. *Sweep jobs* remove the records that nobody can reach any more. A job rewrites a
//! bounded run of leaves of the history tree, without the compacted records. Any thread may run it:
//! it reads and decides by an index that never changes. When the result comes back, the writer only
//! swaps pointers, and trims a bounded number of index entries.
//!
//! A job may remove a record only if no reader can need it. Therefore jobs are planned after the
//! floor is published, and a reader with an older view holds a pin on the old pages.
//!
//! Before the first sweep of a compaction, other jobs hash the existing records (rule 7.19). The
//! hash includes the compacted records, so they must not be removed earlier.
//!
//! The tree has one row for the floor, and one for the last floor whose sweep is finished. If they
//! differ at open, the sweep starts again. It reads the leaves that were swept already, but does
//! not rewrite them. Such a compaction has no hash, because some of its records may be gone.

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
use crate::view::{HashBound, Hashed, Hashing, Snapshot, View, remember};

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
    /// The hash that must be complete before the first sweep, as the last job left it. `None` when
    /// it is complete, and for a compaction without a hash.
    hashing: Option<Hashing>,
    /// A job has worked on the hash, but the hash is not complete.
    is_hash_begun: bool,
    /// The complete hash, to be kept when the compaction is finished.
    hashed: Option<Hashed>,
    /// The first record that the sweep has not reached; `None` when it has finished.
    tree_at: Option<Key>,
    /// The first key whose entry is not trimmed yet; `None` when all are trimmed.
    index_at: Option<Bytes>,
    /// Owned by the job that is under way. If the job is dropped, another can be planned.
    out: Weak<()>,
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
            index_at: None,
            out: Weak::new(),
        }
    }

    /// Raises the floor. `keys` is the index of the store.
    fn begin(&mut self, keys: &Map<Entries>, revision: i64) {
        // A compaction to revision 0 has no hash, because 0 means the newest revision in a request
        // for a hash. Nor has one that overtakes an unfinished hash. So when compactions follow
        // each other quickly, at least every other one gets to its sweep.
        let is_hashed = revision > 0 && !self.is_hash_begun;
        self.is_hash_begun = false;
        self.hashing = is_hashed.then(|| Hashing::new(keys.clone(), self.scheduled, revision));
        self.hashed = None;
        self.scheduled = revision;
        self.tree_at = Some(FIRST);
        self.index_at = Some(Bytes::new());
    }

    /// Takes the hash back from a job. If another compaction has started since, it is dropped.
    fn take_hash(&mut self, hashing: Hashing, is_complete: bool, is_current: bool) {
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
#[must_use = "the sweep stands still until the job has been run and handed back, or dropped"]
pub struct SweepJob {
    out: Arc<()>,
    step: Step,
    /// For the hash, and for the few records whose key is too long for a head.
    view: View,
    floor: i64,
}

#[derive(Debug)]
enum Step {
    Hash(Box<Hashing>, HashBound),
    Sweep(Box<Sweep>, Arc<Snapshot>),
    /// Only trim the index.
    Trim,
}

/// The result of a [`SweepJob`], for [`Store::swept`].
#[derive(Debug)]
pub struct SweepDone {
    out: Arc<()>,
    done: Done,
    floor: i64,
}

#[derive(Debug)]
enum Done {
    /// The second value is true if the hash is complete.
    Hash(Box<Hashing>, bool),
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
    /// Reads a run of leaves. Then hashes them, or rewrites them without the compacted records.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read. The store must not be used any more.
    pub fn run(self) -> Result<SweepDone, Fatal> {
        let Self { out, step, view, floor } = self;
        let done = match step {
            Step::Trim => Done::Trim,
            Step::Hash(mut hashing, bound) => {
                let is_complete = hashing.step(&view.pin(), bound)?;
                Done::Hash(hashing, is_complete)
            }
            Step::Sweep(sweep, snapshot) => Done::Sweep(rewrite(*sweep, &snapshot, &view, floor)?),
        };
        Ok(SweepDone { out, done, floor })
    }
}

fn rewrite(sweep: Sweep, snapshot: &Snapshot, view: &View, floor: i64) -> Result<Swept, Fatal> {
    let mut failed = None;
    let swept = sweep.run(&mut |key, head| match keeps(snapshot, view, floor, key, head) {
        Ok(keep) => keep,
        Err(fatal) => {
            failed.get_or_insert(fatal);
            true
        }
    })?;
    failed.map_or(Ok(swept), Err)
}

/// Rule 7.5: keeps all records above the floor, and the newest record of each key up to the floor.
fn keeps(
    snapshot: &Snapshot,
    view: &View,
    floor: i64,
    key: Key,
    head: &[u8],
) -> Result<bool, Fatal> {
    if key.main as i64 > floor {
        return Ok(true);
    }
    let place = record::place(key)?;
    let survivor =
        |name: &[u8]| snapshot.keys.get(name).and_then(|entry| entry.survivor(floor as u64));
    let survivor = match record::decode_head(place, head)?.name {
        Name::InHead(name) => survivor(name),
        Name::InValue(_) => match view.pin().get(key)? {
            Some(record) => survivor(record::user_key(&record)?),
            None => None,
        },
    };
    Ok(survivor == Some(place))
}

impl Store {
    /// Raises the compaction floor. `revision` itself can still be read, but nothing below it.
    /// Returns the store's revision, which does not change.
    ///
    /// Rejected with [`Rejected::Compacted`], then [`Rejected::FutureRevision`].
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up; nothing was changed. After any other
    /// [`Fatal`] the store must not be used any more.
    pub fn compact(&mut self, revision: i64) -> Outcome<Revision> {
        self.writing(|store| {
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

    /// True while compacted records are not removed yet.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.compaction.scheduled > self.compaction.finished
    }

    /// The last compaction whose records are removed; -1 if there was none.
    #[must_use]
    pub fn finished(&self) -> i64 {
        self.compaction.finished
    }

    /// The next step of compaction, if there is one. There is none while another job is under way,
    /// before the floor is published, and while an export with a lower floor exists.
    ///
    /// Give the job's result to [`Store::swept`]. Later checkpoints free the space. If the job or
    /// its result is dropped, nothing has changed, and the next call returns the same step.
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
        } else if let Some(sweep) = self.plan(floor) {
            Step::Sweep(Box::new(sweep), self.view.snapshot())
        } else {
            // Any remaining records up to the floor are in the leaf that is still being filled. The
            // next compaction will sweep it.
            self.compaction.tree_at = None;
            Step::Trim
        };
        let out = Arc::new(());
        self.compaction.out = Arc::downgrade(&out);
        Some(SweepJob { out, step, view: self.view.clone(), floor })
    }

    /// Whether the last job of [`Store::sweep`] or its result still exists, and the store has not
    /// got it back.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.compaction.out.strong_count() > 0
    }

    fn plan(&mut self, floor: i64) -> Option<Sweep> {
        let from = self.compaction.tree_at.filter(|from| from.main as i64 <= floor)?;
        let end = Key { main: from.main.saturating_add(self.options.sweep_revisions), ..FIRST };
        Some(self.tree.plan_sweep(from, self.options.sweep_bytes)?.before(end))
    }

    /// Takes the result of a job: adopts the rewritten leaves, and trims a bounded part of the
    /// index.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must not be used any more.
    pub fn swept(&mut self, done: SweepDone) -> Result<(), Fatal> {
        drop(done.out);
        self.writing(|store| {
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
        self.keys.visit_spare(&from, &mut |key, entry| {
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
                // The next step has no other work, and tries again.
                Err(revd_btree::Error::Full { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
