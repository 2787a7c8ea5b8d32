//! The commands of etcdctl 3.4 for the v2 API, which `ETCDCTL_API=2` selects.
//!
//! They form a separate tool, with its own flag syntax (`arguments`), global flags (`options`),
//! output formats (`response`) and exit codes.

mod api;
mod arguments;
mod health;
mod keys;
mod members;
mod options;
mod response;

use std::ffi::OsString;

use clap::{CommandFactory, FromArgMatches};

use self::options::Options;
use crate::failure::{Failure, Outcome};
use crate::output::{Format, Output};
use crate::syntax::go_flags;

/// The exit codes, which differ from those of the v3 commands.
mod code {
    pub(super) const ERROR: u8 = 1;
    pub(super) const BAD_CONNECTION: u8 = 2;
    pub(super) const UNKNOWN_COMMAND: u8 = 3;
    pub(super) const SERVER_ERROR: u8 = 4;
    pub(super) const UNHEALTHY: u8 = 5;
}

/// A command line for the v2 API of revd and etcd. Unset ETCDCTL_API for the v3 commands
#[derive(clap::Parser)]
#[command(name = "revctl", disable_version_flag = true)]
#[command(version = concat!("version: ", env!("CARGO_PKG_VERSION"), "\nAPI version: 2"))]
#[command(after_help = "Examples:\n  revctl set /app/name revd\n  revctl -o json get /app/name")]
struct Cli {
    #[command(flatten)]
    options: Options,
    /// Print the version
    #[arg(short, long, action = clap::ArgAction::Version)]
    version: (),
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    #[command(flatten)]
    Keys(keys::Command),
    /// List, add, update and remove members
    #[command(subcommand, after_help = "Examples:\n  revctl member list")]
    Member(members::Command),
    /// Check the health of every member
    #[command(after_help = "Examples:\n  revctl cluster-health")]
    ClusterHealth {
        /// Repeat the check every 10 seconds
        #[arg(short, long)]
        forever: bool,
    },
}

/// Parses and runs a command line, whose first word is the program.
pub(crate) async fn run(words: Vec<OsString>) -> Outcome {
    let tree = Cli::command();
    let words = arguments::for_clap(&tree, words)?;
    let matches = go_flags(tree).try_get_matches_from(words).map_err(|error| {
        // The help may go to a closed pipe.
        let _ = error.print();
        Failure::silent(if error.use_stderr() { code::ERROR } else { 0 })
    })?;
    let Cli { options, command, .. } = Cli::from_arg_matches(&matches).map_err(Failure::error)?;
    let mut out = Output::new(Format::Simple, false);
    let outcome = match command {
        Command::Keys(command) => command.run(&options, &mut out).await,
        Command::Member(command) => command.run(&options, &mut out).await,
        Command::ClusterHealth { forever } => health::run(&options, forever, &mut out).await,
    };
    outcome.and(out.flush())
}

/// Runs a command that Ctrl-C ends successfully.
async fn until_interrupted(command: impl Future<Output = Outcome>) -> Outcome {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => Ok(()),
        outcome = command => outcome,
    }
}

/// A string in a response. The API omits empty ones.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An array in a response. The API omits empty ones.
fn items(value: &serde_json::Value) -> &[serde_json::Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
