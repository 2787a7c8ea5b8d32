//! `cargo xtask soak`: runs every deterministic simulation with new seeds, on all cores.
//!
//! These are the tests that `cargo test` runs with fixed seeds. A failure is printed with its seed,
//! and the other simulations continue. Add a short regression test when you fix such a bug.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cargo_metadata::Message;

use crate::Outcome;

/// One test that takes its seeds from `revd_sim::runs::Seeds::wanted`.
struct Simulation {
    /// The directory of the simulation's crate.
    crate_dir: &'static str,
    target: &'static str,
    test: &'static str,
    /// Its share of the time, relative to the other simulations.
    share: u64,
}

const fn simulation(
    crate_dir: &'static str,
    target: &'static str,
    test: &'static str,
    share: u64,
) -> Simulation {
    Simulation { crate_dir, target, test, share }
}

const SIMULATIONS: [Simulation; 19] = [
    simulation("replica", "simulation", "every_promise_holds_under_every_fault", 16),
    simulation(
        "replica",
        "simulation",
        "self_managed::one_cluster_keeps_every_write_and_converges",
        4,
    ),
    simulation(
        "replica",
        "simulation",
        "self_managed::deployments::copies_restores_and_moves_never_split_or_mix_clusters",
        4,
    ),
    simulation("replica", "simulation", "archive::restores_match_the_model_under_every_fault", 4),
    simulation(
        "replica",
        "simulation",
        "disasters::no_disaster_mixes_histories_or_repeats_revisions",
        1,
    ),
    simulation("raft", "simulation", "every_rule_holds_under_every_fault", 8),
    simulation("raft", "simulation", "walk::every_rule_holds_in_any_order_of_events", 4),
    simulation(
        "replica",
        "simulation",
        "power_loss::power_loss_at_any_moment_loses_nothing_acknowledged",
        4,
    ),
    simulation(
        "replica",
        "scenarios",
        "full_disk::entries_that_bypass_admission_stall_and_are_not_rejected",
        2,
    ),
    simulation("mvcc", "simulation", "model::the_store_matches_the_reference_model", 4),
    simulation(
        "mvcc",
        "simulation",
        "storage::crash::power_fails_at_every_change_of_a_workload",
        2,
    ),
    simulation("btree", "simulation", "crash::a_crash_at_any_moment_leaves_one_of_two_states", 2),
    simulation("client", "revd_client", "simulation::locks_are_exclusive_and_every_wait_ends", 2),
    simulation("wal", "simulation", "crash::power_cuts_lose_nothing_that_was_acknowledged", 2),
    simulation(
        "wal",
        "simulation",
        "crash::power_cuts_lose_nothing_where_each_batch_needs_a_sync",
        2,
    ),
    simulation("http2", "scenarios", "flow::the_windows_are_those_of_a_simple_model", 1),
    simulation(
        "http2",
        "scenarios",
        "hostile::no_client_gets_more_than_its_share_of_memory_or_a_panic",
        1,
    ),
    simulation("bolt", "files", "what_is_written_is_read_again", 1),
    simulation("bolt", "files", "corruption_is_detected_and_never_hangs_the_reader", 1),
];

/// The time for one round, in which each simulation runs once.
const ROUND: Duration = Duration::from_secs(20 * 60);

/// The totals of all runs of one simulation.
#[derive(Default)]
struct Report {
    time: Duration,
    /// The labelled counts, in the order in which they are printed.
    counts: Vec<(String, u64)>,
    findings: u64,
}

/// Runs the simulations round-robin until the time is up. Returns false if a seed has failed.
pub(crate) fn run(root: &Path, length: Duration) -> Outcome {
    let binaries = build(root)?;
    let begun = Instant::now();
    let mut reports: Vec<Report> = SIMULATIONS.iter().map(|_| Report::default()).collect();
    let shares: u64 = SIMULATIONS.iter().map(|simulation| simulation.share).sum();
    while let Some(left) = length.checked_sub(begun.elapsed()).filter(|left| left.as_secs() > 0) {
        for ((simulation, binary), report) in SIMULATIONS.iter().zip(&binaries).zip(&mut reports) {
            let seconds = left.min(ROUND).as_secs() * simulation.share / shares;
            run_once(simulation, binary, seconds.max(1), report)?;
        }
    }
    for (simulation, report) in SIMULATIONS.iter().zip(&reports) {
        let Simulation { crate_dir, target, test, .. } = simulation;
        println!("\n{crate_dir}, {target}: {test}: {:.0?}", report.time);
        report.counts.iter().for_each(|(words, count)| println!("  {count:>12} {words}"));
    }
    let findings: u64 = reports.iter().map(|report| report.findings).sum();
    println!("\n{findings} failures in {:.0?}", begun.elapsed());
    Ok(findings == 0)
}

