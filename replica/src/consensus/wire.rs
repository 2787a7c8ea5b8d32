//! The wire format of Raft messages, as defined in `FORMAT.md` of `revd-raft`. One frame holds one
//! message; the transport delimits the frames.

use bytes::Bytes;
use revd_raft::Message;

/// Why a frame is not a valid message.
pub use revd_raft::FormatError as WireError;

/// Appends an encoded message to `out`. The same as [`Message::encode_into`].
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    message.encode_into(out);
}

/// Decodes a message. The same as [`Message::decode`].
///
/// # Errors
/// [`WireError`] if the frame is not exactly one valid message.
pub fn decode(frame: Bytes) -> Result<Message, WireError> {
    Message::decode(frame)
}
