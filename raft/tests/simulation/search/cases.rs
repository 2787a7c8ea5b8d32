//! The scopes that are searched. Unless a scope says otherwise, it has three voters, prompt disks
//! and state machines, and neither pre-vote nor the leader lease.

use revd_raft::Bug::{self, *};
use revd_raft::ChangeStep::{self, AddVoter, Remove};
use revd_raft::{ConfChange, Config, NodeId};

use super::scope::Request::*;
use super::scope::{Request, Scope, Slow};
use crate::totals::Totals;

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) scope: Scope,
    /// Counts an event without which the scope would not test what its name says.
    pub(super) subject: fn(&Totals) -> u64,
    /// The planted bugs that the scope must find.
    pub(super) bugs: &'static [Bug],
}

/// The cases of this tier. The longest come first, so that all cores finish together.
pub(super) fn all() -> Vec<Case> {
    let is_long_tier = revd_sim::sample(2) == 1;
    let mut all = Vec::from_iter(long().into_iter().filter(|_| is_long_tier));
    all.extend(two_elections());
    all.extend(with_a_leader());
    all.extend(membership());
    all.extend(extensions());
    all
}

/// A scope that starts with a leader.
fn led(requests: &[(Request, u8)]) -> Scope {
    Scope::new(requests).with_leader()
}

fn with_lease(config: &mut Config) {
    (config.pre_vote, config.check_quorum) = (true, true);
}

fn with_short_reads(config: &mut Config) {
    config.short_reads = true;
}

fn with_single_entries(config: &mut Config) {
    config.max_append_bytes = 1;
}

fn any_removal() -> [ConfChange; 3] {
    [1, 2, 3].map(|id| Remove(NodeId(id)).into())
}

fn joint(steps: [ChangeStep; 2]) -> [ConfChange; 1] {
    [ConfChange::Joint { steps: steps.into(), auto_leave: true }]
}

fn two_elections() -> [Case; 4] {
    [
        Case {
            name: "two elections, a removal",
            scope: Scope::new(&[(Timeout, 2), (Change, 1)]).changes(any_removal()),
            subject: |totals| totals.changes_simple,
            bugs: &[],
        },
        Case {
            name: "two elections, a crash, slow disks",
            scope: Scope::new(&[(Timeout, 2), (Crash, 1)]).slow(&[Slow::Disk]),
            subject: |totals| totals.losses,
            bugs: &[
                VoteBeforeDurable,
                ForgetTerm,
                CountUnpersisted,
                AcknowledgeUnpersisted,
                CountTruncatedPersist,
            ],
        },
        Case {
            name: "two elections, a read",
            scope: Scope::new(&[(Timeout, 2), (Read, 1)]),
            subject: |totals| totals.reads_by_followers,
            bugs: &[ReadWithoutRound, ReadBeforeOwnEntry],
        },
        Case {
            name: "two elections, a proposal",
            scope: Scope::new(&[(Timeout, 2), (Proposal, 1)]).config(with_single_entries),
            subject: |totals| totals.truncations,
            bugs: &[
                VoteTwice,
                VoteForShorterLog,
                CommitOlderTerm,
                KeepConflictingSuffix,
                ApplyBeyondCommit,
            ],
        },
    ]
}

fn with_a_leader() -> [Case; 7] {
    [
        Case {
            name: "a leader, an election, a heartbeat, a read",
            scope: led(&[(Timeout, 1), (Heartbeat, 1), (Read, 1)]),
            subject: |totals| totals.reads_failed,
            bugs: &[CountEarlierRound, HeartbeatCommitUncapped],
        },
        Case {
            name: "a leader, an election, five voters",
            scope: led(&[(Timeout, 1)]).members(5, 0),
            subject: |totals| totals.rivals,
            bugs: &[],
        },
        Case {
            name: "a leader, two elections with pre-vote and lease",
            scope: led(&[(Timeout, 2)]).config(with_lease),
            subject: |totals| totals.rivals,
            bugs: &[],
        },
        Case {
            name: "a leader, two proposals, a compaction",
            scope: led(&[(Proposal, 2), (Compaction, 1)]),
            subject: |totals| totals.snapshots_installed,
            bugs: &[InstallBehind],
        },
        Case {
            name: "a leader, two reads, a crash, a proposal",
            scope: led(&[(Read, 2), (Crash, 1), (Proposal, 1)]).config(with_short_reads),
            subject: |totals| totals.reads_by_followers,
            bugs: &[RepeatReadNames],
        },
        Case {
            name: "a leader, a transfer, a proposal",
            scope: led(&[(Transfer, 1), (Proposal, 1)]),
            subject: |totals| totals.rivals,
            bugs: &[],
        },
        Case {
            name: "a leader, a forwarded proposal",
            scope: led(&[(Forward, 1)]),
            subject: |totals| totals.writes_acknowledged,
            bugs: &[],
        },
    ]
}

