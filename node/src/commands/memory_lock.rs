//! `--memory-mlock`: locks the process's memory, including mapped database pages, into RAM.

use std::io;

/// Locks memory, and logs the outcome. A failure is only a warning: the member works without it.
pub(crate) fn lock() {
    match lock_all() {
        Ok(()) => tracing::info!("locked the process in memory"),
        Err(error) => tracing::warn!(
            error = %error,
            "cannot apply --memory-mlock, so memory may be paged out; grant CAP_IPC_LOCK, or \
             remove the limit on locked memory (LimitMEMLOCK=infinity, ulimit -l unlimited)"
        ),
    }
}

#[cfg(target_os = "linux")]
fn lock_all() -> io::Result<()> {
    use rustix::mm::{MlockAllFlags, mlockall};
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    // A finite limit counts reserved address space, and would make later mappings and allocations
    // fail. With a limit of 0, mlockall succeeds only if CAP_IPC_LOCK exempts the process from it.
    let old_limit = getrlimit(Resource::Memlock);
    setrlimit(Resource::Memlock, Rlimit { current: old_limit.maximum.map(|_| 0), ..old_limit })?;
    let locked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    if locked.is_err() {
        setrlimit(Resource::Memlock, old_limit)?;
    }
    Ok(locked?)
}

#[cfg(not(target_os = "linux"))]
fn lock_all() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
