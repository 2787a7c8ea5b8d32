//! Deliberate bugs that a test can switch on, to prove that the test suite detects them. Each bug
//! is at a place in the code where a programmer could plausibly make that mistake.
//!
//! The bugs exist only in builds with the feature `planted-bugs`. In other builds, [`planted`]
//! always returns `false`. To add a bug, add a variant to [`Bug`], and guard the faulty behaviour
//! with `planted(Bug::…)`.

/// A bug that [`with_bug`] turns on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    allow(
        dead_code,
        unreachable_pub,
        reason = "the enum is exported only with the feature `planted-bugs`"
    )
)]
#[non_exhaustive]
pub enum Bug {
    /// Blocks are reused while a pin may still see their old contents.
    ReuseWhileRead,
    /// A reused block still counts as verified, so its new contents are never checked.
    TrustWhatWasThere,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `work` with a bug turned on for the writers of this thread.
#[cfg(feature = "planted-bugs")]
pub fn with_bug<T>(bug: Bug, work: impl FnOnce() -> T) -> T {
    /// Turns the bug off when dropped, even after a panic.
    struct ResetOnDrop;
    impl Drop for ResetOnDrop {
        fn drop(&mut self) {
            PLANTED.set(None);
        }
    }
    PLANTED.set(Some(bug));
    let _guard = ResetOnDrop;
    work()
}

/// Whether this bug is turned on.
#[cfg(feature = "planted-bugs")]
pub(crate) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether this bug is turned on.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn planted(_: Bug) -> bool {
    false
}
