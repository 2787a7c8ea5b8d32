//! What the operating system offers besides files, where platforms differ.
//!
//! | module | platform |
//! | --- | --- |
//! | `linux` | Linux |
//! | `portable` | all others, and Linux with `--cfg revd_portable` |

#[cfg(all(target_os = "linux", not(revd_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), revd_portable))]
mod portable;

use std::path::Path;

#[cfg(all(target_os = "linux", not(revd_portable)))]
use linux as platform;
pub(crate) use platform::set_delivery_limit;
#[cfg(any(not(target_os = "linux"), revd_portable))]
use portable as platform;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS rejects a limit above `kern.maxfilesperproc`, even if the hard limit is infinite. Its
/// setrlimit(2) recommends this one, `OPEN_MAX`.
const OPEN_MAX: u64 = 10_240;

/// A file or directory below `/proc` or `/sys`. `None` on a platform that has none.
#[must_use]
pub fn kernel_path(path: &str) -> Option<&Path> {
    platform::HAS_PROC.then_some(Path::new(path))
}

/// The content of a [`kernel_path`]. It is empty if the file cannot be read.
#[must_use]
pub fn kernel_file(path: &str) -> String {
    kernel_path(path).and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default()
}

/// Adds to the nice value of the calling thread, where threads have their own. It cannot be undone.
pub fn lower_thread_priority(increment: i32) {
    platform::lower_thread_priority(increment);
}

/// The name of this machine.
#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Raises the limit on open files as far as the process may, as Go programs do. The default is 256
/// on macOS, and 1,024 on Linux.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    if raise(limit.maximum).is_err() && limit.current.is_some_and(|it| it < OPEN_MAX) {
        // The caller works within whatever limit remains.
        let _ = raise(Some(OPEN_MAX));
    }
}
