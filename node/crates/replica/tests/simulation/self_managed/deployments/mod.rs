//! A simulated operator acts on two self-managed deployments that can reach each other.
//!
//! `operator` has the procedures, any of which may be interrupted. After each, `settle` checks that
//! both deployments serve or say why they cannot, and repairs them as the manual says. `pod` and
//! `peers` do what the server and the peer transport do, `world` has the events, the addresses and
//! the background faults, and `oracle` follows the acknowledged writes.

mod operator;
mod oracle;
mod peers;
mod pod;
mod settle;
mod volume;
mod world;

use revd_replica::Bug;
use revd_sim::Violation;
use revd_sim::runs::{Seeds, What, attempt, run_all};

use world::World;

revd_sim::totals! {
    acknowledged: "writes acknowledged",
    copies: "deployments copied",
    later_copies: "copies that were newer than their leader, and recovered from it",
    swaps: "volumes swapped",
    wipes: "volumes wiped",
    rollbacks: "deployments restored from their own volumes",
    hand_restores: "volumes restored by hand",
    founder_restores: "backups restored by founders",
    moves: "changes of all names",
    reused_addresses: "addresses taken over from the other deployment",
    resizes: "changes of the size",
    rotations: "secrets rotated",
    interruptions: "procedures interrupted",
    forced: "new clusters forced",
    repairs: "deployments that needed a repair",
    other_deployments: "requests rejected as from another deployment",
    held: "rounds in which a member had to wait",
}

#[test]
fn copies_restores_and_moves_never_split_or_mix_clusters() {
    let seeds = Seeds::wanted(400 / revd_sim::sample(10));
    let all = run_all::<World>(seeds);
    println!("{} runs in {:.0?} of CPU time\n{}", all.runs, all.work, all.totals);
    let totals = all.totals;
    // Each is far below its mean, which is between one in two runs and several per run.
    let minima = [
        (totals.copies, "deployments copied"),
        (totals.swaps, "volumes swapped"),
        (totals.rollbacks, "deployments restored from their own volumes"),
        (totals.hand_restores, "volumes restored by hand"),
        (totals.founder_restores, "backups restored by founders"),
        (totals.moves, "changes of all names"),
        (totals.resizes, "changes of the size"),
        (totals.rotations, "secrets rotated"),
        (totals.interruptions, "procedures interrupted"),
        (totals.forced, "new clusters forced"),
        (totals.other_deployments, "requests rejected as from another deployment"),
    ];
    if seeds.are_fixed() {
        revd_sim::check_minima(&minima.map(|(count, what)| (count, all.runs / 10, what)));
    }
}

/// A bug for each invariant in `docs/internals/identity.md`, the expected violation, and a seed
/// that has found it. An outdated seed only makes the search longer.
const PLANTED: [(Bug, &str, u64); 5] = [
    (Bug::AdmitOtherDeployment, "another deployment", 5),
    (Bug::AdmitOtherIncarnation, "but it acknowledged", 25),
    (Bug::OpenWithoutSurvey, "lacks the acknowledged write", 16),
    (Bug::DialOnlyRegistered, "does not come back", 1),
    (Bug::RestoreFirstBackup, "not the newest backup", 33),
];

#[test]
fn each_planted_bug_is_found() {
    for (bug, symptom, known) in PLANTED {
        let finds = |seed: &u64| {
            let run = || revd_raft::without_asserts(|| attempt::<World>(*seed, None, false));
            let failed = revd_replica::with_bug(bug, run).err().map(|failed| failed.what);
            matches!(failed, Some(What::Violation(Violation(what))) if what.contains(symptom))
        };
        let seed = [known].into_iter().chain(0..500).find(finds);
        println!("{bug:?}: seed {}", seed.unwrap_or_else(|| panic!("{bug:?} was not found")));
    }
}
