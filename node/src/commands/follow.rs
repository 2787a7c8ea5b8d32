//! `revd follow URLS`: starts a member for a live migration. It is short for `revd --follow=URLS`.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Command};

use super::server;
use crate::config;

/// The definition is only for the help: [`main`] passes the arguments to the server's parser.
pub(super) fn command() -> Command {
    let server = config::command();
    let flags = server.get_arguments().filter(|flag| flag.get_id().as_str().starts_with("follow-"));
    Command::new("follow")
        .about("Start a member for a live migration from etcd")
        .override_usage("revd follow <URLS> [SERVER FLAGS]")
        .arg(Arg::new("URLS").required(true).help("Client URLs of the source etcd cluster."))
        .args(flags)
        .after_help(
            "The new cluster copies the source cluster and replicates its changes until cutover \
             ('revctl take-over'). Start every member of the new cluster this way, each with an \
             empty data directory.\n\n\
             This is the same as 'revd --follow=URLS', and accepts all server flags; see \
             'revd --help'.",
        )
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    server::main(&[&["--follow".into()], arguments].concat())
}
