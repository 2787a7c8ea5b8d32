//! `revd revert-to-etcd`: restores etcd's original files in a data directory that revd converted.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, Command};

use super::process;

/// The definition is only for the help: [`main`] passes the arguments to the server's parser.
pub(super) fn command() -> Command {
    let directory = |name: &'static str| Arg::new(name).long(name).value_name("DIR");
    Command::new("revert-to-etcd")
        .about("Restore etcd's files, discarding all writes made by revd")
        .override_usage("revd revert-to-etcd --data-dir <DIR> [--wal-dir <DIR>]")
        .arg(directory("data-dir").help(
            "The data directory to revert: a former etcd data directory that revd converted to \
             its own format.",
        ))
        .arg(directory("wal-dir").help("The WAL directory, if etcd ran with --wal-dir."))
        .after_help(
            "All writes since the migration to revd are discarded. To keep them, run 'etcdctl \
             snapshot save' against revd and 'etcdutl snapshot restore' instead.\n\nStop all \
             members, run this command on each, then start etcd on each. revd's files are kept in \
             member/revd-before-revert. The command reads the same flags, environment variables \
             and configuration file as the server.",
        )
}

pub(super) fn main(arguments: &[OsString]) -> ExitCode {
    process::with_config(arguments, process::environment(), |config| {
        match revd_server::restore::revert_to_etcd(config) {
            Ok(revd_files) => process::print(&report(&config.data_dir, revd_files.as_deref())),
            Err(error) => process::fail("cannot revert to etcd", &error),
        }
    })
}

/// The output on success. `revd_files` is the directory to which revd's files were moved, or `None`
/// if there was nothing to revert.
fn report(data_dir: &Path, revd_files: Option<&Path>) -> String {
    let data_dir = data_dir.display();
    let Some(revd_files) = revd_files else {
        return format!("etcd's files are already in place in {data_dir}.\n");
    };
    format!(
        "etcd's files are back in {data_dir}. All writes since the migration to revd are \
         discarded.\nrevd's files are kept in {}.\n",
        revd_files.display()
    )
}
