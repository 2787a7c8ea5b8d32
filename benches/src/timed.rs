//! Measures a command with GNU `time`, which reports the peak memory of a process after its exit.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// Runs a tool with its output discarded. Returns its wall time in seconds, which includes the
/// start of `time`, and its peak resident memory in MiB.
///
/// # Errors
/// If the tool cannot be started, or fails.
pub fn run(tool: &Path, words: &[&str]) -> Result<(f64, f64), String> {
    let mut command = Command::new("time");
    command.arg("--format=%M").arg(tool).args(words).stdout(Stdio::null());
    let is_setting = |name: &OsStr| name.as_bytes().starts_with(b"ETCDCTL_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
        command.env_remove(name);
    }
    let start = Instant::now();
    let output = command.output().map_err(|e| format!("cannot start GNU time: {e}"))?;
    let seconds = start.elapsed().as_secs_f64();
    let errors = String::from_utf8_lossy(&output.stderr);
    match errors.lines().last().and_then(|line| line.parse::<f64>().ok()) {
        Some(kibibytes) if output.status.success() => Ok((seconds, kibibytes / 1024.0)),
        _ => Err(format!("{} {words:?} failed: {errors}", tool.display())),
    }
}
