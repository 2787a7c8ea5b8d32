//! Counts each thread's work, so that a thread that serves many clients can bound its turns.
//!
//! One *unit* is a visit to one key, record, event, watcher or permission, or a copy of
//! [`UNIT_BYTES`]. Unlike time, the count is the same on every machine and under any load, so tests
//! can assert on it. No stored state depends on it.
//!
//! A read that cannot be interrupted and resumed has a [`WorkLimit`]. If it reaches that, it
//! stops, and its caller repeats it on a thread where it delays no other client.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::error::Fatal;

/// The number of copied bytes that count as one unit.
pub const UNIT_BYTES: usize = 1024;

/// A thread adds to the total in steps of this many units, so that threads rarely share a write.
const REPORT_UNITS: u64 = 128;

static TOTAL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static DONE: Cell<u64> = const { Cell::new(0) };
}

/// Counts work that this thread has done.
#[inline]
pub fn add(units: usize) {
    let before = DONE.get();
    let after = before + units as u64;
    DONE.set(after);
    let steps = after / REPORT_UNITS - before / REPORT_UNITS;
    if steps > 0 {
        TOTAL.fetch_add(steps * REPORT_UNITS, Relaxed);
    }
}

/// The units that this thread has done since it started.
#[inline]
#[must_use]
pub fn done() -> u64 {
    DONE.get()
}

/// The units that all threads of the process have done. It lacks up to 127 of each thread.
#[must_use]
pub fn total() -> u64 {
    TOTAL.load(Relaxed)
}

/// How much more work the current thread may do before its reads stop; see
/// [`View::limited`](crate::View::limited).
///
/// One unit is a visit to one key, record or event, or a copy of 1 KiB. Like a deadline, a limit is
/// shared by all reads that have a copy of it. Each thread counts its own work, so create the limit
/// on the thread that reads.
#[derive(Clone, Copy, Debug)]
pub struct WorkLimit {
    /// The value of [`done`] that work may not exceed.
    end: u64,
}

impl WorkLimit {
    /// Allows any work, on any thread.
    pub const NONE: Self = Self { end: u64::MAX };

    /// Allows `units` from now on.
    #[must_use]
    pub fn new(units: usize) -> Self {
        Self { end: done().saturating_add(units as u64) }
    }

    /// Checks that `units` more fit within the limit. It counts no work.
    ///
    /// # Errors
    /// [`Fatal::WorkLimit`] if they do not.
    #[inline]
    pub fn check(self, units: usize) -> Result<(), Fatal> {
        if done().saturating_add(units as u64) <= self.end { Ok(()) } else { Err(Fatal::WorkLimit) }
    }
}
