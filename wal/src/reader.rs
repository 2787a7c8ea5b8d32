//! A buffered sequential file reader with a bounded buffer.

use std::sync::Arc;

use revd_disk::{BLOCK, Buffer, Error, File};

/// A read buffer that holds one range of a file.
///
/// It uses positional reads and no mapping, so that a failing disk causes an error and not a
/// signal.
#[derive(Debug)]
pub(crate) struct BufferedReader {
    file: Arc<dyn File>,
    /// Usually `size` bytes long. A larger request enlarges it until the next read.
    buffer: Buffer,
    /// The length of one read.
    size: usize,
    /// The offset in the file of the first byte in `buffer`: always a block boundary, because the
    /// kernel copies faster from the start of a page to an aligned address.
    start: u64,
    /// The number of valid bytes in `buffer`.
    len: usize,
}

impl BufferedReader {
    /// Creates a reader that reads `size` bytes at a time.
    pub(crate) fn new(file: Arc<dyn File>, size: usize) -> BufferedReader {
        BufferedReader { file, buffer: Buffer::new(), size, start: 0, len: 0 }
    }

    /// The `len` bytes at `offset`, or fewer if the file ends before. Allocates no more memory than
    /// the file has bytes, whatever `len` claims.
    #[inline]
    pub(crate) fn bytes(&mut self, offset: u64, len: usize) -> Result<&[u8], Error> {
        let end = offset.saturating_add(len as u64);
        if offset < self.start || end > self.start + self.len as u64 {
            self.read(offset, len)?;
        }
        let from = (offset - self.start) as usize;
        Ok(self.buffer[..self.len].get(from..).map_or(&[], |rest| &rest[..len.min(rest.len())]))
    }

    #[cold]
    fn read(&mut self, offset: u64, len: usize) -> Result<(), Error> {
        self.len = 0;
        self.start = offset - offset % BLOCK as u64;
        let len = len.saturating_add((offset - self.start) as usize);
        let left = self.file.len()?.saturating_sub(self.start);
        let wanted = len.max(self.size).min(usize::try_from(left).unwrap_or(usize::MAX));
        if wanted > self.buffer.len() || self.buffer.len() > self.size {
            self.buffer = Buffer::zeroed(wanted);
        }
        self.len = self.file.read_at(&mut self.buffer[..wanted], self.start)?;
        Ok(())
    }
}
