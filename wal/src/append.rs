//! Encodes a batch of entries and writes it durably at the end of the WAL.

use std::sync::Arc;

use revd_disk::{BLOCK, Buffer, Error as DiskError, File};

use crate::error::Error;
use crate::format::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, BatchHeader, BatchKind, ENTRY_BYTES_MAX, FOOTER_BYTES,
    FRAME_HEADER_BYTES, Footer, FrameHeader, chained, padded,
};
use crate::pool::Renamed;
use crate::scanner::BatchBoundary;
use crate::segment::Segment;

/// The longest write. It bounds the memory for a batch: a longer batch takes several writes.
const CHUNK_BYTES: usize = 2 << 20;
const _: () = assert!(CHUNK_BYTES.is_multiple_of(BLOCK));

/// The size of a huge page. Buffers of this size use one, which makes long writes faster.
pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;

/// The longest write that is made synchronously, which some hardware does in one step. For
/// longer ones a write and then a sync are faster.
pub(crate) const SYNCHRONOUS_BYTES_MAX: usize = 64 << 10;

/// The number of consecutive short batches after which the writer frees its huge page.
const SHORT_BATCHES_MAX: u64 = 1024;

/// A value that can be appended as an entry. It may consist of two slices, so a caller that puts a
/// header in front of each entry does not need to copy the entry.
pub trait Payload {
    /// The bytes: the first part, then the second.
    fn parts(&self) -> [&[u8]; 2];
}

impl<T: AsRef<[u8]>> Payload for T {
    fn parts(&self) -> [&[u8]; 2] {
        [self.as_ref(), &[]]
    }
}

/// Appends batches to the active segment. A log has exactly one.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) segment: Arc<Segment>,
    /// The end of the log.
    pub(crate) boundary: BatchBoundary,
    /// Reused for every batch.
    buffer: Buffer,
    /// The number of batches since the last one that was longer than [`SYNCHRONOUS_BYTES_MAX`].
    short_batches: u64,
    /// The entries of a group, from when the leader takes them until they are written.
    pub(crate) group: GroupBuffer,
    /// True after a failed write: it is unknown what is on the disk.
    pub(crate) poisoned: bool,
    /// The next segment, if there was no descriptor to open it.
    pub(crate) renamed: Option<Renamed>,
}

impl Writer {
    pub(crate) fn new(segment: Arc<Segment>, boundary: BatchBoundary) -> Writer {
        Writer {
            segment,
            boundary,
            buffer: Buffer::new(),
            short_batches: 0,
            group: GroupBuffer::default(),
            poisoned: false,
            renamed: None,
        }
    }

    /// Continues in another segment. The old one is sealed from now on.
    pub(crate) fn switch_to(&mut self, segment: &Arc<Segment>) {
        self.segment.close();
        self.segment = Arc::clone(segment);
        self.boundary = segment.start();
    }

    /// Writes one batch at the end of the log, where the caller has reserved space for it. The
    /// batch is durable on return. Returns its header and the number of writes.
    ///
    /// After an error the end of the log has not moved. If the disk was full, another batch may be
    /// written at the same offset. Frames of the failed batch cannot be mistaken for frames of the
    /// new one, because each frame's checksum depends on the batch header and on all frames before
    /// it. An old frame is valid only if both batches are equal up to it, and then it is the right
    /// one.
    pub(crate) fn write<T: Payload>(
        &mut self,
        kind: BatchKind,
        first: u64,
        entries: &[T],
        bytes: u64,
    ) -> Result<(BatchHeader, u64), DiskError> {
        let header = self.header(kind, first, entries.len() as u32, bytes);
        let salt = self.segment.salt();
        self.prepare_buffer(header.padded());
        let (file, offset) = (self.segment.newest_file(), self.boundary.offset);
        let mut chunks = ChunkWriter { file: &*file, offset, buffer: &mut self.buffer, writes: 0 };
        let (encoded, mut chain) = header.encode(salt);
        chunks.push(&encoded)?;
        for (entry, index) in entries.iter().zip(first..) {
            chain = chunks.push_frame(index, entry.parts(), chain)?;
        }
        let padding = (header.padded() - header.bytes) as usize - FOOTER_BYTES;
        chunks.push(&[0; BLOCK][..padding])?;
        chunks.push(&footer(&header).encode(salt))?;
        chunks.push(&[0; BLOCK][..self.segment.trailing_zero_bytes(offset + header.padded())])?;
        let writes = chunks.finish()?;
        self.advance(&header, chain);
        Ok((header, writes))
    }

