//! Requests short scheduler time slices, to reduce the wakeup latency of threads that wake often.
//!
//! A thread that serves requests sleeps many times per second and runs for tens of microseconds.
//! When other processes saturate the CPUs, its latency depends on how soon it is scheduled after it
//! wakes. Since Linux 6.12 a thread can request shorter time slices than other threads have. It
//! gets the same share of the CPU, but sooner, because it preempts threads with longer slices.

#![expect(unsafe_code, reason = "no crate wraps sched_setattr for SCHED_OTHER threads")]

use std::io;
use std::sync::OnceLock;

/// The shortest time slice that Linux grants, in nanoseconds.
const SLICE_NS_MIN: u64 = 100_000;

const SIZE: u32 = size_of::<libc::sched_attr>() as u32;

/// Requests the shortest time slices for the calling thread, and for all threads that it spawns
/// later. Priorities are unchanged. Kernels before 6.12 accept the request and ignore it. A thread
/// with a non-default scheduling policy (real time, batch, idle) is left unchanged.
///
/// # Errors
/// If the system call fails. The thread then keeps its time slices.
pub fn request_short_time_slices() -> io::Result<()> {
    request(SLICE_NS_MIN)
}

/// Undoes [`request_short_time_slices`] for a thread that computes for milliseconds, so that the
/// threads with short slices preempt it. Its share of the CPU is unchanged.
///
/// # Errors
/// If the system call fails. The thread then keeps its time slices.
pub fn request_default_time_slices() -> io::Result<()> {
    request(0)
}

/// Whether this process survives the system calls that change priorities and time slices.
///
/// A seccomp filter may kill it for them, as systemd's `SystemCallFilter=~@resources` does, or
/// allow them, as those of container runtimes do. Only a child process can find that out.
#[must_use]
pub fn can_change_scheduling() -> bool {
    static IS_SURVIVED: OnceLock<bool> = OnceLock::new();
    *IS_SURVIVED.get_or_init(|| {
        let mut status = 0;
        // SAFETY: the child only makes system calls, which is allowed after a fork of a process
        // with threads. Their arguments are invalid, so they change nothing and access no memory.
        unsafe {
            if libc::prctl(libc::PR_GET_SECCOMP) <= 0 {
                return true;
            }
            let child = libc::fork();
            if child == 0 {
                libc::prctl(libc::PR_SET_DUMPABLE, 0_u64);
                libc::syscall(libc::SYS_sched_setattr, CALLER, 0_usize, NO_FLAGS);
                libc::syscall(libc::SYS_setpriority, -1, 0, 0);
                libc::_exit(0);
            }
            let wait = || match libc::waitpid(child, &raw mut status, 0) {
                -1 => Err(io::Error::last_os_error()),
                _ => Ok(libc::WIFEXITED(status)),
            };
            child > 0 && crate::system::uninterrupted(wait).unwrap_or(false)
        }
    })
}

fn request(slice_ns: u64) -> io::Result<()> {
    if !can_change_scheduling() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "a seccomp filter forbids it"));
    }
    let mut attributes = attributes()?;
    if attributes.sched_policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    attributes.size = SIZE;
    attributes.sched_runtime = slice_ns;
    // SAFETY: the kernel reads `SIZE` bytes, as the field `size` says. The structure has that many,
    // and is borrowed for the call.
    let result =
        unsafe { libc::syscall(libc::SYS_sched_setattr, CALLER, &raw const attributes, NO_FLAGS) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The thread id that means the calling thread.
const CALLER: libc::pid_t = 0;
const NO_FLAGS: libc::c_uint = 0;

/// The scheduling attributes of the calling thread.
fn attributes() -> io::Result<libc::sched_attr> {
    let mut attributes = libc::sched_attr {
        size: SIZE,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    let to = &raw mut attributes;
    // SAFETY: the kernel writes at most `SIZE` bytes, as the third argument says. The structure has
    // that many, and is borrowed for the call. All its fields are numbers, for which any bytes are
    // valid.
    let result = unsafe { libc::syscall(libc::SYS_sched_getattr, CALLER, to, SIZE, NO_FLAGS) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(attributes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_slices_get_shorter_and_the_priority_is_unchanged() {
        let before = attributes().unwrap();
        request_short_time_slices().unwrap();
        let after = attributes().unwrap();
        assert_eq!(after.sched_policy, before.sched_policy);
        assert_eq!(after.sched_nice, before.sched_nice);
        // Kernels without this feature report 0.
        assert!([0, SLICE_NS_MIN].contains(&after.sched_runtime), "{}", after.sched_runtime);
        request_default_time_slices().unwrap();
        assert_ne!(attributes().unwrap().sched_runtime, SLICE_NS_MIN);
    }
}
