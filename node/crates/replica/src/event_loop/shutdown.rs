//! When and how a member stops.
//!
//! In a graceful shutdown it drops new calls, completes deferred work, waits for the running jobs,
//! and writes a final checkpoint and an image of the key index, so that the next start is fast.

use revd_mvcc::store::ImageTime;

use super::reclaim::update_image;
use super::{Context, Host};
use crate::Fatal;

/// Why a member stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The application stopped it.
    Stopped,
    /// It was removed from its cluster.
    Removed,
    /// It has lost data. When it is started again, it recovers the data from its peers.
    Lost,
}

#[derive(Debug, Default)]
pub(super) struct Shutdown {
    pub(super) is_requested: bool,
    reason: Option<Ended>,
    has_checkpointed: bool,
}

impl Shutdown {
    pub(super) fn has_begun(&self) -> bool {
        self.reason.is_some()
    }

    /// Returns whether the shutdown has begun.
    pub(super) fn begin_if_due(&mut self, is_removed: bool, cx: &mut Context<impl Host>) -> bool {
        if self.is_requested || is_removed {
            self.reason = Some(if self.is_requested { Ended::Stopped } else { Ended::Removed });
            cx.host.set_pulse(None);
        }
        self.has_begun()
    }

    /// Returns the reason for the shutdown once it is complete.
    pub(super) fn step(
        &mut self,
        is_writing: bool,
        cx: &mut Context<impl Host>,
    ) -> Result<Option<Ended>, Fatal> {
        let machine = &mut cx.machine;
        let is_busy = is_writing
            // With no write in flight, a checkpoint waits for the WAL only if the disk is full.
            || (machine.is_checkpointing() && !cx.consensus.is_checkpoint_waiting())
            || machine.is_sweeping()
            || machine.is_prefetching()
            || machine.is_installing();
        if is_busy {
            return Ok(None);
        }
        if std::mem::replace(&mut self.has_checkpointed, true) {
            return Ok(self.reason);
        }
        let persisted = cx.consensus.status().persisted;
        if self.reason == Some(Ended::Stopped) && machine.can_checkpoint(persisted) {
            update_image(ImageTime::Closing, cx)?;
        }
        match cx.machine.checkpoint(persisted) {
            Ok(Some(job)) => {
                cx.host.start_job(job);
                Ok(None)
            }
            // The checkpoint is optional: the WAL still has all of its entries.
            Err(fatal) if !fatal.is_full() => Err(fatal),
            _ => Ok(self.reason),
        }
    }
}
