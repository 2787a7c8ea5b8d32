//! Deliberately injected ("planted") bugs: realistic mistakes that a test can switch on, to check
//! that the simulations detect them.
//!
//! They exist only in this crate's unit tests and in builds with the feature `planted-bugs`.
//! Otherwise [`planted`] is the constant `false`. To add a bug, add a variant to [`Bug`], and check
//! `planted(Bug::…)` where the bug takes effect.

/// A bug for [`with_bug`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(any(test, feature = "planted-bugs")),
    allow(dead_code, unreachable_pub, reason = "public only with the `planted-bugs` feature")
)]
#[non_exhaustive]
pub enum Bug {
    /// A watcher that still lacks the newest revision is marked as synced.
    SkipRevisionAtCatchUp,
    /// A stream with a full queue drops events, instead of reading them from the history later.
    DropWhenQueueIsFull,
    /// A progress notification is sent although some watchers are unsynced.
    ProgressWhileBehind,
    /// A task that waits for events is not woken when there are some.
    ForgetToWake,
    /// Reads below the compaction floor return the remaining records.
    ReadBelowFloor,
    /// A compaction raises the floor before its row is written.
    FloorBeforeWrite,
    /// A revoke removes its lease's row before it has reserved the space for the tombstones.
    RevokeBeforeReserve,
    /// A sweep skips its oldest garbage, and so may remove a tombstone before the earlier put.
    TombstoneBeforePut,
    /// A count includes the keys that were created or deleted after the reader's revision.
    CountUnpublished,
    /// A range skips the leaves of the index whose keys were deleted after the reader's revision.
    SkipLaterDeletions,
    /// A sweep removes a tombstone although that of the key's put was postponed.
    TombstoneBeforePostponed,
    /// A response from the history has the store's revision, although earlier events follow.
    HeaderRunsAhead,
    /// A walk of the index skips the subtrees whose newest change is the first wanted revision.
    SkipFirstChanges,
    /// A walk of the index resumes after the key at which it stopped.
    ResumeAfterKey,
    /// A listing that drops its last revision still claims to have it.
    ListDroppedRevision,
    /// A watcher uses another's listing, which starts after the revision that it needs.
    ShareLaterListing,
    /// A history read that stops within a revision returns a part of it.
    ReturnPartOfRevision,
    /// A watcher becomes synced while the hub leaves the next revision to the history.
    SyncBeforeSkippedRevision,
    /// A search of a key's history follows a link that skips the wanted record.
    SkipPastRevision,
    /// A trim also removes the records that the revision after the floor has replaced.
    TrimBeyondFloor,
    /// A trim reports a replaced tombstone again when it reaches the front of the queue.
    TrimTombstoneTwice,
    /// A pass overlooks the tombstones that were replaced after its floor.
    KeepReplacedTombstones,
    /// An image of the index is used although it is of another history.
    ForeignImage,
    /// The checksums of an image are not compared.
    UncheckedImage,
    /// An image keeps the records that were removed after it was written.
    ImageKeepsRemoved,
    /// An image lacks the garbage that a scan has selected.
    ImageWithoutGarbage,
}

#[cfg(any(test, feature = "planted-bugs"))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `simulation` on this thread with a planted bug.
#[cfg(any(test, feature = "planted-bugs"))]
pub fn with_bug<T>(bug: Bug, simulation: impl FnOnce() -> T) -> T {
    /// Removes the bug again, even if the simulation panics.
    struct RemoveOnDrop;
    impl Drop for RemoveOnDrop {
        fn drop(&mut self) {
            PLANTED.set(None);
        }
    }
    PLANTED.set(Some(bug));
    let _guard = RemoveOnDrop;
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
