//! The command-line options that select the two servers to compare, and the directory for their
//! data.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::process::is_in_memory;

/// The two servers, and their data directory.
#[derive(Args, Debug)]
pub struct Sides {
    /// The server to measure.
    #[arg(long, default_value = "target/dist/revd")]
    pub revd: PathBuf,
    /// The server to compare with; `none` skips the comparison.
    #[arg(long, default_value = "etcd")]
    pub etcd: PathBuf,
    /// The directory for the servers' data; must be on a real disk.
    #[arg(long, default_value = "target")]
    pub dir: PathBuf,
}

impl Sides {
    /// The binaries to measure, revd first.
    ///
    /// # Errors
    /// If the directory is on an in-memory file system, where syncs are free.
    pub fn programs(&self) -> Result<Vec<&Path>, String> {
        if is_in_memory(&self.dir) {
            return Err(format!("{} is in memory; use --dir on a real disk", self.dir.display()));
        }
        let programs = [self.revd.as_path(), &self.etcd];
        Ok(programs.into_iter().filter(|program| *program != Path::new("none")).collect())
    }
}
