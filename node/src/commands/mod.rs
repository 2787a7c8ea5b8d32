//! The command tree of the `revd` binary, and the code that runs the server and each subcommand.
//!
//! One clap tree defines all subcommands. It selects the subcommand to run, and generates the help
//! and `docs/reference/flags.md`. Parsing and exit codes follow the etcd tool that a command
//! replaces:
//!
//! | command | parser | exit code after an invalid flag |
//! | --- | --- | --- |
//! | the server, `follow`, `restore`, `force-new-cluster`, `revert-to-etcd` | [`crate::config`], with Go's flag syntax | 2 |
//! | `man`, `completion` | clap | 2 |
//! | `gateway`, `grpc-proxy` | clap | 1 |

#[cfg(test)]
mod flags_page_tests;
mod follow;
mod force_new_cluster;
mod generate;
mod help;
mod memory_lock;
mod process;
pub mod proxies;
pub mod restore;
mod revert;
mod server;
mod signals;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use clap::Command;

use crate::config;

pub use help::help;

/// How a subcommand is run.
#[derive(Clone, Copy)]
enum Runner {
    /// The subcommand accepts server flags, which clap cannot parse. The function gets the unparsed
    /// arguments after the subcommand's name.
    ServerFlags(fn(&[OsString]) -> ExitCode),
    /// The subcommand starts a proxy.
    Proxy,
    /// The subcommand describes the program, and parses the arguments after its name itself.
    Local(fn(&[OsString]) -> ExitCode),
}

/// The definition and the runner of each subcommand, in the order of `revd --help`.
const SUBCOMMANDS: [(fn() -> Command, Runner); 9] = [
    (follow::command, Runner::ServerFlags(follow::main)),
    (restore::command, Runner::ServerFlags(restore::main)),
    (force_new_cluster::command, Runner::ServerFlags(force_new_cluster::main)),
    (revert::command, Runner::ServerFlags(revert::main)),
    (proxies::gateway_command, Runner::Proxy),
    (proxies::grpc_proxy_command, Runner::Proxy),
    (generate::man_command, Runner::Local(generate::man)),
    (generate::completion_command, Runner::Local(generate::completion)),
    (help::command, Runner::Local(help::main)),
];

/// The command tree. Its root is the server.
fn tree() -> Command {
    let subcommands = SUBCOMMANDS.map(|(definition, _)| definition());
    // `help` is one of the subcommands, so that clap does not add its own below the proxies.
    config::command().bin_name("revd").disable_help_subcommand(true).subcommands(subcommands)
}

/// The runner of the subcommand with this name.
fn runner(name: &OsStr) -> Option<Runner> {
    let position = tree().get_subcommands().position(|command| command.get_name() == name)?;
    Some(SUBCOMMANDS[position].1)
}

/// Runs the subcommand that the first argument of this process names, or else the server.
///
/// This is the whole `revd` binary. It reads the environment, installs the global log subscriber
/// and signal handlers, and terminates the process after SIGINT or SIGTERM.
#[must_use]
pub fn dispatch() -> ExitCode {
    revd_net::system::raise_open_file_limit();
    signals::survive_file_size_limit();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    signals::continue_shutdown(&arguments);
    dispatch_arguments(&arguments)
}

/// Runs `revctl` with the arguments of this process. This is the whole `revctl` binary.
#[must_use]
pub fn revctl() -> ExitCode {
    signals::survive_file_size_limit();
    let server = revd_ctl::ServerCommands::new(dispatch_arguments, restore::silently);
    let arguments: Vec<_> = std::env::args_os().collect();
    signals::continue_shutdown(arguments.get(1..).unwrap_or_default());
    revd_ctl::run(&arguments, server)
}

fn dispatch_arguments(arguments: &[OsString]) -> ExitCode {
    match arguments.first().and_then(|name| runner(name)) {
        None => server::main(arguments),
        Some(Runner::ServerFlags(_)) if help::is_requested(arguments) => {
            help::print(&arguments[..1])
        }
        Some(Runner::ServerFlags(main) | Runner::Local(main)) => main(&arguments[1..]),
        Some(Runner::Proxy) => proxies::main(arguments),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_passes_claps_consistency_checks() {
        tree().debug_assert();
    }
}
