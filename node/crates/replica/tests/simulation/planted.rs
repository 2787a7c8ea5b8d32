//! Adds deliberate bugs to members, to show that the simulation's invariant checker (the oracle)
//! finds them. Raft's internal assertions are disabled in these runs.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use revd_mvcc::Bug::*;
use revd_raft::{Bug::*, without_asserts};
use revd_replica::Bug::*;
use revd_sim::runs::{Failed, What, attempt};
use revd_sim::{Time, Violation};

use self::Bug::{Consensus, KeySpace, Replica};
use crate::lasting::Lasting;
use crate::world::World;

/// A bug, and the crate that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    Replica(revd_replica::Bug),
    KeySpace(revd_mvcc::Bug),
    Consensus(revd_raft::Bug),
}

impl Bug {
    /// The one of [`Lasting::all`] without which the bug does no harm. Its search skips the other
    /// faults and most of the chaotic phase, and would otherwise need hundreds of seeds.
    pub(crate) fn lasting_fault(self, other: usize, timeout: Time) -> Option<Lasting> {
        match self {
            Replica(CheckpointOnlyWhenDurable) => Some(Lasting::SlowDisk(timeout / 7)),
            Replica(LeadWhileStalled) => Some(Lasting::HungApply),
            Replica(LeadWithoutAppends) => Some(Lasting::SmallMtu),
            Replica(IgnoreStranded) => Some(Lasting::CutFrom(other)),
            Replica(AlarmForOwnDisk) => Some(Lasting::FullDisk),
            _ => None,
        }
    }
}

/// Each bug, the number of seeds within which it must be found, and the expected symptom. To add a
/// bug, add a variant to `Bug` in its crate, call `planted(…)` there, and add a line here.
const PLANTED: [(Bug, u64, &str); 56] = [
    (Replica(CheckpointBehind), 20, "an entry applied twice after a restart"),
    (Replica(CheckpointAheadOfLog), 100, "a tree that is ahead of its log"),
    (Replica(ForgetVote), 20, "a forgotten vote"),
    (Replica(ExpireDeposed), 60, "a lease expired by a deposed leader"),
    (Replica(RenewDeposed), 60, "a lease that expires early"),
    (Replica(DoubtAgain), 100, "a renewal without a response"),
    (Replica(RenewBehindCheckpoint), 60, "a lease that expires early"),
    (Replica(CountFromGrant), 60, "a lease that expires early"),
    (Replica(ForgetLeases), 20, "a lease that exists and cannot be renewed"),
    (Replica(KeepAcrossTerms), 60, "a member with a command that was never committed"),
    (Replica(ProposeTwice), 5, "a request applied twice"),
    (Replica(ProposeAgainTooEarly), 20, "a request applied twice"),
    (Replica(CountRemoved), 20, "a configuration with a member that was removed"),
    (Replica(InstallWithoutMembers), 60, "a member that does not know the others"),
    (Replica(ForgetAlarms), 100, "a member that lacks an active alarm"),
    (Replica(ForgetLeaseOfOwn), 20, "a state hash that differs from the others"),
    (Replica(ForgetRejected), 5, "a call without a response in a healthy cluster"),
    (Replica(GiveUpRootBefore), 20, "a member that does not recover from the older root"),
    (Replica(ForgetRefill), 20, "a vote or acknowledgement by a member that has lost data"),
    (Replica(InstallWithoutUsers), 60, "a stale auth state after a snapshot"),
    (Replica(InstallWithoutLimits), 100, "a usage that is stale after a snapshot"),
    (Replica(ForgetLimits), 100, "a member without its quotas after a restart"),
    (Replica(InstallWithoutV2), 60, "a member that lacks v2 nodes after a snapshot"),
    (Replica(HoldOlderKeys), 60, "a read of a value that was never permitted"),
    (Replica(HoldOlderRights), 60, "a read after its permission was revoked"),
    (Replica(ShowKeysFirst), 60, "new keys with old permissions"),
    (Replica(SkipNested), 20, "a nested write without a permission"),
    (Replica(KeepGrants), 20, "a write with a revoked permission"),
    (Replica(PassOldRevision), 20, "a write by a caller of an old auth revision"),
    (Replica(ForgetSource), 60, "a write accepted during live migration"),
    (Replica(TakeOvertaken), 20, "a batch that was proposed twice"),
    (Replica(CheckpointOnlyWhenDurable), 100, "a member with a slow disk that never checkpoints"),
    (Replica(LeadWhileStalled), 100, "a healthy majority that does not serve"),
    (Replica(LeadWithoutAppends), 100, "a healthy majority that does not serve"),
    (Replica(IgnoreStranded), 100, "a healthy member that does not serve"),
    (Replica(AlarmForOwnDisk), 100, "a healthy majority that rejects puts"),
    (Replica(RenewWhileRevoking), 100, "a renewal after a revocation"),
    (Replica(RenewAtOnceWhileRevoking), 100, "a renewal after a revocation"),
    (Replica(StandInTrustsItself), 100, "a renewal by a deposed leader"),
    (Replica(AdmitBeyondQuota), 60, "writes in flight that exceed the quota"),
    (Replica(DropDelayedBatch), 60, "a call without a response in a healthy cluster"),
    (Replica(ServeFailedReads), 20, "a read older than a write before it"),
    (Replica(TimeoutMeansNotApplied), 20, "a committed write that was reported as not applied"),
    (Replica(RequestIdsAsInEtcd), 20, "a client that gets the result of another's write"),
    (Replica(RequestIdsFromClock), 20, "a request ID that is used again after a restart"),
    (KeySpace(SkipRevisionAtCatchUp), 60, "a watch that misses a revision"),
    (KeySpace(HeaderRunsAhead), 20, "a watch whose header covers later events"),
    (KeySpace(SkipFirstChanges), 60, "a watch that misses a revision"),
    (KeySpace(DropWhenQueueIsFull), 20, "a watch that misses a revision"),
    (KeySpace(ProgressWhileBehind), 20, "a progress notification before the events"),
    (KeySpace(ForgetToWake), 5, "a watch that sleeps although there are events"),
    (KeySpace(ReadBelowFloor), 20, "a read of a compacted revision"),
    (Consensus(ReadWithoutRound), 60, "a stale read at a leader that was paused or disconnected"),
    (Replica(ReadLocallyAtLearner), 60, "a stale read at a learner"),
    (Replica(ReadBeforeApplied), 10, "a read older than a write before it"),
    (Replica(ReadByOwnCommit), 10, "a read older than a write before it"),
];

