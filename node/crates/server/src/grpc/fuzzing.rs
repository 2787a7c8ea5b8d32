//! Entry points for the gRPC fuzz target.

use bytes::Bytes;

use super::RequestHead;
use super::cost::RequestCost;
use super::wire::{self, MessageSplitter, PREFIX};

/// The messages of a request body that arrives `step` bytes at a time, and the error that ended it.
/// An error is the value of the trailer `grpc-message`.
///
/// # Panics
/// The parser buffers more than one message, or leaves data unread.
#[must_use]
pub fn grpc_messages(
    request_head: &RequestHead,
    body: &[u8],
    step: usize,
    bytes_max: usize,
) -> (Vec<Bytes>, Option<String>) {
    let (mut splitter, mut found) =
        (MessageSplitter::new(request_head.compression().clone(), bytes_max), Vec::new());
    drop(request_head.timeout_field());
    for mut piece in body.chunks(step).map(Bytes::copy_from_slice) {
        while let Some(message) = splitter.next(&mut piece) {
            match message {
                Ok(message) => found.push(message),
                Err(status) => return (found, Some(wire::escaped(status.message()).into_owned())),
            }
        }
        assert!(piece.is_empty() && splitter.buffered() < PREFIX + bytes_max);
    }
    (found, None)
}

/// How many bytes of the memory budget are reserved before a request is decoded.
#[must_use]
pub fn request_cost(service: &str, method: &str, message: &[u8]) -> usize {
    RequestCost::of(service, method).bytes(message)
}
