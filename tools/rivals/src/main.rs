//! Benchmarks revd-wal, revd-btree and revd-raft against other engines, and against a minimal
//! baseline (`floor`). README.md describes the workloads and how to read the results.

mod allocations;
mod content;
mod engines;
mod measure;
mod raft;
mod session;
mod statistics;
mod table;
mod task;
mod versions;
mod workloads;

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::session::Session;
use crate::task::Task;

/// Errors are only printed, so they need no type of their own.
type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Benchmarks revd's core crates against other engines and a baseline.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Arguments {
    /// The workload to run.
    #[arg(value_enum, default_value_t = Workload::All)]
    workload: Workload,
    /// Runs of each engine for each case. The engines alternate.
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Directory for the engines' files, on a real disk [default: next to this binary]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Fewer cases, less data and less time.
    #[arg(long)]
    quick: bool,
    /// Only these engines, by name.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Only cases whose name contains one of these texts.
    #[arg(long, value_delimiter = ';')]
    cases: Vec<String>,
    /// Length of a run of a case of `log`, `commits` or `raft`, in milliseconds; 5 times as long for `db`.
    #[arg(long)]
    millis: Option<u64>,
    /// Length of a run of `sustained` after its warm-up, in seconds [default: 10; 1 if quick]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Also `open` with 20 million records; `db` has 10 million keys.
    #[arg(long)]
    large: bool,
    /// Print the table in Markdown.
    #[arg(long)]
    markdown: bool,
    #[command(subcommand)]
    child: Option<Internal>,
}

#[derive(Debug, Subcommand)]
enum Internal {
    /// Runs one measurement; used internally for child processes.
    #[command(hide = true)]
    Task(Task),
}

/// The workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// All workloads.
    All,
    /// Durable appends to a log.
    Log,
    /// Reading a log from its first to its last record.
    Replay,
    /// Durable batches of a store.
    Commits,
    /// Filling a store.
    Bulk,
    /// Gets of random records.
    Gets,
    /// Scans from random records.
    Scans,
    /// Deleting 90% of the records while puts continue.
    Compaction,
    /// Opening a store whose process was killed.
    Open,
    /// Durable writes, gets and scans of random keys.
    Db,
    /// Overwrites without a pause, and the disk space that they take.
    Sustained,
    /// Proposals and elections among three replicas.
    Raft,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(Internal::Task(task)) = &arguments.child {
        return workloads::perform(task);
    }
    let session = Session::new(&arguments)?;
    let wants = |workload| [Workload::All, workload].contains(&arguments.workload);
    let mut rows = Vec::new();
    for (workload, measure) in workloads::ALL {
        if wants(*workload) {
            rows.extend(measure(&session)?);
        }
    }
    session::tell("");
    let version = |engine: &str| versions::of(engine, &session.dir("version"));
    println!("{}", table::render(&rows, arguments.markdown, version)?);
    Ok(())
}
