//! HTTP/2 frame parsing and encoding: a 9-byte header and a payload (RFC 9113, section 4.1).

use bytes::{Buf, Bytes, BytesMut};

use crate::error::{Code, Fatal};

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PUSH_PROMISE: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;
pub(crate) const HAS_PRIORITY: u8 = 0x20;

/// The size of a frame header.
pub(crate) const HEADER_BYTES: usize = 9;

/// A received frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: Bytes,
}

impl Frame {
    /// Splits the next frame off the input. Returns `None` if it is incomplete.
    pub(crate) fn take(input: &mut BytesMut, bytes_max: u32) -> Result<Option<Self>, Fatal> {
        let Some((head, _)) = input.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [a, b, c, kind, flags, ..] = *head;
        let length = u32::from_be_bytes([0, a, b, c]);
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]) & (u32::MAX >> 1);
        if length > bytes_max {
            return Err(Fatal::new(Code::FRAME_SIZE_ERROR, "frame exceeds the maximum frame size"));
        }
        let length = length as usize;
        if input.len() < HEADER_BYTES + length {
            return Ok(None);
        }
        input.advance(HEADER_BYTES);
        Ok(Some(Self { kind, flags, stream, payload: input.split_to(length).freeze() }))
    }

    pub(crate) const fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Removes the padding. Returns its size, including the length byte.
    pub(crate) fn unpad(&mut self) -> Result<usize, Fatal> {
        if !self.has(PADDED) {
            return Ok(0);
        }
        let padded_length = self.payload.len();
        let short = Fatal::protocol("padding exceeds the frame payload");
        let padding = usize::from(*self.payload.first().ok_or(short)?);
        self.payload.advance(1);
        let kept = self.payload.len().checked_sub(padding).ok_or(short)?;
        self.payload.truncate(kept);
        Ok(padded_length - kept)
    }

    /// The payload, which must be exactly `N` bytes long.
    pub(crate) fn exactly<const N: usize>(&self) -> Result<[u8; N], Fatal> {
        let wrong = Fatal::new(Code::FRAME_SIZE_ERROR, "invalid frame length");
        self.payload.as_ref().try_into().map_err(|_| wrong)
    }
}

/// Encodes a frame header.
pub(crate) fn head(kind: u8, flags: u8, stream: u32, length: usize) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(length).expect("payloads are split at the maximum frame size");
    let ([_, a, b, c], id) = (length.to_be_bytes(), stream.to_be_bytes());
    [a, b, c, kind, flags, id[0], id[1], id[2], id[3]]
}
