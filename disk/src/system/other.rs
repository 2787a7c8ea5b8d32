//! Stubs and portable replacements for the Linux-specific calls, used on all other platforms.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use memmap2::MmapMut;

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

pub(crate) fn allocate(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    unsupported()
}

pub(crate) fn punch_hole(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    unsupported()
}

pub(crate) fn keep_in_place(_file: &File) {}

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

/// The stub for `Mark` in `marks.rs`.
#[derive(Debug, Default)]
pub(crate) struct Mark;

impl Mark {
    pub(crate) fn set(&self, _file: &File, _at: u64) -> io::Result<()> {
        unsupported()
    }

    pub(crate) fn is_marked(&self, _file: &File, _range: Range<u64>) -> io::Result<bool> {
        unsupported()
    }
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
