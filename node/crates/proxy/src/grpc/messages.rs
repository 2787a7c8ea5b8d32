//! gRPC framing: reads messages from an HTTP body, and builds the proxy's own responses.

use std::io::Read;

use bytes::{Buf, Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use revd_http2::grpc::{MessageTooLarge, PREFIX_BYTES, Prefix, frame};
use tonic::body::Body;
use tonic::{Code, Status};

use super::memory::{ConnectionMemory, Reservation};

/// The size limit for a request that the proxy decodes. The servers' default limit is 1.5 MiB.
pub(super) const REQUEST_BYTES_MAX: usize = 64 << 20;

/// A read buffer of up to this size is kept for the next message.
const RETAINED_BYTES_MAX: usize = 4 << 10;

/// How much is decompressed before more memory is reserved.
const INFLATE_STEP_BYTES: usize = 64 << 10;

/// Reads the messages in a body.
pub(super) struct Messages {
    body: Body,
    read: BytesMut,
    /// The size of the allocation behind `read`, including the parts split off for earlier
    /// messages.
    allocated: usize,
    message_bytes_max: usize,
    /// The memory reserved for `read`, if the messages come from a client.
    reservation: Option<Reservation>,
    /// The value of `grpc-encoding`.
    encoding: Option<HeaderValue>,
}

impl Messages {
    pub(super) fn new(body: Body, message_bytes_max: usize) -> Self {
        Self {
            body,
            read: BytesMut::new(),
            allocated: 0,
            message_bytes_max,
            reservation: None,
            encoding: None,
        }
    }

    /// Reads a client's request, and charges the buffers to its connection's memory budget.
    pub(super) fn from_client(body: Body, head: &Parts) -> Self {
        let encoding = head.headers.get("grpc-encoding").cloned();
        let memory = head.extensions.get::<ConnectionMemory>().cloned().unwrap_or_default();
        Self {
            reservation: Some(memory.reservation()),
            encoding,
            ..Self::new(body, REQUEST_BYTES_MAX)
        }
    }

    /// The next message; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            self.charge()?;
            match self.body.frame().await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => {
                        self.read.extend_from_slice(&data);
                        self.allocated = self.allocated.max(self.read.capacity());
                        self.charge()?;
                    }
                    Err(frame) => {
                        let fields = frame.into_trailers().unwrap_or_default();
                        let status = Status::from_header_map(&fields);
                        if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
                            return Err(status);
                        }
                    }
                },
                Some(Err(status)) => return Err(status),
                None if self.read.is_empty() => return Ok(None),
                None => {
                    return Err(Status::internal("the request ends in the middle of a message"));
                }
            }
        }
    }

    /// Shrinks the read buffer if it is mostly unused, and updates the reservation.
    fn charge(&mut self) -> Result<(), Status> {
        if self.allocated > RETAINED_BYTES_MAX.max(4 * self.read.len()) {
            self.read = BytesMut::from(&self.read[..]);
            self.allocated = self.read.capacity();
        }
        self.reservation.as_mut().map_or(Ok(()), |reservation| reservation.resize(self.allocated))
    }

    /// The next message, decoded. Its fields are copied: a watcher holds its key for a long time,
    /// and a slice would retain the whole read buffer.
    pub(super) async fn decode<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        self.next().await?.map(|message| decoded(&message[..])).transpose()
    }

    /// All messages, up to the first error.
    pub(super) fn into_stream(self) -> impl Stream<Item = Result<Bytes, Status>> + Send + 'static {
        stream::unfold(Some(self), |messages| async {
            let mut messages = messages?;
            let next = messages.next().await.transpose()?;
            let rest = next.is_ok().then_some(messages);
            Some((next, rest))
        })
    }

    /// The single request message of a call. It stays charged until `self` is dropped.
    pub(super) async fn only(&mut self) -> Result<Bytes, Status> {
        let missing = || Status::internal("the request has no message");
        self.next().await?.ok_or_else(missing)
    }

    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(prefix) = Prefix::parse(&self.read) else { return Ok(None) };
        let is_compressed = prefix.is_compressed;
        if is_compressed && self.encoding.as_ref().is_none_or(|encoding| encoding != "gzip") {
            return Err(Status::unimplemented(
                "the message is compressed, but the grpc-encoding header is not gzip; use gzip or \
                 no compression",
            ));
        }
        let total = prefix.framed_length(self.message_bytes_max).map_err(too_large)?;
        if self.read.len() < total {
            return Ok(None);
        }
        let message = self.read.split_to(total).freeze().split_off(PREFIX_BYTES);
        if is_compressed { self.inflate(&message).map(Some) } else { Ok(Some(message)) }
    }

    /// Decompresses a message. Like the read buffer, the result is charged until the next read.
    fn inflate(&mut self, compressed: &[u8]) -> Result<Bytes, Status> {
        let (mut decoder, mut message) = (MultiGzDecoder::new(compressed), Vec::new());
        loop {
            let mut step = decoder.by_ref().take(INFLATE_STEP_BYTES as u64);
            let read = step.read_to_end(&mut message).map_err(|error| {
                Status::internal(format!(
                    "grpc: failed to decompress the received message: {error}"
                ))
            })?;
            if message.len() > self.message_bytes_max {
                return Err(Status::resource_exhausted(format!(
                    "grpc: received message after decompression larger than max {}",
                    self.message_bytes_max
                )));
            }
            if let Some(reservation) = &mut self.reservation {
                reservation.resize(self.allocated + message.capacity())?;
            }
            if read < INFLATE_STEP_BYTES {
                return Ok(message.into());
            }
        }
    }
}

