//! `revd man` and `revd completion`, which generate files from the command tree for packages.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, Command, value_parser};
use clap_complete::Shell;

use super::{process, tree};

pub(super) fn man_command() -> Command {
    let directory = Arg::new("DIRECTORY").required(true).value_parser(value_parser!(PathBuf));
    Command::new("man")
        .about("Write a man page for the server and for each command")
        .arg(directory.help("The directory for the pages, which is created if needed."))
}

pub(super) fn completion_command() -> Command {
    let shell = Arg::new("SHELL").required(true).value_parser(value_parser!(Shell));
    Command::new("completion")
        .about("Print a completion script for a shell")
        .arg(shell.help("The shell that loads the script."))
}

/// The value of a command's only argument. Exits after the help or a usage error.
fn argument<T: Clone + Send + Sync + 'static>(command: Command, arguments: &[OsString]) -> T {
    let name = format!("revd {}", command.get_name());
    let mut matches = command.bin_name(name).no_binary_name(true).get_matches_from(arguments);
    let id = matches.ids().next().expect("the argument is required").to_string();
    matches.remove_one(&id).expect("the argument has a value")
}

pub(super) fn man(arguments: &[OsString]) -> ExitCode {
    let directory: PathBuf = argument(man_command(), arguments);
    let (tree, summary) = (tree(), "distributed key-value store that implements etcd's API");
    let description = tree.get_about().cloned().unwrap_or_default();
    let tree = tree.about(summary).long_about(description);
    let written = std::fs::create_dir_all(&directory)
        .and_then(|()| clap_mangen::generate_to(tree, &directory));
    written.map_or_else(
        |error| {
            eprintln!("error: cannot write the man pages to {}: {error}", directory.display());
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

pub(super) fn completion(arguments: &[OsString]) -> ExitCode {
    let (shell, mut script): (Shell, _) = (argument(completion_command(), arguments), Vec::new());
    clap_complete::generate(shell, &mut tree(), "revd", &mut script);
    process::print(&String::from_utf8_lossy(&script))
}
