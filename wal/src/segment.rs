//! A segment: one file of the WAL.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use revd_disk::{Access, BLOCK, Disk, Error as DiskError, File, Open};

use crate::error::{Corruption, OpenError};
use crate::format::{HeaderError, MAGIC, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SegmentHeader};
use crate::scanner::BatchBoundary;

/// A segment file whose header is durable.
#[derive(Debug)]
pub(crate) struct Segment {
    path: PathBuf,
    /// Open while the log appends to the segment. There may be more old segments than a process may
    /// have open files, so each reader opens the file for itself.
    file: Mutex<Option<Arc<dyn File>>>,
    header: SegmentHeader,
    /// The end of the last batch in this segment. Readers may read up to here.
    end: AtomicU64,
    /// The file system has written blocks up to this offset. At least `end` and the batch that is
    /// being appended. Raised only under the lock of the pool.
    filled: AtomicU64,
    /// True if non-zero bytes may follow the end of the log, such as an unacknowledged batch.
    has_dirty_tail: AtomicBool,
    /// True if all batches were read and found valid, or were written, since the log was opened.
    verified: AtomicBool,
    /// True if one of the batches is a truncation.
    has_truncation: AtomicBool,
}

impl Segment {
    pub(crate) fn new(
        path: PathBuf,
        file: Arc<dyn File>,
        header: SegmentHeader,
        filled: u64,
    ) -> Segment {
        Segment {
            path,
            file: Mutex::new(Some(file)),
            header,
            end: AtomicU64::new(SEGMENT_HEADER_BYTES),
            filled: AtomicU64::new(filled.max(SEGMENT_HEADER_BYTES)),
            has_dirty_tail: AtomicBool::new(false),
            verified: AtomicBool::new(true),
            has_truncation: AtomicBool::new(false),
        }
    }

    /// Opens a segment. Checks that its header has the sequence number of its name, and the store
    /// ID. Does not [check its length](Segment::check_length).
    pub(crate) fn open_header(
        disk: &dyn Disk,
        path: PathBuf,
        sequence: u64,
        access: Access,
        store_id: Option<[u8; 16]>,
    ) -> Result<Segment, OpenError> {
        let file = disk.open(&path, Open::existing(access))?;
        let mut block = [0; SEGMENT_HEADER_USED];
        // If the file is too short, the rest of `block` stays zero, which is not a valid header.
        file.read_at(&mut block, 0)?;
        let header = SegmentHeader::decode(&block).map_err(|error| header_error(&path, error))?;
        if header.sequence != sequence {
            let what = "segment sequence number";
            return Err(corruption(&path, 0, what, sequence, header.sequence).into());
        }
        if let Some(expected) = store_id.filter(|store_id| *store_id != header.store_id) {
            return Err(OpenError::Foreign { path, expected, found: header.store_id });
        }
        let segment = Segment::new(path, file, header, header.written.min(header.capacity));
        segment.verified.store(false, Ordering::Relaxed);
        Ok(segment)
    }

