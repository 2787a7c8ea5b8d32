//! The baseline of durable writes: one `write` and one `fdatasync` into space that already exists.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The name of the baseline's benchmarks.
pub(super) const GROUP: &str = "plain";

pub(super) const DESCRIPTION: &str =
    "Baseline: one thread calls write and fdatasync on a zero-filled file";

const FILE_BYTES: u64 = 64 << 20;
const PAGE_BYTES: usize = 4096;

/// A zero-filled file that is written circularly.
pub(super) struct PlainFile {
    file: File,
    end: u64,
}

impl PlainFile {
    pub(super) fn new(write_bytes: usize) -> io::Result<Self> {
        let file = tempfile::tempfile_in(super::data_dir())?;
        // These writes set the size of the page cache's folios. The baseline is slower with folios
        // that are much larger or smaller than its own writes.
        let zeros = vec![0; write_bytes.next_power_of_two().max(PAGE_BYTES)];
        (0..FILE_BYTES).step_by(zeros.len()).try_for_each(|at| file.write_all_at(&zeros, at))?;
        file.sync_all()?;
        Ok(Self { file, end: 0 })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.end + bytes.len() as u64 > FILE_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.file.sync_data()
    }
}
