//! Heap memory that backs the mappings of a simulated file under Miri.
//!
//! Miri sees every write to this memory. It reports a write to bytes that a slice still borrows,
//! and a write that races with a reader on another thread. In both cases the holder of the slice
//! has broken the contract of [`Mapping::slice`](super::Mapping::slice).

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::io;

use super::{Mapping, Memory, Raw};

/// Zeroed memory with a stable address.
pub(super) struct Heap {
    start: *mut u8,
    layout: Layout,
}

// SAFETY: the memory belongs to no thread.
unsafe impl Send for Heap {}
// SAFETY: the contract of `Mapping::slice` excludes reads of bytes that are being written.
unsafe impl Sync for Heap {}

impl Heap {
    fn reserve(len: u64) -> io::Result<Heap> {
        let len = usize::try_from(len.max(1)).map_err(|_| io::ErrorKind::OutOfMemory)?;
        let layout = Layout::array::<u8>(len).map_err(|_| io::ErrorKind::OutOfMemory)?;
        // SAFETY: the layout is not empty.
        let start = unsafe { alloc_zeroed(layout) };
        if start.is_null() {
            Err(io::ErrorKind::OutOfMemory.into())
        } else {
            Ok(Heap { start, layout })
        }
    }

    pub(super) fn as_ptr(&self) -> *const u8 {
        self.start
    }

    pub(super) fn len(&self) -> usize {
        self.layout.size()
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        // SAFETY: the memory was allocated with this layout, and every slice of it borrows its
        // owner.
        unsafe { dealloc(self.start, self.layout) };
    }
}

impl Memory {
    /// Reserves `len` bytes, all zero.
    pub(crate) fn reserve(len: u64) -> io::Result<Memory> {
        let raw = Raw::Heap(Heap::reserve(len)?);
        Ok(Memory { mapping: Mapping::simulated(raw) })
    }

    /// Copies `bytes` to `offset`. They must fit within the mapping.
    pub(super) fn write_within(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let Raw::Heap(heap) = &self.mapping.memory.raw else { return Ok(()) };
        if bytes.is_empty() {
            return Ok(());
        }
        let start = self.mapping.check(offset, bytes.len());
        // SAFETY: the range is within the memory, and `bytes` is outside it. The contract of
        // `Mapping::slice` excludes slices of the range; Miri reports a violation.
        unsafe { heap.start.add(start).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        Ok(())
    }
}
