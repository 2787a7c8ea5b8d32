//! A segment: one file of the WAL.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use revd_disk::{Access, BLOCK, Disk, Error as DiskError, File, Open};

use crate::error::{Corruption, OpenError};
use crate::format::{HeaderFault, MAGIC, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_USED, SegmentHeader};
use crate::walk::Joint;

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
    littered: AtomicBool,
    /// True if all batches were read and found valid, or were written, since the log was opened.
    verified: AtomicBool,
    /// True if one of the batches is a truncation.
    truncated: AtomicBool,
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
            littered: AtomicBool::new(false),
            verified: AtomicBool::new(true),
            truncated: AtomicBool::new(false),
        }
    }

    /// Opens a segment. Checks that its header has the sequence of its name, and the given owner.
    pub(crate) fn open(
        disk: &dyn Disk,
        path: PathBuf,
        sequence: u64,
        access: Access,
        owner: Option<[u8; 16]>,
    ) -> Result<Segment, OpenError> {
        let file = disk.open(&path, Open::existing(access))?;
        let mut block = [0; SEGMENT_HEADER_USED];
        // If the file is too short, the rest of `block` stays zero, which is not a valid header.
        file.read_at(&mut block, 0)?;
        let header = SegmentHeader::decode(&block).map_err(|fault| header_error(&path, fault))?;
        if header.sequence != sequence {
            let what = "segment sequence number";
            return Err(corruption(&path, 0, what, sequence, header.sequence).into());
        }
        if let Some(expected) = owner.filter(|owner| *owner != header.owner) {
            return Err(OpenError::Foreign { path, expected, found: header.owner });
        }
        // The length was durable before the file was renamed, so no crash explains a shorter file.
        let len = file.len()?;
        if len < header.capacity {
            return Err(corruption(&path, len, "length of the file", header.capacity, len).into());
        }
        let segment = Segment::new(path, file, header, header.written.min(header.capacity));
        segment.verified.store(false, Ordering::Relaxed);
        Ok(segment)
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

    pub(crate) fn owner(&self) -> [u8; 16] {
        self.header.owner
    }

    pub(crate) fn salt(&self) -> u64 {
        self.header.salt
    }

    pub(crate) fn capacity(&self) -> u64 {
        self.header.capacity
    }

    pub(crate) fn is_origin(&self) -> bool {
        self.header.origin
    }

    /// True if the file may hold bytes of an earlier use.
    pub(crate) fn is_recycled(&self) -> bool {
        self.header.stale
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
    pub(crate) fn is_truncated(&self) -> bool {
        self.truncated.load(Ordering::Acquire)
    }

    pub(crate) fn set_truncated(&self) {
        self.truncated.store(true, Ordering::Release);
    }

    /// Records that non-zero bytes may follow the end of the log.
    pub(crate) fn set_littered(&self) {
        self.littered.store(true, Ordering::Relaxed);
    }

    /// The number of zeros that must follow a batch that ends at `end`. Without them, old bytes in
    /// the next block would look like a batch that was begun.
    ///
    /// A recycled file gets none, because they would double the bytes written for small batches.
    /// Recovery expects old bytes there.
    pub(crate) fn clearance(&self, end: u64) -> usize {
        let littered = self.littered.load(Ordering::Relaxed) && !self.is_recycled();
        if littered && end < self.header.capacity { BLOCK } else { 0 }
    }

    /// The state before the first batch.
    pub(crate) fn start(&self) -> Joint {
        Joint {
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
    /// lock of the pool, or be the only one that knows the segment.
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
fn header_error(path: &Path, fault: HeaderFault) -> OpenError {
    let (what, expected, found) = match fault {
        HeaderFault::Version { found } => {
            return OpenError::Version { path: path.to_owned(), found };
        }
        HeaderFault::Magic { found } => ("segment magic number", u64::from_le_bytes(MAGIC), found),
        HeaderFault::Checksum { expected, found } => {
            ("segment header checksum", u64::from(expected), u64::from(found))
        }
        HeaderFault::Flags { found } => ("segment header flags", 0, u64::from(found)),
        HeaderFault::Number { what, most, found } => (what, most, found),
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
pub(crate) enum Name {
    Segment(u64),
    Spare(u64),
}

impl Name {
    /// Parses a name that this crate gives. `None` for any other name.
    pub(crate) fn parse(name: &str) -> Option<Name> {
        let (number, kind) = name.split_once('.')?;
        let digits = |c: u8| c.is_ascii_digit() || (b'a'..=b'f').contains(&c);
        if number.len() != 16 || !number.bytes().all(digits) {
            return None;
        }
        let number = u64::from_str_radix(number, 16).ok()?;
        match kind {
            "wal" => Some(Name::Segment(number)),
            "spare" => Some(Name::Spare(number)),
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
            assert_eq!(Name::parse(&segment_name(number)), Some(Name::Segment(number)));
            assert_eq!(Name::parse(&spare_name(number)), Some(Name::Spare(number)));
        }
        for other in ["", "1.wal", "000000000000000A.wal", "+00000000000000a.wal", "lock"] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
