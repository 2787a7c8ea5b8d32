//! Read-only memory mappings of files.
//!
//! A [`Mapping`] is read-only, but the underlying file can still be written. Rust requires that the
//! bytes of a `&[u8]` do not change, so a slice is sound only while those bytes are not rewritten.
//! Only the crate that decides which pages are reused can guarantee that. Hence [`Mapping::slice`]
//! is an `unsafe fn`, and the calling crate must meet its safety requirements.

#![expect(unsafe_code, reason = "mapped slices and the signal handler require unsafe code")]

mod bus;
mod cache;
#[cfg(miri)]
mod heap;
mod registry;

use std::fmt;
use std::fs;
use std::io;
#[cfg(not(miri))]
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw};

pub use bus::report_bus_errors;

use registry::Entry;

/// A read-only view of a file in memory; see [`File::map`](crate::File::map).
///
/// The address stays the same while the mapping or a clone of it lives.
#[derive(Clone)]
pub struct Mapping {
    memory: Arc<Mapped>,
}

/// The state that all clones of a mapping share.
struct Mapped {
    /// Declared before `raw`, so that it is dropped before the memory is unmapped.
    _entry: Option<Entry>,
    raw: Raw,
    /// `None` for a real file.
    simulated: Option<cache::SimCache>,
}

/// The memory of a mapping.
enum Raw {
    Map(MmapRaw),
    #[cfg(miri)]
    Heap(heap::Heap),
}

impl Raw {
    fn as_ptr(&self) -> *const u8 {
        match self {
            Raw::Map(map) => map.as_ptr(),
            #[cfg(miri)]
            Raw::Heap(heap) => heap.as_ptr(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Raw::Map(map) => map.len(),
            #[cfg(miri)]
            Raw::Heap(heap) => heap.len(),
        }
    }
}

impl Mapping {
    /// Maps the first `len` bytes of the real file at `path`.
    pub(crate) fn of_file(file: &fs::File, len: u64, path: &Path) -> io::Result<Mapping> {
        let raw = map(file, len)?;
        let entry = Entry::enter(raw.as_ptr() as usize, raw.len(), path);
        let memory = Mapped { _entry: entry, raw: Raw::Map(raw), simulated: None };
        Ok(Mapping { memory: Arc::new(memory) })
    }

    fn simulated(raw: Raw) -> Mapping {
        let simulated = Some(cache::SimCache::default());
        Mapping { memory: Arc::new(Mapped { _entry: None, raw, simulated }) }
    }

    /// The length in bytes, including any part past the end of the file.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.memory.raw.len() as u64
    }

    /// True if the mapping has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes at `[offset, offset + len)`.
    ///
    /// # Safety
    ///
    /// While the slice lives, no thread or process may write to these bytes of the file, punch a
    /// hole in them, or truncate the file below their end. All bytes must be within the file when
    /// they are read.
    ///
    /// # Panics
    ///
    /// If the range is not within the mapping.
    #[must_use]
    pub unsafe fn slice(&self, offset: u64, len: usize) -> &[u8] {
        let start = self.check(offset, len);
        // SAFETY: `check` has made sure that the range lies within the mapping, which lives as long
        // as `self`. The memory is readable and initialised (by the file, or with zeros). The
        // caller promises that it does not change while the slice lives.
        unsafe { std::slice::from_raw_parts(self.memory.raw.as_ptr().add(start), len) }
    }

    /// Checks that a range lies within the mapping and returns its start.
    fn check(&self, offset: u64, len: usize) -> usize {
        let end = offset.checked_add(len as u64);
        assert!(
            end.is_some_and(|end| end <= self.len()),
            "range of {len} bytes at {offset} is not within a mapping of {} bytes",
            self.len()
        );
        offset as usize
    }
}

impl fmt::Debug for Mapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mapping").field("len", &self.len()).finish()
    }
}

/// The memory that backs the mappings of one simulated file: an anonymous in-memory file (`memfd`).
/// It has a stable address, uses memory only where it is written, and can be written without
/// `unsafe`. Miri does not support such files; there the memory comes from the heap.
#[derive(Debug)]
pub(crate) struct Memory {
    #[cfg(not(miri))]
    file: fs::File,
    mapping: Mapping,
}

