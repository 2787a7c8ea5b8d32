//! Iterates over the batches of a segment, validates them, and classifies what follows the last
//! valid one.

use revd_disk::{BLOCK, Disk, Error as DiskError};

use crate::error::Corruption;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, BatchKind, ENTRY_BYTES_MAX, FRAME_HEADER_BYTES, Footer,
    FrameHeader, frame_checksum,
};
use crate::reader::BufferedReader;
use crate::segment::Segment;

/// The number of bytes that are read at a time.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// The state between two batches. The next batch must match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchBoundary {
    /// The offset of the next batch in its segment.
    pub(crate) offset: u64,
    /// The number of the next batch.
    pub(crate) batch: u64,
    /// The last checksum before the next batch.
    pub(crate) chain: u32,
    /// The index of the next entry.
    pub(crate) next: u64,
}

/// What was found at the offset of the next batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextBatch {
    /// A complete batch. The scan can continue after it.
    Batch(BatchHeader),
    /// A valid header whose frames are corrupt or missing.
    Incomplete(BatchHeader),
    /// No batch that belongs here.
    Absent,
}

/// How the newest segment ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    Clean,
    /// A crash cut off a batch that was not durable. The number is its length, as far as it is
    /// known.
    Torn(u64),
}

/// Reads and validates the batches of one segment, in order.
#[derive(Debug)]
pub(crate) struct Scanner<'a> {
    segment: &'a Segment,
    reader: BufferedReader,
    pub(crate) boundary: BatchBoundary,
}

