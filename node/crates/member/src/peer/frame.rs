//! The framing of Raft messages on a peer stream.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | length of the message, little-endian |
//! | 4 | 4 | CRC-32C of the message |
//! | 8 | … | the message |

use bytes::{Buf, Bytes, BytesMut};
use revd_raft::RaftMessage;
use tokio::io::{AsyncRead, AsyncReadExt};

const HEADER_BYTES: usize = 8;

/// The maximum message size: the largest entry that the WAL accepts, plus the enclosing append
/// message.
const MESSAGE_BYTES_MAX: usize = 80 << 20;

/// The size of a read buffer. Consecutive messages share one buffer, which stays allocated for as
/// long as Raft holds an entry from any of them.
pub(super) const READ_BUFFER_BYTES: usize = 64 << 10;

/// A new buffer is reserved when the current one has less spare capacity than this.
const READ_BYTES_MIN: usize = 4 << 10;

/// Why reading from a stream failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The stream ended in the middle of a frame.
    #[error("the stream ended in the middle of a message")]
    Truncated,
    /// The length in the frame header exceeds [`MESSAGE_BYTES_MAX`].
    #[error("a message of {0} bytes exceeds the limit of {MESSAGE_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The frame was corrupted in transit.
    #[error("message checksum mismatch")]
    Checksum,
    /// The frame does not contain a valid message.
    #[error(transparent)]
    Message(#[from] revd_raft::FormatError),
}

/// Appends a message to `out` as one frame.
pub(super) fn encode(message: &RaftMessage, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    message.encode_into(out);
    let length = out.len() - start - HEADER_BYTES;
    let sum = crc32c::crc32c(&out[start + HEADER_BYTES..]);
    let length = u32::try_from(length).expect("a Raft message is smaller than 4 GiB");
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    out[start + 4..start + HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
}

/// Decodes the frames of a stream.
#[derive(Debug)]
pub(super) struct FrameReader<R> {
    stream: R,
    frames: FrameBuffer,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Starts reading at the current position of `stream`.
    pub(super) fn new(stream: R) -> Self {
        Self { stream, frames: FrameBuffer::default() }
    }

    /// Returns the next message and the size of its frame, or `None` at the end of the stream.
    ///
    /// # Errors
    /// [`FrameError`], after which the stream must be closed.
    pub(super) async fn next(&mut self) -> Result<Option<(RaftMessage, usize)>, FrameError> {
        loop {
            if let Some(next) = self.frames.next()? {
                return Ok(Some(next));
            }
            if self.stream.read_buf(self.frames.reserve(READ_BYTES_MIN)).await? == 0 {
                return self.frames.finish().map(|()| None);
            }
        }
    }
}

/// The bytes of a stream that are not decoded yet.
#[derive(Debug, Default)]
pub(super) struct FrameBuffer {
    buffer: BytesMut,
}

impl FrameBuffer {
    /// Returns the buffer to append to, with space for at least `bytes`.
    pub(super) fn reserve(&mut self, bytes: usize) -> &mut BytesMut {
        if self.buffer.capacity() - self.buffer.len() < bytes {
            self.buffer.reserve(READ_BUFFER_BYTES.max(bytes));
        }
        &mut self.buffer
    }

    /// Returns the next message and the size of its frame, if it is completely buffered.
    pub(super) fn next(&mut self) -> Result<Option<(RaftMessage, usize)>, FrameError> {
        let Some(frame) = self.complete_frame()? else { return Ok(None) };
        let bytes = HEADER_BYTES + frame.len();
        Ok(Some((RaftMessage::decode(frame)?, bytes)))
    }

    /// Whether part of a frame is buffered.
    pub(super) fn is_partial(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Checks that the stream has ended between two frames.
    pub(super) fn finish(&self) -> Result<(), FrameError> {
        if self.is_partial() { Err(FrameError::Truncated) } else { Ok(()) }
    }

    /// Returns the payload of the next frame, if it is completely buffered.
    fn complete_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(header) = self.buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [a, b, c, d, sum @ ..] = *header;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(FrameError::TooLong(length));
        }
        if self.buffer.len() - HEADER_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let message = self.buffer.split_to(length).freeze();
        if crc32c::crc32c(&message) != u32::from_le_bytes(sum) {
            return Err(FrameError::Checksum);
        }
        Ok(Some(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_raft::{Entry, EntryKind, Index, NodeId, Position, Rpc, Term};

    fn append(index: u64, length: usize) -> RaftMessage {
        let position = |index| Position::new(Index(index), Term(1));
        let entry = Entry {
            term: Term(1),
            index: Index(index),
            kind: EntryKind::Normal,
            data: vec![7; length].into(),
        };
        let body =
            Rpc::Append { previous: position(index - 1), entries: vec![entry], commit: Index(0) };
        RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(1), body }
    }

    async fn read(bytes: &[u8]) -> (Vec<RaftMessage>, Result<(), FrameError>) {
        let mut frames = FrameReader::new(bytes);
        let mut messages = Vec::new();
        loop {
            match frames.next().await {
                Ok(Some((message, _))) => messages.push(message),
                Ok(None) => return (messages, Ok(())),
                Err(error) => return (messages, Err(error)),
            }
        }
    }

    #[tokio::test]
    async fn frames_round_trip() {
        let sent: Vec<RaftMessage> = (1..50).map(|n| append(n, n as usize * 1000)).collect();
        let mut bytes = Vec::new();
        sent.iter().for_each(|message| encode(message, &mut bytes));
        let (messages, end) = read(&bytes).await;
        assert!(end.is_ok() && messages == sent, "{} of {}", messages.len(), sent.len());
    }

    #[tokio::test]
    async fn a_stream_that_ends_inside_a_frame_is_an_error() {
        let mut bytes = Vec::new();
        encode(&append(1, 20), &mut bytes);
        for length in 1..bytes.len() {
            let (messages, end) = read(&bytes[..length]).await;
            assert!(messages.is_empty() && matches!(end, Err(FrameError::Truncated)), "{length}");
        }
    }

    #[tokio::test]
    async fn every_bit_flip_is_detected() {
        let mut bytes = Vec::new();
        encode(&append(1, 20), &mut bytes);
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let (messages, end) = read(&bytes).await;
            assert!(messages.is_empty() && end.is_err(), "bit {bit}");
        }
    }
}
