//! Counts each thread's work, so that a thread that serves many clients can bound its turns.
//!
//! One *unit* is a visit to one key, record, event, watcher or permission, or a copy of
//! [`UNIT_BYTES`]. Unlike time, the count is the same on every machine and under any load, so tests
//! can assert on it. No stored state depends on it.
//!
//! A read that cannot be interrupted and resumed runs [`limited`]. If it reaches the limit, it
//! stops, and its caller repeats it on a thread where it delays no other client.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The number of copied bytes that count as one unit.
pub const UNIT_BYTES: usize = 1024;

/// A thread adds to the total in steps of this many units, so that threads rarely share a write.
const REPORT_UNITS: u64 = 128;

static TOTAL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static DONE: Cell<u64> = const { Cell::new(0) };
    /// The value of `DONE` that [`allows`] does not let work exceed; 0 once it has denied some.
    static END: Cell<u64> = const { Cell::new(u64::MAX) };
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

/// Runs `reads` with a limit of `units`, or with less if an enclosing limit is nearer.
///
/// The reads of a [`View`](crate::View) then fail with [`Fatal::WorkLimit`](crate::Fatal) at the
/// first key beyond it. The poll of a watch stream fails in the same way, unless it can return a
/// shorter response, and loses no event. Never write to a store within a limit.
pub fn limited<T>(units: usize, reads: impl FnOnce() -> T) -> T {
    /// Restores the enclosing limit, even after a panic.
    struct Restore(u64);
    impl Drop for Restore {
        fn drop(&mut self) {
            END.set(self.0);
        }
    }
    let enclosing = Restore(END.get());
    END.set(enclosing.0.min(done().saturating_add(units as u64)));
    reads()
}

/// Whether `units` more fit within the limit. After a denial, nothing fits any more, so a caller
/// that knows its cost in advance can stop a whole read before it starts.
#[inline]
#[must_use]
pub fn allows(units: usize) -> bool {
    let end = END.get();
    let fits = end > 0 && done().saturating_add(units as u64) <= end;
    if !fits {
        END.set(0);
    }
    fits
}

/// Whether [`allows`] has denied work within the current limit.
#[must_use]
pub fn was_denied() -> bool {
    END.get() == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_lasts_until_the_end_of_its_limit() {
        limited(10, || {
            add(4);
            assert!(allows(6) && !was_denied());
            limited(100, || assert!(!allows(7) && !allows(0) && was_denied()));
            assert!(allows(6));
        });
        assert!(allows(usize::MAX));
    }
}
