//! Detects which of the tools and permissions that tests require are missing on this machine. When
//! a tool is installed or removed, Cargo reruns this script and recompiles the tests that use
//! `#[requires]`.

#[allow(dead_code, reason = "the library uses the rest")]
#[path = "src/table.rs"]
mod table;

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use table::{Probe, REQUIREMENTS};

fn main() {
    for variable in ["PATH", "USER", "CI"] {
        println!("cargo::rerun-if-env-changed={variable}");
    }
    let missing = REQUIREMENTS.iter().filter(|one| !one.probes.iter().all(succeeds));
    let missing: Vec<&str> = missing.map(|requirement| requirement.name).collect();
    println!("cargo::rustc-env=REVD_MISSING={}", missing.join(","));
    let in_ci = env::var("CI").is_ok_and(|value| value == "true");
    println!("cargo::rustc-env=REVD_IN_CI={in_ci}");
}

fn succeeds(probe: &Probe) -> bool {
    match *probe {
        Probe::Program(name) => {
            let path = env::var_os("PATH").unwrap_or_default();
            let directories = env::split_paths(&path).filter(|directory| directory.is_absolute());
            finds(&directories.map(|directory| directory.join(name)).collect::<Vec<_>>())
        }
        Probe::File(path) => finds(&[path.into()]),
        Probe::Built(path) => finds_generated(target_directory().join(path)),
        Probe::Source(path) => finds_generated(Path::new("../..").join(path)),
        Probe::Shell(command) => {
            let output = Command::new("sh").args(["-c", command]).output();
            output.is_ok_and(|output| output.status.success())
        }
    }
}

fn finds_generated(path: PathBuf) -> bool {
    // Cargo can only watch a directory that exists.
    if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
        // With the current time, the new directory would count as a change in the next build.
        let created = fs::create_dir_all(directory).and_then(|()| File::open(directory));
        let _ = created.and_then(|file| file.set_modified(UNIX_EPOCH));
    }
    finds(&[path])
}

/// Whether one of the files exists. Cargo then watches that file, and otherwise the directories in
/// which it could appear. A path that does not exist would count as changed in every build.
fn finds(candidates: &[PathBuf]) -> bool {
    let found = candidates.iter().find(|path| path.is_file());
    let watched: Vec<&Path> = match found {
        Some(file) => vec![file],
        None => candidates.iter().filter_map(|path| path.parent()).collect(),
    };
    for path in watched.into_iter().filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    found.is_some()
}

/// `OUT_DIR` is `TARGET/PROFILE/build/PACKAGE/out`.
fn target_directory() -> PathBuf {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    out.ancestors().nth(4).expect("OUT_DIR is in the target directory").to_owned()
}
