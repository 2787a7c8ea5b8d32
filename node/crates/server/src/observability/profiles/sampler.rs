//! Records a CPU profile with the `pprof` crate, which samples stacks from a signal handler.

use std::time::{Duration, Instant};

use pprof::ProfilerGuardBuilder;

use super::encoding;

/// Samples per second of CPU time.
const FREQUENCY_HZ: i32 = 100;

/// How often the recording checks whether its client has disconnected.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Records a profile of the whole process. Stops early if the request is cancelled.
pub(super) fn record(
    duration: Duration,
    is_cancelled: impl Fn() -> bool,
) -> Result<Vec<u8>, pprof::Error> {
    let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY_HZ).build()?;
    let started = Instant::now();
    while !is_cancelled()
        && let Some(rest) = duration.checked_sub(started.elapsed())
    {
        std::thread::sleep(rest.min(CANCEL_POLL_INTERVAL));
    }
    Ok(encoding::encode(&profiler.report().build()?))
}