    /// The length was durable before the file was renamed, so no crash explains a shorter file.
    pub(crate) fn check_length(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        match self.file(disk)?.len()? {
            len if len >= self.capacity() => Ok(()),
            len => Err(self.corruption(len, "length of the file", self.capacity(), len).into()),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The file of the newest segment, for writing.
    pub(crate) fn newest_file(&self) -> Arc<dyn File> {
        self.file.lock().clone().expect("the newest segment's file is always open")
    }

    /// The file, for reading. It keeps its name while any `Arc` of the segment exists.
    pub(crate) fn file(&self, disk: &dyn Disk) -> Result<Arc<dyn File>, DiskError> {
        let open = self.file.lock().clone();
        open.map_or_else(|| disk.open(&self.path, Open::read()), Ok)
    }

    /// Closes the file, because the log continues in another segment.
    pub(crate) fn close(&self) {
        *self.file.lock() = None;
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.header.sequence
    }

    pub(crate) fn store_id(&self) -> [u8; 16] {
        self.header.store_id
    }

    pub(crate) fn salt(&self) -> u64 {
        self.header.salt
    }

    pub(crate) fn capacity(&self) -> u64 {
        self.header.capacity
    }

    /// True for the first segment of a new or reset log.
    pub(crate) fn is_origin(&self) -> bool {
        self.header.origin
    }

    /// True if the file may hold bytes of an earlier use.
    pub(crate) fn is_recycled(&self) -> bool {
        self.header.recycled
    }

    /// True if the previous segment holds only entries and no truncation.
    pub(crate) fn has_entries_before(&self) -> bool {
        self.header.entries_before
    }

    /// True if all batches were read and found valid, or were written, since the log was opened.
    pub(crate) fn is_verified(&self) -> bool {
        self.verified.load(Ordering::Acquire)
    }

    pub(crate) fn set_verified(&self) {
        self.verified.store(true, Ordering::Release);
    }

    /// Marks a sealed segment as unread. Its end is unknown, and is taken to be the end of the
    /// file: the log left the segment because it was nearly full.
    pub(crate) fn set_unread(&self) {
        self.set_end(self.capacity());
        self.set_filled(self.capacity());
    }

    /// True if one of the batches is a truncation.
    pub(crate) fn has_truncation(&self) -> bool {
        self.has_truncation.load(Ordering::Acquire)
    }

    pub(crate) fn record_truncation(&self) {
        self.has_truncation.store(true, Ordering::Release);
    }

    /// Records that non-zero bytes may follow the end of the log.
    pub(crate) fn mark_dirty_tail(&self) {
        self.has_dirty_tail.store(true, Ordering::Relaxed);
    }

    /// The number of zeros that must follow a batch that ends at `end`. Without them, old bytes in
    /// the next block would look like a batch that was begun.
    ///
    /// A recycled file gets none, because they would double the bytes written for small batches.
    /// Recovery expects old bytes there.
    pub(crate) fn trailing_zero_bytes(&self, end: u64) -> usize {
        let has_dirty_tail = self.has_dirty_tail.load(Ordering::Relaxed) && !self.is_recycled();
        if has_dirty_tail && end < self.header.capacity { BLOCK } else { 0 }
    }

    /// The state before the first batch.
    pub(crate) fn start(&self) -> BatchBoundary {
        BatchBoundary {
            offset: SEGMENT_HEADER_BYTES,
            batch: self.header.first_batch,
            chain: self.header.first_chain,
            next: self.header.first_index,
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    pub(crate) fn set_end(&self, end: u64) {
        self.end.store(end, Ordering::Release);
    }

    pub(crate) fn filled(&self) -> u64 {
        self.filled.load(Ordering::Acquire)
    }

    /// Raises the offset up to which the file system has written blocks. The caller must hold the
    /// pool's lock, or have exclusive access to the segment.
    pub(crate) fn set_filled(&self, filled: u64) {
        self.filled.fetch_max(filled, Ordering::AcqRel);
    }

    pub(crate) fn corruption(
        &self,
        offset: u64,
        what: &'static str,
        expected: u64,
        found: u64,
    ) -> Corruption {
        corruption(&self.path, offset, what, expected, found)
    }
}

pub(crate) fn corruption(
    path: &Path,
    offset: u64,
    what: &'static str,
    expected: u64,
    found: u64,
) -> Corruption {
    Corruption { path: path.to_owned(), offset, what, expected, found }
}

/// The error for an invalid header. A file becomes a segment only when its header is durable, so no
/// crash explains an invalid one.
fn header_error(path: &Path, error: HeaderError) -> OpenError {
    let (what, expected, found) = match error {
        HeaderError::Version { found } => {
            return OpenError::Version { path: path.to_owned(), found };
        }
        HeaderError::Magic { found } => ("segment magic number", u64::from_le_bytes(MAGIC), found),
        HeaderError::Checksum { expected, found } => {
            ("segment header checksum", u64::from(expected), u64::from(found))
        }
        HeaderError::Flags { found } => ("segment header flags", 0, u64::from(found)),
        HeaderError::Number { what, max, found } => (what, max, found),
    };
    corruption(path, 0, what, expected, found).into()
}

/// The name of a segment's file.
pub(crate) fn segment_name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

/// The name of a spare file, which waits to become a segment.
pub(crate) fn spare_name(number: u64) -> String {
    format!("{number:016x}.spare")
}

/// A file in the directory of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileName {
    Segment(u64),
    Spare(u64),
}

impl FileName {
    /// Parses a name that this crate gives. `None` for any other name.
    pub(crate) fn parse(name: &str) -> Option<FileName> {
        let (number, kind) = name.split_once('.')?;
        let digits = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
        if number.len() != 16 || !number.bytes().all(digits) {
            return None;
        }
        let number = u64::from_str_radix(number, 16).ok()?;
        match kind {
            "wal" => Some(FileName::Segment(number)),
            "spare" => Some(FileName::Spare(number)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_parsed_as_given() {
        for number in [0, 1, 0xabc_def0, u64::MAX] {
            assert_eq!(FileName::parse(&segment_name(number)), Some(FileName::Segment(number)));
            assert_eq!(FileName::parse(&spare_name(number)), Some(FileName::Spare(number)));
        }
        for other in ["", "1.wal", "000000000000000A.wal", "+00000000000000a.wal", "lock"] {
            assert_eq!(FileName::parse(other), None, "{other}");
        }
    }
}
