//! Bugs that a simulation has to find. Each is planted where a programmer could make it.
//!
//! Only the unit tests of this crate and builds with the feature `planted-bugs` contain them.
//! Otherwise [`planted`] is the constant `false`. To plant another bug, add a variant to [`Bug`],
//! and `planted(Bug::…)` where the bug takes effect.

/// A bug for [`with_bug`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(any(test, feature = "planted-bugs")),
    allow(dead_code, unreachable_pub, reason = "the feature makes it public")
)]
#[non_exhaustive]
pub enum Bug {
    /// A watch that still lacks the last revision of the history counts as live.
    SkipRevisionAtCatchUp,
    /// A stream with a full queue drops events, instead of reading them from the history later.
    DropWhenQueueIsFull,
    /// A progress message is sent although some watches are behind.
    ProgressWhileBehind,
    /// A task that waits for events is not woken when there are some.
    ForgetToWake,
    /// Reads below the compaction floor are answered with the remaining records.
    ReadBelowFloor,
    /// A compaction raises the floor before its row is written.
    FloorBeforeWrite,
    /// A revoke removes its lease's row before it has reserved the space for the tombstones.
    RevokeBeforeReserve,
}

#[cfg(any(test, feature = "planted-bugs"))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `simulation` on this thread with a planted bug.
#[cfg(any(test, feature = "planted-bugs"))]
pub fn with_bug<T>(bug: Bug, simulation: impl FnOnce() -> T) -> T {
    /// Removes the bug again, even if the simulation panics.
    struct Out;
    impl Drop for Out {
        fn drop(&mut self) {
            PLANTED.set(None);
        }
    }
    PLANTED.set(Some(bug));
    let _out = Out;
    simulation()
}

/// Whether the bug is planted.
#[cfg(any(test, feature = "planted-bugs"))]
pub(crate) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether the bug is planted.
#[cfg(not(any(test, feature = "planted-bugs")))]
pub(crate) const fn planted(_: Bug) -> bool {
    false
}
