//! Measures the CPU time, wakeups and disk writes of processes and of their threads.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, Instant};

use revd_measure::volume::SECTOR_BYTES;

use crate::servers::process::cpu_time;

/// The name under which the usage of threads that exited during a measurement is reported.
const EXITED: &str = "(exited threads)";

/// What one or more threads have used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// CPU time, in user space and in the kernel.
    pub cpu: Duration,
    /// Voluntary context switches.
    pub wakeups: u64,
    /// Bytes written directly, or made dirty in the page cache. This can far exceed what the device
    /// writes: see [`revd_measure::volume`].
    pub written_bytes: u64,
}

impl Counters {
    fn plus(self, other: &Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            wakeups: self.wakeups + other.wakeups,
            written_bytes: self.written_bytes + other.written_bytes,
        }
    }

    fn minus(self, other: &Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(other.cpu),
            wakeups: self.wakeups.saturating_sub(other.wakeups),
            written_bytes: self.written_bytes.saturating_sub(other.written_bytes),
        }
    }
}

/// What some processes have used during a measurement.
#[derive(Debug)]
pub struct Usage {
    /// The length of the measurement.
    pub elapsed: Duration,
    /// The sums for each thread name.
    pub threads: BTreeMap<String, Counters>,
}

impl Usage {
    /// The sum of all threads.
    pub fn total(&self) -> Counters {
        self.threads.values().fold(Counters::default(), Counters::plus)
    }
}

/// The counters of some processes at one moment.
#[derive(Debug)]
pub struct Sample {
    time: Instant,
    /// The name and counters of each thread, by its directory in `/proc`.
    threads: BTreeMap<PathBuf, (String, Counters)>,
    /// These include exited threads, but have no wakeups, and count CPU time in clock ticks.
    processes: Counters,
    /// The maximum rounding error of that CPU time.
    cpu_error: Duration,
}

impl Sample {
    /// Reads the counters of these processes.
    ///
    /// # Errors
    /// If a process has exited, or the kernel does not provide a counter.
    pub fn of(processes: &[u32]) -> Result<Self, String> {
        let tick = Duration::from_secs(1) / rustix::param::clock_ticks_per_second() as u32;
        let mut sample = Self::empty();
        for &process in processes {
            let dir = PathBuf::from(format!("/proc/{process}"));
            thread(&dir)
                .ok_or_else(|| format!("cannot read schedstat or io in /proc/{process}"))?;
            sample.add_threads(entries(&dir.join("task")));
            sample.processes.cpu += cpu_time(process)?;
            sample.processes.written_bytes += written_bytes(process)?;
            // User and system time are rounded separately.
            sample.cpu_error += 2 * tick;
        }
        Ok(sample)
    }

    /// Reads the counters of all visible kernel threads. They execute asynchronous I/O, whose CPU
    /// time is not charged to the process that submits it.
    pub fn of_kernel_threads() -> Self {
        let is_kernel_thread = |dir: &PathBuf| {
            let status = fs::read_to_string(dir.join("status"));
            status.is_ok_and(|status| field(&status, "Kthread:") == Some(1))
        };
        let mut sample = Self::empty();
        sample.add_threads(entries(Path::new("/proc")).filter(is_kernel_thread));
        sample
    }

    fn empty() -> Self {
        let (threads, processes, cpu_error) = Default::default();
        Self { time: Instant::now(), threads, processes, cpu_error }
    }

    fn add_threads(&mut self, dirs: impl Iterator<Item = PathBuf>) {
        self.threads.extend(dirs.filter_map(|dir| thread(&dir).map(|thread| (dir, thread))));
    }

