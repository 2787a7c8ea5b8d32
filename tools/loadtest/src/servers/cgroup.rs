//! Temporary cgroups (v1) for the processes under test.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory in which the controllers are mounted.
const CONTROLLERS: &str = "/sys/fs/cgroup";

const NEEDS: &str = "this measurement needs root and cgroup v1";

/// A cgroup. Dropping it moves its processes to the parent, and removes it.
pub(crate) struct Cgroup {
    dir: PathBuf,
    processes: Vec<u32>,
}

impl Cgroup {
    /// Creates an empty cgroup below that of this process, whose limits thus still apply.
    pub(crate) fn new(controller: &str, id: u32) -> Result<Self, String> {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let own = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        });
        let own = own.ok_or_else(|| format!("there is no {controller} controller; {NEEDS}"))?;
        let mount = Path::new(CONTROLLERS).join(controller);
        // In a container, the mount point is the process's own cgroup.
        let parent = Some(mount.join(own)).filter(|dir| dir.is_dir()).unwrap_or(mount);
        let dir = parent.join(format!("benches-{id}"));
        fs::create_dir(&dir)
            .map_err(|e| format!("cannot create {}: {e}; {NEEDS}", dir.display()))?;
        Ok(Self { dir, processes: Vec::new() })
    }

    /// Moves a process into a new cgroup of this controller.
    pub(crate) fn of(controller: &str, process: u32) -> Result<Self, String> {
        let mut group = Self::new(controller, process)?;
        group.add(process)?;
        Ok(group)
    }

    pub(crate) fn add(&mut self, process: u32) -> Result<(), String> {
        self.processes.push(process);
        self.write("cgroup.procs", process)
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    pub(crate) fn write(&self, file: &str, value: impl Display) -> Result<(), String> {
        let path = self.path(file);
        fs::write(&path, value.to_string())
            .map_err(|e| format!("cannot write {value} to {}: {e}", path.display()))
    }

    pub(crate) fn read(&self, file: &str) -> Result<String, String> {
        let path = self.path(file);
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
