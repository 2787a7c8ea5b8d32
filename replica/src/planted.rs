//! Deliberate bugs that the simulation must find, each in the place where a programmer could make
//! it.
//!
//! A build without the feature `planted-bugs` has none of them: [`planted`] is then the constant
//! `false`. To add a bug, add a line to [`Bug`], and call `planted(Bug::…)` in the code that it
//! changes.

/// A bug that [`with_bug`] turns on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    allow(dead_code, unreachable_pub, reason = "the feature makes it public")
)]
#[non_exhaustive]
pub enum Bug {
    /// A checkpoint's note names the entry before the last applied one, so a restart applies the
    /// last one again.
    CheckpointBehind,
    /// A checkpoint is written before the log is durable up to the same entry.
    CheckpointAheadOfLog,
    /// A vote is not stored.
    ForgetVote,
    /// A deposed leader's clock continues, and its expiries are handed to the new leader.
    ExpireDeposed,
    /// A deposed leader renews leases.
    RenewDeposed,
    /// A leader that is far from its quorum doubts what the quorum has just confirmed.
    DoubtAgain,
    /// A renewal does not reset the seconds left that a lease checkpoint has recorded.
    RenewBehindCheckpoint,
    /// A new leader counts down leases from the time of their grant.
    CountFromGrant,
    /// After a start, the Lessor does not know the existing leases.
    ForgetLeases,
    /// The kept command is used for the entry at its index, even if the term differs.
    KeepAcrossTerms,
    /// A command is sent to the leader twice.
    ProposeTwice,
    /// A proposal is made again although the leader may still have it.
    ProposeAgainTooEarly,
    /// A removed member still counts as a voter.
    CountRemoved,
    /// Installing a snapshot does not replace the members.
    InstallWithoutMembers,
    /// Reads are served before their read index is applied.
    ReadBeforeApplied,
    /// Reads use this member's own commit index as the read index.
    ReadByOwnCommit,
    /// After a start, a member does not know the standing alarms.
    ForgetAlarms,
    /// A put that this member has proposed loses its lease here, but not on other members.
    ForgetLeaseOfOwn,
    /// A caller gets no answer if its command is rejected.
    ForgetRejected,
    /// If the newest root is damaged, the tree counts as lost, although the root before it is
    /// intact.
    GiveUpRootBefore,
    /// An entry that meets a full disk is skipped.
    SkipStalled,
    /// A member with a damaged log votes and acknowledges as if its log were complete.
    ForgetRefill,
    /// Installing a snapshot does not replace users, roles and permissions.
    InstallWithoutUsers,
    /// Installing a snapshot does not replace the store of the v2 API.
    InstallWithoutV2,
    /// A read may be answered although it has seen keys from before the rights it was judged with.
    HoldOlderKeys,
    /// A read may be answered although rights have changed since it was judged.
    HoldOlderRights,
    /// A batch shows its keys before the rights that belong to them.
    ShowKeysFirst,
    /// The operations of a nested transaction need no permission.
    SkipNested,
    /// A change of a role does not reach the users who have used it before.
    KeepGrants,
    /// After a start, a member does not know that the cluster follows another one.
    ForgetSource,
    /// A batch of a source is taken although the state is another one than it follows on.
    TakeOvertaken,
    /// A caller who was identified before the last change of users and roles is not refused.
    PassOldRevision,
    /// An alarm is raised in memory before its row is written.
    AlarmBeforeWrite,
    /// A member is changed in memory before its row is written.
    MemberBeforeWrite,
    /// The Lessor is told of a lease before its row is written.
    GrantBeforeWrite,
    /// A lease checkpoint changes some leases before it has the space for all.
    CheckpointBeforeReserve,
    /// Users and roles are changed in memory before their rows are written.
    AuthBeforeWrite,
    /// The row with the new auth revision is written before the rows of users and roles.
    AuthRevisionBeforeRows,
    /// The index of the v2 store rises in memory before the rows of a change are written.
    V2IndexBeforeWrite,
    /// A live migration ends in memory before its row is written.
    CutoverBeforeWrite,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `simulation` on this thread with a bug turned on.
#[cfg(feature = "planted-bugs")]
pub fn with_bug<T>(bug: Bug, simulation: impl FnOnce() -> T) -> T {
    /// Turns the bug off when dropped, even after a panic.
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
