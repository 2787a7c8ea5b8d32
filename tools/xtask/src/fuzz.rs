//! `cargo xtask fuzz`: builds the targets of `tools/fuzz` with coverage instrumentation, and runs
//! them under libFuzzer.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use cargo_metadata::MetadataCommand;

use crate::Outcome;

const TARGETS: [&str; 9] =
    ["bbolt", "etcd_wal", "peer", "config", "v2_form", "json", "grpc", "tokens", "x509"];

/// The memory limits of the targets assume this input length.
const LIMITS: [&str; 3] = ["-max_len=16384", "-rss_limit_mb=1024", "-timeout=60"];

/// Runs one target, or all of them, each for `length`. Returns false if there is a finding.
pub(crate) fn run(root: &Path, target: Option<&str>, length: Duration) -> Outcome {
    if let Some(unknown) = target.filter(|target| !TARGETS.contains(target)) {
        return Err(format!("no fuzz target {unknown}: choose from {}", TARGETS.join(", ")).into());
    }
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let target_dir = PathBuf::from(metadata.target_directory);
    if !build(root)? {
        return Ok(false);
    }
    let binary = target_dir.join("debug/examples/libfuzzer");
    let mut is_clean = true;
    for name in TARGETS.into_iter().filter(|name| target.is_none_or(|target| target == *name)) {
        is_clean &= fuzz(&binary, name, &target_dir.join("fuzz").join(name), length)?;
    }
    Ok(is_clean)
}

/// Cargo applies the wrapper to workspace crates only, and keeps their artifacts apart from the
/// ordinary ones. With `--workspace`, all other crates are those that the tests have built.
fn build(root: &Path) -> Outcome {
    let status = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--workspace", "--example", "libfuzzer"])
        .args(["--features", "revd-fuzz/libfuzzer"])
        .env("RUSTC_WORKSPACE_WRAPPER", root.join("tools/fuzz/rustc-wrapper"))
        .current_dir(root)
        .status()
        .map_err(|error| format!("cannot run cargo: {error}"))?;
    Ok(status.success())
}

fn fuzz(binary: &Path, name: &str, dir: &Path, length: Duration) -> Outcome {
    let corpus = dir.join("corpus");
    fs::create_dir_all(&corpus).map_err(|error| format!("{}: {error}", corpus.display()))?;
    eprintln!("fuzz: {name} for {length:.0?}");
    let status = Command::new(binary)
        .args(LIMITS)
        // For libFuzzer, 0 means no time limit.
        .arg(format!("-max_total_time={}", length.as_secs().max(1)))
        // By default, slow targets stay at inputs of a few hundred bytes for the whole run.
        .arg("-len_control=10")
        .args(["-entropic_scale_per_exec_time=1", "-print_final_stats=1", "corpus"])
        .env("REVD_FUZZ_TARGET", name)
        .env("REVD_FUZZ_CORPUS", &corpus)
        .current_dir(dir)
        .status()
        .map_err(|error| format!("cannot run {}: {error}", binary.display()))?;
    if !status.success() {
        let (dir, binary) = (dir.display(), binary.display());
        eprintln!("fuzz: {name} failed; to reproduce: REVD_FUZZ_TARGET={name} {binary} {dir}/FILE");
    }
    Ok(status.success())
}
