//! Runs the benchmarks. Each part runs in a child process, so that it does not inherit the heap of
//! an earlier one, and so that the parent can remove its files however it ends.

mod arguments;
mod baseline;
mod cargo;
mod growing;
mod parent;
mod write_group;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use criterion::{Criterion, PlottingBackend};
use tempfile::TempDir;

pub(crate) use growing::{CHECKPOINT_RECORDS, Growing};
pub(crate) use write_group::{Durability, WriteGroup, timed};

/// The variables that tell a child its part, the directory for its files, and the `revd` binary.
const PART: &str = "REVD_BENCHES_PART";
const DATA_DIR: &str = "REVD_BENCHES_DATA_DIR";
pub(crate) const SERVER: &str = "REVD_BENCHES_SERVER";

/// A criterion benchmark function.
pub(crate) type Bench = fn(&mut Criterion);

/// A group of benchmarks that run in one process.
pub(crate) struct Part {
    /// The names of its benchmarks start with this and a slash.
    name: &'static str,
    /// Unlike the name, the description is unique.
    description: &'static str,
    /// How long it takes on two cores.
    seconds: u64,
    /// Empty if they need the feature `server`, and this binary lacks it.
    benches: &'static [Bench],
    measures_writes: bool,
}

impl Part {
    pub(crate) const fn writes(
        name: &'static str,
        description: &'static str,
        seconds: u64,
        benches: &'static [Bench],
    ) -> Self {
        Self { name, description, seconds, benches, measures_writes: true }
    }

    pub(crate) const fn other(
        name: &'static str,
        description: &'static str,
        seconds: u64,
        benches: &'static [Bench],
    ) -> Self {
        Self { name, description, seconds, benches, measures_writes: false }
    }
}

pub(crate) fn main(parts: &[Part]) -> ExitCode {
    let own = env::var(PART).unwrap_or_default();
    if let Some(part) = parts.iter().find(|part| part.description == own) {
        measure(part);
    } else if let Err(error) = parent::run(parts) {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn measure(part: &Part) {
    // Criterion lets a benchmark fail only by a panic, even for a cause such as a full disk.
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or_default();
        eprintln!("\nerror: a benchmark in {} failed: {message}", data_dir().display());
    }));
    // Short runs: the noise between two runs exceeds the precision that longer ones would add.
    let mut criterion = Criterion::default()
        .plotting_backend(PlottingBackend::Plotters)
        // The time to draw the plots grows with the number of resamples.
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .sample_size(30)
        .configure_from_args();
    part.benches.iter().for_each(|bench| bench(&mut criterion));
    // Writes the index of the HTML report.
    criterion.final_summary();
}

pub(crate) fn data_dir() -> PathBuf {
    env::var_os(DATA_DIR).unwrap_or_default().into()
}

/// A directory for the files of one benchmark.
pub(crate) fn scratch() -> TempDir {
    tempfile::tempdir_in(data_dir()).expect("a temporary directory")
}

fn target_dir() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("it is in the target directory")
}

/// The directory for criterion's results and plots.
fn output_dir() -> PathBuf {
    target_dir().join("criterion")
}
