//! Lets another thread observe and cancel a restore.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::Error;

/// The progress and the cancellation of one [`restore_with`](crate::restore_with).
#[derive(Debug, Default)]
pub struct RestoreHandle {
    bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl RestoreHandle {
    /// The bytes of keys and values that have been copied.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Makes the restore fail with [`Error::Cancelled`] at its next record. It completes if no
    /// record is left.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Whether [`RestoreHandle::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }

    /// Counts copied bytes, and fails after a cancellation.
    pub(crate) fn advance(&self, bytes: usize) -> Result<(), Error> {
        self.bytes.fetch_add(bytes as u64, Relaxed);
        if self.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }
}
