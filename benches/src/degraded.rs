//! Degraded conditions for a benchmark: processes that saturate the CPUs, and throttled disks.

use std::fs;
use std::os::linux::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The mount point of the cgroup v1 controller that throttles disk I/O.
const GROUPS: &str = "/sys/fs/cgroup/blkio";

/// Processes that each keep one CPU busy. Dropping this kills them.
pub struct Busy(Vec<Child>);

impl Busy {
    /// Starts `count` processes.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub fn start(count: usize) -> Result<Self, String> {
        let mut busy = Self(Vec::new());
        for _ in 0..count {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]).stdin(Stdio::null());
            busy.0.push(command.spawn().map_err(|e| format!("cannot start a shell: {e}"))?);
        }
        Ok(busy)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for program in &mut self.0 {
            // The process may already have exited, which is harmless.
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}

/// Throttles the disk writes per second of some processes, until this is dropped. Each process has
/// its own limit, as if it had its own disk.
pub struct SlowDisks {
    groups: Vec<(PathBuf, u32)>,
}

impl SlowDisks {
    /// Throttles these processes on the disk that holds `dir`.
    ///
    /// # Errors
    /// Without root, or without cgroup v1.
    pub fn new(dir: &Path, writes_a_second: u32, processes: &[u32]) -> Result<Self, String> {
        let device = fs::metadata(dir).map_err(|e| format!("{}: {e}", dir.display()))?.st_dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let mut slow = Self { groups: Vec::new() };
        for &process in processes {
            let group = Path::new(GROUPS).join(format!("benches-{process}"));
            let failed = |e| format!("cannot throttle a disk with {}: {e}", group.display());
            fs::create_dir(&group).map_err(failed)?;
            slow.groups.push((group.clone(), process));
            let limit = format!("{major}:{minor} {writes_a_second}");
            fs::write(group.join("blkio.throttle.write_iops_device"), limit).map_err(failed)?;
            fs::write(group.join("cgroup.procs"), process.to_string()).map_err(failed)?;
        }
        Ok(slow)
    }
}

impl Drop for SlowDisks {
    fn drop(&mut self) {
        for (group, process) in &self.groups {
            // A process that has exited is no longer in its cgroup.
            let _ = fs::write(Path::new(GROUPS).join("cgroup.procs"), process.to_string());
            if let Err(error) = fs::remove_dir(group) {
                eprintln!("cannot remove cgroup {}: {error}", group.display());
            }
        }
    }
}
