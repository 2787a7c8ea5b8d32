//! The parent process: runs the selected parts in turn, and prints the summary.

use std::env;
use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use revd_measure::results;
use revd_measure::summary::Summary;
use revd_measure::volume::Volume;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::arguments::Arguments;
use super::{DATA_DIR, PART, Part, SERVER, cargo, output_dir};

const DATA_PREFIX: &str = "revd-bench-";
const FILE_BYTES_MAX: u64 = 1_000_000_000;

const IN_MEMORY: &str = "\
WARNING: this directory is in memory. A sync there costs nothing and makes nothing durable, so the
figures say nothing about a disk. Choose another one: cargo bench -- writes --dir DIRECTORY";

pub(super) fn run(parts: &[Part]) -> Result<(), String> {
    let arguments = Arguments::read(parts);
    let (parts, dir) = (arguments.select(parts)?, arguments.dir());
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
            .map_err(|error| format!("cannot handle signals: {error}"))?;
    }
    let unusable = |error| {
        format!("cannot write in {}: {error}; choose a directory with --dir", dir.display())
    };
    let volume = Volume::of(&dir).map_err(unusable)?;
    let _lock = exclude_other_runs()?;
    let data = tempfile::TempDir::with_prefix_in(DATA_PREFIX, &dir).map_err(unusable)?;
    print_setup(&dir, &volume);
    print_leftovers(&dir, data.path());
    print_plan(&parts);

    let before = results::read(&output_dir());
    let outcome = (1..).zip(&parts).try_for_each(|(number, (part, filter))| {
        println!("\n== {number} of {}: {}\n", parts.len(), part.description);
        let earlier = results::read(&output_dir());
        let outcome = run_part(part, filter, &arguments, data.path());
        if is_interrupted.load(Ordering::Relaxed) {
            return Err("interrupted by a signal".to_owned());
        }
        if number < parts.len() && outcome.is_ok() {
            print!("{}", Summary::new(&earlier, results::read(&output_dir())));
        }
        outcome
    });
    let summary = Summary::new(&before, results::read(&output_dir()));
    if !summary.is_empty() {
        println!("\n== Summary{}", if outcome.is_ok() { "" } else { " of an incomplete run" });
        print_setup(&dir, &volume);
        println!("{summary}\n{}", summary.legend());
        println!("Plots: {}", output_dir().join("report/index.html").display());
    }
    drop(data);
    outcome.map_err(|error| match volume.free_bytes().filter(|free| *free < FILE_BYTES_MAX) {
        Some(free) => format!(
            "{error}. The benchmarks need up to {} MB, but {} has {} MB free; choose another \
             directory with --dir",
            FILE_BYTES_MAX / 1_000_000,
            dir.display(),
            free / 1_000_000
        ),
        None => error,
    })?;
    match summary.is_empty() && arguments.saves_results() {
        true => Err("no benchmark has that name; list them: cargo bench -- wal --list".into()),
        false => Ok(()),
    }
}

/// Concurrent runs would slow each other, and mix their results in criterion's directory.
fn exclude_other_runs() -> Result<File, String> {
    let dir = output_dir();
    let lock = fs::create_dir_all(&dir).and_then(|()| File::create(dir.join("lock")));
    let lock = lock.map_err(|error| format!("cannot write in {}: {error}", dir.display()))?;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err("another `cargo bench` is running; wait for it".into())
        }
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(lock),
    }
}

fn print_leftovers(dir: &Path, own: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(DATA_PREFIX) && entry.path() != own {
            let path = entry.path().display().to_string();
            println!("Note:        {path} is from another run; delete it if that was killed");
        }
    }
}

fn run_part(part: &Part, filter: &str, arguments: &Arguments, data: &Path) -> Result<(), String> {
    let server = (part.name == "server").then(cargo::server).transpose()?;
    let program = match part.benches {
        [] => cargo::all_benchmarks()?,
        _ => env::current_exe().map_err(|error| format!("cannot find this binary: {error}"))?,
    };
    let mut child = Command::new(program);
    child.env(PART, part.description).env(DATA_DIR, data).env("CRITERION_HOME", output_dir());
    child.envs(server.map(|binary| (SERVER, binary)));
    // The default format adds several lines of statistics to each figure.
    if !arguments.has_any(&["--output-format", "--baseline", "-b"]) && arguments.saves_results() {
        child.args(["--output-format", "bencher"]);
    }
    child.arg(filter).args(&arguments.criterion);
    match child.args((!arguments.is_test).then_some("--bench")).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("the part `{}` ended with {status}", part.name)),
        Err(error) => Err(format!("cannot start the part `{}`: {error}", part.name)),
    }
}

fn print_setup(dir: &Path, volume: &Volume) {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    println!("\nDirectory:   {} (--dir chooses another)", dir.display());
    println!("File system: {volume}");
    println!("CPUs:        {cpus}, shared by clients and servers");
    println!("Profile:     {}", cargo::profile());
    if volume.is_in_memory() {
        println!("\n{IN_MEMORY}");
    }
}

fn print_plan(parts: &[(&Part, String)]) {
    let seconds: u64 = parts.iter().map(|(part, _)| part.seconds).sum();
    println!("\nMeasuring these parts takes about {} min:", seconds.div_ceil(60));
    for (part, _) in parts {
        let compiles = if part.benches.is_empty() { " (compiles first, if necessary)" } else { "" };
        println!("  {:<7} {:>3} s  {}{compiles}", part.name, part.seconds, part.description);
    }
}
