//! [`Replay`]: reads WAL entries in order and verifies their checksums.

use std::collections::VecDeque;
use std::sync::Arc;

use revd_disk::{Disk, Error as DiskError};

use crate::directory::Directory;
use crate::error::{Corruption, Error};
use crate::format::{BATCH_HEADER_BYTES, BatchHeader, BatchKind, FRAME_HEADER_BYTES, padded};
use crate::index::SeekPoint;
use crate::reader::BufferedReader;
use crate::scanner::{check_frame, frame_len};
use crate::sealed::MappedSegment;
use crate::segment::Segment;

/// The entries of a log starting at an index, as they were when the replay was created.
///
/// [`Replay::next_entry`] borrows each entry without copying it. The iterator returns copies.
/// Sealed segments are read from a mapping, one at a time. For the newest segment, a read buffer
/// and the longest entry are held in memory. Segments that are released meanwhile stay readable
/// until the replay is dropped. After an error the replay ends.
#[derive(Debug)]
pub struct Replay {
    directory: Arc<Directory>,
    /// The segments that are not completely read.
    segments: VecDeque<Arc<Segment>>,
    /// The points after the current one, in order.
    points: VecDeque<SeekPoint>,
    source: Source,
    /// The sequence of the segment that `source` reads.
    source_sequence: u64,
    read_options: ReadOptions,
    /// The position of the next frame.
    position: Position,
    /// The index of the entry to return next. Entries before it are read and skipped.
    wanted: u64,
    /// The index after the last entry.
    end: u64,
}

/// How to read entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    /// The number of bytes per read, in a segment that is not mapped.
    pub(crate) buffer_bytes: usize,
    /// True if sealed segments may be mapped, which pays off if many entries are read.
    pub(crate) mapped: bool,
}

/// The bytes of a segment, read through a buffer or a mapping.
#[derive(Debug)]
enum Source {
    Buffered(BufferedReader),
    Mapped(MappedSegment),
}

impl Source {
    /// Opens a segment. All segments but the last one of a replay are sealed; an append may be
    /// writing to the last one.
    fn open(
        segment: &Arc<Segment>,
        disk: &dyn Disk,
        read_options: ReadOptions,
        is_sealed: bool,
    ) -> Result<Source, DiskError> {
        // A segment that was not read since the log was opened is not mapped, so that a failing
        // disk causes an error and not a signal.
        if read_options.mapped && is_sealed && segment.is_verified() {
            // A segment that cannot be mapped can still be read.
            if let Ok(sealed) = MappedSegment::map(Arc::clone(segment), disk) {
                return Ok(Source::Mapped(sealed));
            }
        }
        Ok(Source::Buffered(BufferedReader::new(segment.file(disk)?, read_options.buffer_bytes)))
    }

    /// The `len` bytes at `offset`, or fewer if the segment ends before.
    fn bytes(&mut self, offset: u64, len: usize) -> Result<&[u8], DiskError> {
        match self {
            Source::Buffered(reader) => reader.bytes(offset, len),
            Source::Mapped(sealed) => Ok(sealed.bytes(offset, len)),
        }
    }

    /// The frame at `position`, if there is one.
    fn frame(&mut self, position: &Position) -> Result<Option<&[u8]>, DiskError> {
        let Position { offset, index, end, .. } = *position;
        let bytes_left = end - offset;
        match self {
            Source::Buffered(reader) => {
                let header = reader.bytes(offset, FRAME_HEADER_BYTES)?;
                let Some(len) = frame_len(header, index, bytes_left) else {
                    return Ok(None);
                };
                let frame = reader.bytes(offset, len)?;
                Ok((frame.len() == len).then_some(frame))
            }
            Source::Mapped(sealed) => {
                let rest = sealed.bytes(offset, usize::try_from(bytes_left).unwrap_or(usize::MAX));
                Ok(frame_len(rest, index, rest.len() as u64).map(|len| &rest[..len]))
            }
        }
    }
}

/// A position between two frames, and the batch around it.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// The index of the next entry.
    index: u64,
    offset: u64,
    /// The offset of the batch.
    batch: u64,
    /// The number of the batch; 0 before the first one.
    number: u64,
    /// The last checksum before the batch, according to its header.
    previous_chain: u32,
    /// The offset of the end of the batch.
    end: u64,
    /// The last checksum before this position.
    chain: u32,
    /// The index of the next point. Entries from that index on are read from that point, not from
    /// here.
    next_point_index: u64,
}

impl Position {
    /// Checks the frame at this position, and advances past it. Returns the entry.
    fn read_and_advance<'a>(
        &mut self,
        segment: &Segment,
        frame: Option<&'a [u8]>,
    ) -> Result<&'a [u8], Error> {
        let corruption = |what| segment.corruption(self.batch, what, self.index, 0);
        let frame = frame.ok_or_else(|| corruption("invalid frame for entry index"))?;
        let Some(checksum) = check_frame(frame, frame.len(), self.chain) else {
            return Err(corruption("wrong checksum for entry index").into());
        };
        self.offset += frame.len() as u64;
        self.index += 1;
        self.chain = checksum;
        Ok(&frame[FRAME_HEADER_BYTES..])
    }
}

impl Replay {
    /// A replay of `[first, end)`. `points` and `segments` must cover these entries. An append may
    /// be writing to the last segment.
    pub(crate) fn new(
        directory: Arc<Directory>,
        segments: VecDeque<Arc<Segment>>,
        points: VecDeque<SeekPoint>,
        first: u64,
        end: u64,
        read_options: ReadOptions,
    ) -> Result<Replay, DiskError> {
        let segment = segments.front().expect("a WAL has at least one segment");
        let source = Source::open(segment, &*directory.disk, read_options, segments.len() > 1)?;
        let (source_sequence, position) = (segment.sequence(), Position::default());
        Ok(Replay {
            directory,
            segments,
            points,
            source,
            source_sequence,
            read_options,
            position,
            wanted: first,
            end,
        })
    }