impl<'a> Scanner<'a> {
    /// Starts at the first batch of the segment.
    pub(crate) fn new(segment: &'a Segment, disk: &dyn Disk) -> Result<Scanner<'a>, DiskError> {
        let reader = BufferedReader::new(segment.file(disk)?, READ_BUFFER_BYTES);
        Ok(Scanner { segment, reader, boundary: segment.start() })
    }

    /// Reads and checks the next batch, if there is one.
    pub(crate) fn step(&mut self) -> Result<NextBatch, ScanError> {
        let offset = self.boundary.offset;
        let bytes = self.reader.bytes(offset, BATCH_HEADER_BYTES)?.first_chunk();
        let header = bytes.and_then(|bytes| BatchHeader::decode(bytes, self.segment.salt()));
        let Some((header, checksum)) = header else {
            return Ok(NextBatch::Absent);
        };
        // An old batch number means a copy of a header within an entry: see `FORMAT.md`, "Clean,
        // torn or corrupt".
        if header.batch < self.boundary.batch {
            return Ok(NextBatch::Absent);
        }
        self.check_header(&header)?;
        let Some(chain) = self.check_frames(&header, checksum)? else {
            return Ok(NextBatch::Incomplete(header));
        };
        let next = match header.kind {
            BatchKind::Entries => header.next_index(),
            BatchKind::Truncation => header.first,
        };
        if header.kind == BatchKind::Truncation {
            self.segment.record_truncation();
        }
        let (offset, batch) = (offset + header.padded(), header.batch + 1);
        self.boundary = BatchBoundary { offset, batch, chain, next };
        Ok(NextBatch::Batch(header))
    }

    /// Checks that a header matches the state before it. Only this use of the file can have written
    /// a header with the segment's salt, and no crash explains one that does not match.
    fn check_header(&self, header: &BatchHeader) -> Result<(), Corruption> {
        let boundary = &self.boundary;
        self.check("batch number", boundary.batch, header.batch)?;
        self.check("chained checksum", u64::from(boundary.chain), u64::from(header.chain))?;
        match header.kind {
            BatchKind::Entries => {
                self.check("index of the first entry", boundary.next, header.first)
            }
            // A truncation may remove entries that were released already, but none above the last
            // entry.
            BatchKind::Truncation => {
                self.check("truncation index", boundary.next.min(header.first), header.first)
            }
        }
    }

    fn check(&self, what: &'static str, expected: u64, found: u64) -> Result<(), Corruption> {
        if expected == found { Ok(()) } else { Err(self.corruption(what, expected, found)) }
    }

    fn corruption(&self, what: &'static str, expected: u64, found: u64) -> Corruption {
        self.segment.corruption(self.boundary.offset, what, expected, found)
    }

    /// Checks all frames of a batch. Returns the last checksum, or `None` if a frame is wrong.
    fn check_frames(
        &mut self,
        header: &BatchHeader,
        mut chain: u32,
    ) -> Result<Option<u32>, DiskError> {
        let mut at = self.boundary.offset + BATCH_HEADER_BYTES as u64;
        let end = self.boundary.offset + header.bytes;
        for index in header.first..header.next_index() {
            let Some(len) = frame_len(self.reader.bytes(at, FRAME_HEADER_BYTES)?, index, end - at)
            else {
                return Ok(None);
            };
            let Some(checksum) = check_frame(self.reader.bytes(at, len)?, len, chain) else {
                return Ok(None);
            };
            chain = checksum;
            at += len as u64;
        }
        Ok((at == end).then_some(chain))
    }

    /// Decides how the newest segment ends, after the scan has stopped at `found`.
    ///
    /// At most one batch at a time is not durable. So if a later batch exists, the one that is
    /// missing here had been durable, and the log is corrupt.
    pub(crate) fn tail(&mut self, found: NextBatch) -> Result<Tail, ScanError> {
        let (start, batch) = (self.boundary.offset, self.boundary.batch);
        // A header after `start` with this batch number or a higher one proves corruption.
        let later_min = match found {
            NextBatch::Batch(_) => unreachable!("tail() is called only after the last valid batch"),
            NextBatch::Incomplete(_) => batch + 1,
            NextBatch::Absent => batch,
        };
        let mut torn = None;
        let mut offset = start;
        loop {
            let block = self.reader.bytes(offset, BLOCK)?;
            if block.is_empty() {
                break;
            }
            if block != &ZEROS[..block.len()] {
                self.segment.mark_dirty_tail();
                // In a recycled file, only a header or footer distinguishes a batch from old bytes.
                if offset == start && !self.segment.is_recycled() {
                    torn = Some(BLOCK as u64);
                }
                let (header, footer) = batch_numbers(block, self.segment.salt());
                let later = header.filter(|&later| later >= later_min && offset > start);
                if let Some(later) = later.or(footer.filter(|&later| later > batch)) {
                    let what = "batch number (a batch is missing, but a later one exists)";
                    return Err(self.corruption(what, batch, later).into());
                }
                if footer == Some(batch) {
                    torn = Some(offset + BLOCK as u64 - start);
                }
            }
            offset += BLOCK as u64;
        }
        Ok(match (found, torn) {
            (NextBatch::Incomplete(header), _) => Tail::Torn(header.bytes),
            (_, Some(bytes)) => Tail::Torn(bytes),
            _ => Tail::Clean,
        })
    }

    /// Checks that the end of a sealed segment matches its successor's header.
    pub(crate) fn check_successor(&self, successor: &Segment) -> Result<(), Corruption> {
        let begun = successor.start();
        self.check("next batch number at segment end", begun.batch, self.boundary.batch)?;
        self.check("last checksum", u64::from(begun.chain), u64::from(self.boundary.chain))?;
        self.check("next entry index at segment end", begun.next, self.boundary.next)
    }
}

const ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Looks for a header at the start and a footer at the end of a block. Returns their batch numbers.
fn batch_numbers(block: &[u8], salt: u64) -> (Option<u64>, Option<u64>) {
    let header = block.first_chunk().and_then(|bytes| BatchHeader::decode(bytes, salt));
    let footer = match block.last_chunk() {
        Some(bytes) if block.len() == BLOCK => Footer::decode(bytes, salt),
        _ => None,
    };
    (header.map(|(header, _)| header.batch), footer.map(|footer| footer.batch))
}

/// The length of the frame that starts with `header`. `None` if this cannot be the frame of entry
/// `index`, or if the frame is longer than the `bytes_left` in the batch. So a length is checked
/// before memory is allocated for it.
pub(crate) fn frame_len(header: &[u8], index: u64, bytes_left: u64) -> Option<usize> {
    let header = FrameHeader::decode(header.first_chunk()?);
    let entry = header.length as usize;
    let len = FRAME_HEADER_BYTES + entry;
    (header.index == index && entry <= ENTRY_BYTES_MAX && len as u64 <= bytes_left).then_some(len)
}

/// The checksum of a frame. `None` if the checksum is wrong, or if the frame is shorter than `len`.
pub(crate) fn check_frame(frame: &[u8], len: usize, chain: u32) -> Option<u32> {
    let header = FrameHeader::decode(frame.first_chunk()?);
    if frame.len() != len {
        return None;
    }
    let checksum = frame_checksum(&frame[FRAME_HEADER_BYTES..], chain);
    (checksum == header.checksum).then_some(checksum)
}

/// The error of a scan.
#[derive(Debug)]
pub(crate) enum ScanError {
    Disk(DiskError),
    Corrupt(Corruption),
}

impl From<DiskError> for ScanError {
    fn from(error: DiskError) -> ScanError {
        ScanError::Disk(error)
    }
}

impl From<Corruption> for ScanError {
    fn from(error: Corruption) -> ScanError {
        ScanError::Corrupt(error)
    }
}

impl From<ScanError> for crate::OpenError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Disk(error) => error.into(),
            ScanError::Corrupt(error) => error.into(),
        }
    }
}

impl From<ScanError> for crate::Error {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Disk(error) => error.into(),
            ScanError::Corrupt(error) => error.into(),
        }
    }
}
