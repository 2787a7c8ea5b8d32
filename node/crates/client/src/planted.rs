//! Planted bugs: deliberate defects that the simulations must detect. They can be enabled only in
//! this crate's own tests.

/// A bug that the simulation can turn on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), allow(dead_code, reason = "only tests enable these deliberate bugs"))]
pub(crate) enum Bug {
    /// A waiter does not check that its own key still exists.
    ForgetOwnKey,
    /// A waiter misses a deletion between reading the queue and starting its watch.
    WatchFromNow,
    /// A cancelled waiter leaves its key in the queue.
    KeepPlace,
    /// A cancelled waiter deletes the key although another task has re-entered with the same lease.
    LeaveForAll,
    /// A new waiter does not check for predecessors.
    JumpQueue,
    /// The key is not cleaned up if the response to entering the queue is lost.
    ForgetLostEntry,
    /// A resumed watch restarts at its original revision.
    RepeatChanges,
    /// The TLS and HTTP/2 handshakes have no timeout.
    NoHandshakeTimeout,
    /// A watch does not require a leader.
    WatchWithoutLeader,
    /// A session relies on its renewal task, and does not read the clock.
    IgnoreClock,
    /// A watch resumes at a cluster whose revision went back.
    IgnoreRollback,
}

#[cfg(test)]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Enables one bug for this thread, or none.
#[cfg(test)]
pub(crate) fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// Whether this bug is turned on.
#[cfg(test)]
pub(crate) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether this bug is turned on.
#[cfg(not(test))]
pub(crate) const fn planted(_: Bug) -> bool {
    false
}
