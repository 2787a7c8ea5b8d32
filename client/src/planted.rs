//! Deliberate bugs that the simulation must find. They exist in this crate's own tests alone.

/// A bug that the simulation can turn on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), allow(dead_code, reason = "nobody turns them on"))]
pub(crate) enum Bug {
    /// Who waits does not look whether its own key is still there.
    ForgetOwnKey,
    /// A deletion between a look at the queue and the watch for it is missed.
    WatchFromNow,
    /// Who gives up leaves its key in the queue.
    KeepPlace,
    /// Who gives up deletes the key of whoever has entered again with the same lease.
    LeaveForAll,
    /// Who enters a queue does not look whether somebody was there before.
    JumpQueue,
    /// If the answer to the entry is lost, the key stays.
    ForgetLostEntry,
    /// A watch that resumes begins where it has begun before.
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

/// Turns a bug on for this thread, or all of them off.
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
