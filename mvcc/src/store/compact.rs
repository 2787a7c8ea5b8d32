//! Compaction: it takes effect at once, and frees space incrementally in bounded steps.
//!
//! [`Store::compact`] only raises the compact revision, called the *floor*. Once `Store::publish`
//! has made that change visible to readers, reads below the floor are rejected. *Sweep jobs* then
//! remove the compacted records, as [`crate::compaction`] describes. The writer plans each job and
//! applies its result, and any thread may run it in between.
//!
//! A job may remove a record only if no reader can need it. A pass therefore starts only after its
//! floor is visible to readers. A read that started earlier can still use the old leaves, because
//! their pages are not reused until it ends.
//!
//! The B+tree has one metadata row for the floor, and one for the last floor whose pass has
//! finished. If the two differ when the store is opened, or it has compacted records, a new pass
//! starts. That pass has no hash, because some of its records may be gone.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use revd_btree::{Key, Reserve, SpaceEstimate};

use super::tables::{FINISHED_COMPACTION_ROW, META, SCHEDULED_COMPACTION_ROW};
use super::{Outcome, Store};
use crate::compaction::{
    Floor, Found, Garbage, IndexCursor, Phase, SWEEP_PAYS_ONE_IN, Scan, Spans, Step, StepResult,
    SweepJob, SweepJobResult,
};
use crate::error::{Fatal, Rejected};
use crate::index::TrimResult;
use crate::key_value::Revision;
use crate::planted::{Bug, planted};
use crate::view::{COMPACTION_HASHES_MAX, HashState, push_compaction_hash};

/// The most that the smallest sweep, of one leaf, writes: three leaves, and the nodes above them.
const SWEEP_BYTES_MIN: u64 = 192 << 10;

/// Readers that keep less than this from being reused do not matter.
pub(crate) const PINNED_BYTES_MIN: u64 = 1 << 20;

/// These records have taken a few MB in the index.
const FREED_RECORDS_MIN: u64 = 50_000;

/// The progress of compaction.
#[derive(Debug)]
pub(super) struct Compaction {
    /// The floor; -1 if the store was never compacted.
    pub(super) scheduled: i64,
    /// The published floor.
    pub(super) published: i64,
    /// The last floor whose pass is finished. The index keeps the records that are compacted only
    /// at later floors, because a pass finds them there.
    pub(super) finished: i64,
    pub(super) spans: Spans,
    /// `None` unless the pass knows all compacted records in the tree.
    found: Option<Arc<Found>>,
    garbage: Garbage,
    may_postpone: bool,
    pass: Option<(Floor, Phase)>,
    /// The floors whose pass has not started, oldest first.
    waiting: VecDeque<Floor>,
    /// Alive while a job or its result exists. If the job is dropped, another can be planned.
    in_flight: Weak<()>,
    /// The records that were removed since [`Store::take_freed_memory`] last returned true.
    removed: u64,
}

impl Compaction {
    pub(super) fn none() -> Self {
        Self::resume(-1, -1, Spans::default(), false)
    }

    /// The state after opening. The rebuilt index has no compacted records, but the spans of those
    /// in the file are stale.
    pub(super) fn resume(
        scheduled: i64,
        finished: i64,
        mut spans: Spans,
        has_garbage: bool,
    ) -> Self {
        spans.close();
        let floor = Floor { revision: scheduled, previous: None, may_postpone: true };
        Self {
            scheduled,
            published: scheduled,
            finished,
            spans,
            found: None,
            garbage: Garbage::default(),
            may_postpone: false,
            pass: (scheduled > finished || has_garbage).then_some((floor, Phase::Scan(None))),
            waiting: VecDeque::new(),
            in_flight: Weak::new(),
            removed: 0,
        }
    }

    /// Queues a pass without a hash to the floor, unless one has started.
    #[cfg(feature = "db")]
    pub(super) fn queue_postponed_pass(&mut self) -> bool {
        let last = self.waiting.back().or(self.pass.as_ref().map(|(floor, _)| floor));
        let is_postponed = last.map_or(self.finished, |floor| floor.revision) < self.scheduled;
        if is_postponed {
            self.waiting = [Floor::complete(self.scheduled)].into();
        }
        is_postponed
    }

