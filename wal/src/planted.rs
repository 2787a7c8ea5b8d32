//! Deliberate bugs that the concurrency tests must detect. Each is inserted where a real mistake
//! could be made.
//!
//! Without the feature `planted-bugs` the bugs are compiled out: [`Planted::is`] is then the
//! constant `false`. To add a bug, add a variant to [`Bug`], and check `planted.is(Bug::…)` where
//! the bug belongs.

/// A bug to be planted with [`Wal::plant`](crate::Wal::plant).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    allow(dead_code, unreachable_pub, reason = "public and used only with planted-bugs")
)]
#[non_exhaustive]
pub enum Bug {
    /// An append writes at the end of the log while maintenance writes zeros there.
    TakeRoomBesideZeros,
    /// The file of a released segment is reused while a reader still reads it.
    ReuseWhileRead,
}

/// The planted bug, if any. A log with a bug has its own asserts off, so that the tests have to
/// find the bug.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Planted {
    #[cfg(feature = "planted-bugs")]
    pub(crate) bug: Option<Bug>,
}

#[cfg(feature = "planted-bugs")]
impl Planted {
    pub(crate) fn is(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) fn is_asserting(self) -> bool {
        self.bug.is_none()
    }
}

#[cfg(not(feature = "planted-bugs"))]
#[allow(clippy::unused_self, reason = "same signature as with the planted-bugs feature")]
impl Planted {
    pub(crate) const fn is(self, _: Bug) -> bool {
        false
    }

    pub(crate) const fn is_asserting(self) -> bool {
        true
    }
}
