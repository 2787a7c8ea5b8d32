//! Deterministic simulation of whole clusters with fault injection. Each run is determined by one
//! seed. An oracle outside the cluster checks the responses to clients and the state of the
//! members.
//!
//! - `cargo test -p revd-replica --test simulation` runs a subset of the seeds, or all of them with
//!   `REVD_LONG=1`.
//! - `REVD_SOAK_SECONDS=n` runs new seeds for n seconds, as `cargo xtask soak` does.
//! - `SEED=n` repeats the run of one seed. A failing run is minimized to the calls and faults that
//!   are needed to reproduce the failure. The test prints an `ONLY=…` setting, which repeats the
//!   run with only those calls and faults. `ONLY=all` skips the minimizing.
//! - The `planted` module adds deliberate bugs to members, which the oracle must find.
//!
//! Start reading at `world`, whose event queue drives everything else:
//!
//! - Each `member` runs the server's event loop. `iteration`, `jobs` and `background` decide when
//!   its threads run. `plan` configures the members and the network.
//! - `client` and `watcher` make `calls`, `operator` administers, and `snapshot` transfers
//!   snapshots. `survey` carries the members' health reports.
//! - Some runs have authentication (`users`, `authorized_read`, `publish_probe`), the v2 API (`v2`)
//!   or a live migration (`migration`).
//! - `faults` injects faults, and `corruption` corrupts disks. `degraded` checks liveness while a
//!   minority has `lasting` faults. `heal` stops all faults and checks liveness again.
//! - `oracle` has the invariants, and `compare` checks the members' state against the oracle's
//!   model.
//!
//! `health` has separate experiments on leadership and interruptions, with one lasting
//! fault. `power_loss` is a separate crash test of a single member. `self_managed` has its own
//! world, in which the members found and change their cluster themselves. `archive` adds continuous
//! backup to its own runs. `damage` flips bits in members that the quorum needs. `disasters` has
//! rollbacks, restores and forced clusters.

// Shared test code may unwrap, as tests may.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod archive;
mod authorized_read;
mod background;
mod calls;
mod client;
mod compare;
mod corruption;
mod damage;
mod degraded;
mod disasters;
mod event;
mod faults;
mod heal;
mod health;
mod iteration;
mod jobs;
mod lasting;
mod member;
mod migration;
mod operator;
mod oracle;
mod plan;
mod planted;
mod power_loss;
mod publish_probe;
mod quotas;
mod self_managed;
mod snapshot;
#[path = "../support/mod.rs"]
mod support;
mod survey;
mod totals;
mod users;
mod v2;
mod watcher;
mod world;

use std::time::Instant;

use revd_sim::runs::{Seeds, World as _, run_all};

use totals::Totals;
use world::World;

/// The number of runs in the long tier: over 7 hours of simulated time.
const RUNS: u64 = 400;

#[test]
fn every_promise_holds_under_every_fault() {
    let one_in = revd_sim::sample(8);
    let (seeds, started) = (Seeds::wanted(RUNS / one_in), Instant::now());
    let all = run_all::<World>(seeds);
    let simulated = all.totals.milliseconds as f64 / 1_000.0;
    println!(
        "{} runs in {:.1} s: {simulated:.0} simulated seconds, {:.1} per CPU second",
        all.runs,
        started.elapsed().as_secs_f64(),
        simulated / all.work.as_secs_f64()
    );
    println!("{}", all.totals);
    if seeds.are_fixed() {
        check_minima(&all.totals, one_in);
    }
}

