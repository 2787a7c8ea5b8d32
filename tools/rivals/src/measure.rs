//! Operating system statistics for this process and the disk, and CPU pinning.

use std::fs;
use std::sync::OnceLock;
use std::time::Duration;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::Result;

/// The CPU time of all threads so far, user and system.
#[must_use]
pub(crate) fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// One of the CPUs on which this process may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Processor {
    /// For the thread that is measured.
    First,
    /// For everything else. The same as the first, if there is only one.
    Last,
}

/// Pins this thread, and all that it spawns later, to one CPU.
///
/// # Errors
///
/// The system call fails.
pub(crate) fn run_on(processor: Processor) -> Result<()> {
    static ALLOWED: OnceLock<CpuSet> = OnceLock::new();
    let now = sched_getaffinity(None)?;
    let allowed = ALLOWED.get_or_init(|| now);
    let mut numbers = (0..CpuSet::MAX_CPU).filter(|number| allowed.is_set(*number));
    let number = match processor {
        Processor::First => numbers.next(),
        Processor::Last => numbers.next_back(),
    };
    let mut chosen = CpuSet::new();
    chosen.set(number.ok_or("a process has a processor")?);
    Ok(sched_setaffinity(None, &chosen)?)
}

/// Bytes of memory in use that belong to no file; 0 if unknown.
#[must_use]
pub(crate) fn anonymous_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    field(&status, "RssAnon:") * 1024
}

/// The number after a name in a listing of the kernel; 0 if the name is missing.
fn field(listing: &str, name: &str) -> u64 {
    let line = listing.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let listing = "rchar: 1\nwrite_bytes: 4096\ncancelled_write_bytes: 7\nRssAnon:\t  12 kB\n";
        assert_eq!(field(listing, "write_bytes:"), 4096);
        assert_eq!(field(listing, "RssAnon:"), 12);
        assert_eq!(field(listing, "absent:"), 0);
    }
}