    /// The unfinished passes will not see these records, which their hashes would cover.
    fn add_unread_garbage(&mut self, ranges: Vec<Range<Key>>) {
        ranges.into_iter().for_each(|range| self.garbage.insert(range));
        self.waiting.iter_mut().for_each(|floor| floor.previous = None);
        match &mut self.pass {
            Some((_, Phase::Scan(hash))) => *hash = None,
            Some((floor, _)) => floor.previous = None,
            None => {}
        }
    }

    fn queue_pass(&mut self, revision: i64) {
        // Skip the oldest waiting pass: the next one also removes its records, and its hash would
        // be evicted anyway.
        if self.waiting.len() == COMPACTION_HASHES_MAX {
            self.waiting.pop_front();
        }
        // Revision 0 has no hash, because it means the newest revision in a `HashKV` request.
        let previous = (revision > 0).then_some(self.scheduled);
        self.waiting.push_back(Floor { revision, previous, may_postpone: true });
    }

    /// Starts the next pass, if its floor is published or postponed records must be removed.
    fn start_pass(&mut self, has_unpublished: bool, is_complete: bool) {
        let is_due = self.waiting.front().is_some_and(|floor| floor.revision <= self.published);
        let floor = if is_due { self.waiting.pop_front() } else { None };
        let floor = floor.map(|floor| Floor { may_postpone: !is_complete, ..floor });
        self.pass = (floor.map(|floor| (floor, Phase::Find(IndexCursor::default()))))
            .or(is_complete.then(|| (Floor::complete(self.finished), Phase::Scan(None))));
        // The scan reads the published tree. Earlier garbage, which is no longer in the index, is
        // still there if it is retained or if its sweep is not published.
        let has_earlier = has_unpublished || self.garbage.has_any_before(Key::MAX);
        self.found = (is_due && !has_earlier).then(Arc::default);
    }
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
        self.poison_on_error(|store| {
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
            let put = store.tree.put_row_from_reserve(META, SCHEDULED_COMPACTION_ROW, &row);
            put.map_err(Fatal::before_change)?;
            // `Db` decides when a pass is worth its writes.
            if !store.options.is_for_db {
                store.compaction.queue_pass(revision);
            }
            store.compaction.scheduled = revision;
            store.compaction.spans.close();
            store.is_changed = true;
            Ok(Ok(Revision(store.revision)))
        })
    }

    /// Whether compacted records are still waiting to be removed.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.unfinished_compactions() > 0 || self.has_garbage() || self.has_postponed_too_much()
    }

    /// Lets compaction leave records on the disk while they are less than a third of their
    /// neighbours, which a sweep would have to rewrite. No read, hash or snapshot sees them. All
    /// are removed once they take a third of the bytes in use, or when this is turned off again.
    /// It is off after opening and after [`Store::replace`].
    pub fn postpone_sweeps(&mut self, may_postpone: bool) {
        self.compaction.may_postpone = may_postpone;
    }

    /// About how many of the bytes in use [`Store::postpone_sweeps`] has left.
    #[must_use]
    pub fn postponed_bytes(&self) -> u64 {
        self.compaction.spans.postponed_bytes
    }

    /// The bytes to compare with a [`Quota`](crate::Quota): those in use, without the postponed
    /// ones, which a burst of writes may overtake before they are removed.
    #[must_use]
    pub fn quota_bytes(&self) -> u64 {
        self.bytes_in_use().saturating_sub(self.postponed_bytes())
    }

    /// Whether the records that a compaction at `revision` has made unreadable have left the tree,
    /// except the [retained](Store::retain_after) ones.
    #[must_use]
    pub fn has_swept(&self, revision: i64) -> bool {
        let Compaction { pass, finished, .. } = &self.compaction;
        // After opening, only the end of the first pass shows what was postponed.
        let is_repeating = pass.as_ref().is_some_and(|(floor, _)| floor.revision <= revision);
        revision <= *finished && !is_repeating && self.postponed_bytes() == 0 && !self.has_garbage()
    }

    fn has_postponed_too_much(&self) -> bool {
        let (bytes, may_postpone) = (self.postponed_bytes(), self.compaction.may_postpone);
        bytes > 0 && (!may_postpone || SWEEP_PAYS_ONE_IN * bytes >= self.bytes_in_use())
    }

    /// The number of compactions that are running or waiting, at most 11. More than one means that
    /// the jobs run too slowly.
    #[must_use]
    pub fn unfinished_compactions(&self) -> usize {
        self.compaction.waiting.len() + usize::from(self.compaction.pass.is_some())
    }

    /// Returns true once after compaction has freed enough memory for a call of
    /// [`revd_disk::release_free_memory`].
    pub fn take_freed_memory(&mut self) -> bool {
        let is_due = self.compaction.removed >= FREED_RECORDS_MIN && !self.is_compacting();
        if is_due {
            self.compaction.removed = 0;
        }
        is_due
    }

    fn has_garbage(&self) -> bool {
        self.compaction.garbage.has_any_before(self.first_retained())
    }

    /// The revision of the last finished compaction; -1 if there was none.
    #[must_use]
    pub fn finished_compaction(&self) -> i64 {
        self.compaction.finished
    }

    /// Returns the next compaction job, if any. There is none while another job is in flight, or
    /// before the floor is published. On a full disk, there may be none until the next checkpoint.
    ///
    /// Pass the job's result to [`Store::apply_sweep`]. Later checkpoints free the space. If the
    /// job or its result is dropped, nothing changes, and the next call returns the same job.
    pub fn plan_sweep(&mut self) -> Option<SweepJob> {
        if self.is_poisoned || self.is_sweeping() {
            return None;
        }
        let step = if self.has_garbage() { self.plan_sweeps() } else { Ok(self.plan_pass()) };
        let step = Box::new(step.transpose()?);
        let in_flight = Arc::new(());
        self.compaction.in_flight = Arc::downgrade(&in_flight);
        Some(SweepJob {
            in_flight,
            step,
            view: self.view.clone(),
            first_retained: self.first_retained(),
        })
    }

    /// Whether a job from [`Store::plan_sweep`] is in flight: neither passed to
    /// [`Store::apply_sweep`] nor dropped.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.compaction.in_flight.strong_count() > 0
    }

    fn plan_pass(&mut self) -> Option<Step> {
        if self.compaction.pass.is_none() {
            let is_complete = self.has_postponed_too_much();
            self.compaction.start_pass(self.is_changed, is_complete);
        }
        let (floor, phase) = self.compaction.pass.as_ref()?;
        Some(match phase {
            Phase::Find(from) => Step::Find(*floor, from.clone()),
            Phase::Scan(hash) => {
                let Compaction { spans, found, may_postpone, .. } = &self.compaction;
                let floor = Floor { may_postpone: floor.may_postpone && *may_postpone, ..*floor };
                Step::Scan(Scan::new(spans, found.clone(), floor, *hash, &self.options))
            }
            Phase::Trim(..) => Step::Trim,
        })
    }

    fn plan_sweeps(&mut self) -> Result<Option<Step>, Fatal> {
        let Some(budget) = self.sweep_budget()? else { return Ok(None) };
        let (ranges, end) = self.compaction.garbage.lowest(self.first_retained());
        let sweeps = self.tree.plan_sweeps(&ranges, budget)?;
        // The last sweep ends before the first range only if no record is left in the ranges.
        let covered = sweeps.last().map(|last| last.range().1).filter(|at| *at > ranges[0].start);
        Ok(Some(Step::Sweep { sweeps, ranges, end: end.min(covered.unwrap_or(Key::MAX)) }))
    }

    /// How many bytes the next job may rewrite. The old leaves become free only after the new ones
    /// are written, so a checkpoint that outgrew a full disk could never be written.
    fn sweep_budget(&mut self) -> Result<Option<usize>, Fatal> {
        let usual = (self.options.sweep_bytes as u64).min(self.tree.bytes_in_use());
        // A sweep frees nothing that a reader holds. `Db` cannot cancel its readers, so its sweeps
        // leave space for deletions.
        let reserve = if self.options.is_for_db { Reserve::Half } else { Reserve::None };
        for budget in [usual, 0] {
            let estimate =
                SpaceEstimate { bytes: 2 * budget + SWEEP_BYTES_MIN, ..SpaceEstimate::default() };
            match self.admit(estimate, reserve) {
                Err(Fatal::Full { .. }) => {}
                admitted => return admitted.map(|()| Some(budget as usize)),
            }
        }
        if self.options.is_for_db && self.tree.stats().pinned_bytes >= PINNED_BYTES_MIN {
            return Ok(None);
        }
        // With nothing to write, waiting for a checkpoint would free nothing.
        Ok((self.tree.dirty_bytes() == 0 && !self.is_checkpointing()).then_some(0))
    }

    /// Applies a job's result: for example, installs rewritten leaves, or trims part of the index.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must no longer be used.
    pub fn apply_sweep(&mut self, done: SweepJobResult) -> Result<(), Fatal> {
        let is_own = self.compaction.in_flight.ptr_eq(&Arc::downgrade(&done.in_flight));
        self.compaction.removed += done.removed();
        drop(done.in_flight);
        self.poison_on_error(|store| {
            if !is_own {
                // The job belongs to a store that this one has replaced.
                return Ok(());
            }
            let Compaction { pass, spans, found, garbage, .. } = &mut store.compaction;
            match (done.done, pass) {
                (StepResult::Sweep { swept, end }, _) => {
                    swept.into_iter().try_for_each(|swept| store.tree.apply_sweep(swept))?;
                    garbage.clear_before(end);
                    store.is_changed = true;
                }
                (StepResult::Unreadable(ranges), _) => store.compaction.add_unread_garbage(ranges),
                (StepResult::Find(more, next), Some((_, phase))) => {
                    spans.mark_stale(&more);
                    // A longer list would save few lookups for its memory.
                    found.take_if(|found| found.len > store.keys.lock().weight().live);
                    if let Some(found) = found {
                        Arc::make_mut(found).push(more);
                    }
                    *phase = next;
                }
                (StepResult::Scan(scanned), Some((_, phase))) => {
                    let hash = scanned.hash;
                    *phase = match scanned.apply(spans, garbage) {
                        true => Phase::Trim(hash, Bytes::new()),
                        false => Phase::Scan(hash),
                    };
                }
                (StepResult::Trim, Some((floor, Phase::Trim(hash, from)))) => {
                    let (floor, hash, from) = (*floor, *hash, from.clone());
                    match store.trim(floor.revision as u64, &from) {
                        Some(next) => {
                            store.compaction.pass = Some((floor, Phase::Trim(hash, next)))
                        }
                        None => store.finish_pass(floor.revision, hash)?,
                    }
                }
                _ => unreachable!("a pass changes only through the results of its own jobs"),
            }
            Ok(())
        })
    }

    /// Trims index entries from `from` on, up to the limit for one step. Returns the next key.
    fn trim(&mut self, floor: u64, from: &[u8]) -> Option<Bytes> {
        let (mut left, mut from) = (self.options.sweep_keys.max(1), Bytes::copy_from_slice(from));
        loop {
            let mut next = None;
            self.keys().visit_historical(&from, &mut |key, entry| {
                if left == 0 || entry.has_droppable(floor) {
                    next = Some(Bytes::copy_from_slice(key));
                } else {
                    left -= 1;
                }
                next.is_none()
            });
            from = next?;
            if left == 0 {
                return Some(from);
            }
            self.edit_keys(|keys| {
                keys.retain_from(&from, left, |mut entry| {
                    if !entry.as_ref().has_droppable(floor) {
                        return true;
                    }
                    left -= 1;
                    entry.trim(floor) == TrimResult::Kept
                })
            });
            self.is_changed = true;
        }
    }

    fn finish_pass(&mut self, floor: i64, hash: Option<HashState>) -> Result<(), Fatal> {
        match self.tree.put_row_from_reserve(META, FINISHED_COMPACTION_ROW, &floor.to_le_bytes()) {
            // Without the row, the next open starts a pass that finds nothing to remove.
            Ok(()) | Err(revd_btree::Error::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        (self.compaction.finished, self.compaction.pass) = (floor, None);
        self.compaction.found = None;
        if let Some(hash) = hash {
            push_compaction_hash(&mut self.hashes, hash.hashed());
            self.is_changed = true;
        }
        Ok(())
    }
}