/// Each kind of event must happen often enough for its checks to mean something. Each minimum is
/// about half of what these seeds gave when the minimum was set.
fn check_minima(totals: &Totals, one_in: u64) {
    let minima = [
        (totals.milliseconds, 5 * 3_600_000, "simulated milliseconds"),
        (totals.acknowledged, 500_000, "client operations acknowledged"),
        (totals.writes, 300_000, "writes"),
        (totals.reads, 130_000, "linearizable reads"),
        (totals.reads_by_followers, 90_000, "linearizable reads by followers"),
        (totals.reads_by_learners, 1_000, "linearizable reads by learners"),
        (totals.suspicions, 3_800, "suspicions"),
        (totals.prefetches, 1_000, "prefetches"),
        (totals.deferrals, 500_000, "deferrals"),
        (totals.serializable, 60_000, "serializable reads"),
        (totals.old_reads, 35_000, "reads of old revisions"),
        (totals.compacted_reads, 5_000, "reads rejected as compacted"),
        (totals.swaps, 40_000, "compare-and-swaps that succeeded"),
        (totals.swaps_failed, 20_000, "compare-and-swaps that failed"),
        (totals.timed_out, 15_000, "calls timed out"),
        (totals.retries, 25_000, "calls repeated by their client"),
        (totals.not_applied, 30_000, "writes reported as not applied"),
        (totals.unknown_outcomes, 7_000, "writes with an unknown outcome"),
        (totals.over_quota, 20_000, "writes rejected by admission"),
        (totals.delayed, 60_000, "proposals that waited for a batch"),
        (totals.retried_reads, 8_000, "read indexes requested again"),
        (totals.fast_renewals, 40_000, "leases renewed without the event loop"),
        (totals.stand_in_steps, 80_000, "steps of a stand-in"),
        (totals.survey_timeouts, 120_000, "surveys that timed out"),
        (totals.shutdowns, 180, "graceful shutdowns"),
        (totals.defragmentations, 1_400, "defragmentations"),
        (totals.grants, 20_000, "leases granted"),
        (totals.renewals, 20_000, "leases renewed"),
        (totals.revoked, 4_000, "leases revoked"),
        (totals.expired, 15_000, "leases expired"),
        (totals.compactions, 1_500, "compactions"),
        (totals.sweeps, 10_000, "steps of compaction"),
        (totals.checkpoints, 200_000, "checkpoints"),
        (totals.fetches, 30_000, "reads of the log"),
        (totals.watch_events, 1_000_000, "events watched"),
        (totals.watch_progress, 100_000, "progress notifications"),
        (totals.watch_resumed, 15_000, "watches resumed on another member"),
        (totals.watch_compacted, 2_000, "watches ended by a compaction"),
        (totals.user_changes, 3_500, "changes of users, roles and permissions"),
        (totals.users_deleted, 75, "users deleted"),
        (totals.enabled, 300, "times that authentication was enabled"),
        (totals.denied, 22_000, "writes denied by permissions"),
        (totals.nameless, 3_400, "writes rejected as anonymous"),
        (totals.outdated, 4_500, "writes rejected for an old auth revision"),
        (totals.written_by_users, 30_000, "writes by users"),
        (totals.nested, 1_700, "nested transactions by users"),
        (totals.authorized, 40_000, "reads authorized"),
        (totals.authorized_lagging, 400, "reads authorized with a lagging auth state"),
        (totals.authorized_again, 2_200, "reads authorized again"),
        (totals.probes, 35_000, "probes in the middle of publishing"),
        (totals.reads_rejected, 24_000, "reads rejected"),
        (totals.snapshots_with_users, 330, "snapshots installed in runs with users"),
        (totals.v2_changes, 6_000, "changes by the v2 API"),
        (totals.v2_errors, 12_000, "v2 changes that failed"),
        (totals.v2_expired, 1_500, "v2 nodes expired"),
        (totals.snapshots_with_v2, 300, "snapshots installed in runs with the v2 API"),
        (totals.recounts, 3_000, "usages of quotas recounted"),
        (totals.over_prefix_quota, 3_000, "writes rejected by the quota of a prefix"),
        (totals.migration_steps, 16_000, "live migration steps"),
        (totals.left_to_source, 11_000, "writes rejected during live migration"),
        (totals.overtaken, 8_000, "stale live migration steps"),
        (totals.leaders, 2_500, "leaders"),
        (totals.rivals, 250, "leaders elected while another still led"),
        (totals.confirmations, 120, "leaders that had to confirm their leadership"),
        (totals.transfers_done, 900, "transfers completed"),
        (totals.added, 200, "members added"),
        (totals.promoted, 50, "learners promoted"),
        (totals.retired, 200, "members removed and shut down"),
        (totals.snapshots, 900, "snapshots installed"),
        (totals.snapshots_failed, 400, "snapshots that failed"),
        (totals.repeated, 60_000, "messages repeated"),
        (totals.crashes, 700, "power failures between operations"),
        (totals.torn, 450, "power failures within an operation"),
        (totals.kills, 250, "processes killed"),
        (totals.restarts, 2_000, "restarts of the regularly restarted member"),
        (totals.stopped, 40, "members that stopped because a write failed"),
        (totals.full_disks, 250, "disks that became full"),
        (totals.waits, 20, "times that work waited for disk space"),
        (totals.alarms, 400, "NOSPACE alarms raised"),
        (totals.slow_disks, 180, "slow disks"),
        (totals.automatic_transfers, 200, "times that a leader gave up leadership"),
        (totals.degraded_runs, 150, "runs in which a majority served beside lasting faults"),
        (totals.renewals_of_revoked, 4_000, "renewals sent after a revocation"),
        (totals.lost_proposals, 7_000, "proposals retried after a leader change"),
        (totals.cuts, 700, "partitions"),
        (totals.pauses, 450, "pauses"),
        (totals.broken, 130, "broken connections"),
        (totals.lost_logs, 35, "logs found corrupt"),
        (totals.lost_trees, 35, "trees found corrupt"),
        (totals.recovered, 60, "members recovered from peers"),
        (totals.lost_writes, 20, "writes of the tree that never reached the disk"),
        (totals.corrupt_roots, 40, "newest roots corrupted"),
        (totals.settled, 20_000, "calls that required a response"),
        (totals.compared, 20_000, "comparisons with the model"),
        (totals.hashed, 4_000, "hashes compared"),
        (totals.state_hashes, 1_000_000, "state hashes compared"),
    ];
    // Some events happen in few runs, so their share in a sample varies widely.
    let scale = |least: u64| if one_in == 1 { least } else { (least / one_in / 3).max(1) };
    revd_sim::check_minima(&minima.map(|(count, least, what)| (count, scale(least), what)));
}

/// A hash of all messages in a run.
fn digest(seed: u64) -> u64 {
    let mut world = World::new(seed, World::LENGTH / 6, None).expect("a world begins");
    world.digest = Some(0);
    world.run().expect("a run succeeds");
    world.digest.unwrap_or_default()
}

#[test]
fn a_seed_determines_every_message() {
    for seed in [3, 4, 5] {
        let first = digest(seed);
        assert_eq!(first, digest(seed), "seed {seed}");
        assert_ne!(first, digest(seed + 10), "seeds {seed} and {} give the same run", seed + 10);
    }
}
