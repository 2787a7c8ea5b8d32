//! Checks that `cargo bench` reuses what `cargo run --release` has compiled. One additional feature
//! of a dependency makes Cargo compile it again, with everything that depends on it.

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
    let server = packages(&["--package=revd", "--edges=no-dev"])?;
    let benchmarks = packages(&["--features=revd-benches/server"])?;
    let finding = |package| Finding {
        path: "node/Cargo.toml".into(),
        line: 1,
        advice: format!(
            "the benchmarks or node's tests add a feature to {package}, so `cargo bench` compiles \
             it again; drop the feature, or enable it for the server too"
        ),
    };
    Ok(server.difference(&benchmarks).map(finding).collect())
}
