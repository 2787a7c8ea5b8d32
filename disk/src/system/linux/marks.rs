//! Marks: advisory locks on single file offsets, visible to other processes.
//!
//! A mark is a shared byte-range lock of an open file description (`F_OFD_SETLK`, Linux 3.15). Such
//! a lock belongs to the descriptor, whereas a traditional POSIX lock belongs to the process and is
//! released when the process closes *any* descriptor of the file. Exclusive locks are never taken,
//! so setting a mark never conflicts or blocks. To find marks, [`Mark::is_marked`] queries whether
//! an exclusive lock would conflict.
//!
//! Where the kernel or the file system lacks these locks, all calls return `Unsupported`.

#![expect(unsafe_code, reason = "no dependency has a safe API for F_OFD_SETLK locks")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::file::MARK_MAX;

/// The mark of one open file. Every call must pass the same `file`.
#[derive(Debug, Default)]
pub(crate) struct Mark {
    at: Mutex<Option<u64>>,
    /// Whether such a call has succeeded before. If so, a later failure does not mean that the
    /// locks are unsupported.
    has_worked: AtomicBool,
}

impl Mark {
    /// Sets the mark, and then removes the earlier one. `at` must be at most [`MARK_MAX`].
    pub(crate) fn set(&self, file: &File, at: u64) -> io::Result<()> {
        // Held until the function returns, to serialize concurrent calls.
        let mut held = self.at.lock();
        if *held == Some(at) {
            return Ok(());
        }
        self.lock(file, libc::F_OFD_SETLK, &mut range_of(libc::F_RDLCK, at, 1))?;
        if let Some(old) = held.replace(at) {
            self.lock(file, libc::F_OFD_SETLK, &mut range_of(libc::F_UNLCK, old, 1))?;
        }
        Ok(())
    }

    /// True if another open file description has a mark in `range`.
    pub(crate) fn is_marked(&self, file: &File, range: Range<u64>) -> io::Result<bool> {
        let end = range.end.min(MARK_MAX + 1);
        if range.start >= end {
            return Ok(false);
        }
        let mut query = range_of(libc::F_WRLCK, range.start, end - range.start);
        self.lock(file, libc::F_OFD_GETLK, &mut query)?;
        Ok(query.l_type != libc::F_UNLCK as libc::c_short)
    }

    fn lock(&self, file: &File, command: libc::c_int, range: &mut libc::flock) -> io::Result<()> {
        let done = lock(file, command, range);
        let Err(error) = done else {
            self.has_worked.store(true, Ordering::Relaxed);
            return done;
        };
        let lacks = [libc::EINVAL, libc::ENOSYS, libc::EOPNOTSUPP, libc::ENOLCK];
        let is_lacking = error.raw_os_error().is_some_and(|number| lacks.contains(&number));
        if is_lacking && !self.has_worked.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Err(error)
    }
}

/// The argument of [`lock`]. The end of the range must be at most `MARK_MAX + 1`, and `len` must
/// not be zero, which would mean everything up to the end of the file.
fn range_of(kind: libc::c_int, start: u64, len: u64) -> libc::flock {
    libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: start as libc::off_t,
        l_len: len as libc::off_t,
        // The kernel requires zero for locks of open file descriptions.
        l_pid: 0,
    }
}

fn lock(file: &File, command: libc::c_int, range: &mut libc::flock) -> io::Result<()> {
    // SAFETY: the descriptor stays open while `file` is borrowed. The kernel reads one `flock`, and
    // `F_OFD_GETLK` also writes it; `range` points to one, and is borrowed for the call.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut *range) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
