//! Measures a command with GNU `time`, which reports the peak memory of a process after its exit.

use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use revd_measure::comparison::Figure;

/// Runs a tool with its output discarded. Returns its wall time, which includes the start of
/// `time`, and its peak resident memory.
pub(crate) fn run(tool: &Path, words: &[&str]) -> Result<[Figure; 2], String> {
    let mut command = revd_launcher::command("time");
    command.arg("--format=%M").arg(tool).args(words).stdout(Stdio::null());
    let start = Instant::now();
    let output = command.output().map_err(|e| format!("cannot start GNU time: {e}"))?;
    let seconds = start.elapsed().as_secs_f64();
    let errors = String::from_utf8_lossy(&output.stderr);
    match errors.lines().last().and_then(|line| line.parse::<f64>().ok()) {
        Some(kibibytes) if output.status.success() => Ok([
            Figure::median("ms", seconds * 1e3),
            Figure::median("peak resident memory, MiB", kibibytes / 1024.0),
        ]),
        _ => Err(format!("{} {words:?} failed: {errors}", tool.display())),
    }
}
