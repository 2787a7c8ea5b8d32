//! `cargo xtask full`: the standard tier, plus the simulations, the slow tests, and the tests that
//! need other programs or root.

use std::path::Path;
use std::process::Command;

use super::catalog::{self, Test};
use super::{failures, requirements};
use crate::Outcome;
use crate::tidy::workspace::Workspace;

/// Leaves out the tests that the standard tier runs, even those that would now also use etcd.
const WITHOUT_STANDARD: &str = "--without-standard";

/// Each run of `cargo test`: its targets, and the arguments that select among their tests.
fn selections(arguments: &[&str]) -> &'static [(&'static [&'static str], &'static [&'static str])] {
    const ALL: &[&str] = &["--lib", "--bin=xtask", "--test=*"];
    if arguments.iter().any(|word| matches!(word.split('=').next(), Some("--test" | "--lib"))) {
        &[(&[], &["--include-ignored"])]
    } else if arguments.contains(&WITHOUT_STANDARD) {
        &[(&["--test=simulation"], &[]), (ALL, &["--ignored"])]
    } else {
        &[(ALL, &["--include-ignored"])]
    }
}

/// `arguments` are those of `cargo test`, and [`WITHOUT_STANDARD`].
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let workspace = Workspace::load(root)?;
    let tests = catalog::tests(workspace.sources());
    let (long, full): (Vec<&Test>, Vec<_>) = tests.iter().partition(|it| it.long_part().is_some());
    let (tools, unavailable): (Vec<_>, Vec<_>) =
        requirements::missing(root, &full)?.into_iter().partition(|one| one.is_installable);
    if !tools.is_empty() {
        let list = requirements::list(&tools);
        return Err(
            format!("tools are missing; on Debian, .ci/install installs them:{list}").into()
        );
    }
    let is_skipped = |test: &&Test| unavailable.iter().any(|one| test.needs(one));
    let skipped = Vec::from_iter(full.into_iter().filter(is_skipped));

    let cargo_test = || {
        let mut cargo = Command::new("cargo");
        cargo.args(["test", "--workspace"]).current_dir(root).env("REVD_FULL", "1");
        cargo
    };
    let mut has_passed = true;
    for (targets, selection) in selections(arguments) {
        // A test runs an example, which Cargo builds only if no target is selected.
        if !targets.is_empty() && !cargo_test().arg("--no-run").status()?.success() {
            return Ok(false);
        }
        let mut cargo = cargo_test();
        cargo.arg("--no-fail-fast").args(*targets);
        cargo.args(arguments.iter().filter(|word| **word != WITHOUT_STANDARD));
        cargo.args((!arguments.contains(&"--")).then_some("--")).args(*selection);
        cargo.args(long.iter().chain(&skipped).flat_map(|test| ["--skip", &test.name]));
        let status = failures::run(&mut cargo);
        has_passed &= status.map_err(|error| format!("cannot run cargo: {error}"))?.success();
    }
    if !skipped.is_empty() {
        let list = requirements::list(&unavailable);
        eprintln!("full: SKIPPED {} tests, for lack of:{list}", skipped.len());
    }
    Ok(has_passed)
}
