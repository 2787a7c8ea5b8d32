//! Linux-specific system calls, with stubs for other platforms.
//!
//! The stubs in `other.rs` return [`Unsupported`](std::io::ErrorKind::Unsupported), as Linux does
//! when a file system lacks a feature. In both cases [`Real`](crate::Real) falls back to the
//! standard library and to the locks in [`in_process`](crate::in_process). So every operation works
//! on every platform, but it may be slower, and a lock may be visible only to this process.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod marks;
#[cfg(not(target_os = "linux"))]
mod other;
#[cfg(target_os = "linux")]
mod time_slice;

#[cfg(target_os = "linux")]
pub(crate) use linux::{
    BUS_FAULTS, allocate, keep_in_place, lock_holder, memory_file, open_direct, punch_hole,
    use_huge_pages, write_durably,
};
#[cfg(target_os = "linux")]
pub(crate) use marks::Mark;
#[cfg(not(target_os = "linux"))]
pub(crate) use other::{
    BUS_FAULTS, Mark, allocate, keep_in_place, lock_holder, memory_file, open_direct, punch_hole,
    use_huge_pages, write_durably,
};
#[cfg(not(target_os = "linux"))]
pub use other::{request_default_time_slices, request_short_time_slices};
#[cfg(target_os = "linux")]
pub use time_slice::{request_default_time_slices, request_short_time_slices};

/// The space that is available on the file system of `path`. `None` if `path` does not exist, or if
/// the file system has no size limit.
#[must_use]
pub fn free_bytes(path: &std::path::Path) -> Option<u64> {
    let system = rustix::fs::statvfs(path).ok().filter(|it| it.f_blocks > 0)?;
    Some(system.f_bavail.saturating_mul(system.f_frsize))
}

/// The monotonic time. This only limits how long a hint about the page cache is reused, so the
/// simulations, which never call it, stay deterministic.
#[inline]
pub(crate) fn coarse_milliseconds() -> u64 {
    #[cfg(not(target_os = "linux"))]
    use rustix::time::ClockId::Monotonic as Clock;
    #[cfg(target_os = "linux")]
    use rustix::time::ClockId::MonotonicCoarse as Clock;
    let now = rustix::time::clock_gettime(Clock);
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}
