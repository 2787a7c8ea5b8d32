//! The servers that a run measures, as options of the command line.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::process::is_in_memory;

/// The two servers, and where their data go.
#[derive(Args, Debug)]
pub struct Sides {
    /// The server to measure.
    #[arg(long, default_value = "target/dist/revd")]
    pub revd: PathBuf,
    /// The server to compare with; `none` leaves it out.
    #[arg(long, default_value = "etcd")]
    pub etcd: PathBuf,
    /// The directory for the servers' data; must be on a real disk.
    #[arg(long, default_value = "target")]
    pub dir: PathBuf,
}

impl Sides {
    /// The programs to measure, revd first.
    ///
    /// # Errors
    /// When the directory is in memory, where a sync costs nothing; as text.
    pub fn programs(&self) -> Result<Vec<&Path>, String> {
        if is_in_memory(&self.dir) {
            return Err(format!("{} is in memory; name a real disk", self.dir.display()));
        }
        let programs = [self.revd.as_path(), &self.etcd];
        Ok(programs.into_iter().filter(|program| *program != Path::new("none")).collect())
    }
}
