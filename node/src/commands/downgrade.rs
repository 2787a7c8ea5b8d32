//! `revd downgrade`: prepares the data directory of a stopped member for an earlier release.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Command};
use revd_server::restore::{self, DOWNGRADE_RELEASE};

use super::process;

const TOKEN_KEYS: &str = "\
This member signed authentication tokens with keys, which that release does not know. Clients must
log in again. If members then reject each other's tokens, run 'revctl auth disable' and
'revctl auth enable'.
";

/// The definition is only for the help: [`main`] passes the arguments to the server's parser.
pub(super) fn command() -> Command {
    let directory = |name: &'static str| Arg::new(name).long(name).value_name("DIR");
    Command::new("downgrade")
        .about(format!("Prepare a stopped member's data directory for revd {DOWNGRADE_RELEASE}"))
        .override_usage("revd downgrade --data-dir <DIR> [--wal-dir <DIR>]")
        .arg(directory("data-dir").help("The data directory of the stopped member."))
        .arg(directory("wal-dir").help("The WAL directory, if the member runs with --wal-dir."))
        .after_help(
            "After 'revctl downgrade enable', a member does this itself when it shuts down \
             gracefully. Use this command if the member has crashed, or the cluster has no quorum. \
             No data is lost, and starting this release again undoes it. The command reads the \
             same flags, environment variables and configuration file as the server.",
        )
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    process::with_config(arguments, process::environment(), |config| {
        match restore::downgrade(config) {
            Ok(features) => process::print(&format!(
                "{} is ready for revd {DOWNGRADE_RELEASE}.\n{}",
                config.data_dir.display(),
                if features.token_keys { TOKEN_KEYS } else { "" }
            )),
            Err(error) => process::fail("cannot downgrade the data directory", &error),
        }
    })
}
