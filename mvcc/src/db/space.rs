//! Admits the writes that add data. One that does not fit makes room first, on its own thread, so
//! that it fails only if waiting would not help.

use super::error::{Error, FileError, Result};
use super::format::random_number;
use super::options::Retention;
use super::writer::{DIRTY_BYTES_MAX, Writer};
use crate::{ImageJob, ImageTime, SpaceEstimate};

/// After a sweep, one checkpoint stops using its blocks, one frees them, and one returns them to
/// the file system.
pub(super) const CHECKPOINTS_TO_FREE: u32 = 3;

impl Writer {
    /// Checks that a write fits in the quota and on the disk.
    pub(super) fn admit(&mut self, estimate: SpaceEstimate) -> Result<()> {
        let (mut checkpoints, mut has_compacted) = (0, false);
        while let Some(shortage) = self.shortage(estimate)? {
            if !self.quota.admits(0, estimate.bytes) {
                return Err(shortage);
            }
            self.check_writable()?;
            self.commit()?;
            if matches!(shortage, Error::DiskFull(_)) && self.remove_image()? {
                continue;
            } else if self.sweep_now()? {
                checkpoints = 0;
                // No other thread can write the new leaves, and a repack may rewrite them all.
                if self.store.dirty_bytes() > DIRTY_BYTES_MAX {
                    self.save()?;
                }
            } else if checkpoints < CHECKPOINTS_TO_FREE {
                // It writes nothing if there is nothing to free.
                self.save()?;
                checkpoints += 1;
            } else if self.store.remove_compacted()
                || self.apply_retention_exactly()?
                || self.store.repack(0)
            {
                continue;
            } else if matches!(shortage, Error::DiskFull(_)) && self.backups.is_locked() {
                // A backup keeps the blocks of its state.
                drop(self.backups.write());
                checkpoints = 0;
            } else if (has_compacted || self.fits_without_history(estimate)?)
                && self.shrink_history()?
            {
                has_compacted = true;
            } else if has_compacted && self.run(|store| store.has_space(estimate))? {
                // Only the unused ends of pages exceed the quota.
                break;
            } else {
                return Err(shortage);
            }
        }
        Ok(())
    }

    pub(super) fn plan_image(&mut self, time: ImageTime) -> Result<Option<ImageJob>> {
        let free = self.free_bytes();
        self.run(|store| store.plan_image(time, free, random_number))
    }

    /// Returns whether there was an image of the index.
    fn remove_image(&mut self) -> Result<bool> {
        let job = self.run(|store| store.plan_image(ImageTime::Running, 0, random_number))?;
        let is_removed = job.is_some_and(|job| job.run().is_ok());
        if is_removed {
            self.store.recheck_space();
        }
        Ok(is_removed)
    }

    /// Returns whether there was more history than an explicit retention asks for.
    fn apply_retention_exactly(&mut self) -> Result<bool> {
        let (oldest, latest) = (self.store.compacted().max(1), self.store.revision().0);
        let floor = match self.limits.retention {
            Retention::Automatic => 0,
            _ => self.floor(latest, false)?.min(latest),
        };
        if floor > oldest { self.compact(floor).map(|()| true) } else { Ok(false) }
    }

    /// A write that will be rejected must not cost the history.
    fn fits_without_history(&mut self, estimate: SpaceEstimate) -> Result<bool> {
        let (quota, is_default) = (self.quota, self.limits.retention == Retention::Automatic);
        Ok(is_default
            && self.run(|store| {
                let (used, missing) = (store.bytes_in_use(), store.missing_bytes(estimate)?);
                // The tree reports one shortage at a time. A further one may have the write's size.
                let needed = missing.map_or(0, |missing| missing + estimate.bytes);
                // With more than that, the store would end up no larger than its history is now.
                let needed = needed.min((used + estimate.bytes).div_ceil(2));
                let history = store.sizes().history().space();
                Ok(quota.admits(used.saturating_sub(history), estimate.bytes) && needed <= history)
            })?)
    }

    fn shortage(&mut self, estimate: SpaceEstimate) -> Result<Option<Error>> {
        let (used, added) = (self.store.bytes_in_use(), estimate.bytes);
        if !self.quota.admits(used, added) {
            return Ok(Some(Error::QuotaExceeded { added, used, quota: self.quota.bytes() }));
        }
        let fits = self.run(|store| store.has_space(estimate))?;
        let text = || format!("the disk of {} is full", self.path.display());
        Ok((!fits).then(|| Error::disk_full(FileError::new(&self.path, text()))))
    }

    /// Starts to remove what is compacted, or else compacts the older half of the history. Returns
    /// false if that cannot help.
    fn shrink_history(&mut self) -> Result<bool> {
        if self.store.remove_compacted() {
            return Ok(true);
        }
        let (oldest, latest) = (self.store.compacted().max(1), self.store.revision().0);
        let has_history = oldest < latest && self.store.stats().spare > 0;
        if !has_history || self.store.is_compacting() {
            return Ok(false);
        }
        self.compact(latest - (latest - oldest) / 2).map(|()| true)
    }

    /// Completes one step of compaction. Returns false if there is none.
    fn sweep_now(&mut self) -> Result<bool> {
        if !self.store.is_sweeping() {
            let job = self.run(|store| Ok(store.plan_sweep()))?;
            let mut slot = self.sweep.lock();
            *slot = slot.take().or_else(|| job.map(|job| job.run()));
        }
        self.finish_sweep()
    }

    /// Waits for the step of compaction that runs in the background, if any, and applies it.
    pub(super) fn finish_sweep(&mut self) -> Result<bool> {
        let Some(done) = self.sweep.lock().take() else { return Ok(false) };
        self.has_swept = true;
        self.run(|store| store.apply_sweep(done?).map(|()| store.publish_tree())).map(|()| true)
    }
}
