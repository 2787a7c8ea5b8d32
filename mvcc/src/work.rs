//! Counts each thread's work, so that a thread that serves many clients can bound its turns.
//!
//! One *unit* is a visit to one key, record, event, watcher or permission, or a copy of
//! [`UNIT_BYTES`]. It takes between 10 and 500 ns. Unlike time, the count is the same on every
//! machine and under any load, so tests can assert on it. No stored state depends on it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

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
