//! `cargo xtask full`: the standard tier, plus the simulations, the slow tests, and the tests that
//! need other programs or root.

use std::path::Path;
use std::process::Command;

use super::catalog::{self, Test};
use super::{failures, requirements};
use crate::Outcome;
use crate::tidy::workspace::Workspace;

/// `arguments` are those of `cargo test`.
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

    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--workspace", "--no-fail-fast"]).current_dir(root).env("REVD_FULL", "1");
    if !arguments.iter().any(|word| matches!(word.split('=').next(), Some("--test" | "--lib"))) {
        // A test runs an example, which Cargo builds only if no target is selected.
        let mut build = Command::new("cargo");
        if !build.args(["test", "--workspace", "--no-run"]).current_dir(root).status()?.success() {
            return Ok(false);
        }
        cargo.args(["--lib", "--bin=xtask", "--test=*"]);
    }
    cargo.args(arguments);
    cargo.args((!arguments.contains(&"--")).then_some("--")).arg("--include-ignored");
    cargo.args(long.iter().chain(&skipped).flat_map(|test| ["--skip", &test.name]));
    let status = failures::run(&mut cargo).map_err(|error| format!("cannot run cargo: {error}"))?;
    if !skipped.is_empty() {
        let list = requirements::list(&unavailable);
        eprintln!("full: SKIPPED {} tests, for lack of:{list}", skipped.len());
    }
    Ok(status.success())
}
