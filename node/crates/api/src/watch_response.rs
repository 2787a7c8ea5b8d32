//! A hand-written `WatchResponse` that keeps its events encoded.

use bytes::Bytes;
use prost::{DecodeError, Message};

use crate::etcdserverpb::ResponseHeader;
use crate::mvccpb::Event;

/// A message of a watch stream, with its events in encoded form.
///
/// The server encodes an event once, and all responses with that event share the bytes. A repeated
/// message and a repeated `bytes` field have the same wire format, so prost's derived code produces
/// the same encoding as the generated message.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct WatchResponse {
    /// The responding member, and the revision of the events, or of the store if there are none.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The id of the watch, or -1 if the response is about the whole stream.
    #[prost(int64, tag = "2")]
    pub watch_id: i64,
    /// True if this is the response to a create request.
    #[prost(bool, tag = "3")]
    pub created: bool,
    /// True if the watch was cancelled or rejected.
    #[prost(bool, tag = "4")]
    pub canceled: bool,
    /// The oldest available revision if the watch needs compacted history; otherwise 0.
    #[prost(int64, tag = "5")]
    pub compact_revision: i64,
    /// Why the server cancelled the watch.
    #[prost(string, tag = "6")]
    pub cancel_reason: String,
    /// True if more fragments of this response follow.
    #[prost(bool, tag = "7")]
    pub fragment: bool,
    /// The encoded [`Event`]s, in revision order.
    ///
    /// Decoding the response does not check them. A malformed event is reported only by
    /// [`WatchResponse::decode_events`].
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub events: Vec<Bytes>,
}

impl WatchResponse {
    /// Decodes the events. Keys and values are slices of the encoded events, not copies.
    ///
    /// # Errors
    ///
    /// If an element of `events` is not an encoded event.
    pub fn decode_events(&self) -> Result<Vec<Event>, DecodeError> {
        self.events.iter().cloned().map(Event::decode).collect()
    }
}
