//! Forwards the released `-p benches` command lines to `cargo bench` and `cargo loadtest`.
//!
//! The criterion benchmarks cannot keep this package's name and default binary. They are a default
//! member of the workspace, and a second default binary would make `cargo run` ambiguous.

use std::env;
use std::os::unix::process::CommandExt;
use std::process::{Command, exit};

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../Cargo.toml");

/// Replaces this process with a subcommand of `loadtest`.
pub fn loadtest(subcommand: &str) {
    eprintln!("note: this command is now `cargo loadtest {subcommand}`");
    cargo("run", &["--release", "--package=revd-loadtest", "--", subcommand]);
}

/// Replaces this process with `cargo bench`, unless `cargo test` has started it.
pub fn bench(selection: &[&str]) {
    if env::args_os().any(|argument| argument == "--bench") {
        cargo("bench", &[selection, &["--"]].concat());
    }
}

fn cargo(command: &str, arguments: &[&str]) {
    let error = Command::new(env!("CARGO"))
        .args([command, "--manifest-path", WORKSPACE])
        .args(arguments)
        .args(env::args_os().skip(1).filter(|argument| argument != "--bench"))
        .exec();
    eprintln!("error: cannot run {}: {error}", env!("CARGO"));
    exit(1);
}
