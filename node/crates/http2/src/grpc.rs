//! gRPC message framing: the 5-byte prefix in front of each message in a request or response body.
//!
//! Buffering and decompression are left to the caller, because they depend on how it accounts for
//! memory. [`Connection`](crate::Connection) does not use this module.

use std::fmt;

use bytes::Bytes;

/// The size of a prefix: one byte for the compressed flag, and four for the length.
pub const PREFIX_BYTES: usize = 5;

/// The prefix of a length-prefixed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prefix {
    /// Whether the message is compressed with the algorithm in `grpc-encoding`.
    pub is_compressed: bool,
    /// The length of the message on the wire, without the prefix.
    pub length: usize,
}

impl Prefix {
    /// Parses the prefix at the start of `bytes`. Returns `None` if it is incomplete.
    #[inline]
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [flag, length @ ..] = bytes.first_chunk::<PREFIX_BYTES>()?;
        Some(Self { is_compressed: *flag != 0, length: u32::from_be_bytes(*length) as usize })
    }

    /// The length of the message together with its prefix.
    ///
    /// # Errors
    /// [`MessageTooLarge`] if the message is longer than `bytes_max`.
    #[inline]
    pub const fn framed_length(self, bytes_max: usize) -> Result<usize, MessageTooLarge> {
        if self.length > bytes_max {
            return Err(MessageTooLarge { length: self.length, bytes_max });
        }
        Ok(PREFIX_BYTES + self.length)
    }
}

/// A received message exceeds the size limit. `Display` gives grpc-go's text, which is sent with
/// the status `RESOURCE_EXHAUSTED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageTooLarge {
    length: usize,
    bytes_max: usize,
}

impl fmt::Display for MessageTooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "grpc: received message larger than max ({} vs. {})", self.length, self.bytes_max)
    }
}

impl std::error::Error for MessageTooLarge {}

/// Encodes the prefix of an uncompressed message.
///
/// # Panics
/// `length` is 4 GiB or more.
#[inline]
#[must_use]
pub fn encode_prefix(length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = u32::try_from(length).expect("messages are below 4 GiB").to_be_bytes();
    [0, a, b, c, d]
}

/// Copies an uncompressed message, and puts its prefix in front.
///
/// # Panics
/// As [`encode_prefix`].
#[must_use]
pub fn frame(message: &[u8]) -> Bytes {
    [&encode_prefix(message.len())[..], message].concat().into()
}

/// Splits `bytes` into messages, each with its prefix. An incomplete last message is ignored.
#[inline]
pub fn messages(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (message, rest) =
            bytes.split_at_checked(PREFIX_BYTES + Prefix::parse(bytes)?.length)?;
        bytes = rest;
        Some(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn framed_messages_are_split_and_checked_against_the_limit() {
        let body = [frame(b"abc"), frame(b""), frame(b"cut").slice(..7)].concat();
        assert_eq!(messages(&body).collect::<Vec<_>>(), [&b"\0\0\0\0\x03abc"[..], &[0; 5]]);
        assert_eq!(Prefix::parse(&body[..4]), None);
        let prefix = Prefix::parse(b"\x01\0\0\x01\0").unwrap();
        assert_eq!((prefix.is_compressed, prefix.framed_length(256)), (true, Ok(261)));
        let error = prefix.framed_length(255).unwrap_err().to_string();
        assert_eq!(error, "grpc: received message larger than max (256 vs. 255)");
    }
}
