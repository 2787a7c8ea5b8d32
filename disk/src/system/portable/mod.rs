//! What macOS and other platforms use in place of Linux's calls.
//!
//! Preallocation and hole punching follow Apple's fcntl(2). Only the two calls in `blocks` depend
//! on the platform, so that the rest is tested on Linux.

#[cfg_attr(target_vendor = "apple", path = "apple.rs")]
mod blocks;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use memmap2::MmapMut;

use super::is_unsupported;

pub(super) const COARSE_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

pub(crate) const BUS_FAULTS: [libc::c_int; 2] = [libc::BUS_ADRALN, libc::BUS_ADRERR];

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn open_direct(_path: &Path, _file: &File) -> io::Result<Option<File>> {
    Ok(None)
}

pub(crate) fn write_durably(_file: &File, _buf: &[u8], _offset: u64) -> io::Result<()> {
    unsupported()
}

/// Calls [`File::sync_data`] or [`File::sync_all`]. On macOS both use `F_FULLFSYNC`, as `fsync`
/// leaves the data in the drive's cache. Network and FUSE file systems may reject it, and then
/// `fsync` is all that they offer. Any other error must not be retried, because data may be lost.
pub(crate) fn sync(file: &File, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let is_rejected = |error: &io::Error| {
        is_unsupported(error) || matches!(error.raw_os_error(), Some(libc::ENOTTY | libc::EINVAL))
    };
    match sync(file) {
        Err(error) if is_rejected(&error) => {
            Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        synced => synced,
    }
}

/// Space can be reserved only after the end of the file, so this cannot fill a hole.
pub(crate) fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let length = file.metadata()?.len();
    let end = offset.checked_add(len).ok_or(io::ErrorKind::InvalidInput)?;
    if offset != length {
        return unsupported();
    }
    blocks::reserve_after_end(file, len).or_else(or_unsupported)?;
    // Unlike `set_len`, this cannot cut off what another thread has appended meanwhile.
    file.write_all_at(&[0], end - 1)
}

/// A hole must consist of whole blocks of the file system, so the ends are overwritten instead.
pub(crate) fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let block = rustix::fs::fstatvfs(file)?.f_frsize.max(1);
    let end = offset.checked_add(len).filter(|end| i64::try_from(*end).is_ok());
    let end = end.ok_or(io::ErrorKind::InvalidInput)?.min(file.metadata()?.len()).max(offset);
    let first = offset.checked_next_multiple_of(block).map_or(end, |first| first.min(end));
    let last = (end - end % block).max(first);
    if first < last {
        blocks::punch(file, first, last - first).or_else(or_unsupported)?;
    }
    let zero = |range: Range<u64>| {
        file.write_all_at(&vec![0; (range.end - range.start) as usize], range.start)
    };
    zero(offset..first).and_then(|()| zero(last..end))
}

/// A file system that does not know a command may also report `ENOTTY` or `EINVAL`.
fn or_unsupported(error: io::Error) -> io::Result<()> {
    match error.raw_os_error() {
        Some(libc::ENOTSUP | libc::ENOTTY | libc::EINVAL) => unsupported(),
        _ => Err(error),
    }
}

pub(crate) fn keep_in_place(_file: &File) {}

/// Only Linux has XFS and btrfs.
#[must_use]
pub fn shares_blocks(_dir: &Path) -> bool {
    false
}

pub(crate) fn lock_holder(_file: &File) -> Option<u32> {
    None
}

/// An unlinked temporary file. Its bytes may reach a disk, which is harmless.
pub(crate) fn memory_file() -> io::Result<File> {
    static COUNT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let number = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let name = format!("revd-disk-sim-{}-{number}", std::process::id());
    let path = Path::new("/tmp").join(name);
    let file = File::options().read(true).write(true).create_new(true).open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

pub(crate) fn use_huge_pages(_map: &MmapMut) {}

/// Marks are visible only within the process. macOS keeps byte-range locks and `flock` in one list,
/// so there a mark would conflict with the lock of the same file.
#[derive(Debug, Default)]
pub(crate) struct Mark(());

impl Mark {
    pub(crate) fn set(&self, _file: &File, _at: u64) -> io::Result<()> {
        unsupported()
    }

    pub(crate) fn is_marked(&self, _file: &File, _range: Range<u64>) -> io::Result<bool> {
        unsupported()
    }
}

/// Only Linux has filters that kill a process for that.
#[must_use]
pub fn can_change_scheduling() -> bool {
    true
}

/// Requests shorter time slices for the calling thread on Linux. Does nothing on this platform.
///
/// # Errors
/// None.
pub fn request_short_time_slices() -> io::Result<()> {
    Ok(())
}

/// Undoes [`request_short_time_slices`] on Linux. Does nothing on this platform.
///
/// # Errors
/// None.
pub fn request_default_time_slices() -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rejected_sync_is_replaced_by_fsync() {
        let file = tempfile::tempfile().unwrap();
        sync(&file, |_| Err(io::Error::from_raw_os_error(libc::ENOTSUP))).unwrap();
        sync(&file, |_| Err(io::Error::from_raw_os_error(libc::ENOTTY))).unwrap();
        assert!(sync(&file, |_| Err(io::Error::from_raw_os_error(libc::EIO))).is_err());
    }
}
