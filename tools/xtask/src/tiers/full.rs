//! `cargo xtask full`: the standard tier, plus the simulations, the slow tests, and the tests that
//! need other programs or root.

use std::path::Path;
use std::process::Command;

use super::catalog::{self, Test};
use super::{failures, requirements};
use crate::Outcome;
use crate::tidy::workspace::Workspace;

/// Leaves out the tests that the standard tier runs in the same way.
const WITHOUT_STANDARD: &str = "--without-standard";

/// A run of `cargo test`: its targets, and the arguments that select among their tests.
type Selection = (&'static [&'static str], &'static [&'static str]);

const ALL: &[&str] = &["--lib", "--bin=xtask", "--test=*"];

struct Runs {
    /// The targets of each build that precedes the tests.
    builds: &'static [&'static [&'static str]],
    foreground: &'static [Selection],
    /// Uses the CPUs while the other runs wait for servers.
    background: Option<Selection>,
}

fn runs(arguments: &[&str]) -> Runs {
    // A test runs an example, which Cargo builds only if no target is selected.
    let builds = &[&[], ALL];
    if arguments.iter().any(|word| matches!(word.split('=').next(), Some("--test" | "--lib"))) {
        Runs { builds: &[], foreground: &[(&[], &["--include-ignored"])], background: None }
    } else if arguments.contains(&WITHOUT_STANDARD) {
        Runs {
            builds,
            // In this tier, the tests of `revctl` also run against etcd.
            foreground: &[(ALL, &["--ignored"]), (&["--test=revctl"], &[])],
            background: Some((&["--test=simulation"], &[])),
        }
    } else {
        Runs { builds, foreground: &[(ALL, &["--include-ignored"])], background: None }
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

    let cargo_test = |niceness: &str| {
        let mut cargo = Command::new("nice");
        cargo.args(["-n", niceness, "cargo", "test", "--workspace"]);
        cargo.current_dir(root).env("REVD_FULL", "1");
        cargo
    };
    let command = |(targets, selection): Selection, niceness| {
        let mut cargo = cargo_test(niceness);
        cargo.arg("--no-fail-fast").args(targets);
        cargo.args(arguments.iter().filter(|word| **word != WITHOUT_STANDARD));
        cargo.args((!arguments.contains(&"--")).then_some("--")).args(selection);
        cargo.args(long.iter().chain(&skipped).flat_map(|test| ["--skip", &test.name]));
        cargo
    };
    let Runs { builds, foreground, background } = runs(arguments);
    for targets in builds {
        if !cargo_test("0").arg("--no-run").args(*targets).status()?.success() {
            return Ok(false);
        }
    }
    let foreground = foreground.iter().map(|selection| command(*selection, "0"));
    let has_passed = failures::run(foreground, background.map(|it| command(it, "15")))
        .map_err(|error| format!("cannot run cargo: {error}"))?;
    if !skipped.is_empty() {
        let list = requirements::list(&unavailable);
        eprintln!("full: SKIPPED {} tests, for lack of:{list}", skipped.len());
    }
    Ok(has_passed)
}