/// Seeds that find the rare bugs, to be tried first. If a change of the simulation outdates one,
/// the search only takes longer, and prints the new seed.
const KNOWN_SEEDS: &[(Bug, u64)] = &[
    (Consensus(ReadWithoutRound), 12),
    (Replica(AdmitBeyondQuota), 7),
    (Replica(CheckpointAheadOfLog), 4),
    (Replica(CheckpointOnlyWhenDurable), 69),
    (Replica(DoubtAgain), 64),
    (Replica(ForgetAlarms), 21),
    (Replica(ForgetRefill), 7),
    (Replica(ForgetSource), 3),
    (Replica(InstallWithoutUsers), 10),
    (Replica(RenewDeposed), 6),
    (Replica(StandInTrustsItself), 6),
    (Replica(TakeOvertaken), 3),
    (Replica(TimeoutMeansNotApplied), 5),
];

fn attempt_with(seed: u64, bug: Bug) -> Option<Box<Failed>> {
    let run = || without_asserts(|| attempt::<World>(seed, Some(bug), false)).err();
    match bug {
        Replica(bug) => revd_replica::with_bug(bug, run),
        KeySpace(bug) => revd_mvcc::with_bug(bug, run),
        Consensus(_) => run(),
    }
}

/// Looks for a bug. Returns a line about the result, and whether the bug was found.
fn search(bug: Bug, seeds: u64, why: &str) -> (String, bool) {
    let mut others = 0;
    let known = KNOWN_SEEDS.iter().find(|(known, _)| *known == bug).map(|(_, seed)| *seed);
    for seed in known.into_iter().chain(0..seeds) {
        match attempt_with(seed, bug).map(|failed| (failed.what, failed.age)) {
            // It does not count if a member has stopped, or the healed cluster has made no
            // progress, before the oracle found a violation.
            Some((What::Violation(Violation(what)), age)) if !what.starts_with("no pro") => {
                let what: String = what.chars().take(160).collect();
                return (
                    format!("{bug:?}: seed {seed} after {age}: {what} ({others} others)"),
                    true,
                );
            }
            Some(_) => others += 1,
            None => {}
        }
    }
    (format!("{bug:?}: MISSED in {seeds} seeds ({others} others), expected {why}"), false)
}

/// `REVD_SIM_BUG=…` looks only for bugs whose name contains one of these comma-separated texts.
/// Otherwise only the long tier looks for all.
#[test]
fn planted_bugs_are_found() {
    let wanted = std::env::var("REVD_SIM_BUG").unwrap_or_default();
    let is_wanted =
        |(bug, ..): &&(Bug, u64, &str)| wanted.split(',').any(|it| format!("{bug:?}").contains(it));
    let step = if wanted.is_empty() { revd_sim::sample(4) as usize } else { 1 };
    let planted: Vec<_> = PLANTED.iter().filter(is_wanted).step_by(step).copied().collect();
    let next = AtomicUsize::new(0);
    let work = || {
        let mut missed = Vec::new();
        while let Some(&(bug, seeds, why)) = planted.get(next.fetch_add(1, Relaxed)) {
            let (line, is_found) = search(bug, seeds, why);
            println!("{line}");
            missed.extend((!is_found).then_some(line));
        }
        missed
    };
    let missed: Vec<String> = std::thread::scope(|scope| {
        let threads = [scope.spawn(work), scope.spawn(work)];
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(missed.is_empty(), "{missed:#?}");
}