/// Builds the tests as `cargo test` does, and returns the test binary of each simulation.
fn build(root: &Path) -> Result<Vec<PathBuf>, Box<dyn std::error::Error>> {
    let targets = BTreeSet::from(SIMULATIONS.map(|Simulation { target, .. }| {
        if target.starts_with("revd_") { "--lib".to_owned() } else { format!("--test={target}") }
    }));
    let mut cargo = Command::new("cargo")
        .args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"])
        .args(targets)
        .current_dir(root)
        .stdout(Stdio::piped())
        .spawn()?;
    let output = cargo.stdout.take().ok_or("cargo has no output")?;
    let mut binaries = vec![None; SIMULATIONS.len()];
    for message in Message::parse_stream(BufReader::new(output)) {
        let Message::CompilerArtifact(built) = message? else { continue };
        let crate_dir = built.manifest_path.parent().and_then(|dir| dir.file_name());
        let Some(binary) = built.executable else { continue };
        for (simulation, slot) in SIMULATIONS.iter().zip(&mut binaries) {
            if Some(simulation.crate_dir) == crate_dir && simulation.target == built.target.name {
                *slot = Some(binary.clone().into_std_path_buf());
            }
        }
    }
    if !cargo.wait()?.success() {
        return Err("cannot build the tests; see above".into());
    }
    let missing = |simulation: &Simulation| {
        format!(
            "{} has no test target {}: see xtask's soak.rs",
            simulation.crate_dir, simulation.target
        )
    };
    let found = binaries.into_iter().zip(&SIMULATIONS);
    Ok(found.map(|(binary, one)| binary.ok_or_else(|| missing(one))).collect::<Result<_, _>>()?)
}

/// Runs one simulation for this many seconds.
fn run_once(
    simulation: &Simulation,
    binary: &Path,
    seconds: u64,
    report: &mut Report,
) -> Result<(), Box<dyn std::error::Error>> {
    let Simulation { crate_dir, target, test, .. } = simulation;
    let begun = Instant::now();
    let output = Command::new(binary)
        .args([test, "--include-ignored", "--exact", "--nocapture"])
        .env("REVD_SOAK_SECONDS", seconds.to_string())
        .env_remove("SEED")
        .output()?;
    let time = begun.elapsed();
    report.time += time;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if output.status.success() && stdout.contains("1 passed") {
        println!("{crate_dir}, {target}: passed in {time:.0?}");
        stdout.lines().filter_map(counted).for_each(|(count, words)| report.add(count, words));
        return Ok(());
    }
    if stdout.contains("running 0 tests") {
        return Err(format!("{crate_dir}, {target} has no test {test}: see xtask's soak.rs").into());
    }
    report.findings += 1;
    println!("{crate_dir}, {target}: FAILED after {time:.0?}\n{stdout}");
    println!("{}", String::from_utf8_lossy(&output.stderr));
    let arguments = format!("--lib --test '*' -- --include-ignored {test}");
    println!("to reproduce: SEED=… cargo test -p revd-{crate_dir} {arguments}");
    Ok(())
}

/// Parses a counter line: a number, then a label.
fn counted(line: &str) -> Option<(u64, &str)> {
    let (count, words) = line.trim_start().split_once(' ')?;
    Some((count.parse().ok()?, words.trim()))
}

impl Report {
    fn add(&mut self, count: u64, words: &str) {
        match self.counts.iter_mut().find(|(known, _)| known == words) {
            Some((_, sum)) => *sum += count,
            None => self.counts.push((words.to_owned(), count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_all_runs_are_summed() {
        let mut report = Report::default();
        for line in ["running 1 test", "     3 crashes", "  40 calls given up", "   4 crashes", ""]
        {
            if let Some((count, words)) = counted(line) {
                report.add(count, words);
            }
        }
        assert_eq!(report.counts, [("crashes".into(), 7), ("calls given up".into(), 40)]);
    }
}