    /// Empties the buffer, and sizes it for a batch of `bytes`. Only long writes gain from a huge
    /// page, which is resident as a whole.
    fn prepare_buffer(&mut self, bytes: u64) {
        self.buffer.clear();
        if bytes > SYNCHRONOUS_BYTES_MAX as u64 {
            self.short_batches = 0;
            self.buffer.reserve(buffer_bytes(self.segment.capacity()));
            return;
        }
        self.short_batches += 1;
        if self.short_batches == SHORT_BATCHES_MAX {
            self.buffer.clear_and_shrink(SYNCHRONOUS_BYTES_MAX);
        }
        self.buffer.reserve(bytes as usize);
    }

    /// As [`Writer::write`], for the entries of a group commit. They take a single write.
    pub(crate) fn write_group(&mut self) -> Result<(BatchHeader, u64), DiskError> {
        let (count, bytes) = (self.group.count, self.group.bytes());
        let header = self.header(BatchKind::Entries, self.boundary.next, count, bytes);
        let offset = self.boundary.offset;
        let zeros_after = self.segment.trailing_zero_bytes(offset + header.padded());
        let chain = self.group.seal(&header, self.segment.salt(), zeros_after);
        let file = self.segment.newest_file();
        let writes = write_durably(&*file, &self.group.buffer, offset)?;
        self.advance(&header, chain);
        Ok((header, writes))
    }

    /// Erases a batch whose write found the disk full. The write may have failed only after the
    /// last entry, so that the batch is complete. But the append returns an error, so the batch
    /// must not be in the log after a crash.
    pub(crate) fn erase_failed_batch(&self) -> Result<(), DiskError> {
        let (file, offset) = (self.segment.newest_file(), self.boundary.offset);
        let mut header = [0; BATCH_HEADER_BYTES];
        file.read_at(&mut header, offset)?;
        match BatchHeader::decode(&header, self.segment.salt()) {
            Some(_) => write_durably(&*file, &Buffer::zeroed(BLOCK), offset).map(drop),
            None => Ok(()),
        }
    }

    fn header(&self, kind: BatchKind, first: u64, count: u32, bytes: u64) -> BatchHeader {
        let BatchBoundary { offset, batch, chain, .. } = self.boundary;
        let header = BatchHeader { kind, batch, first, bytes, count, chain };
        assert!(
            offset + header.padded() <= self.segment.capacity(),
            "a batch of {bytes} bytes at offset {offset} is too long for its segment"
        );
        header
    }

    fn advance(&mut self, header: &BatchHeader, chain: u32) {
        let next = match header.kind {
            BatchKind::Entries => header.next_index(),
            BatchKind::Truncation => header.first,
        };
        let offset = self.boundary.offset + header.padded();
        self.boundary = BatchBoundary { offset, batch: header.batch + 1, chain, next };
    }
}

fn footer(header: &BatchHeader) -> Footer {
    Footer { blocks: (header.padded() / BLOCK as u64) as u32, batch: header.batch }
}

/// The size of the write buffer: one chunk, but not more than a segment of `capacity` holds.
pub(crate) fn buffer_bytes(capacity: u64) -> usize {
    usize::try_from(capacity).unwrap_or(HUGE_PAGE_BYTES).min(HUGE_PAGE_BYTES)
}

/// The length of these entries as frames.
pub(crate) fn frames_bytes<T: Payload>(entries: &[T]) -> Result<u64, Error> {
    let mut bytes = 0;
    for entry in entries {
        let len: usize = entry.parts().map(<[u8]>::len).iter().sum();
        if len > ENTRY_BYTES_MAX {
            return Err(Error::TooLarge { bytes: len as u64 });
        }
        bytes += (FRAME_HEADER_BYTES + len) as u64;
    }
    Ok(bytes)
}

/// The length of a batch with these entries, without footer and padding.
pub(crate) fn batch_bytes<T: Payload>(entries: &[T]) -> Result<u64, Error> {
    let bytes = BATCH_HEADER_BYTES as u64 + frames_bytes(entries)?;
    if bytes > BATCH_BYTES_MAX || entries.len() > u32::MAX as usize {
        return Err(Error::TooLarge { bytes });
    }
    Ok(bytes)
}

/// Writes whole blocks, which are durable on return. Returns the number of writes.
fn write_durably(file: &dyn File, bytes: &[u8], offset: u64) -> Result<u64, DiskError> {
    if file.is_direct() && bytes.len() <= SYNCHRONOUS_BYTES_MAX {
        file.write_at(bytes, offset)?;
    } else {
        file.write_unsynced_at(bytes, offset)?;
        file.sync_data()?;
    }
    Ok(1)
}

/// Writes a batch in chunks of whole blocks, so that a large batch needs no large buffer.
struct ChunkWriter<'a> {
    file: &'a dyn File,
    offset: u64,
    buffer: &'a mut Buffer,
    writes: u64,
}

