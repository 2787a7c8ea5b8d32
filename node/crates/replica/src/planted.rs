//! Bug injection: deliberate, realistic bugs that the deterministic simulation must detect.
//!
//! Without the `planted-bugs` feature, [`planted`] is the constant `false` and the bugs are
//! compiled out. To add a bug, add a variant to [`Bug`] and check `planted(Bug::…)` in the affected
//! code.

/// A bug that [`with_bug`] enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    allow(dead_code, unreachable_pub, reason = "public only with the `planted-bugs` feature")
)]
pub enum Bug {
    /// The checkpoint metadata names the entry before the last applied one, so a restart applies
    /// the last one twice.
    CheckpointBehind,
    /// A checkpoint is written before the log is durable up to the same entry.
    CheckpointAheadOfLog,
    /// A vote is not stored.
    ForgetVote,
    /// A deposed leader keeps expiring leases, and forwards the expiries to the new leader.
    ExpireDeposed,
    /// A deposed leader renews leases.
    RenewDeposed,
    /// A leader with high latency to its quorum distrusts a fresh leadership confirmation.
    DoubtAgain,
    /// A renewal does not reset the remaining TTL that a lease checkpoint has recorded.
    RenewBehindCheckpoint,
    /// A new leader counts down leases from the time of their grant.
    CountFromGrant,
    /// After a restart, the lessor does not load the existing leases.
    ForgetLeases,
    /// A cached command is used for the entry at its index, even if the term differs.
    KeepAcrossTerms,
    /// A command is sent to the leader twice.
    ProposeTwice,
    /// A proposal is retried although the leader may still have it.
    ProposeAgainTooEarly,
    /// A removed member still counts as a voter.
    CountRemoved,
    /// Installing a snapshot does not replace the members.
    InstallWithoutMembers,
    /// Reads are served before their read index is applied.
    ReadBeforeApplied,
    /// Reads use this member's own commit index as the read index.
    ReadByOwnCommit,
    /// After a restart, a member does not load the active alarms.
    ForgetAlarms,
    /// A put loses its lease on the proposing member, but not on the others.
    ForgetLeaseOfOwn,
    /// A caller gets no response if its command is rejected.
    ForgetRejected,
    /// If the newest root is corrupt, the tree is treated as lost although the previous root is
    /// intact.
    GiveUpRootBefore,
    /// An entry that hits a full disk is skipped.
    SkipStalled,
    /// A member with a corrupt WAL votes and acknowledges as if its log were complete.
    ForgetRefill,
    /// Installing a snapshot does not replace users, roles and permissions.
    InstallWithoutUsers,
    /// Keeps the old quotas and limits when it installs a snapshot.
    InstallWithoutLimits,
    /// Does not store the quotas and limits.
    ForgetLimits,
    /// Installing a snapshot does not replace the v2 store.
    InstallWithoutV2,
    /// A read is served from a revision older than the permissions that authorized it.
    HoldOlderKeys,
    /// A read is served although permissions have changed since it was authorized.
    HoldOlderRights,
    /// A batch publishes its keys before the matching permissions.
    ShowKeysFirst,
    /// The operations of a nested transaction need no permission.
    SkipNested,
    /// A permission that a role loses stays in its merged intervals.
    KeepGrants,
    /// After a restart, a member does not know that a live migration is running.
    ForgetSource,
    /// A migration batch is applied although it was computed for a different revision.
    TakeOvertaken,
    /// A caller authenticated at an outdated auth revision is accepted.
    PassOldRevision,
    /// An alarm is raised in memory before its row is written.
    AlarmBeforeWrite,
    /// A member is changed in memory before its row is written.
    MemberBeforeWrite,
    /// The lessor learns of a lease before its row is written.
    GrantBeforeWrite,
    /// A lease checkpoint changes some leases before it has the space for all.
    CheckpointBeforeReserve,
    /// Users and roles are changed in memory before their rows are written.
    AuthBeforeWrite,
    /// The row with the new auth revision is written before the rows of users and roles.
    AuthRevisionBeforeRows,
    /// The v2 store's index is incremented in memory before a change's rows are written.
    V2IndexBeforeWrite,
    /// A live migration ends in memory before its row is written.
    CutoverBeforeWrite,
    /// A self-managed process without data takes the id of the member that has its name.
    ReuseId,
    /// A majority of empty processes founds a cluster while the others are silent.
    FoundOnSilence,
    /// A founder does not wait until the other founders have accepted the same list.
    FoundWithoutAgreement,
    /// The leader removes a member only because it is silent.
    RemoveOnSilence,
    /// The leader replaces a member that it still hears from.
    ReplaceActiveMember,
    /// A process acts on its own size although its peers have another one.
    IgnoreOtherSizes,
    /// A member that has lost its quorum sets its data aside, although a leader has written to it.
    AbandonUsedMember,
    /// A peer with the secret is admitted, although it has no address in common with this process.
    AdmitOtherDeployment,
    /// A peer is admitted, although its member has had another data directory.
    AdmitOtherIncarnation,
    /// A restored or moved data directory is opened without a look at the other processes.
    OpenWithoutSurvey,
    /// A peer is dialled only at the URLs in the member list.
    DialOnlyRegistered,
    /// Among founders with different backups, the first one restores its own.
    RestoreFirstBackup,
    /// The journal records a lease's revocation before the deletion of its keys.
    JournalRevokeBeforeKeys,
    /// Compaction removes keys that a base for the archive has yet to read.
    JournalSweepsBase,
    /// Compaction removes the first revision that is not archived.
    JournalSweepsChange,
    /// After a restart, the journal lacks the changes to leases and users before the checkpoint.
    JournalForgetsNotes,
    /// A checkpoint starts only at a moment when the WAL has every applied entry.
    CheckpointOnlyWhenDurable,
    /// A leader whose own work has stalled keeps leading.
    LeadWhileStalled,
    /// A leader whose heartbeats arrive, but not its entries, keeps leading.
    LeadWithoutAppends,
    /// A leader stays although another voter reaches a member that is cut off from it.
    IgnoreStranded,
    /// A member with a full disk raises its alarm, and keeps it, although the others are a quorum.
    AlarmForOwnDisk,
    /// A revocation is acknowledged while a deposed leader may still renew the lease.
    AcknowledgeRevokeEarly,
    /// A leader renews a lease whose revocation it has replicated, but not applied yet.
    RenewWhileRevoking,
    /// The same, but only without the event loop.
    RenewAtOnceWhileRevoking,
    /// During a long apply, a leader takes its own heartbeats for proof that it still leads.
    StandInTrustsItself,
    /// Admission ignores the writes that are admitted but not applied yet.
    AdmitBeyondQuota,
    /// The proposals that wait for a batch are lost if a timer ends their wait.
    DropDelayedBatch,
    /// The reads whose read index request has failed in an election are served without one.
    ServeFailedReads,
    /// A write that has timed out is reported as not applied, so that its client repeats it.
    TimeoutMeansNotApplied,
    /// A damaged member discards its files although the quorum needs it.
    LeaveWithoutQuorum,
    /// Request IDs start from 16 bits of the member ID and the time of day, as in etcd.
    RequestIdsAsInEtcd,
    /// Request IDs start from the whole member ID and the time of day.
    RequestIdsFromClock,
    /// A member raises its NOSPACE alarm without trying to free space first.
    AlarmBeforeReclaiming,
    /// A member rejects writes because the file system reports too little free space.
    TrustFreeSpace,
    /// A learner serves linearizable reads without a read index.
    ReadLocallyAtLearner,
    /// A restarted member campaigns in the next term, which a later copy of its data may have used.
    RepeatTerms,
    /// Any data is taken for a prefix of the cluster's history.
    TakeAnyForPrefix,
    /// Every restore raises the revision by the same amount.
    JumpByConstant,
    /// `--force-new-cluster` acts at every start.
    ForceAtEachStart,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Runs `simulation` on this thread with a bug enabled.
#[cfg(feature = "planted-bugs")]
pub fn with_bug<T>(bug: Bug, simulation: impl FnOnce() -> T) -> T {
    /// Disables the bug when dropped, even after a panic.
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

/// Whether this bug is enabled.
#[cfg(feature = "planted-bugs")]
pub(crate) fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether this bug is enabled.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn planted(_: Bug) -> bool {
    false
}

/// Whether any bug is enabled.
pub(crate) fn is_any_planted() -> bool {
    #[cfg(feature = "planted-bugs")]
    return PLANTED.get().is_some();
    #[cfg(not(feature = "planted-bugs"))]
    false
}
