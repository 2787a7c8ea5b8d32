//! Limits a server's memory, and removes its files from the page cache.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Advice, fadvise};

use crate::servers::cgroup::Cgroup;

/// A limit on memory, including the page cache. Drop it after its processes have exited.
pub struct MemoryLimit(Cgroup);

impl MemoryLimit {
    /// Creates the limit.
    ///
    /// # Errors
    /// Without root, or without cgroup v1.
    pub fn new(bytes: u64) -> Result<Self, String> {
        let group = Cgroup::new("memory", std::process::id())?;
        group.write("memory.limit_in_bytes", bytes)?;
        Ok(Self(group))
    }

    /// Runs `program` within the limit from its start. A process that joins a cgroup later is not
    /// charged for the memory that it already has.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = revd_launcher::command("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]);
        command.arg(self.0.path("cgroup.procs")).arg(program);
        command
    }
}

/// Removes a file, or all files below a directory, from the page cache.
///
/// # Errors
/// If a file cannot be opened or synced.
pub fn evict(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| evict(&entry?.path()));
    }
    let file = File::open(path)?;
    // The kernel keeps dirty pages.
    file.sync_all()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}
