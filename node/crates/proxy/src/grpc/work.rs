//! Counts each thread's work, so that no task keeps its thread from renewals and probes.
//!
//! One *unit* is a visit to one watcher, broadcast, event or frame, or a copy of [`UNIT_BYTES`].
//! A loop over a size that clients control runs in *steps*, and calls [`pace`] between them.

use std::cell::Cell;
use std::pin::pin;
use std::task::Context;

use tokio::task::yield_now;

/// The number of copied bytes that count as one unit.
pub(super) const UNIT_BYTES: usize = 1024;

/// The maximum number of watchers that one step handles, and so while it holds a lock.
pub(super) const STEP_WATCHERS: usize = 128;

/// A task yields once its thread has done this much work.
const YIELD_UNITS: u64 = 512;

thread_local! {
    static DONE: Cell<u64> = const { Cell::new(0) };
    /// The value of `DONE` when a task last yielded in [`pace`].
    static YIELDED_AT: Cell<u64> = const { Cell::new(0) };
}

/// Counts work that this thread has done.
pub(super) fn add(units: usize) {
    DONE.set(DONE.get() + units as u64);
}

/// The units that this thread has done since it started.
pub(super) fn done() -> u64 {
    DONE.get()
}

/// Lets other tasks run, if this thread has done enough work since it last did so.
pub(super) async fn pace() {
    if done() - YIELDED_AT.get() >= YIELD_UNITS {
        YIELDED_AT.set(done());
        yield_now().await;
    }
}

/// Wakes the current task again. Unlike a direct wake-up, this lets the runtime poll its sockets
/// first.
pub(super) fn wake_later(cx: &mut Context<'_>) {
    let _ = pin!(yield_now()).poll(cx);
}
