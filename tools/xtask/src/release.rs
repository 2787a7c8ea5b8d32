//! Exports the source of an earlier release from Git and builds it. The build reuses the
//! dependencies that were already compiled for the working tree.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

use cargo_metadata::MetadataCommand;

use crate::Outcome;

/// Versions and commits: the last release with the flat layout, for its upgrade, and the last
/// release, for mixed clusters. In one build directory, cargo tells two copies of a workspace's
/// package apart only by version, so the working tree must have a later one.
const RELEASES: [(&str, &str); 2] = [
    ("0.1.1", "fd2efc35702ec85e2ed9f7b42906b8c96540dac5"),
    ("0.1.5", "bf09590058147579391a2a9c926304868805e23e"),
];

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(crate) fn build_for_tests(root: &Path) -> Outcome {
    RELEASES.iter().try_for_each(|(version, commit)| build(root, version, commit))?;
    Ok(true)
}

/// Builds `revd-VERSION/revd` in the target directory, unless it exists.
fn build(root: &Path, version: &str, revision: &str) -> Result<()> {
    let commit = resolve(root, revision)?;
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let target = metadata.target_directory.as_std_path();
    let directory = target.join(format!("revd-{version}"));
    if directory.join("revd").exists() {
        return Ok(());
    }
    let sources = directory.join("source");
    export(root, &commit, &sources)?;
    // Also build an example, because that enables the features that the current tests use.
    let arguments = ["build", "--quiet", "--workspace", "--bin", "revd", "--example", "power_cut"];
    let variables = [("CARGO_INCREMENTAL", Path::new("0")), ("CARGO_TARGET_DIR", target)];
    output(Command::new("cargo").args(arguments).envs(variables).current_dir(sources))?;
    // If it stayed there, the old binary would be mistaken for the current one.
    fs::rename(target.join("debug/revd"), directory.join("revd"))?;
    Ok(())
}

/// The abbreviated hash of `revision`.
fn resolve(root: &Path, revision: &str) -> Result<String> {
    let commit = format!("{revision}^{{commit}}");
    output(Command::new("git").current_dir(root).args(["rev-parse", "--short", &commit])).map_err(
        |error| {
            format!(
                "git cannot find {revision} in {}. Check the name of the commit, and that the \
                 clone is complete (`git fetch --unshallow`).\n{error}",
                root.display()
            )
            .into()
        },
    )
}

/// Replaces the directory `to` with the sources of `commit`.
fn export(root: &Path, commit: &str, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    let archive = to.join("source.tar");
    output(Command::new("git").current_dir(root).args(["archive", commit, "-o"]).arg(&archive))?;
    output(Command::new("tar").current_dir(to).arg("xf").arg(&archive))?;
    fs::remove_file(archive)?;

    let released = fs::read_to_string(to.join("Cargo.toml"))?;
    let current = fs::read_to_string(root.join("Cargo.toml"))?;
    let mut manifest = String::new();
    for line in released.lines().take_while(|line| !line.starts_with("[profile")) {
        manifest += line;
        manifest += "\n";
    }
    // cargo reuses a compiled dependency only under the same profile. The release's own crates are
    // not optimized, which compiles faster.
    let profiles = current.lines().skip_while(|line| !line.starts_with("[profile"));
    manifest.extend(profiles.filter(|line| !line.starts_with("revd-")).flat_map(|l| [l, "\n"]));
    Ok(fs::write(to.join("Cargo.toml"), manifest)?)
}

/// Runs a command, and returns what it printed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?} failed: {}", reason.trim()).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
