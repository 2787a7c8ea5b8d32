//! HPACK header compression (RFC 7541).

mod decode;
mod encode;
mod huffman;
mod table;

pub(crate) use decode::Decoder;
pub(crate) use encode::Encoder;

/// The initial size of the dynamic table, which is also the largest that this crate uses.
pub(crate) const TABLE_BYTES: usize = 4096;

/// A header block cannot be decoded. This is a connection error, because the dynamic tables of
/// client and server are no longer in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;
