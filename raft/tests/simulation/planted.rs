//! Mutation tests: known bugs are injected into the Raft implementation, to show that the
//! simulation's safety checker (the *oracle*) detects them. The implementation's own assertions are
//! disabled in these tests. The scopes of the exhaustive search name their own bugs.

use std::fmt::Write;

use revd_raft::Bug::{self, *};
use revd_raft::without_asserts;
use revd_sim::Violation;
use revd_sim::runs::{self, What, attempt};

use crate::walk::Walk;
use crate::world::World;

/// Each bug, the number of seeds within which it must be detected, and its symptom. To add a bug,
/// add a variant to the core's `Bug`, an `if self.planted(…)` where it takes effect, and a line
/// here. To choose the number, measure the fraction of 150 seeds that detect the bug, and use
/// enough seeds that all miss it with a probability of 1 in 10,000.
const PLANTED: [(Bug, u64, &str); 34] = [
    (VoteTwice, 25, "two durable votes in one term, then two leaders of it"),
    (VoteForShorterLog, 20, "a leader without a committed entry"),
    (VoteBeforeDurable, 3, "a vote is sent before it is durable"),
    (ForgetTerm, 5, "a member sends in a term, then loses the term in a crash"),
    (CommitOlderTerm, 10, "a commit index on an entry of an earlier term"),
    (CountUnpersisted, 10, "a commit that is durable on no quorum"),
    (AcknowledgeUnpersisted, 5, "an acknowledgement of entries that are not on the disk"),
    (CountTruncatedPersist, 700, "an acknowledgement of truncated entries"),
    (AcceptWithoutPrevious, 70, "a durable log with a gap or another order"),
    (KeepConflictingSuffix, 15, "an acknowledgement of entries that are not the leader's"),
    (ApplyBeyondCommit, 3, "an uncommitted entry is applied"),
    (HeartbeatCommitUncapped, 30, "a commit beyond the log, or of another entry"),
    (ReadWithoutRound, 80, "a deposed leader's read, older than a commit before it"),
    (CountEarlierRound, 700, "the same, with a response that was already in flight"),
    (ReadBeforeOwnEntry, 20, "a new leader's read, older than an earlier commit"),
    (RepeatReadNames, 2_500, "a read gets the index of a read from before a restart"),
    (ForwardNothing, 10, "a forwarded write that never completes"),
    (ForgetSeal, 120, "a removal that is never sealed after a restart"),
    (LoseQuorum, 700, "a change after which too few voters would respond"),
    (StayWithoutQuorum, 50, "a leader that has heard of no quorum for too long"),
    (SkipJoint, 25, "a commit or election without a majority of the outgoing voters"),
    (LearnerVotes, 10, "a commit or election by learners"),
    (PromoteLagging, 60, "a promoted learner without what was committed long ago"),
    (ChangeWhilePending, 15, "a change after another one that its leader had not applied"),
    (InstallBehind, 130, "a snapshot that is not newer than the applied state"),
    (CountRecovering, 75, "a vote or acknowledgement of a member with a corrupt log"),
    (ShortReadWithoutQuorum, 50, "a read confirmed by a minority"),
    (ShortReadSkipsJoint, 2_000, "a read confirmed by a minority of the outgoing voters"),
    (ShortReadBeforeOwnEntry, 200, "a new leader's short read, older than an earlier commit"),
    (ShortReadUnmarked, 100, "a recovery confirmed by the recovering member"),
    (ShortReadWhileRecovering, 200, "a read confirmed by a member with a corrupt log"),
    (SuspectWithoutQuorum, 100, "a term started by a minority"),
    (SuspectWhileRecovering, 1_000, "a campaign of a member with a corrupt log"),
    (SuspectBeforeChange, 2_000, "a campaign with an outdated configuration"),
];

#[test]
fn planted_bugs_are_found() {
    find::<World>(PLANTED);
}

/// The rarest of these bugs shows in 1 of 700 walks.
#[test]
fn planted_bugs_are_found_by_walks() {
    let only_by_walks = (CommitWithoutTerm, "a commit that is known before its term");
    let bugs = PLANTED.into_iter().map(|(bug, _, why)| (bug, why)).chain([only_by_walks]);
    // They need a long delay while the other members make much progress.
    let bugs = bugs.filter(|(bug, _)| !matches!(bug, CountEarlierRound | InstallBehind));
    find::<Walk>(bugs.map(|(bug, why)| (bug, 7_000, why)));
}

fn find<W: runs::World<Bug = Bug>>(bugs: impl IntoIterator<Item = (Bug, u64, &'static str)>) {
    let mut report = String::new();
    let mut missed = 0;
    for (bug, seeds, why) in bugs.into_iter().step_by(revd_sim::sample(4) as usize) {
        let mut others = 0;
        let found = (0..seeds).find_map(|seed| {
            let failed = without_asserts(|| attempt::<W>(seed, Some(bug), false)).err()?;
            match failed.what {
                // A panic in the core, or a stall after the faults stopped, does not count as
                // detection: the oracle must name the violation.
                What::Violation(Violation(what)) if !what.starts_with("no progress") => {
                    Some((seed, failed.age, what))
                }
                _ => {
                    others += 1;
                    None
                }
            }
        });
        let told = match found {
            Some((seed, age, what)) => format!("seed {seed} after {age}: {what}"),
            None => format!("MISSED in {seeds} seeds, expected {why}"),
        };
        missed += u64::from(told.starts_with("MISSED"));
        writeln!(report, "{bug:?}: {told} ({others} failed otherwise before)").unwrap();
    }
    println!("{report}");
    assert_eq!(missed, 0, "{report}");
}
