//! The entry point of earlier releases, for an application that does not link the server.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use revd_etcd::RestoreHandle;

use crate::ServerCommands;
use crate::output::terminal::note;

const NAME: &str = "revd";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Like [`run`](crate::run), with the `revd` binary for the commands that need the server's code.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    crate::run(&arguments, ServerCommands::new(exec, restore))
}

/// Prefers the `revd` that was installed with this program, because it is of the same release.
fn path() -> PathBuf {
    let sibling = std::env::current_exe().map(|own| own.with_file_name(NAME));
    sibling.ok().filter(|path| path.is_file()).unwrap_or_else(|| NAME.into())
}

fn cannot_run(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => {
            "this command needs revd, but it is not in revctl's directory or on PATH; install it"
                .to_owned()
        }
        _ => format!("cannot run {}: {error}", path().display()),
    }
}

fn exec(arguments: &[OsString]) -> ExitCode {
    note(format_args!("Error: {}", cannot_run(&Command::new(path()).args(arguments).exec())));
    ExitCode::FAILURE
}

fn restore(arguments: &[OsString], handle: &RestoreHandle) -> Result<(), String> {
    let flags = ["--ignore-environment", "--log-format=console", "--log-level=warn"];
    let run = || {
        let mut command = Command::new(path());
        command.arg("restore").args(arguments).args(flags);
        // The few warnings fit in the pipe.
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        while child.try_wait()?.is_none() {
            if handle.is_cancelled() {
                child.kill()?;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        child.wait_with_output()
    };
    let output = run().map_err(|error| cannot_run(&error))?;
    let log = String::from_utf8_lossy(&output.stderr);
    let failure = || format!("revd restore failed ({}): {}", output.status, log.trim_end());
    output.status.success().then_some(()).ok_or_else(failure)
}
