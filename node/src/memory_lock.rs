//! `--memory-mlock`: keeps the pages of the process and of its database in memory.

use std::io;

/// Locks memory, and logs the outcome. The member also works without the lock.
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
    let before = getrlimit(Resource::Memlock);
    setrlimit(Resource::Memlock, Rlimit { current: before.maximum.map(|_| 0), ..before })?;
    let locked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
    if locked.is_err() {
        setrlimit(Resource::Memlock, before)?;
    }
    Ok(locked?)
}

#[cfg(not(target_os = "linux"))]
fn lock_all() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
