//! `F_PREALLOCATE` and `F_PUNCHHOLE`, as Apple's fcntl(2) describes them.

#![expect(unsafe_code, reason = "no dependency has a safe API for these commands")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

fn signed(number: u64) -> io::Result<libc::off_t> {
    number.try_into().map_err(|_| io::ErrorKind::InvalidInput.into())
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Reserves all of `len` bytes or nothing. The length of the file stays.
pub(super) fn reserve_after_end(file: &File, len: u64) -> io::Result<()> {
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        // This mode requires zero.
        fst_offset: 0,
        fst_length: signed(len)?,
        fst_bytesalloc: 0,
    };
    // SAFETY: the descriptor stays open while `file` is borrowed. The kernel reads and writes one
    // `fstore_t`, which is borrowed for the call.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) })
}

/// Both numbers must be multiples of the file system's block size.
pub(super) fn punch(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let (fp_offset, fp_length) = (signed(offset)?, signed(len)?);
    let hole = libc::fpunchhole_t { fp_flags: 0, reserved: 0, fp_offset, fp_length };
    // SAFETY: the descriptor stays open while `file` is borrowed. The kernel reads one
    // `fpunchhole_t`, which is borrowed for the call.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PUNCHHOLE, &raw const hole) })
}
