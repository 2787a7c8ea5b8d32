//! Linux-specific file operations: direct I/O, synchronous writes, `fallocate` and `memfd`.

mod marks;
mod time_slice;

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use memmap2::{Advice, MmapMut};
use rustix::fs::{
    AtFlags, FallocateFlags, IFlags, MemfdFlags, StatxFlags, fallocate, fstatfs, ioctl_getflags,
    ioctl_setflags, memfd_create, statx,
};
use rustix::io::{Errno, ReadWriteFlags, pwritev2, retry_on_intr};

pub(crate) use self::marks::Mark;
pub use self::time_slice::{
    can_change_scheduling, request_default_time_slices, request_short_time_slices,
};
use crate::BLOCK;

pub(super) const COARSE_CLOCK: rustix::time::ClockId = rustix::time::ClockId::MonotonicCoarse;

/// The `si_code` values of a SIGBUS that was caused by the thread's own memory access.
pub(crate) const BUS_FAULTS: [libc::c_int; 3] =
    [libc::BUS_ADRALN, libc::BUS_ADRERR, libc::BUS_MCEERR_AR];

const LOCK_LIST_ATTEMPTS: usize = 4;

const BTRFS: u64 = 0x9123_683e;
const XFS: u64 = 0x5846_5342;

/// The file systems on which a direct, synchronous write is known to be durable when it returns:
/// ext2 to ext4, XFS, btrfs and F2FS. Others, such as 9p and some FUSE file systems, accept such
/// writes but keep them in a cache of their own. overlayfs is excluded because it can be stacked on
/// any of them.
const DURABLE: [u64; 4] = [0xef53, XFS, BTRFS, 0xf2f5_2010];

/// The magic number of the file system that holds `file`.
fn kind_of(file: &File) -> Option<u64> {
    retry_on_intr(|| fstatfs(file)).ok().map(|stat| stat.f_type as u64 & 0xffff_ffff)
}

/// Whether files in `dir` can share blocks with their copies, so that an overwrite may need space,
/// while a preallocation still reserves space.
#[must_use]
pub fn shares_blocks(dir: &Path) -> bool {
    matches!(File::open(dir).ok().as_ref().and_then(kind_of), Some(BTRFS | XFS))
}

/// Opens a file with `O_DIRECT`. `None` if the file system does not support direct writes, or if
/// they are not known to be durable. `file` is an open handle of the same file.
pub(crate) fn open_direct(path: &Path, file: &File) -> io::Result<Option<File>> {
    if !kind_of(file).is_some_and(|kind| DURABLE.contains(&kind)) || !can_be_direct(file) {
        return Ok(None);
    }
    match OpenOptions::new().read(true).write(true).custom_flags(libc::O_DIRECT).open(path) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => Ok(None),
        Err(error) => Err(error),
    }
}

/// False if the file system reports that it cannot do block-aligned direct writes. Before Linux 6.1
/// file systems report nothing; then opening the file with `O_DIRECT` decides.
fn can_be_direct(file: &File) -> bool {
    match retry_on_intr(|| statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)) {
        Ok(stat) if stat.stx_mask & StatxFlags::DIOALIGN.bits() != 0 => {
            let suits = |align: u32| (1..=BLOCK as u32).contains(&align);
            suits(stat.stx_dio_mem_align) && suits(stat.stx_dio_offset_align)
        }
        _ => true,
    }
}

/// Writes all of `buf` and syncs it in the same system call. It does not sync the file's
/// modification time, which would have to wait for the journal.
///
/// Returns `Unsupported` if the kernel rejects `RWF_DSYNC`, as gVisor and Linux before 4.7 do.
pub(crate) fn write_durably(file: &File, mut buf: &[u8], mut offset: u64) -> io::Result<()> {
    while !buf.is_empty() {
        match pwritev2(file, &[io::IoSlice::new(buf)], offset, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                buf = &buf[written..];
                offset += written as u64;
            }
            Err(Errno::INTR) => {}
            // If the write itself is invalid, the caller's fallback write fails as well.
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
                return Err(io::ErrorKind::Unsupported.into());
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Calls [`File::sync_data`] or [`File::sync_all`].
pub(crate) fn sync(file: &File, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    sync(file)
}

/// Reserves disk space, and grows the file to the end of the range.
pub(crate) fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), offset, len)?)
}

/// Frees the disk space of a range.
pub(crate) fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, how, offset, len)?)
}

/// Disables copy-on-write for an empty file on btrfs. With copy-on-write, changed blocks are
/// written elsewhere, so reserved space would not help on a full disk. This also disables btrfs's
/// checksums for the file, as is usual for databases.
pub(crate) fn keep_in_place(file: &File) {
    if kind_of(file) == Some(BTRFS)
        && let Ok(flags) = retry_on_intr(|| ioctl_getflags(file))
    {
        // Without this attribute everything works, until the disk is full.
        let _ = retry_on_intr(|| ioctl_setflags(file, flags | IFlags::NOCOW));
    }
}

/// The process that holds the lock of a file, according to `/proc/locks`. `None` if the process has
/// exited or is not visible to this one, or if `stat` and `/proc/locks` number the device
/// differently.
pub(crate) fn lock_holder(file: &File) -> Option<u32> {
    let metadata = file.metadata().ok()?;
    let (major, minor) = (rustix::fs::major(metadata.dev()), rustix::fs::minor(metadata.dev()));
    let wanted = format!("{major:02x}:{minor:02x}:{}", metadata.ino());
    // The kernel generates the list again for each read call, so a reader misses a line when an
    // earlier lock is released between two calls. Large reads and retries make that unlikely.
    (0..LOCK_LIST_ATTEMPTS).find_map(|_| {
        let list = BufReader::with_capacity(64 << 10, File::open("/proc/locks").ok()?);
        // A line looks like this: `1: FLOCK  ADVISORY  WRITE 1234 fe:00:5678 0 EOF`
        list.lines().map_while(Result::ok).find_map(|line| {
            let mut fields = line.split_whitespace().skip(1);
            let (kind, process) = (fields.next()?, fields.nth(2)?);
            (kind == "FLOCK" && fields.next()? == wanted).then(|| process.parse().ok())?
        })
    })
}

/// An anonymous in-memory file.
pub(crate) fn memory_file() -> io::Result<File> {
    Ok(memfd_create("revd-disk-sim", MemfdFlags::CLOEXEC)?.into())
}

/// Requests huge pages for a mapping. If that fails, it uses ordinary pages.
pub(crate) fn use_huge_pages(map: &MmapMut) {
    let _ = map.advise(Advice::HugePage);
}

#[cfg(test)]
#[cfg(not(miri))]
mod tests {
    use super::*;

    #[test]
    fn direct_writes_are_not_used_on_an_unknown_file_system() {
        // Every machine has `/proc`.
        let path = Path::new("/proc/self/comm");
        assert!(open_direct(path, &File::open(path).unwrap()).unwrap().is_none());
    }

    #[test]
    fn a_rejected_synchronous_write_is_reported_as_unsupported() {
        let file = tempfile::tempfile().unwrap();
        let error = write_durably(&file, b"x", u64::MAX - 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }
}
