//! Applies a disturbance to several clusters at once, and verifies that it has taken effect.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum, value_parser};
use revd_loadtest::interrupt::sleep;
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::servers::degraded::{Busy, CpuQuota, SlowDisks};
use revd_loadtest::servers::metrics;
use revd_loadtest::servers::usage::Sample;

use super::duration;

const SYNC_SECONDS: &str = "etcd_disk_wal_fsync_duration_seconds_sum";

/// The timeout for a stalled WAL sync to appear in the member's metrics after the stall.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Disturbance {
    SaturatedCpus,
    CpuThrottling,
    LeaderDisk,
    FollowerDisk,
    AllDisks,
}

#[derive(Args)]
pub(crate) struct Intensity {
    /// The length of a phase with saturated CPUs or CPU throttling.
    #[arg(long, default_value = "40s", value_parser = duration)]
    phase: Duration,
    /// The number of busy processes for each CPU while the CPUs are saturated.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u8).range(1..=32))]
    busy_per_cpu: u8,
    /// The CPU time in each 100 ms that a throttled member shares with a busy process.
    #[arg(long, default_value = "10ms", value_parser = duration)]
    quota: Duration,
    /// The length of a disk stall.
    #[arg(long, default_value = "3s", value_parser = duration)]
    stall: Duration,
}

impl Disturbance {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::SaturatedCpus => "saturated CPUs",
            Self::CpuThrottling => "CPU throttling",
            Self::LeaderDisk => "disk stall, leader",
            Self::FollowerDisk => "disk stall, follower",
            Self::AllDisks => "disk stall, all",
        }
    }

    /// Blocks while the disturbance lasts, and returns a description of its measured effect.
    pub(crate) fn apply(
        self,
        clusters: &[Cluster],
        dir: &Path,
        intensity: &Intensity,
    ) -> Result<String, String> {
        match self {
            Self::SaturatedCpus => saturate(intensity),
            Self::CpuThrottling => throttle(clusters, intensity),
            Self::LeaderDisk => stall(clusters, &[0], dir, intensity.stall),
            Self::FollowerDisk => stall(clusters, &[1], dir, intensity.stall),
            Self::AllDisks => stall(clusters, &[0, 1, 2], dir, intensity.stall),
        }
    }
}

fn saturate(intensity: &Intensity) -> Result<String, String> {
    let cpus = std::thread::available_parallelism().map_err(|e| format!("CPU count: {e}"))?;
    let count = cpus.get() * usize::from(intensity.busy_per_cpu);
    let busy = Busy::start(count)?;
    let before = Sample::of(&busy.processes())?;
    sleep(intensity.phase)?;
    let usage = Sample::of(&busy.processes())?.since(&before);
    let used = usage.total().cpu.div_duration_f64(usage.elapsed);
    let effect = format!("{count} busy processes used {used:.2} of {cpus} CPUs");
    // The limit is low because unrelated processes take their share of saturated CPUs.
    if used < 0.1 * cpus.get() as f64 { Err(effect) } else { Ok(effect) }
}

fn throttle(clusters: &[Cluster], intensity: &Intensity) -> Result<String, String> {
    let processes = clusters.iter().flat_map(Cluster::processes);
    let quotas = processes.map(|process| CpuQuota::new(process, intensity.quota));
    let quotas: Vec<_> = quotas.collect::<Result<_, _>>()?;
    sleep(intensity.phase)?;
    let periods: Vec<_> =
        quotas.iter().map(CpuQuota::throttled_periods).collect::<Result<_, _>>()?;
    let effect = format!("nr_throttled {periods:?}");
    if periods.contains(&0) { Err(format!("{effect}; lower --quota")) } else { Ok(effect) }
}

/// Stalls the disks of the members at these offsets from each leader.
fn stall(
    clusters: &[Cluster],
    offsets: &[usize],
    dir: &Path,
    duration: Duration,
) -> Result<String, String> {
    let (mut processes, mut members) = (Vec::new(), Vec::new());
    for cluster in clusters {
        let (leader, addresses) = (cluster.leader()?, cluster.addresses());
        for member in offsets.iter().map(|offset| (leader + offset) % addresses.len()) {
            processes.push(cluster.processes()[member]);
            members.push((addresses[member], sync_seconds(addresses[member])?));
        }
    }
    let disks = SlowDisks::stalled(dir, &processes)?;
    sleep(duration)?;
    drop(disks);
    // cgroup v1 does not throttle writes that kernel threads make for a process, so a limit that
    // was accepted proves nothing.
    let (end, mut waits) = (Instant::now(), Vec::new());
    for (address, before) in members {
        let waited = || sync_seconds(address).map(|now| now - before);
        while waited()? < duration.as_secs_f64() / 2.0 {
            if end.elapsed() > SYNC_TIMEOUT {
                return Err(format!("the WAL syncs of {address} took only {:.2} s", waited()?));
            }
            sleep(Duration::from_millis(100))?;
        }
        waits.push(waited()?);
    }
    Ok(format!("seconds in WAL syncs {waits:.1?}"))
}

fn sync_seconds(address: &str) -> Result<f64, String> {
    metrics::value(address, SYNC_SECONDS)?.ok_or_else(|| format!("{address} has no {SYNC_SECONDS}"))
}
