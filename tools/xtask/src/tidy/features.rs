//! Checks that `cargo bench` reuses what `cargo run --release` has compiled. One additional feature
//! of a dependency makes Cargo compile it again, with everything that depends on it. Also
//! checks that neither has a feature that it must not have.

use std::collections::BTreeSet;
use std::process::Command;

use super::Finding;
use super::workspace::Workspace;
use crate::release::{Result, output};

pub(crate) fn inspect(workspace: &Workspace) -> Result<Vec<Finding>> {
    let packages = |selection: &[&str]| -> Result<BTreeSet<String>> {
        let mut cargo = Command::new("cargo");
        cargo.args(["tree", "--prefix=none", "--color=never", "--format={p} [{f}]"]);
        let tree = output(cargo.args(selection).current_dir(&workspace.root))?;
        Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    let mut server = packages(&["--edges=no-dev"])?;
    server.retain(|package| !package.starts_with("revd-benches "));
    let benchmarks =
        packages(&["--package=revd", "--package=revd-benches", "--features=revd-benches/server"])?;
    let finding = |package| Finding {
        path: "node/Cargo.toml".into(),
        line: 1,
        advice: format!(
            "the benchmarks or node's tests add a feature to {package}, so `cargo bench` compiles \
             it again; drop the feature, or enable it for the server too"
        ),
    };
    let mut findings = Vec::from_iter(server.difference(&benchmarks).map(finding));
    let mut forbid = |selection: &[&str], feature: &str, advice: &str| -> Result<()> {
        let has_feature = |line: &&String| line.split(['[', ',', ']']).any(|it| it == feature);
        findings.extend(packages(selection)?.iter().filter(has_feature).map(|package| Finding {
            path: "Cargo.toml".into(),
            line: 1,
            advice: format!("{package}: {advice}"),
        }));
        Ok(())
    };
    forbid(&[], "planted-bugs", "`cargo bench` would measure this build; let `replica` enable it")?;
    forbid(&["--package=revd", "--edges=no-dev"], "db", "the server does not need `Db`")?;
    Ok(findings)
}
