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
//! starts.

use std::sync::Arc;

use revd_btree::{Key, Reserve, SpaceEstimate, SweepResult};

use super::tables::{FINISHED_COMPACTION_ROW, META, SCHEDULED_COMPACTION_ROW};
use super::{Outcome, Store};
use crate::compaction::{
    Allowance, Phase, REPACK_STEP_BYTES, Step, StepResult, SweepJob, SweepJobResult,
};
use crate::error::{Fatal, Rejected};
use crate::key_value::Revision;
use crate::planted::{Bug, planted};
use crate::view::push_compaction_hash;

/// The most that the smallest sweep, of one leaf, writes: three leaves, and the nodes above them.
const SWEEP_BYTES_MIN: u64 = 192 << 10;

/// Readers that keep less than this from being reused do not matter.
pub(crate) const PINNED_BYTES_MIN: u64 = 1 << 20;

/// These records have taken a few MB in the index.
const FREED_RECORDS_MIN: u64 = 50_000;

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
            if revision <= store.compaction.floor {
                return Ok(Err(Rejected::Compacted));
            }
            if revision > store.revision {
                return Ok(Err(Rejected::FutureRevision));
            }
            if planted(Bug::FloorBeforeWrite) {
                store.compaction.floor = revision;
            }
            let row = revision.to_le_bytes();
            let put = store.tree.put_row_from_reserve(META, SCHEDULED_COMPACTION_ROW, &row);
            put.map_err(Fatal::before_change)?;
            store.compaction.raise_floor(revision);
            store.is_changed = true;
            Ok(Ok(Revision(store.revision)))
        })
    }

    /// Whether compacted records are still waiting to be removed, or leaves to be repacked.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.compaction.has_work() || self.has_garbage() || self.is_repacking()
    }

    /// Lets the jobs of [`Store::plan_sweep`] refill the leaves that compactions have left partly
    /// empty, which brings the store to about the size of a fresh copy. They read all leaves.
    ///
    /// Returns false, and costs nothing, if a repack is running, or if it could save no more than
    /// `allowed_bytes` or 1/64 of the store. So pass half of the space that is left, at any time.
    pub fn repack(&mut self, allowed_bytes: u64) -> bool {
        let end = self.tree.last_key().unwrap_or(Key::MIN);
        self.repack.start(allowed_bytes, self.tree.bytes_in_use(), end)
    }

    /// Whether [`Store::repack`] needs further jobs. Closing the store ends it.
    #[must_use]
    pub fn is_repacking(&self) -> bool {
        self.repack.next().is_some()
    }

    /// The bytes by which the writes are ahead of the sweep jobs; 0 if they are not. Garbage stays
    /// bounded at any write rate if the application runs jobs before it adds to this.
    #[must_use]
    pub fn sweep_debt(&self) -> u64 {
        self.compaction.credit().min(0).unsigned_abs()
    }

    /// Lets compaction leave records on the disk while they are less than a third of their
    /// neighbours, which a sweep would have to rewrite. No read, hash or snapshot sees them. They
    /// never take more than a third of the bytes in use for long, and are removed when this is
    /// turned off again. It is off after opening and after [`Store::replace`].
    pub fn postpone_sweeps(&mut self, may_postpone: bool) {
        self.compaction.allowance = if may_postpone { Allowance::SMALL } else { Allowance::NONE };
    }

    /// About how many of the bytes in use [`Store::postpone_sweeps`] has left.
    #[must_use]
    pub fn postponed_bytes(&self) -> u64 {
        self.compaction.postponed_bytes()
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
        self.compaction.has_passed(revision) && self.postponed_bytes() == 0 && !self.has_garbage()
    }

    /// The number of compactions that are running or waiting, at most 11. More than one means that
    /// the jobs run too slowly.
    #[must_use]
    pub fn unfinished_compactions(&self) -> usize {
        self.compaction.unfinished()
    }

    /// Returns true once after compaction has freed enough memory for a call of
    /// [`revd_disk::release_free_memory`].
    pub fn take_freed_memory(&mut self) -> bool {
        let is_due = self.removed_records >= FREED_RECORDS_MIN && !self.is_compacting();
        if is_due {
            self.removed_records = 0;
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
        let step = match self.repack.next() {
            _ if self.has_garbage() => self.plan_sweeps(),
            Some(from) if !self.compaction.has_work() => self.plan_repack(from),
            _ => Ok(self.plan_pass()),
        };
        let step = Box::new(step.transpose()?);
        let in_flight = Arc::new(());
        self.sweep_in_flight = Arc::downgrade(&in_flight);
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
        self.sweep_in_flight.strong_count() > 0
    }

    fn plan_pass(&mut self) -> Option<Step> {
        if self.compaction.phase().is_none() {
            let deleted = self.keys.read().weight().deleted;
            self.compaction.start_pass(&self.view, self.is_changed, deleted);
        }
        self.compaction.plan(&self.options, &self.keys.read())
    }

    fn plan_repack(&mut self, from: Key) -> Result<Option<Step>, Fatal> {
        let budget = self.sweep_budget(self.options.sweep_bytes.min(REPACK_STEP_BYTES))?;
        Ok(budget.map(|budget| Step::Repack(self.tree.plan_sweep(from, budget))))
    }

    fn plan_sweeps(&mut self) -> Result<Option<Step>, Fatal> {
        let Some(budget) = self.sweep_budget(self.options.sweep_bytes)? else { return Ok(None) };
        let (ranges, end) = self.compaction.garbage.lowest(self.first_retained());
        let sweeps = self.tree.plan_sweeps(&ranges, budget)?;
        // The last sweep ends before the first range only if no record is left in the ranges.
        let covered = sweeps.last().map(|last| last.range().1).filter(|at| *at > ranges[0].start);
        Ok(Some(Step::Sweep { sweeps, ranges, end: end.min(covered.unwrap_or(Key::MAX)) }))
    }

    /// How many bytes the next job may rewrite. The old leaves become free only after the new ones
    /// are written, so a checkpoint that outgrew a full disk could never be written.
    fn sweep_budget(&mut self, bytes_max: usize) -> Result<Option<usize>, Fatal> {
        let usual = (bytes_max as u64).min(self.tree.bytes_in_use());
        // A sweep frees nothing that a reader holds.
        let reserve = if self.options.cancels_readers { Reserve::None } else { Reserve::Half };
        for budget in [usual, 0] {
            let estimate =
                SpaceEstimate { bytes: 2 * budget + SWEEP_BYTES_MIN, ..SpaceEstimate::default() };
            match self.admit(estimate, reserve) {
                Err(Fatal::Full { .. }) => {}
                admitted => return admitted.map(|()| Some(budget as usize)),
            }
        }
        if reserve == Reserve::Half && self.tree.stats().pinned_bytes >= PINNED_BYTES_MIN {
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
        let is_own = self.sweep_in_flight.ptr_eq(&Arc::downgrade(&done.in_flight));
        self.removed_records += done.removed();
        drop(done.in_flight);
        self.poison_on_error(|store| {
            if !is_own {
                // The job belongs to a store that this one has replaced.
                return Ok(());
            }
            match done.done {
                StepResult::Sweep { swept, end } => {
                    let padding_bytes = swept.iter().map(SweepResult::padding_bytes).sum();
                    swept.into_iter().try_for_each(|swept| store.tree.apply_sweep(swept))?;
                    store.repack.swept(padding_bytes, &store.tree.stats());
                    store.compaction.garbage.clear_before(end);
                    store.is_changed = true;
                }
                StepResult::Repack(packed) => {
                    store.repack.advance(packed.as_ref());
                    packed.into_iter().try_for_each(|packed| store.tree.apply_sweep(packed))?;
                    store.is_changed = true;
                }
                StepResult::Unreadable(ranges) => store.compaction.add_unread_garbage(ranges),
                StepResult::StartHash(hash) => store.compaction.hash_started(hash),
                StepResult::Trim(front) => {
                    store.edit_keys(|keys| keys.remove_front(&front));
                    store.compaction.trimmed(front, &store.keys.read());
                    store.is_changed = true;
                }
                StepResult::Scan(scanned) => store.compaction.scanned(scanned),
                StepResult::InWriter => match store.compaction.phase() {
                    Some((floor, Phase::Finish)) => store.finish_pass(floor)?,
                    _ => {
                        store.release_keys();
                        let keys_max = store.options.sweep_keys.max(1);
                        store.compaction.trim_tombstones(&store.keys, keys_max);
                        store.is_changed = true;
                    }
                },
            }
            Ok(())
        })
    }

    fn finish_pass(&mut self, floor: i64) -> Result<(), Fatal> {
        match self.tree.put_row_from_reserve(META, FINISHED_COMPACTION_ROW, &floor.to_le_bytes()) {
            // Without the row, the next open starts a pass that finds nothing to remove.
            Ok(()) | Err(revd_btree::Error::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        if let Some(hash) = self.compaction.finish() {
            push_compaction_hash(&mut self.hashes, hash);
            self.is_changed = true;
        }
        Ok(())
    }
}
