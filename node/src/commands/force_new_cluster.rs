//! `revd force-new-cluster`: recovers a self-managed cluster that has lost its quorum.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Command};
use revd_server::restore;

use super::process;

/// The definition is only for the help: [`main`] passes the arguments to the server's parser.
pub(super) fn command() -> Command {
    let data_dir = Arg::new("data-dir").long("data-dir").value_name("DIR");
    Command::new("force-new-cluster")
        .about("Recover a self-managed cluster that has lost its quorum")
        .override_usage("revd force-new-cluster --data-dir <DIR>")
        .arg(data_dir.help("The data directory of the running member."))
        .after_help(
            "Run it once, for the member that the logs and /readyz name as having the newest \
             data. The other members then set their data aside and join again, so writes that \
             only they have are lost. The member rejects the command while its cluster has a \
             leader. Without --data-dir, it reads the same environment variables and \
             configuration file as the server.",
        )
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    // The variables in the member's container may be invalid without the member's other flags.
    let has_directory = arguments.iter().any(|it| it.as_encoded_bytes().starts_with(b"--data-dir"));
    let environment = if has_directory { Vec::new() } else { process::environment() };
    process::with_config(arguments, environment, |config| {
        match restore::force_new_cluster(&config.data_dir) {
            Ok(()) => process::print("This member is now the only one. The others will join it.\n"),
            Err(error) => process::fail("cannot force a new cluster", &error),
        }
    })
}