    /// The usage since an earlier sample of the same processes.
    pub fn since(&self, earlier: &Self) -> Usage {
        let mut usage = Usage { elapsed: self.time - earlier.time, threads: BTreeMap::new() };
        for (dir, (name, now)) in &self.threads {
            let used = earlier.threads.get(dir).map_or(*now, |(_, before)| now.minus(before));
            let sum = usage.threads.entry(name.clone()).or_default();
            *sum = sum.plus(&used);
        }
        let mut exited = self.processes.minus(&earlier.processes).minus(&usage.total());
        if exited.cpu <= self.cpu_error {
            exited.cpu = Duration::ZERO;
        }
        if exited != Counters::default() {
            usage.threads.insert(EXITED.to_owned(), exited);
        }
        usage
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The name and counters of a thread, unless it has exited.
fn thread(dir: &Path) -> Option<(String, Counters)> {
    let read = |file| fs::read_to_string(dir.join(file)).ok();
    let status = read("status")?;
    let counters = Counters {
        cpu: Duration::from_nanos(read("schedstat")?.split(' ').next()?.parse().ok()?),
        wakeups: field(&status, "voluntary_ctxt_switches:")?,
        // Only root can read this file of a kernel thread.
        written_bytes: read("io").and_then(|io| field(&io, "write_bytes:")).unwrap_or(0),
    };
    // The threads of a pool differ only in a trailing number.
    let name: String = field(&status, "Name:")?;
    Some((name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-').to_owned(), counters))
}

/// The second word of the line whose first word is `name`.
pub(crate) fn field<T: FromStr>(text: &str, name: &str) -> Option<T> {
    text.lines()
        .map(str::split_whitespace)
        .find_map(|mut words| if words.next()? == name { words.next()?.parse().ok() } else { None })
}

/// The bytes that a process has written directly, or made dirty in the page cache.
///
/// # Errors
/// If the process has exited, or the kernel has no I/O accounting.
pub fn written_bytes(process: u32) -> Result<u64, String> {
    io_counter(process, "write_bytes:")
}

/// The bytes that a process has read from disks, including readahead.
///
/// # Errors
/// As [`written_bytes`].
pub fn read_bytes(process: u32) -> Result<u64, String> {
    io_counter(process, "read_bytes:")
}

fn io_counter(process: u32, name: &str) -> Result<u64, String> {
    let path = format!("/proc/{process}/io");
    let io = fs::read_to_string(&path).map_err(|e| format!("cannot read {path}: {e}"))?;
    field(&io, name).ok_or_else(|| format!("{path} has no {name}"))
}

/// `major:minor` of the device that holds `dir`.
pub(crate) fn device(dir: &Path) -> Result<String, String> {
    let device = fs::metadata(dir).map_err(|e| format!("{}: {e}", dir.display()))?.dev();
    Ok(format!("{}:{}", rustix::fs::major(device as _), rustix::fs::minor(device as _)))
}

/// The disk space that is allocated to a file or a directory tree, as `du` counts it.
pub fn allocated_bytes(path: &Path) -> u64 {
    // A running server can remove a file at any moment.
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let children = metadata.is_dir().then(|| entries(path)).into_iter().flatten();
    metadata.blocks() * SECTOR_BYTES + children.map(|child| allocated_bytes(&child)).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(milliseconds: u64) -> Counters {
        Counters { cpu: Duration::from_millis(milliseconds), ..Counters::default() }
    }

    fn sample(total: u64, threads: &[(&str, &str, u64)]) -> Sample {
        let threads = threads.iter().map(|&(id, name, ms)| (id.into(), (name.into(), cpu(ms))));
        let (threads, cpu_error) = (threads.collect(), Duration::from_millis(20));
        Sample { time: Instant::now(), threads, processes: cpu(total), cpu_error }
    }

    #[test]
    fn threads_are_summed_by_name_without_the_rounding_error_of_ticks() {
        let before = sample(0, &[("1", "log", 9)]);
        let usage = sample(10, &[("1", "log", 10), ("2", "log", 2)]).since(&before);
        assert_eq!(usage.threads, BTreeMap::from([("log".to_owned(), cpu(3))]));
    }

    #[test]
    fn the_cpu_time_of_exited_threads_is_counted() {
        let before = sample(500, &[("1", "log", 100), ("2", "job", 400)]);
        let usage = sample(800, &[("1", "log", 150)]).since(&before);
        assert_eq!((usage.threads[EXITED], usage.total()), (cpu(250), cpu(300)));
    }

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        let text = "# TYPE sync gauge\n\nsync_sum 1\nno_sync 2\nsync\t6e-2\n";
        assert_eq!(field(text, "sync"), Some(0.06));
        assert_eq!(field::<f64>(text, "sum"), None);
    }
}
