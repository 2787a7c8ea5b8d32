//! `cargo xtask check`: runs every check that must pass before a change is merged.

use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::{Outcome, failures, release};

/// The steps: name, and arguments for cargo.
const STEPS: [(&str, &[&str]); 9] = [
    ("format", &["fmt", "--all", "--check"]),
    // All targets include the tests, the examples and the benches.
    ("lints", &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]),
    // In the workspace as a whole, the feature `grpc` is on. The crates below the server are built
    // without it.
    ("revd-api without gRPC", &["check", "--package", "revd-api"]),
    (
        "revd-server without default features",
        &["clippy", "--package", "revd-server", "--no-default-features", "--", "-D", "warnings"],
    ),
    ("documentation", &["doc", "--workspace", "--no-deps"]),
    // After the documentation, whose compiled dependencies it uses.
    ("API", &["run", "--quiet", "--package", "xtask", "--", "api"]),
    ("project rules", &["run", "--quiet", "--package", "xtask", "--", "tidy"]),
    ("etcd behaviour coverage", &["run", "--quiet", "--package", "xtask", "--", "rules"]),
    ("tests", &["test", "--workspace", "--no-fail-fast"]),
];

/// In CI, also show the output of passing tests: seeds, counts, comparisons.
const SHOWN: [&str; 2] = ["--", "--show-output"];

/// Runs all steps in order, the quick ones first. Stops at the first step that fails.
pub(crate) fn run(root: &Path) -> Outcome {
    let in_ci = env::var("CI").is_ok_and(|value| value == "true");
    let has_history = release::resolve(root, release::LAST).is_ok();
    for (name, arguments) in STEPS.into_iter().filter(|(name, _)| has_history || *name != "API") {
        let shown: &[&str] = if in_ci && name == "tests" { &SHOWN } else { &[] };
        let arguments = [arguments, shown].concat();
        let command = format!("cargo {}", arguments.join(" "));
        eprintln!("check: {name}: {command}");
        let begun = Instant::now();
        let mut cargo = Command::new("cargo");
        cargo.args(&arguments).current_dir(root).env("RUSTDOCFLAGS", "-D warnings");
        let status = if shown.is_empty() { cargo.status() } else { failures::run(&mut cargo) };
        let status = status.map_err(|error| format!("cannot run {command}: {error}"))?;
        if !status.success() {
            eprintln!("check: {name} failed: {command}");
            return Ok(false);
        }
        eprintln!("check: {name} passed in {:.0?}", begun.elapsed());
    }
    match has_history {
        true => eprintln!("check: all passed"),
        false => eprintln!("check: SKIPPED the API comparison, which needs a full git clone"),
    }
    Ok(true)
}
