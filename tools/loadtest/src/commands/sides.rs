//! The command-line options that select the two servers to compare, and the directory for their
//! data.

use std::env;
use std::path::{Path, PathBuf};

use clap::Args;
use revd_measure::comparison::{Comparison, Figure, alternating};
use revd_measure::volume::Volume;

#[derive(Args, Debug)]
pub(crate) struct Sides {
    /// The server to measure.
    #[arg(long, default_value = "target/dist/revd")]
    pub(crate) revd: PathBuf,
    /// The server to compare with; `none` skips the comparison.
    #[arg(long, default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// The directory for the servers' data; must be on a real disk.
    #[arg(long, default_value = "target")]
    pub(crate) dir: PathBuf,
}

impl Sides {
    /// The binaries to measure, revd first.
    pub(crate) fn programs(&self) -> Result<Vec<&Path>, String> {
        volume(&self.dir)?;
        let mut programs = vec![find(&self.revd, BUILD)?];
        if self.etcd != Path::new("none") {
            programs.push(find(&self.etcd, "install etcd, or use --etcd PATH or --etcd none")?);
        }
        Ok(programs)
    }

    /// Measures the servers in turn, and prints the medians and their ratios.
    pub(crate) fn compare(
        &self,
        rounds: u32,
        mut measure: impl FnMut(&Path) -> Result<Vec<Figure>, String>,
    ) -> Result<(), String> {
        let (programs, mut comparison) = (self.programs()?, Comparison::default());
        for (run, side) in alternating(rounds, programs.len()).enumerate() {
            let round = run / programs.len() + 1;
            eprintln!("round {round} of {rounds}: {}", programs[side].display());
            comparison.add(side, &measure(programs[side])?);
        }
        if rounds > 0 {
            println!("{comparison}");
        }
        Ok(())
    }
}

/// The remedy for a missing `revd` or `revctl`.
pub(crate) const BUILD: &str =
    "run `cargo build --profile dist`, or name another binary (see --help)";

/// Checks that a program exists, so that a run does not fail halfway.
pub(crate) fn find<'a>(program: &'a Path, remedy: &str) -> Result<&'a Path, String> {
    let found = locate(program).map(|_| program);
    found.ok_or_else(|| format!("cannot find {}; {remedy}", program.display()))
}

/// The file of a program, which may be on the `PATH`.
pub(crate) fn locate(program: &Path) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let on_path = env::split_paths(&path).map(|dir| dir.join(program));
    [program.to_owned()].into_iter().chain(on_path).find(|file| file.is_file())
}

/// The volume of `--dir`, which must not be in memory.
pub(crate) fn volume(dir: &Path) -> Result<Volume, String> {
    let volume = Volume::of(dir).map_err(|e| format!("cannot use --dir {}: {e}", dir.display()))?;
    match volume.is_in_memory() {
        true => Err(format!("{} is in memory; use --dir on a real disk", dir.display())),
        false => Ok(volume),
    }
}
