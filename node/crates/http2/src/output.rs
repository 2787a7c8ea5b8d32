//! The send buffer of a connection: encoded frames that have not been written to the socket.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use crate::frame::{HEADER_BYTES, head};

/// Payloads of at least this size are sent without copying. For smaller ones, a copy is cheaper
/// than a separate slice in a vectored write.
const ZERO_COPY_BYTES_MIN: usize = 4096;

/// The unsent bytes, in order.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// The buffers that precede `tail`.
    parts: VecDeque<Bytes>,
    tail: Vec<u8>,
    /// How many bytes of `tail` have been sent.
    sent: usize,
    length: usize,
    /// Unsent control frames are counted in two generations: those in the first `older_bytes` of
    /// the output, and those after them. A single count that resets on an empty buffer would not
    /// do, because a slow reader may never empty it.
    older_control_frames: u32,
    older_bytes: usize,
    control_frames: u32,
    /// Buffers that unsent slices keep allocated: the output position at which each is freed, and
    /// its size.
    pins: VecDeque<(u64, usize)>,
    pinned: usize,
    /// The total number of bytes sent.
    position: u64,
}

/// The capacity of `tail` that an idle connection retains.
const TAIL_BYTES_RETAINED: usize = 8 << 10;

/// The capacity of `parts` and `pins` that an idle connection retains.
const PART_CAPACITY_RETAINED: usize = 64;

impl Output {
    pub(crate) const fn len(&self) -> usize {
        self.length
    }

    /// The size of the buffers that stay allocated until more is sent.
    pub(crate) const fn pinned(&self) -> usize {
        self.pinned
    }

    /// Records that a buffer of size `bytes` stays allocated until the current output and the next
    /// `more` bytes are sent.
    pub(crate) fn pin(&mut self, bytes: usize, more: usize) {
        // Smaller payloads are copied.
        if bytes >= ZERO_COPY_BYTES_MIN {
            self.pins.push_back((self.position + (self.length + more) as u64, bytes));
            self.pinned += bytes;
        }
    }

    pub(crate) const fn control_frames(&self) -> u32 {
        self.older_control_frames.saturating_add(self.control_frames)
    }

    /// The unsent bytes as slices, in order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let tail = (self.sent < self.tail.len()).then(|| &self.tail[self.sent..]);
        self.parts.iter().map(AsRef::as_ref).chain(tail)
    }

    /// Removes `count` sent bytes from the front.
    pub(crate) fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "more bytes were reported sent than were buffered");
        self.length -= count;
        self.position += count as u64;
        while let Some((_, bytes)) = self.pins.pop_front_if(|(end, _)| *end <= self.position) {
            self.pinned -= bytes;
        }
        self.older_bytes = self.older_bytes.saturating_sub(count);
        if self.older_bytes == 0 {
            (self.older_control_frames, self.older_bytes) =
                (std::mem::take(&mut self.control_frames), self.length);
        }
        while let Some(part) = self.parts.front_mut().filter(|_| count > 0) {
            let taken = count.min(part.len());
            part.advance(taken);
            count -= taken;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
        self.sent += count;
        if self.length == 0 {
            self.tail.clear();
            self.tail.shrink_to(TAIL_BYTES_RETAINED);
            self.parts.shrink_to(PART_CAPACITY_RETAINED);
            self.pins.shrink_to(PART_CAPACITY_RETAINED);
            (self.sent, self.older_control_frames) = (0, 0);
        } else if self.sent > TAIL_BYTES_RETAINED.max(self.tail.len() / 2) {
            self.tail.drain(..std::mem::take(&mut self.sent));
            // The client may never read the rest.
            self.tail.shrink_to(TAIL_BYTES_RETAINED.max(2 * self.tail.len()));
        }
    }

    /// Adds a frame whose payload `write` appends.
    pub(crate) fn frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.tail.len();
        self.tail.extend_from_slice(&[0; HEADER_BYTES]);
        write(&mut self.tail);
        let length = self.tail.len() - start - HEADER_BYTES;
        self.tail[start..start + HEADER_BYTES].copy_from_slice(&head(kind, flags, stream, length));
        self.length += HEADER_BYTES + length;
    }

    /// Adds a control frame that the client has triggered. It counts toward backpressure.
    pub(crate) fn control_frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.control_frames += 1;
        self.frame(kind, flags, stream, |bytes| bytes.extend_from_slice(payload));
    }

    /// Makes the last control frame count as `more` additional frames.
    pub(crate) const fn add_control_weight(&mut self, more: usize) {
        self.control_frames = self.control_frames.saturating_add(more as u32);
    }

    /// Adds a frame, without copying its payload if that is large.
    pub(crate) fn data(&mut self, kind: u8, flags: u8, stream: u32, data: Bytes) {
        if data.len() < ZERO_COPY_BYTES_MIN {
            return self.frame(kind, flags, stream, |bytes| bytes.extend_from_slice(&data));
        }
        self.tail.extend_from_slice(&head(kind, flags, stream, data.len()));
        self.length += HEADER_BYTES + data.len();
        let mut before = Bytes::from(std::mem::take(&mut self.tail));
        before.advance(std::mem::take(&mut self.sent));
        self.parts.extend([before, data]);
    }
}
