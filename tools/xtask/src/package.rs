//! `cargo xtask package`: packages all publishable crates, and uses them as a dependent would: from
//! their packages, outside the checkout, with the newest versions of all dependencies.
//!
//! `cargo package` can verify packages itself, but it compiles each crate again for every crate
//! that depends on it, and runs no code against the result.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use cargo_metadata::{MetadataCommand, Package};

use crate::Outcome;

/// What is compiled: the whole workspace, and then separately each crate that is used on its own
/// and has no sample below. This catches a crate that relies on features that another one enables.
const CHECKED: [&[&str]; 4] = [
    &["--workspace"],
    &["--package", "revd"],
    &["--package", "revd-client"],
    &["--package", "revd-server"],
];

/// A sample application for each of these crates. It covers the crate's main use, with only that
/// crate and its documented API.
const PROGRAMS: [(&str, &str); 4] = [
    ("wal", "tools/xtask/outside/wal.rs"),
    ("btree", "tools/xtask/outside/btree.rs"),
    ("mvcc", "tools/xtask/outside/mvcc.rs"),
    ("raft", "raft/examples/restart.rs"),
];

/// A longer sample would indicate that the crate is too hard to use.
const PROGRAM_LINES_MAX: usize = 60;

pub(crate) fn run(root: &Path) -> Outcome {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let is_published =
        |package: &&Package| package.publish.as_ref().is_none_or(|to| !to.is_empty());
    let packages: Vec<&Package> = metadata.packages.iter().filter(is_published).collect();
    let target = metadata.target_directory.as_std_path();

    // Uncommitted changes are packed, too: this is a check, not a release.
    let mut pack = cargo(root, "package");
    pack.args(["--quiet", "--allow-dirty", "--no-verify"]);
    pack.args(packages.iter().flat_map(|package| ["--package", package.name.as_str()]));
    if !succeeds(&mut pack)? {
        return Ok(false);
    }
    let outside = outside(root);
    lay_out(root, &outside, &packages, &target.join("package"))?;

    for selected in CHECKED {
        let mut check = cargo(&outside, "check");
        check.arg("--quiet").args(selected).env("CARGO_TARGET_DIR", target);
        if !succeeds(&mut check)? {
            eprintln!("package: cargo check {} fails with the packages", selected.join(" "));
            return Ok(false);
        }
    }
    for (program, source) in PROGRAMS {
        let mut run = cargo(&outside, "run");
        run.args(["--quiet", "--package", program, "--"]).arg(outside.join("data").join(program));
        if !succeeds(run.env("CARGO_TARGET_DIR", target))? {
            eprintln!("package: {source} fails with the packages");
            return Ok(false);
        }
    }
    fs::remove_dir_all(&outside)?;
    println!("package: {} packages and {} samples passed", packages.len(), PROGRAMS.len());
    Ok(true)
}

/// A temporary directory specific to this checkout. Its name is stable, so that cargo can reuse
/// what it compiled there before.
fn outside(root: &Path) -> PathBuf {
    let names: Vec<_> = root.iter().skip(1).map(OsStr::to_string_lossy).collect();
    env::temp_dir().join(format!("revd-packages-{}", names.join("-")))
}

/// Unpacks the packages, and puts the samples next to them.
fn lay_out(root: &Path, outside: &Path, packages: &[&Package], packed: &Path) -> Outcome {
    if outside.exists() {
        fs::remove_dir_all(outside)?;
    }
    fs::create_dir_all(outside)?;
    let own = fs::read_to_string(root.join("Cargo.toml"))?;
    let profiles = own.find("[profile").ok_or("Cargo.toml has no profiles")?;
    // With the same profiles, cargo reuses the dependencies that it has compiled for the tests.
    let mut manifest = format!(
        "[workspace]\nresolver = \"3\"\nmembers = [\"*-*.*.*\", \"programs/*\"]\n\n{}\n\
         [patch.crates-io]\n",
        &own[profiles..]
    );
    for package in packages {
        let name = format!("{}-{}", package.name, package.version);
        let archive = packed.join(format!("{name}.crate"));
        // All files in a package have the same old modification time, so cargo would consider them
        // unchanged. With `m` they get the current time.
        if !succeeds(Command::new("tar").arg("xzmf").arg(archive).arg("-C").arg(outside))? {
            return Err(format!("cannot unpack {name}").into());
        }
        // The packages are in no registry, so patch them in for their dependents.
        let is_needed =
            |other: &&Package| other.dependencies.iter().any(|d| d.name == *package.name);
        if packages.iter().any(is_needed) {
            manifest += &format!("{} = {{ path = \"{name}\" }}\n", package.name);
        }
    }
    for (program, source) in PROGRAMS {
        let text = fs::read_to_string(root.join(source))?;
        if text.lines().count() > PROGRAM_LINES_MAX {
            return Err(format!("{source} has more than {PROGRAM_LINES_MAX} lines").into());
        }
        let dir = outside.join("programs").join(program);
        fs::create_dir_all(dir.join("src"))?;
        fs::write(dir.join("src/main.rs"), text)?;
        let own = format!(
            "[package]\nname = \"{program}\"\nedition = \"2024\"\n\n[dependencies]\n\
             revd-{program} = \"*\"\n"
        );
        fs::write(dir.join("Cargo.toml"), own)?;
    }
    fs::write(outside.join("Cargo.toml"), manifest)?;
    Ok(true)
}

fn cargo(dir: &Path, command: &str) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.arg(command).current_dir(dir);
    cargo
}

fn succeeds(command: &mut Command) -> Outcome {
    let status = command.status().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    Ok(status.success())
}