    /// Returns the next entry with its index, without copying it; `None` after the last one.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] if durable data is corrupt; [`Error::Disk`] if a read fails.
    pub fn next_entry(&mut self) -> Result<Option<(u64, &[u8])>, Error> {
        if self.wanted >= self.end {
            return Ok(None);
        }
        let index = self.wanted;
        self.wanted = self.end;
        self.seek(index)?;
        let frame = self.source.frame(&self.position)?;
        let entry = self.position.read_and_advance(&self.segments[0], frame)?;
        self.wanted = index + 1;
        Ok(Some((index, entry)))
    }

    /// The length of the next entry; `None` after the last one.
    pub(crate) fn peek(&mut self) -> Result<Option<usize>, Error> {
        if self.wanted >= self.end {
            return Ok(None);
        }
        self.seek(self.wanted)?;
        let frame = self.source.frame(&self.position)?;
        Ok(frame.map(|frame| frame.len() - FRAME_HEADER_BYTES))
    }

    /// Moves to the frame of entry `index`.
    fn seek(&mut self, index: u64) -> Result<(), Error> {
        loop {
            if self.position.index == self.position.next_point_index
                || self.position.offset == self.position.end
            {
                self.enter_next_batch()?;
            }
            if self.position.index == index {
                return Ok(());
            }
            // Entries before that one are checked too, because its checksum depends on theirs.
            let frame = self.source.frame(&self.position)?;
            self.position.read_and_advance(&self.segments[0], frame)?;
        }
    }

    /// Moves to the next batch: the one after the current batch, or the one at the next point.
    fn enter_next_batch(&mut self) -> Result<(), Error> {
        let Position { index, batch, number, end, chain, next_point_index, offset, .. } =
            self.position;
        if index != next_point_index {
            self.enter_batch(batch + padded(end - batch), index)?;
            return self.check_continuity(Some((number, chain)), number + 1);
        }
        // The last checksum of a batch is known only if the batch was read to its end.
        let previous = (number > 0 && offset == end).then_some((number, chain));
        let Some(point) = self.points.pop_front() else {
            return Err(self.corruption(batch, "batch with entry", index).into());
        };
        self.enter_segment(point.sequence)?;
        self.position.next_point_index = self.points.front().map_or(u64::MAX, |point| point.index);
        self.enter_batch(point.offset, point.index)?;
        let start = self.segments[0].start();
        if point.offset == start.offset {
            self.check_continuity(Some((start.batch - 1, start.chain)), start.batch)?;
        }
        self.check_continuity(previous, self.position.number)
    }

    /// Checks that the batch just entered has the number `number`. `previous` is the number and the
    /// last checksum of the batch that was read before. If that is the previous batch, the new one
    /// must continue from its checksum.
    ///
    /// Batches that were written or verified since the log was opened always pass. For all others
    /// this check is the verification.
    fn check_continuity(&self, previous: Option<(u64, u32)>, number: u64) -> Result<(), Error> {
        let Position { batch, number: found, previous_chain, .. } = self.position;
        let corruption = |what, expected, found| {
            Err(self.segments[0].corruption(batch, what, expected, found).into())
        };
        if found != number {
            return corruption("batch number", number, found);
        }
        match previous {
            Some((last, chain)) if last + 1 == found && chain != previous_chain => {
                corruption("chained checksum", u64::from(chain), u64::from(previous_chain))
            }
            _ => Ok(()),
        }
    }

    fn enter_segment(&mut self, sequence: u64) -> Result<(), DiskError> {
        if self.source_sequence == sequence {
            return Ok(());
        }
        self.source_sequence = sequence;
        while self.segments[0].sequence() < sequence {
            self.segments.pop_front();
        }
        let is_sealed = self.segments.len() > 1;
        self.source =
            Source::open(&self.segments[0], &*self.directory.disk, self.read_options, is_sealed)?;
        Ok(())
    }

    fn enter_batch(&mut self, offset: u64, index: u64) -> Result<(), Error> {
        let salt = self.segments[0].salt();
        let bytes = self.source.bytes(offset, BATCH_HEADER_BYTES)?.first_chunk();
        let header = bytes.and_then(|bytes| BatchHeader::decode(bytes, salt));
        match header {
            Some((header, chain)) if header.kind == BatchKind::Entries && header.first == index => {
                let (batch, end) = (offset, offset + header.bytes);
                let offset = offset + BATCH_HEADER_BYTES as u64;
                let (number, previous_chain, next_point_index) =
                    (header.batch, header.chain, self.position.next_point_index);
                self.position = Position {
                    index,
                    offset,
                    batch,
                    number,
                    previous_chain,
                    end,
                    chain,
                    next_point_index,
                };
                Ok(())
            }
            Some((header, _)) => {
                let what = "index of the batch's first entry";
                Err(self.segments[0].corruption(offset, what, index, header.first).into())
            }
            None => {
                Err(self.corruption(offset, "invalid batch header for entry index", index).into())
            }
        }
    }

    fn corruption(&self, offset: u64, what: &'static str, index: u64) -> Corruption {
        self.segments[0].corruption(offset, what, index, 0)
    }
}

impl Iterator for Replay {
    type Item = Result<(u64, Vec<u8>), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.next_entry() {
            Ok(entry) => entry.map(|(index, entry)| Ok((index, entry.to_vec()))),
            Err(error) => Some(Err(error)),
        }
    }
}
