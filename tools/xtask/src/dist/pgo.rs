//! Profile-guided optimization: builds a server that counts its branches, runs load tests on it,
//! and builds it again with the counts.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Architecture, Build, Result, compile, output};

/// The loads that the optimizer sees. It optimizes code that they never run for size.
const LOADS: [&str; 5] = [
    "everyday --tls --rounds 1 --seconds 20 kube --nodes 3000 --list-every 5s --compact-every 5s",
    "clusters --tls --rounds 1 --seconds 1 --failovers 0 --keys 0",
    "clusters --members 1 --rounds 1 --seconds 1 --keys 0",
    "leases --leases 10000 --ending 0 --idle 1",
    "restart --keys 100000 --starts 1",
];

/// The load tests kill their servers, so the counters must be in a mapped file (`%c` in its name).
const MAPPED_COUNTERS: &str = "-Cllvm-args=-runtime-counter-relocation";

/// Such a file has no value profiles, and counts as truncated if the program declares any.
const NO_VALUE_PROFILES: &str = "-Cllvm-args=-disable-vp";

/// Checks that `profdata` can read what this compiler's programs write.
pub(super) fn check(root: &Path, profdata: &Path) -> Result<()> {
    let version = compile::rustc_property(root, "LLVM version")?;
    let major = version.split('.').next().unwrap_or_default();
    let found = output(Command::new(profdata).args(["merge", "--version"]));
    if found.is_ok_and(|text| text.contains(&format!("version {major}."))) {
        return Ok(());
    }
    Err(format!(
        "--pgo {}: expected llvm-profdata of LLVM {major}, which `rustup component add \
         llvm-tools` installs below `rustc --print sysroot`",
        profdata.display()
    )
    .into())
}

/// Builds `revd` and `revctl` for this machine, and returns their directory.
pub(super) fn build(build: &Build<'_>, profdata: &Path) -> Result<PathBuf> {
    let Build { root, target, work, .. } = build;
    let host = Architecture::host()?;
    let (counts, profile) = (work.join("counts"), work.join("revd.profdata"));
    let instrument = ["-Cprofile-generate", MAPPED_COUNTERS, NO_VALUE_PROFILES];
    let server = compile::run_with(root, target, host, "--bin=revd", &instrument)?.join("revd");
    for load in LOADS {
        eprintln!("        loadtest {load}");
        let mut cargo = Command::new("cargo");
        cargo.arg("loadtest").args(load.split(' ')).args(["--etcd=none", "--revd"]).arg(&server);
        cargo.arg("--dir").arg(target).env("LLVM_PROFILE_FILE", counts.join("%p%c.profraw"));
        output(cargo.current_dir(root))?;
    }
    output(Command::new(profdata).args(["merge", "-o"]).args([&profile, &counts]))?;
    let optimize = format!("-Cprofile-use={}", profile.display());
    compile::run_with(root, target, host, "--bins", &[&optimize, NO_VALUE_PROFILES])
}