/// The error for an oversized message, with grpc-go's text.
pub(super) fn too_large(error: MessageTooLarge) -> Status {
    Status::resource_exhausted(error.to_string())
}

pub(super) fn decoded<M: Message + Default>(message: impl Buf) -> Result<M, Status> {
    M::decode(message)
        .map_err(|error| Status::internal(format!("cannot decode a message: {error}")))
}

/// A gRPC response that streams already framed messages.
pub(super) fn streaming_response(
    messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> Response<Body> {
    let end = stream::once(async { Ok(Frame::trailers(ok_trailers())) });
    grpc_response(Body::new(StreamBody::new(messages.map_ok(Frame::data).chain(end))))
}

/// A gRPC response with one message.
pub(super) fn unary_response(message: &impl Message) -> Response<Body> {
    streaming_response(stream::iter([Ok(frame(&message.encode_to_vec()))]))
}

/// A response with the gRPC content type and this body.
pub(super) fn grpc_response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// The trailers of a successful call.
fn ok_trailers() -> HeaderMap {
    HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))])
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    async fn read(bytes: &'static [u8]) -> Vec<Result<Bytes, Code>> {
        let mut messages = Messages::new(Body::new(Full::new(Bytes::from_static(bytes))), 4);
        let mut found = Vec::new();
        while let Some(next) = messages.next().await.transpose() {
            let is_last = next.is_err();
            found.push(next.map_err(|status| status.code()));
            if is_last {
                break;
            }
        }
        found
    }

    #[tokio::test]
    async fn a_body_is_split_into_messages_and_malformed_ones_are_rejected() {
        let found = read(b"\0\0\0\0\x01a\0\0\0\0\0\0\0\0\0\x02bc").await;
        assert_eq!(found, [Ok("a".into()), Ok(Bytes::new()), Ok("bc".into())]);
        assert_eq!(read(b"").await, []);
        assert_eq!(read(b"\0\0\0\0\x02a").await, [Err(Code::Internal)]);
        assert_eq!(read(b"\x01\0\0\0\x01a").await, [Err(Code::Unimplemented)]);
        assert_eq!(read(b"\0\xff\0\0\0").await, [Err(Code::ResourceExhausted)]);
    }

    #[tokio::test]
    async fn buffered_messages_count_against_the_memory_of_their_connection() {
        let (memory, mut head) =
            (ConnectionMemory::default(), http::Request::new(()).into_parts().0);
        head.extensions.insert(memory.clone());
        let mut others = memory.reservation();
        others.resize(crate::grpc::memory::CONNECTION_BYTES_MAX - 150_000).unwrap();
        let request = || Messages::from_client(Body::new(Full::new(frame(&[7; 100_000]))), &head);
        let mut first = request();
        assert!(first.only().await.is_ok());
        assert_eq!(request().only().await.unwrap_err().code(), Code::ResourceExhausted);
        // A stream releases the memory when it waits for its next message.
        assert!(first.next().await.unwrap().is_none());
        assert!(request().only().await.is_ok());
    }

    #[tokio::test]
    async fn decompression_is_limited_and_charged() {
        let mut compressed = Vec::new();
        let plain = vec![7; 3 * INFLATE_STEP_BYTES];
        let mut encoder = flate2::read::GzEncoder::new(&plain[..], flate2::Compression::fast());
        encoder.read_to_end(&mut compressed).unwrap();
        let inflate = |compressed: &[u8], message_bytes_max, free| {
            let memory = ConnectionMemory::default();
            let mut others = memory.reservation();
            others.resize(crate::grpc::memory::CONNECTION_BYTES_MAX - free).unwrap();
            let reservation = Some(memory.reservation());
            let mut messages =
                Messages { reservation, ..Messages::new(Body::empty(), message_bytes_max) };
            messages.inflate(compressed).map_err(|status| status.code())
        };
        assert_eq!(inflate(&compressed, plain.len(), 1 << 20), Ok(plain.clone().into()));
        assert_eq!(inflate(&compressed, plain.len() - 1, 1 << 20), Err(Code::ResourceExhausted));
        assert_eq!(inflate(&compressed, plain.len(), 1 << 10), Err(Code::ResourceExhausted));
        assert_eq!(inflate(b"no gzip", plain.len(), 1 << 20), Err(Code::Internal));
    }
}
