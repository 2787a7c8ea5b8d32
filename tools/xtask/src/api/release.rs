//! Exports the sources of a commit so that they share the working tree's compiled dependencies.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::Result;

/// The abbreviated hash of `revision`.
pub(super) fn resolve(root: &Path, revision: &str) -> Result<String> {
    let commit = format!("{revision}^{{commit}}");
    output(Command::new("git").current_dir(root).args(["rev-parse", "--short", &commit])).map_err(
        |error| {
            format!(
                "the API was not compared: git cannot find {revision} in {}. Check the name of \
                 the commit, and that the clone is complete (`git fetch --unshallow`).\n{error}",
                root.display()
            )
            .into()
        },
    )
}

/// Replaces the directory `to` with the sources of `commit`.
pub(super) fn export(root: &Path, commit: &str, to: &Path) -> Result<()> {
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
        manifest += &with_unique_version(line, commit);
        manifest += "\n";
    }
    // cargo reuses a compiled dependency only under the same profile.
    manifest += current.find("\n[profile").map_or("", |start| &current[start..]);
    Ok(fs::write(to.join("Cargo.toml"), manifest)?)
}

/// In one build directory, cargo tells two copies of a workspace's package apart only by version.
fn with_unique_version(line: &str, commit: &str) -> String {
    let is_own = line.starts_with("version = ") || line.contains("path = ");
    let parts = line.split_once("version = \"");
    match parts.and_then(|(start, rest)| Some((start, rest.split_once('"')?.1))) {
        Some((start, end)) if is_own => format!("{start}version = \"0.0.0-g{commit}\"{end}"),
        _ => line.to_owned(),
    }
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{command:?} failed: {}", reason.trim()).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
