//! The two calls of `apple.rs` for other platforms. Linux imitates them, including their limits.

use std::fs::File;
use std::io;

#[cfg(target_os = "linux")]
pub(super) fn reserve_after_end(file: &File, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, file.metadata()?.len(), len)?)
}

#[cfg(target_os = "linux")]
pub(super) fn punch(file: &File, offset: u64, len: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
    let block = fstatvfs(file)?.f_frsize;
    assert!(offset.is_multiple_of(block) && len.is_multiple_of(block), "macOS would reject it");
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len)?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn reserve_after_end(_file: &File, _len: u64) -> io::Result<()> {
    super::unsupported()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn punch(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    super::unsupported()
}
