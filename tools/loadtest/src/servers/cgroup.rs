//! Temporary cgroups (v1) for the processes under test.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory in which the controllers are mounted.
const CONTROLLERS: &str = "/sys/fs/cgroup";

/// A cgroup. Dropping it moves its processes to the parent, and removes it.
pub(crate) struct Cgroup {
    dir: PathBuf,
    processes: Vec<u32>,
}

impl Cgroup {
    /// Moves a process into a new cgroup of this controller.
    pub(crate) fn of(controller: &str, process: u32) -> Result<Self, String> {
        let dir = Path::new(CONTROLLERS).join(controller).join(format!("benches-{process}"));
        fs::create_dir(&dir).map_err(|e| {
            format!("cannot create {}: {e}; throttling needs root and cgroup v1", dir.display())
        })?;
        let mut group = Self { dir, processes: Vec::new() };
        group.add(process)?;
        Ok(group)
    }

    pub(crate) fn add(&mut self, process: u32) -> Result<(), String> {
        self.processes.push(process);
        self.write("cgroup.procs", process)
    }

    pub(crate) fn write(&self, file: &str, value: impl Display) -> Result<(), String> {
        let path = self.dir.join(file);
        fs::write(&path, value.to_string())
            .map_err(|e| format!("cannot write {value} to {}: {e}", path.display()))
    }

    pub(crate) fn read(&self, file: &str) -> Result<String, String> {
        let path = self.dir.join(file);
        fs::read_to_string(&path).map_err(|e| format!("cannot read {}: {e}", path.display()))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for process in &self.processes {
            // A process that has exited is no longer in its cgroup.
            let _ = self.write("../cgroup.procs", process);
        }
        if let Err(error) = fs::remove_dir(&self.dir) {
            eprintln!("cannot remove cgroup {}: {error}", self.dir.display());
        }
    }
}
