//! Process-level plumbing for all commands: environment, standard streams and exit codes.

use std::error::Error;
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use tokio::runtime::{Builder, Runtime};

use crate::config::{self, Stop};
use crate::log;

/// The exit code after an invalid command line.
pub(super) const USAGE_EXIT_CODE: u8 = 2;

/// The environment variables, except those that are not valid UTF-8.
pub(super) fn environment() -> Vec<(String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Builds a Tokio runtime, or logs why that failed and returns the exit code.
pub(super) fn runtime(mut builder: Builder) -> Result<Runtime, ExitCode> {
    builder.enable_all().build().map_err(|error| fail("cannot start the runtime", &error))
}

/// Logs the command line without its passwords.
pub(super) fn log_command_line() {
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    tracing::info!(args = log::list(config::visible(arguments)).as_slice(), "Running: ");
}

/// Writes `text` to stdout. A reader that closes the pipe early is not an error.
pub(super) fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
        _ => ExitCode::SUCCESS,
    }
}

/// Reports why the server flags did not yield a configuration: prints the help, the version, the
/// `--check-config` report or the error.
pub(super) fn report_stop(stop: &Stop) -> ExitCode {
    match stop {
        Stop::Help => print(&super::help()),
        Stop::Version => print(&config::version()),
        Stop::Usage(message) => {
            eprintln!("{message}\n\n{}", config::usage());
            ExitCode::from(USAGE_EXIT_CODE)
        }
        Stop::Refused(error) => reject_config(error),
        Stop::Checked { report, notices } => {
            // The warnings come last, because the report is longer than a screen.
            let exit_code = print(report);
            log::start(log::Settings::default());
            notices.iter().for_each(config::Notice::log);
            exit_code
        }
    }
}

/// Logs why the configuration is invalid. The line goes to stderr, because the configured log
/// outputs are not open yet.
pub(super) fn reject_config(error: &dyn Error) -> ExitCode {
    log::start(log::Settings::default());
    tracing::warn!(error = log::causes(error), "failed to verify flags");
    ExitCode::FAILURE
}

/// Logs a fatal error with its chain of causes.
pub(super) fn fail(message: &str, error: &dyn Error) -> ExitCode {
    fail_with_text(message, log::causes(error))
}

/// Logs a fatal error whose reason is already formatted.
pub(super) fn fail_with_text(message: &str, reason: impl std::fmt::Display) -> ExitCode {
    log::fatal!(error = %reason, "{message}");
    ExitCode::FAILURE
}

/// Runs a subcommand that takes the server's flags, with logging started.
pub(super) fn with_config(
    arguments: &[OsString],
    environment: Vec<(String, String)>,
    run: impl FnOnce(&revd_server::Config) -> ExitCode,
) -> ExitCode {
    match config::Config::read(arguments.iter().cloned(), environment) {
        Ok(parsed) => {
            log::start(parsed.config.log);
            run(&parsed.config.server)
        }
        Err(stop) => report_stop(&stop),
    }
}