impl Memory {
    /// Reserves `len` bytes of address space, all zero.
    #[cfg(not(miri))]
    pub(crate) fn reserve(len: u64) -> io::Result<Memory> {
        let file = crate::system::memory_file()?;
        file.set_len(len)?;
        Ok(Memory { mapping: Mapping::simulated(Raw::Map(map(&file, len)?)), file })
    }

    /// A mapping of this memory.
    pub(crate) fn mapping(&self) -> Mapping {
        self.mapping.clone()
    }

    /// True if a mapping of this memory is in use.
    pub(crate) fn is_mapped(&self) -> bool {
        Arc::strong_count(&self.mapping.memory) > 1
    }

    /// Copies `bytes` to `offset`, except those beyond the end of the memory: a mapping may be
    /// shorter than its file.
    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let room = usize::try_from(self.mapping.len().saturating_sub(offset)).unwrap_or(usize::MAX);
        self.write_within(offset, &bytes[..room.min(bytes.len())])
    }

    #[cfg(not(miri))]
    fn write_within(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }
}

/// The limit on the address space of this process in bytes (`RLIMIT_AS`, `ulimit -v`), if there is
/// one. Mappings count towards it with their full length, used or not.
#[must_use]
pub fn address_space_limit() -> Option<u64> {
    if cfg!(miri) {
        return None;
    }
    rustix::process::getrlimit(rustix::process::Resource::As).current
}

/// Whether this process could map another `bytes` in one piece. Its limit does not tell: the kernel
/// may have as few as 39 address bits, and other mappings may have taken most of the range.
#[must_use]
pub fn has_address_space(bytes: u64) -> bool {
    let Ok(len) = address_space(bytes) else { return false };
    if cfg!(miri) {
        return true;
    }
    // Inaccessible pages count as neither committed memory nor data.
    let flags = libc::MAP_PRIVATE | libc::MAP_ANON;
    // SAFETY: without `MAP_FIXED`, the kernel chooses addresses that nothing else uses.
    let start = unsafe { libc::mmap(std::ptr::null_mut(), len, libc::PROT_NONE, flags, -1, 0) };
    if start == libc::MAP_FAILED {
        return false;
    }
    // SAFETY: this is the range that was just mapped, and nothing refers to it.
    unsafe { libc::munmap(start, len) };
    true
}

fn map(file: &fs::File, len: u64) -> io::Result<MmapRaw> {
    MmapOptions::new().len(address_space(len)?).no_reserve_swap().map_raw_read_only(file)
}

/// The length of a mapping of `len` bytes. It is at least one, because an empty range cannot be
/// mapped.
fn address_space(len: u64) -> io::Result<usize> {
    usize::try_from(len.max(1)).map_err(|_| io::Error::from(io::ErrorKind::OutOfMemory))
}

#[cfg(test)]
#[cfg(not(miri))]
mod tests {
    use super::*;

    #[test]
    fn memory_keeps_its_address_and_shows_what_is_written() {
        let memory = Memory::reserve(1 << 40).unwrap();
        assert!(!memory.is_mapped());
        let mapping = memory.mapping();
        assert!(memory.is_mapped());
        memory.write(1 << 39, b"far out").unwrap();
        // SAFETY: these bytes are not written again.
        assert_eq!(unsafe { mapping.slice(1 << 39, 7) }, b"far out");
        memory.write((1 << 40) - 3, b"cut off").unwrap();
        // SAFETY: these bytes are not written again.
        assert_eq!(unsafe { mapping.slice((1 << 40) - 3, 3) }, b"cut");
    }

    #[test]
    #[should_panic(expected = "not within a mapping of 4096 bytes")]
    fn a_range_beyond_the_mapping_panics() {
        let mapping = Memory::reserve(4096).unwrap().mapping();
        // SAFETY: there is no writer, and the range check panics before anything is read.
        let _ = unsafe { mapping.slice(u64::MAX, 2) };
    }
}
