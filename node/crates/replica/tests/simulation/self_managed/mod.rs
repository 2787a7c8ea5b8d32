//! Deterministic simulation of self-managed membership, with 1 to 7 members that have real Raft
//! logs and databases on simulated disks.
//!
//! A *pod* is a volume with the process that runs on it. `pod` does what the server does, `faults`
//! injects faults and resizes the cluster, `oracle` has the invariants, and `heal` checks that the
//! cluster then converges. `world` has the event queue. `deployments` is a second simulation,
//! with an operator who copies, moves and restores two clusters.

mod deployments;
mod faults;
mod heal;
mod oracle;
mod pod;
mod running;
mod world;

use revd_replica::Bug;
use revd_sim::Violation;
use revd_sim::runs::{Seeds, What, attempt, run_all};

use world::World;

revd_sim::totals! {
    acknowledged: "writes acknowledged",
    founded: "founders started",
    joined: "learners started",
    promoted: "promotions proposed",
    replaced: "replacements proposed",
    shrunk: "removals proposed for a smaller size",
    transfers: "leadership transfers before shrinking",
    set_aside: "removed members that set their data aside",
    abandoned: "foundings abandoned",
    blocked: "rounds that reported a need for an operator",
    wipes: "volumes lost",
    copies: "volumes restored from old copies",
    copies_detected: "old copies detected",
    duplicates: "duplicate pods",
    crashes: "crashes",
    founding_crashes: "crashes before the first commit",
    cuts: "partitions",
    late_names: "late DNS records",
    resizes: "changes of the size",
    wrong_sizes: "pods with a wrong size",
    snapshots: "snapshots sent",
    forced: "new clusters forced after a quorum was destroyed",
}

#[test]
fn one_cluster_keeps_every_write_and_converges() {
    let one_in = revd_sim::sample(10);
    let seeds = Seeds::wanted(1_500 / one_in);
    let all = run_all::<World>(seeds);
    println!("{} runs in {:.0?} of CPU time\n{}", all.runs, all.work, all.totals);
    let totals = all.totals;
    // About half of what the seeds gave when the minimum was set.
    let minima = [
        (totals.acknowledged, 60_000, "writes acknowledged"),
        (totals.founded, 3_000, "founders started"),
        (totals.joined, 1_500, "learners started"),
        (totals.replaced, 500, "replacements proposed"),
        (totals.shrunk, 350, "removals proposed for a smaller size"),
        (totals.transfers, 50, "leadership transfers before shrinking"),
        (totals.set_aside, 120, "removed members that set their data aside"),
        (totals.abandoned, 120, "foundings abandoned"),
        (totals.wipes, 4_000, "volumes lost"),
        (totals.copies, 120, "volumes restored from old copies"),
        (totals.copies_detected, 120, "old copies detected"),
        (totals.duplicates, 300, "duplicate pods"),
        (totals.founding_crashes, 7_000, "crashes before the first commit"),
        (totals.cuts, 3_000, "partitions"),
        (totals.late_names, 3_000, "late DNS records"),
        (totals.resizes, 900, "changes of the size"),
        (totals.wrong_sizes, 500, "pods with a wrong size"),
        (totals.snapshots, 700, "snapshots sent"),
        (totals.forced, 180, "new clusters forced after a quorum was destroyed"),
    ];
    if seeds.are_fixed() {
        let scale = |least: u64| if one_in == 1 { least } else { (least / one_in / 3).max(1) };
        revd_sim::check_minima(&minima.map(|(count, least, what)| (count, scale(least), what)));
    }
}

/// Each safety condition in `revd_replica::self_managed` with a bug that breaks it, the expected
/// violation, and a seed that has found it. An outdated seed only makes the search longer.
const PLANTED: [(Bug, &str, u64); 7] = [
    (Bug::ReuseId, "on a second volume", 0),
    (Bug::FoundOnSilence, "two clusters", 8),
    (Bug::FoundWithoutAgreement, "two clusters", 70),
    (Bug::RemoveOnSilence, "still has its volume", 12),
    (Bug::ReplaceActiveMember, "is still active", 10),
    (Bug::IgnoreOtherSizes, "never asked for", 83),
    (Bug::AbandonUsedMember, "sets aside", 3),
];

#[test]
fn each_planted_bug_is_found() {
    for (bug, symptom, known) in PLANTED {
        let finds = |seed: &u64| {
            let run = || revd_raft::without_asserts(|| attempt::<World>(*seed, None, false));
            let failed = revd_replica::with_bug(bug, run).err().map(|failed| failed.what);
            matches!(failed, Some(What::Violation(Violation(what))) if what.contains(symptom))
        };
        let seed = [known].into_iter().chain(0..2_000).find(finds);
        println!("{bug:?}: seed {}", seed.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}
