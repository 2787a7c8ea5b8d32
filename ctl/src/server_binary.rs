//! Runs `revd` for the commands that need the server's code. Linking that code instead would make
//! `revctl` twice as large, and slow down the start of every command.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::context::interruption;
use crate::failure::{Failure, Outcome, code};

const NAME: &str = "revd";

/// Prefers the `revd` that was installed with this program, because it is of the same release.
fn path() -> PathBuf {
    let sibling = std::env::current_exe().map(|own| own.with_file_name(NAME));
    sibling.ok().filter(|path| path.is_file()).unwrap_or_else(|| NAME.into())
}

fn cannot_run(error: &io::Error) -> Failure {
    Failure::error(match error.kind() {
        ErrorKind::NotFound => {
            "this command needs revd, but it is not in revctl's directory or on PATH; install it"
                .to_owned()
        }
        _ => format!("cannot run {}: {error}", path().display()),
    })
}

/// Replaces this process with `revd SUBCOMMAND ARGUMENTS`. Returns only if that fails.
pub(crate) fn exec(subcommand: &str, arguments: &[OsString]) -> Failure {
    cannot_run(&Command::new(path()).arg(subcommand).args(arguments).exec())
}

/// Runs a subcommand that takes server flags, and waits for it. SIGINT and SIGTERM kill it.
pub(crate) async fn run(arguments: &[OsString]) -> Outcome {
    let interrupted = interruption()?;
    let mut command = Command::new(path());
    command.args(arguments).args(["--log-format=json", "--log-level=warn"]);
    // Otherwise Ctrl-C could end the child first, which would look like a crash.
    command.process_group(0).stdin(Stdio::null()).stderr(Stdio::piped());
    let child = command.spawn().map_err(|error| cannot_run(&error))?;
    let pid = Pid::from_child(&child);
    let output = tokio::select! {
        output = tokio::task::spawn_blocking(|| child.wait_with_output()) => output,
        () = interrupted => {
            // Fails only if the child has just ended.
            let _ = kill_process(pid, Signal::KILL);
            return Err(Failure::new(code::INTERRUPTED, "interrupted"));
        }
    };
    let output = output.map_err(Failure::error)?.map_err(|error| cannot_run(&error))?;
    if output.status.success() { Ok(()) } else { Err(Failure::error(cause(&output))) }
}

/// The error of the last log entry, or the first line of a usage message.
fn cause(output: &Output) -> String {
    let log = String::from_utf8_lossy(&output.stderr);
    let entry = log.lines().last().and_then(|line| serde_json::from_str::<Value>(line).ok());
    let error = entry.as_ref().and_then(|entry| entry["error"].as_str());
    match (error.or(log.lines().next()), output.status.code()) {
        (Some(cause), Some(_)) => cause.to_owned(),
        _ => format!("revd ended unexpectedly ({})", output.status),
    }
}
