//! Degraded conditions for a benchmark: processes that saturate the CPUs, CPU quotas, and throttled
//! disks.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::servers::cgroup::Cgroup;
use crate::servers::usage::{device, field};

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

    /// The process ids.
    pub fn processes(&self) -> Vec<u32> {
        self.0.iter().map(Child::id).collect()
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

/// Throttles the CPU time of a process, until this is dropped.
///
/// A busy process shares the quota. A lightly loaded member would otherwise either never reach its
/// quota, or get less CPU time than its load needs.
pub struct CpuQuota {
    group: Cgroup,
    _busy: Busy,
}

impl CpuQuota {
    /// Allows `quota` of CPU time in each period of 100 ms.
    ///
    /// # Errors
    /// Without root, or without cgroup v1.
    pub fn new(process: u32, quota: Duration) -> Result<Self, String> {
        let (mut group, busy) = (Cgroup::of("cpu", process)?, Busy::start(1)?);
        group.write("cpu.cfs_period_us", 100_000)?;
        group.write("cpu.cfs_quota_us", quota.as_micros())?;
        busy.processes().into_iter().try_for_each(|process| group.add(process))?;
        Ok(Self { group, _busy: busy })
    }

    /// The number of periods in which the kernel has throttled the process (`nr_throttled`).
    ///
    /// # Errors
    /// If the kernel does not report it.
    pub fn throttled_periods(&self) -> Result<u64, String> {
        field(&self.group.read("cpu.stat")?, "nr_throttled")
            .ok_or_else(|| "cpu.stat has no nr_throttled".to_owned())
    }
}

/// Throttles the disk writes of some processes, until this is dropped. Each process has its own
/// limit, as if it had its own disk.
pub struct SlowDisks {
    groups: Vec<Cgroup>,
    device: String,
    limit_file: &'static str,
}

impl SlowDisks {
    /// Throttles these processes on the disk that holds `dir`.
    ///
    /// # Errors
    /// Without root, or without cgroup v1.
    pub fn new(dir: &Path, writes_a_second: u32, processes: &[u32]) -> Result<Self, String> {
        Self::limited(dir, "blkio.throttle.write_iops_device", writes_a_second, processes)
    }

    /// Stalls the writes of these processes: one sector would take about a minute.
    ///
    /// # Errors
    /// As [`SlowDisks::new`].
    pub fn stalled(dir: &Path, processes: &[u32]) -> Result<Self, String> {
        Self::limited(dir, "blkio.throttle.write_bps_device", 8, processes)
    }

    fn limited(
        dir: &Path,
        limit_file: &'static str,
        limit: u32,
        processes: &[u32],
    ) -> Result<Self, String> {
        let groups = processes.iter().map(|process| Cgroup::of("blkio", *process));
        let slow =
            Self { groups: groups.collect::<Result<_, _>>()?, device: device(dir)?, limit_file };
        slow.set_limit(limit)?;
        Ok(slow)
    }

    fn set_limit(&self, limit: u32) -> Result<(), String> {
        let limit = format!("{} {limit}", self.device);
        self.groups.iter().try_for_each(|group| group.write(self.limit_file, &limit))
    }
}

impl Drop for SlowDisks {
    fn drop(&mut self) {
        // Queued writes stay in the cgroup when their process leaves it. Zero removes the limit.
        if let Err(error) = self.set_limit(0) {
            eprintln!("{error}");
        }
    }
}