fn membership() -> [Case; 4] {
    [
        Case {
            name: "a leader, an election, a removal, slow state machines",
            scope: led(&[(Timeout, 1), (Change, 1)]).changes(any_removal()).slow(&[Slow::Apply]),
            subject: |totals| totals.changes_simple,
            bugs: &[],
        },
        Case {
            name: "a leader, two removals",
            scope: led(&[(Change, 2)]).changes(any_removal()),
            subject: |totals| totals.changes_simple,
            bugs: &[ChangeWhilePending],
        },
        Case {
            name: "a leader of two, an election, a promotion",
            scope: led(&[(Timeout, 1), (Change, 1)]).members(2, 1).changes([AddVoter(NodeId(3))]),
            subject: |totals| totals.changes_simple,
            bugs: &[LearnerVotes],
        },
        Case {
            name: "a leader of two, an election, a joint change, a short read",
            scope: led(&[(Timeout, 1), (Change, 1), (Read, 1)])
                .members(2, 1)
                .changes(joint([AddVoter(NodeId(3)), Remove(NodeId(1))]))
                .config(with_short_reads),
            subject: |totals| totals.changes_left,
            bugs: &[SkipJoint, ShortReadWithoutQuorum, ShortReadSkipsJoint],
        },
    ]
}

fn extensions() -> [Case; 7] {
    [
        Case {
            name: "a leader, an election, a proposal, deferral",
            scope: led(&[(Timeout, 1), (Proposal, 1), (Deferral, 2)]),
            subject: |totals| totals.deferrals,
            bugs: &[],
        },
        Case {
            name: "two elections, a short read",
            scope: Scope::new(&[(Timeout, 2), (Read, 1)]).config(with_short_reads),
            subject: |totals| totals.short_reads,
            bugs: &[ShortReadBeforeOwnEntry],
        },
        Case {
            name: "a leader, an election, a recovery, a heartbeat",
            scope: led(&[(Timeout, 1), (Damage, 1), (Heartbeat, 1)]),
            subject: |totals| totals.recovered,
            bugs: &[CountRecovering, ShortReadUnmarked],
        },
        Case {
            name: "a leader, an election, a recovery, a short read",
            scope: led(&[(Timeout, 1), (Damage, 1), (Read, 1)]).config(with_short_reads),
            subject: |totals| totals.recovered,
            bugs: &[ShortReadWhileRecovering],
        },
        Case {
            name: "a leader, two suspicions, a proposal",
            scope: led(&[(Suspicion, 2), (Proposal, 1)]).config(with_lease),
            subject: |totals| totals.early_campaigns,
            bugs: &[],
        },
        Case {
            name: "a leader, a resignation, a proposal, a delay of campaigns",
            scope: led(&[(Resignation, 1), (Proposal, 1), (Delay, 1)]),
            subject: |totals| totals.truncations,
            bugs: &[],
        },
        Case {
            name: "a leader that resigns without a quorum, a read",
            scope: led(&[(Heartbeat, 4), (Read, 1)]).config(|config| {
                (config.check_quorum, config.resigns_without_quorum) = (true, true);
            }),
            subject: |totals| totals.reads_failed,
            bugs: &[],
        },
    ]
}

fn long() -> [Case; 6] {
    let case = |name, scope, subject| Case { name, scope, subject, bugs: &[] };
    [
        case("three elections", Scope::new(&[(Timeout, 3)]), |totals| totals.truncations),
        case(
            "two elections with pre-vote",
            Scope::new(&[(Timeout, 2)]).config(|config| config.pre_vote = true),
            |totals| totals.rivals,
        ),
        case(
            "two elections, a proposal, a crash",
            Scope::new(&[(Timeout, 2), (Proposal, 1), (Crash, 1)]),
            |totals| totals.truncations,
        ),
        case(
            "a leader, an election, a joint removal of two",
            led(&[(Timeout, 1), (Change, 1)]).changes(joint([1, 2].map(NodeId).map(Remove))),
            |totals| totals.changes_left,
        ),
        case(
            "a leader, an election, a removal, a recovery",
            led(&[(Timeout, 1), (Change, 1), (Damage, 1)]).changes(any_removal()),
            |totals| totals.changes_simple,
        ),
        case(
            "a leader, an election, a proposal, a compaction",
            led(&[(Timeout, 1), (Proposal, 1), (Compaction, 1)]),
            |totals| totals.snapshots_installed,
        ),
    ]
}
