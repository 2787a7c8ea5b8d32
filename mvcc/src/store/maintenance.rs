//! Removes compacted records and writes checkpoints on the caller's thread, for applications
//! without background threads.

use std::time::Duration;

use super::Store;
use crate::error::Fatal;

/// The minimum time between two checkpoints that [`Store::maintain`] writes.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);

impl Store {
    /// Publishes, and makes all writes so far durable, with `metadata` as the checkpoint metadata.
    /// This combines [`Store::checkpoint`], the checkpoint's `write` and
    /// [`Store::finish_checkpoint`], and blocks on the disk.
    ///
    /// # Errors
    /// As [`Store::checkpoint`]. If storage has failed, the store must no longer be used.
    pub fn save(&mut self, metadata: &[u8]) -> Result<(), Fatal> {
        if let Some(checkpoint) = self.checkpoint(metadata)? {
            let written = checkpoint.write().map_err(Fatal::before_change)?;
            self.finish_checkpoint(written);
        }
        Ok(())
    }

    /// Performs one bounded step of maintenance. It removes compacted records, reading up to about
    /// `budget` bytes, and writes a checkpoint with `metadata` unless it tried to write one in the
    /// last 100 ms. Returns the time for the next call, or `None` if none is needed before the next
    /// write.
    ///
    /// `now` may come from any monotonic clock. The call blocks on the disk. To avoid that, use
    /// [`Store::plan_sweep`] and [`Store::checkpoint`], whose jobs run on any thread.
    ///
    /// # Errors
    /// If [`Fatal::is_full`] is true, there is currently no space for a checkpoint. After any other
    /// [`Fatal`] the store must no longer be used.
    pub fn maintain(
        &mut self,
        now: Duration,
        budget: usize,
        metadata: &[u8],
    ) -> Result<Option<Duration>, Fatal> {
        let configured = std::mem::replace(&mut self.options.sweep_bytes, budget);
        let job = self.plan_sweep();
        self.options.sweep_bytes = configured;
        let has_job = job.is_some();
        if let Some(job) = job {
            let done = self.poison_on_error(|_| job.run())?;
            self.apply_sweep(done)?;
            self.publish();
        }
        let mut next_call = Some(self.next_checkpoint_at);
        if now >= self.next_checkpoint_at {
            self.next_checkpoint_at = now + CHECKPOINT_INTERVAL;
            next_call = match self.checkpoint(metadata) {
                Ok(Some(checkpoint)) => {
                    let written = checkpoint.write().map_err(Fatal::before_change)?;
                    self.finish_checkpoint(written);
                    // Only a further checkpoint frees the blocks that this one has replaced.
                    Some(self.next_checkpoint_at)
                }
                Ok(None) => None,
                // Another thread is writing a checkpoint.
                Err(Fatal::CheckpointPending) => Some(self.next_checkpoint_at),
                Err(fatal) => return Err(fatal),
            };
        }
        // Without a job, compaction waits for a checkpoint.
        let sweep_at = if has_job { now } else { self.next_checkpoint_at };
        Ok(if self.is_compacting() { Some(sweep_at) } else { next_call })
    }
}
