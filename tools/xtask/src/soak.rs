//! Runs every simulation of the project with new seeds, on all cores.
//!
//! The tests are those that `cargo test` runs with fixed seeds. A failure is printed with its seed,
//! and the other simulations go on. When its bug is fixed, a short test of its own remains.

use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cargo_metadata::Message;

use crate::Outcome;

/// One test that takes its seeds from `revd_sim::runs::Seeds::wanted`.
struct Simulation {
    /// The folder of the simulation's crate.
    room: &'static str,
    target: &'static str,
    test: &'static str,
    /// The share of the time, in relation to the other simulations' shares.
    share: u64,
}

const fn simulation(
    room: &'static str,
    target: &'static str,
    test: &'static str,
    share: u64,
) -> Simulation {
    Simulation { room, target, test, share }
}

const SIMULATIONS: [Simulation; 14] = [
    simulation("replica", "simulation", "every_promise_holds_under_every_fault", 16),
    simulation("raft", "simulation", "every_rule_holds_under_every_fault", 8),
    simulation(
        "replica",
        "simulation",
        "power_loss::power_loss_at_any_moment_loses_nothing_acknowledged",
        4,
    ),
    simulation(
        "replica",
        "scenarios",
        "full_disk::what_got_past_the_door_waits_and_is_not_refused",
        2,
    ),
    simulation("mvcc", "simulation", "model::the_store_answers_like_a_list_of_all_versions", 4),
    simulation(
        "mvcc",
        "simulation",
        "storage::crash::power_fails_at_every_change_of_a_workload",
        2,
    ),
    simulation("btree", "simulation", "crash::a_crash_at_any_moment_leaves_one_of_two_states", 2),
    simulation(
        "client",
        "revd_client",
        "simulation::whoever_is_told_to_hold_a_lock_holds_it_and_every_wait_ends",
        2,
    ),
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
    simulation("bolt", "files", "no_damage_is_taken_for_data", 1),
];

/// The time in which all simulations have one turn.
const ROUND: Duration = Duration::from_secs(20 * 60);

/// The sum of all turns of one simulation.
#[derive(Default)]
struct Report {
    time: Duration,
    /// The counts with their words, in the order in which they are printed.
    counts: Vec<(String, u64)>,
    findings: u64,
}

/// Runs all simulations in turn until the time is over. Returns false if a seed has failed.
pub(crate) fn run(root: &Path, length: Duration) -> Outcome {
    let programs = build(root)?;
    let begun = Instant::now();
    let mut reports: Vec<Report> = SIMULATIONS.iter().map(|_| Report::default()).collect();
    let shares: u64 = SIMULATIONS.iter().map(|simulation| simulation.share).sum();
    while let Some(left) = length.checked_sub(begun.elapsed()).filter(|left| left.as_secs() > 0) {
        for ((simulation, program), report) in SIMULATIONS.iter().zip(&programs).zip(&mut reports) {
            let seconds = left.min(ROUND).as_secs() * simulation.share / shares;
            turn(simulation, program, seconds.max(1), report)?;
        }
    }
    for (simulation, report) in SIMULATIONS.iter().zip(&reports) {
        let Simulation { room, target, test, .. } = simulation;
        println!("\n{room}, {target}: {test}: {:.0?}", report.time);
        report.counts.iter().for_each(|(words, count)| println!("  {count:>12} {words}"));
    }
    let findings: u64 = reports.iter().map(|report| report.findings).sum();
    println!("\n{findings} findings in {:.0?}", begun.elapsed());
    Ok(findings == 0)
}

/// Builds the tests as `cargo test` does, and returns the program of each simulation.
fn build(root: &Path) -> Result<Vec<PathBuf>, Box<dyn std::error::Error>> {
    let mut cargo = Command::new("cargo")
        .args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"])
        .current_dir(root)
        .stdout(Stdio::piped())
        .spawn()?;
    let output = cargo.stdout.take().ok_or("cargo has no output")?;
    let mut programs = vec![None; SIMULATIONS.len()];
    for message in Message::parse_stream(BufReader::new(output)) {
        let Message::CompilerArtifact(built) = message? else { continue };
        let room = built.manifest_path.parent().and_then(|folder| folder.file_name());
        let Some(program) = built.executable else { continue };
        for (simulation, place) in SIMULATIONS.iter().zip(&mut programs) {
            if Some(simulation.room) == room && simulation.target == built.target.name {
                *place = Some(program.clone().into_std_path_buf());
            }
        }
    }
    if !cargo.wait()?.success() {
        return Err("the tests cannot be built".into());
    }
    let missing = |simulation: &Simulation| {
        format!("{} has no test target {}: see xtask's soak.rs", simulation.room, simulation.target)
    };
    let found = programs.into_iter().zip(&SIMULATIONS);
    Ok(found.map(|(program, one)| program.ok_or_else(|| missing(one))).collect::<Result<_, _>>()?)
}

/// Runs one simulation for this many seconds.
fn turn(
    simulation: &Simulation,
    program: &Path,
    seconds: u64,
    report: &mut Report,
) -> Result<(), Box<dyn std::error::Error>> {
    let Simulation { room, target, test, .. } = simulation;
    let begun = Instant::now();
    let output = Command::new(program)
        .args([test, "--exact", "--nocapture"])
        .env("REVD_SOAK_SECONDS", seconds.to_string())
        .env_remove("SEED")
        .output()?;
    let time = begun.elapsed();
    report.time += time;
    let told = String::from_utf8_lossy(&output.stdout);
    if output.status.success() && told.contains("1 passed") {
        println!("{room}, {target}: passed in {time:.0?}");
        told.lines().filter_map(counted).for_each(|(count, words)| report.add(count, words));
        return Ok(());
    }
    if told.contains("running 0 tests") {
        return Err(format!("{room}, {target} has no test {test}: see xtask's soak.rs").into());
    }
    report.findings += 1;
    println!("{room}, {target}: FAILED after {time:.0?}\n{told}");
    println!("{}", String::from_utf8_lossy(&output.stderr));
    println!("repeat it: SEED=… cargo test -p revd-{room} {test}");
    Ok(())
}

/// Reads a line that counts something: a number, then words.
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
    fn the_counts_of_all_turns_are_added_up() {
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