impl ChunkWriter<'_> {
    fn push(&mut self, mut bytes: &[u8]) -> Result<(), DiskError> {
        while bytes.len() > CHUNK_BYTES - self.buffer.len() {
            let (now, later) = bytes.split_at(CHUNK_BYTES - self.buffer.len());
            self.buffer.extend_from_slice(now);
            self.file.write_unsynced_at(self.buffer, self.offset)?;
            self.offset += self.buffer.len() as u64;
            self.buffer.clear();
            self.writes += 1;
            bytes = later;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends a frame, and returns its checksum.
    fn push_frame(
        &mut self,
        index: u64,
        [front, back]: [&[u8]; 2],
        chain: u32,
    ) -> Result<u32, DiskError> {
        let mut sum = crc32fast::Hasher::new();
        sum.update(front);
        sum.update(back);
        let checksum = chained(sum.finalize(), chain);
        let header = FrameHeader::encode(index, front.len() + back.len(), checksum);
        if header.len() + front.len() <= CHUNK_BYTES - self.buffer.len() {
            self.buffer.extend_from_slices(&header, front);
        } else {
            self.push(&header)?;
            self.push(front)?;
        }
        self.push(back)?;
        Ok(checksum)
    }

    /// Writes the rest and makes all chunks durable. Returns the number of writes.
    fn finish(self) -> Result<u64, DiskError> {
        if self.writes == 0 {
            return write_durably(self.file, self.buffer, self.offset);
        }
        if !self.buffer.is_empty() {
            self.file.write_unsynced_at(self.buffer, self.offset)?;
        }
        self.file.sync_data()?;
        Ok(self.writes + 1)
    }
}

/// The length and the hash of an entry. Computing its frame's checksum from them takes little time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Digest {
    length: u32,
    hash: u32,
}

impl Digest {
    pub(crate) fn of(entry: &[u8]) -> Digest {
        Digest { length: entry.len() as u32, hash: crc32fast::hash(entry) }
    }
}

/// The entries of a group, in the buffer from which they are written. The number and the offset of
/// their batch are not known yet, so the frame headers are still empty.
#[derive(Debug, Default)]
pub(crate) struct GroupBuffer {
    /// Space for the batch header, followed by the frames.
    buffer: Buffer,
    /// One for each frame. Reading them from the frames, which other cores wrote, would make
    /// [`GroupBuffer::seal`] wait for one cache miss after another while the disk is idle.
    digests: Vec<Digest>,
    pub(crate) count: u32,
}

impl GroupBuffer {
    /// Drops all entries and keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.buffer.clear();
        self.digests.clear();
        self.count = 0;
    }

    /// The length of the batch, without footer and padding.
    pub(crate) fn bytes(&self) -> u64 {
        (self.buffer.len().max(BATCH_HEADER_BYTES)) as u64
    }

    /// Adds entries that would make a batch of `bytes` by themselves. Reserves at least `capacity`
    /// bytes of memory.
    pub(crate) fn extend<T: AsRef<[u8]>>(
        &mut self,
        entries: &[T],
        digests: &[Digest],
        bytes: u64,
        capacity: usize,
    ) {
        let wanted = usize::try_from(bytes).unwrap_or(usize::MAX).saturating_add(2 * BLOCK);
        self.buffer.reserve(wanted.max(capacity.saturating_sub(self.buffer.len())));
        if self.buffer.is_empty() {
            self.buffer.resize(BATCH_HEADER_BYTES);
        }
        for entry in entries {
            self.buffer.extend_from_slices(&[0; FRAME_HEADER_BYTES], entry.as_ref());
        }
        self.digests.extend_from_slice(digests);
        self.count += entries.len() as u32;
    }

    /// Completes the batch to whole blocks: fills in header, indexes and checksums, and appends the
    /// footer and `zeros_after` zeros. Returns the last checksum.
    fn seal(&mut self, header: &BatchHeader, salt: u64, zeros_after: usize) -> u32 {
        let (encoded, mut chain) = header.encode(salt);
        let (start, mut rest) = self.buffer.split_at_mut(BATCH_HEADER_BYTES);
        start.copy_from_slice(&encoded);
        for (digest, index) in self.digests.iter().zip(header.first..) {
            let length = digest.length as usize;
            chain = chained(digest.hash, chain);
            rest[..FRAME_HEADER_BYTES].copy_from_slice(&FrameHeader::encode(index, length, chain));
            rest = &mut rest[FRAME_HEADER_BYTES + length..];
        }
        self.buffer.resize(padded(header.bytes) as usize - FOOTER_BYTES);
        self.buffer.extend_from_slice(&footer(header).encode(salt));
        let len = self.buffer.len() + zeros_after;
        self.buffer.resize(len);
        chain
    }
}
