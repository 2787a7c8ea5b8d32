//! Iterates over the batches of a segment, validates them, and classifies what follows the last
//! valid one.

use revd_disk::{BLOCK, Disk, Error as DiskError};

use crate::error::Corruption;
use crate::format::{
    BATCH_HEADER_BYTES, BatchHeader, BatchKind, ENTRY_BYTES_MAX, FRAME_HEADER_BYTES, Footer,
    FrameHeader, frame_checksum,
};
use crate::segment::Segment;
use crate::window::Window;

/// The number of bytes that are read at a time.
const WINDOW_BYTES: usize = 256 << 10;

/// The state between two batches. The next batch must match it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Joint {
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
pub(crate) enum Found {
    /// A complete batch. The walk can continue after it.
    Batch(BatchHeader),
    /// A valid header whose frames are damaged or missing.
    Incomplete(BatchHeader),
    /// No batch that belongs here.
    Nothing,
}

/// How the newest segment ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tail {
    Clean,
    /// A crash cut off a batch that was not durable. The number is its length, as far as it is
    /// known.
    Torn(u64),
}

/// A walk over one segment.
#[derive(Debug)]
pub(crate) struct Walk<'a> {
    segment: &'a Segment,
    window: Window,
    pub(crate) joint: Joint,
}

impl<'a> Walk<'a> {
    /// Starts at the first batch of the segment.
    pub(crate) fn new(segment: &'a Segment, disk: &dyn Disk) -> Result<Walk<'a>, DiskError> {
        let window = Window::new(segment.file(disk)?, WINDOW_BYTES);
        Ok(Walk { segment, window, joint: segment.start() })
    }

    /// Reads and checks the next batch, if there is one.
    pub(crate) fn step(&mut self) -> Result<Found, WalkError> {
        let offset = self.joint.offset;
        let bytes = self.window.bytes(offset, BATCH_HEADER_BYTES)?.first_chunk();
        let header = bytes.and_then(|bytes| BatchHeader::decode(bytes, self.segment.salt()));
        let Some((header, checksum)) = header else {
            return Ok(Found::Nothing);
        };
        // An old batch number means a copy of a header within an entry: see `FORMAT.md`, "Clean,
        // torn or corrupt".
        if header.batch < self.joint.batch {
            return Ok(Found::Nothing);
        }
        self.check_header(&header)?;
        let Some(chain) = self.check_frames(&header, checksum)? else {
            return Ok(Found::Incomplete(header));
        };
        let next = match header.kind {
            BatchKind::Entries => header.next_index(),
            BatchKind::Truncation => header.first,
        };
        if header.kind == BatchKind::Truncation {
            self.segment.set_truncated();
        }
        let (offset, batch) = (offset + header.padded(), header.batch + 1);
        self.joint = Joint { offset, batch, chain, next };
        Ok(Found::Batch(header))
    }

    /// Checks that a header matches the state before it. Only this use of the file can have written
    /// a header with the segment's salt, and no crash explains one that does not match.
    fn check_header(&self, header: &BatchHeader) -> Result<(), Corruption> {
        let joint = &self.joint;
        self.check("batch number", joint.batch, header.batch)?;
        self.check("chained checksum", u64::from(joint.chain), u64::from(header.chain))?;
        match header.kind {
            BatchKind::Entries => self.check("index of the first entry", joint.next, header.first),
            // A truncation may remove entries that were released already, but none above the last
            // entry.
            BatchKind::Truncation => {
                self.check("truncation index", joint.next.min(header.first), header.first)
            }
        }
    }

    fn check(&self, what: &'static str, expected: u64, found: u64) -> Result<(), Corruption> {
        if expected == found { Ok(()) } else { Err(self.corruption(what, expected, found)) }
    }

    fn corruption(&self, what: &'static str, expected: u64, found: u64) -> Corruption {
        self.segment.corruption(self.joint.offset, what, expected, found)
    }

    /// Checks all frames of a batch. Returns the last checksum, or `None` if a frame is wrong.
    fn check_frames(
        &mut self,
        header: &BatchHeader,
        mut chain: u32,
    ) -> Result<Option<u32>, DiskError> {
        let mut at = self.joint.offset + BATCH_HEADER_BYTES as u64;
        let end = self.joint.offset + header.bytes;
        for index in header.first..header.next_index() {
            let Some(len) = frame_len(self.window.bytes(at, FRAME_HEADER_BYTES)?, index, end - at)
            else {
                return Ok(None);
            };
            let Some(checksum) = check_frame(self.window.bytes(at, len)?, len, chain) else {
                return Ok(None);
            };
            chain = checksum;
            at += len as u64;
        }
        Ok((at == end).then_some(chain))
    }

    /// Decides how the newest segment ends, after the walk has ended with `found`.
    ///
    /// At most one batch at a time is not durable. So if a later batch exists, the one that is
    /// missing here had been durable, and the log is corrupt.
    pub(crate) fn tail(&mut self, found: Found) -> Result<Tail, WalkError> {
        let (start, batch) = (self.joint.offset, self.joint.batch);
        let missing = match found {
            Found::Batch(_) => unreachable!("tail() is called only after the last valid batch"),
            Found::Incomplete(_) => batch + 1,
            Found::Nothing => batch,
        };
        let mut torn = None;
        let mut offset = start;
        loop {
            let block = self.window.bytes(offset, BLOCK)?;
            if block.is_empty() {
                break;
            }
            if block != &ZEROS[..block.len()] {
                self.segment.set_littered();
                // In a recycled file, only a header or footer distinguishes a batch from old bytes.
                if offset == start && !self.segment.is_recycled() {
                    torn = Some(BLOCK as u64);
                }
                let (header, footer) = witnesses(block, self.segment.salt());
                let later = header.filter(|&later| later >= missing && offset > start);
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
            (Found::Incomplete(header), _) => Tail::Torn(header.bytes),
            (_, Some(bytes)) => Tail::Torn(bytes),
            _ => Tail::Clean,
        })
    }

    /// Checks that a sealed segment ends where its successor says.
    pub(crate) fn check_seal(&self, successor: &Segment) -> Result<(), Corruption> {
        let begun = successor.start();
        self.check("next batch number at segment end", begun.batch, self.joint.batch)?;
        self.check("last checksum", u64::from(begun.chain), u64::from(self.joint.chain))?;
        self.check("next entry index at segment end", begun.next, self.joint.next)
    }
}

const ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Looks for a header at the start and a footer at the end of a block. Returns their batch numbers.
fn witnesses(block: &[u8], salt: u64) -> (Option<u64>, Option<u64>) {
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

/// The error of a walk.
#[derive(Debug)]
pub(crate) enum WalkError {
    Disk(DiskError),
    Corrupt(Corruption),
}

impl From<DiskError> for WalkError {
    fn from(error: DiskError) -> WalkError {
        WalkError::Disk(error)
    }
}

impl From<Corruption> for WalkError {
    fn from(error: Corruption) -> WalkError {
        WalkError::Corrupt(error)
    }
}

impl From<WalkError> for crate::OpenError {
    fn from(error: WalkError) -> Self {
        match error {
            WalkError::Disk(error) => error.into(),
            WalkError::Corrupt(error) => error.into(),
        }
    }
}

impl From<WalkError> for crate::Error {
    fn from(error: WalkError) -> Self {
        match error {
            WalkError::Disk(error) => error.into(),
            WalkError::Corrupt(error) => error.into(),
        }
    }
}
