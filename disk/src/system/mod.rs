//! The system calls that differ between platforms.
//!
//! A call that a platform lacks returns [`Unsupported`](std::io::ErrorKind::Unsupported), as Linux
//! does when a file system lacks a feature. In both cases [`Real`](crate::Real) falls back to the
//! standard library and to the locks in [`in_process`](crate::in_process). So every operation works
//! on every platform, but it may be slower, and a lock may be visible only to this process.
//!
//! | module | platform |
//! | --- | --- |
//! | `linux` | Linux |
//! | `portable` | all others, and Linux with `--cfg revd_portable` |

#[cfg(all(target_os = "linux", not(revd_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), revd_portable))]
mod portable;

#[cfg(all(target_os = "linux", not(revd_portable)))]
use linux as platform;
pub(crate) use platform::{
    BUS_FAULTS, Mark, allocate, keep_in_place, lock_holder, memory_file, open_direct, punch_hole,
    sync, use_huge_pages, write_durably,
};
pub use platform::{
    can_change_scheduling, request_default_time_slices, request_short_time_slices, shares_blocks,
};
#[cfg(any(not(target_os = "linux"), revd_portable))]
use portable as platform;

/// Whether a call has failed because the file system lacks it. On macOS, `ENOTSUP` differs from
/// `EOPNOTSUPP`, and the standard library recognizes only the latter.
pub(crate) fn is_unsupported(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::Unsupported || error.raw_os_error() == Some(libc::ENOTSUP)
}

/// Repeats a call while a signal interrupts it. On network and FUSE file systems, any call can fail
/// that way. The standard library repeats only those that open, sync, truncate, read or write.
pub(crate) fn uninterrupted<T>(mut call: impl FnMut() -> std::io::Result<T>) -> std::io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// The space that is available on the file system of `path`. `None` if `path` does not exist, or if
/// the file system has no size limit.
#[must_use]
pub fn free_bytes(path: &std::path::Path) -> Option<u64> {
    let system =
        uninterrupted(|| Ok(rustix::fs::statvfs(path)?)).ok().filter(|it| it.f_blocks > 0)?;
    Some(system.f_bavail.saturating_mul(system.f_frsize))
}

/// Starts to load the first bytes of `value` into the CPU's cache. Unlike after an ordinary load,
/// the CPU does not stop for them a few hundred instructions later.
#[inline]
pub fn prefetch_line<T>(value: &T) {
    prefetch(std::ptr::from_ref(value).cast());
}

/// As [`prefetch_line`], for all of `value` up to the 24 lines that a CPU can load in parallel.
#[inline]
pub fn prefetch_lines<T: ?Sized>(value: &T) {
    const LINE_BYTES: usize = 64;
    let (start, len) = (std::ptr::from_ref(value).cast::<i8>(), size_of_val(value));
    let lines = if len == 0 { 0 } else { (start.addr() % LINE_BYTES + len).div_ceil(LINE_BYTES) };
    (0..lines.min(24)).for_each(|line| prefetch(start.wrapping_add(line * LINE_BYTES)));
}

#[inline]
#[allow(unsafe_code, unused_unsafe, reason = "not all compilers declare the intrinsic safe")]
fn prefetch(_address: *const i8) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: The instruction needs SSE, which every x86-64 CPU has.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(_address);
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: The instruction is a hint. It changes no register or memory, and never faults.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) _address, options(nostack, readonly));
    }
}

/// The monotonic time. This only limits how long a hint about the page cache is reused, so the
/// simulations, which never call it, stay deterministic.
#[inline]
pub(crate) fn coarse_milliseconds() -> u64 {
    let now = rustix::time::clock_gettime(platform::COARSE_CLOCK);
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

/// Returns the free pages of the process's heap to the system, which glibc does by itself only at
/// the end of the heap. Other threads may have to wait for it. Does nothing on other platforms.
#[allow(unsafe_code, reason = "the function has no safe wrapper")]
pub fn release_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(miri)))]
    // SAFETY: it has no preconditions, is thread-safe, and changes no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}
