//! Compiles what the later parts need, from the current source and with this binary's profile.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// Builds `revd` as `cargo run` does, so that either command reuses the other's work.
pub(super) fn server() -> Result<PathBuf, String> {
    build(&["--bin=revd"], "revd")
}

/// Builds this binary with all its benchmarks. With the storage crates selected, the features of
/// their tests would make Cargo compile the server again.
pub(super) fn all_benchmarks() -> Result<PathBuf, String> {
    let packages = ["--package=revd", "--package=revd-benches", "--features=revd-benches/server"];
    build(&[&["--bench=parts"][..], &packages].concat(), "parts")
}

/// The Cargo profile of this binary, whose path is `TARGET/PROFILE/deps/NAME`.
pub(super) fn profile() -> String {
    let binary = env::current_exe().unwrap_or_default();
    match binary.iter().nth_back(2).and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        other => other.unwrap_or("release"),
    }
    .to_owned()
}

fn build(selection: &[&str], name: &str) -> Result<PathBuf, String> {
    let output = Command::new(env!("CARGO"))
        .args(["build", "--message-format=json-render-diagnostics", "--profile", &profile()])
        .args(selection)
        .arg("--target-dir")
        .arg(super::target_dir())
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cannot run cargo: {error}"))?;
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut own = messages.flatten().filter(|message| message["target"]["name"] == name);
    own.find_map(|message| message["executable"].as_str().map(PathBuf::from)).ok_or_else(|| {
        format!("`cargo build {}` ended with {}", selection.join(" "), output.status)
    })
}
