//! `cargo xtask check` and `cargo xtask lint`: the checks that need only Rust and a C compiler.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::Outcome;

/// The steps: name, and arguments for cargo.
const STEPS: [(&str, &[&str]); 10] = [
    ("format", &["fmt", "--all", "--check"]),
    // All targets include the tests, the examples and the benches.
    (
        "lints",
        &[
            "clippy",
            "--workspace",
            "--all-targets",
            "--features=revd-benches/server",
            "--",
            "-D",
            "warnings",
        ],
    ),
    // They leave out those that run only when they are named.
    (
        "lints of named targets",
        &[
            "clippy",
            "--workspace",
            "--test=simulation",
            "--bench=mvcc_scale",
            "--",
            "-D",
            "warnings",
        ],
    ),
    // In the workspace as a whole, the feature `grpc` is on. The crates below the server are built
    // without it.
    ("revd-api without gRPC", &["check", "--package", "revd-api"]),
    (
        "revd-mvcc and revd-raft without features",
        &[
            "clippy",
            "-p",
            "revd-mvcc",
            "-p",
            "revd-raft",
            "--no-default-features",
            "--",
            "-Dwarnings",
        ],
    ),
    (
        "revd-server without default features",
        &["clippy", "--package", "revd-server", "--no-default-features", "--", "-D", "warnings"],
    ),
    ("documentation", &["doc", "--workspace", "--no-deps"]),
    ("project rules", &["run", "--quiet", "--package", "xtask", "--", "tidy"]),
    ("etcd behaviour coverage", &["run", "--quiet", "--package", "xtask", "--", "rules"]),
    ("tests", &["test", "--workspace", "--no-fail-fast"]),
];

/// Runs all steps in order, the quick ones first. Stops at the first step that fails.
pub(crate) fn run(root: &Path, with_tests: bool) -> Outcome {
    let is_wanted = |name| with_tests || name != "tests";
    for (name, arguments) in STEPS.into_iter().filter(|(name, _)| is_wanted(*name)) {
        let command = format!("cargo {}", arguments.join(" "));
        eprintln!("check: {name}: {command}");
        let begun = Instant::now();
        let mut cargo = Command::new("cargo");
        cargo.args(arguments).current_dir(root).env("RUSTDOCFLAGS", "-D warnings");
        let status = cargo.status().map_err(|error| format!("cannot run {command}: {error}"))?;
        if !status.success() {
            eprintln!("check: {name} failed: {command}");
            return Ok(false);
        }
        eprintln!("check: {name} passed in {:.0?}", begun.elapsed());
    }
    eprintln!("check: all passed");
    Ok(true)
}
