//! The entry point of the criterion benchmarks. Runs each part (a group of benchmarks, such as
//! `wal`) in its own process, and compares the results with the previous run.
//!
//! ```text
//! cargo bench -p benches                   # all, write throughput first
//! cargo bench -p benches -- writes         # only write throughput
//! cargo bench -p benches -- wal raft       # two parts
//! cargo bench -p benches -- wal/append     # the benchmarks whose names have this prefix
//! ```

mod btree;
mod http2;
mod leases;
mod mvcc;
mod raft;
mod server;
mod users;
mod wal;
mod write_group;

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use benches::last_run::Figures;
use clap::Parser;
use criterion::{Criterion, PlottingBackend};

/// A criterion benchmark function.
type Bench = fn(&mut Criterion);

/// A group of benchmarks that run in one process.
struct Part {
    /// The names of its benchmarks start with this and a slash.
    name: &'static str,
    /// Unlike the name, the description is unique.
    what: &'static str,
    /// How long it takes on two cores.
    seconds: u64,
    benches: &'static [Bench],
}

/// The name that selects all of [`WRITE_PARTS`].
const WRITES: &str = "writes";

/// Write throughput, from the lowest layer to the whole server. These run first.
const WRITE_PARTS: &[Part] = &[
    part("wal", "writes: WAL appends against a plain write", 55, wal::WRITES),
    part("btree", "writes: B+tree appends and checkpoints", 30, btree::WRITES),
    part("mvcc", "writes: puts to the key-value store", 20, mvcc::WRITES),
    part("raft", "writes: replication, without disk and network", 30, raft::WRITES),
    part("server", "writes: puts to a server, by one client and by 256", 30, server::WRITES),
];

const OTHER_PARTS: &[Part] = &[
    part("wal", "WAL replay and open", 35, wal::BENCHES),
    part("btree", "B+tree gets, scans, removal, open", 35, btree::BENCHES),
    part("mvcc", "gets from the key-value store", 10, mvcc::BENCHES),
    part("raft", "an election among three members", 5, raft::BENCHES),
    part("leases", "a million leases: memory, and each operation", 30, leases::BENCHES),
    part("users", "permission checks", 10, users::BENCHES),
    part("http2", "small calls, against the crates h2 and hyper", 20, http2::BENCHES),
];

fn all_parts() -> impl Iterator<Item = &'static Part> {
    WRITE_PARTS.iter().chain(OTHER_PARTS)
}

const fn part(
    name: &'static str,
    what: &'static str,
    seconds: u64,
    benches: &'static [Bench],
) -> Part {
    Part { name, what, seconds, benches }
}

/// Runs revd's criterion benchmarks and compares the results with the previous run.
#[derive(Parser)]
#[command(bin_name = "cargo bench -p benches --")]
struct Arguments {
    /// `writes`, parts or benchmark name prefixes, such as `wal` or `wal/append` [default: all]
    names: Vec<String>,
    /// Options for criterion, such as `--measurement-time 10`
    #[arg(last = true)]
    criterion: Vec<String>,
    /// Passed by `cargo bench`; without it, each benchmark runs once, as a test
    #[arg(long, hide = true)]
    bench: bool,
}

/// The environment variable that tells a child process which part to run.
const PART: &str = "REVD_BENCHES_PART";

fn main() -> ExitCode {
    if let Ok(what) = env::var(PART) {
        // Short runs: the noise between two runs exceeds the precision that longer ones would add.
        let criterion = Criterion::default()
            .plotting_backend(PlottingBackend::Plotters)
            // The time to draw the plots grows with the number of resamples.
            .nresamples(10_000)
            .warm_up_time(Duration::from_millis(500))
            .measurement_time(Duration::from_secs(2))
            .sample_size(30);
        let mut criterion = criterion.configure_from_args();
        let part = all_parts().find(|part| part.what == what).expect("the parent knows all parts");
        part.benches.iter().for_each(|bench| bench(&mut criterion));
        // Writes the index of the HTML report.
        criterion.final_summary();
        return ExitCode::SUCCESS;
    }
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The parts to measure, each with a pattern for the names of its benchmarks.
fn chosen(names: &[String]) -> Result<Vec<(&'static Part, String)>, String> {
    let names_of = |part: &Part| -> Vec<&str> {
        let is_named = |name: &&str| name.split('/').next() == Some(part.name);
        names.iter().map(String::as_str).filter(is_named).collect()
    };
    let is_known =
        |name: &str| name == WRITES || all_parts().any(|part| names_of(part).contains(&name));
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        let parts: BTreeSet<&str> = all_parts().map(|part| part.name).collect();
        let parts = Vec::from_iter(parts).join(", ");
        return Err(format!("there is no part for {name:?}; use {WRITES}, or any of {parts}"));
    }
    let has_writes = names.iter().any(|name| name == WRITES);
    let parts = all_parts().enumerate().filter_map(|(n, part)| {
        let is_whole = names.is_empty() || (has_writes && n < WRITE_PARTS.len());
        let prefixes = if is_whole { vec![part.name] } else { names_of(part) };
        (!prefixes.is_empty()).then(|| (part, format!("^({})", prefixes.join("|"))))
    });
    Ok(parts.collect())
}

/// The directory for criterion's results and plots.
fn output_dir() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("criterion")
}

fn minutes(seconds: u64) -> String {
    if seconds < 60 { format!("{seconds} s") } else { format!("{} min", seconds.div_ceil(60)) }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    let parts = chosen(&arguments.names)?;
    let mut left: u64 = parts.iter().map(|(part, _)| part.seconds).sum();
    println!("\nThis takes about {}:\n", minutes(left));
    for (part, _) in &parts {
        println!("  {:<7} {:>5}  {}", part.name, minutes(part.seconds), part.what);
    }
    println!("\nTo run one part: cargo bench -p benches -- raft");
    println!("For write throughput only: cargo bench -p benches -- {WRITES}");
    let dir = output_dir();
    let before = Figures::read(&dir);
    let mut failed = Vec::new();
    for (number, (part, pattern)) in (1..).zip(&parts) {
        println!("\n{}, {number} of {}; about {} left", part.name, parts.len(), minutes(left));
        left -= part.seconds;
        let program = env::current_exe().map_err(|e| format!("cannot find this binary: {e}"))?;
        let mut command = Command::new(program);
        command.env(PART, part.what).env("CRITERION_HOME", &dir);
        command.args(["--output-format", "bencher", pattern]).args(&arguments.criterion);
        command.args(arguments.bench.then_some("--bench"));
        let status = command.status().map_err(|e| format!("cannot measure {}: {e}", part.name))?;
        if !status.success() {
            failed.push(part.name);
        }
    }
    if arguments.bench {
        println!("\n{}", Figures::read(&dir).since(&before));
        println!("Times are medians. Repeat a run before you trust a change: other");
        println!("processes and varying disk latency also affect the results.");
        println!("disk/payload is the number of bytes written to disk for each payload byte.");
        println!("Plots: {}", dir.join("report/index.html").display());
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("these parts failed: {}", failed.join(", ")))
    }
}
