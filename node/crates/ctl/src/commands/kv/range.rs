//! Reads the response to a Range request while it arrives, so that it need not fit in memory.
//!
//! A gRPC library would buffer the whole message. Unlike RangeStream or a series of pages, one
//! Range request works with every server, sort order and filter, starts with the header, and cannot
//! be interrupted by a compaction.

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use http::{HeaderMap, Request, Version};
use http_body_util::{BodyExt, Full};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use revd_api::Kvs;
use revd_api::etcdserverpb::{RangeRequest, RangeResponse};
use revd_client::{Code, Connection, FailureKind, Status};
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;
use tonic::client::GrpcService;

/// How much is read before records are returned.
const BATCH_BYTES: usize = 256 << 10;

/// A gRPC message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;

/// The first byte of each record: the key of the length-delimited field 2, `kvs`.
const RECORD_KEY: u8 = 0x12;

const ELECTION_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct RangeReader {
    /// The fields other than the records, as far as they have been read.
    pub(super) summary: RangeResponse,
    /// `None` after the server has reported success.
    body: Option<Body>,
    buffer: BytesMut,
    /// The length of the rest of the message, including the buffer.
    remaining: usize,
    /// The limit for each wait for the server. The caller may take any time between the waits.
    timeout: Duration,
}

impl RangeReader {
    pub(super) async fn open(
        connection: &Connection,
        request: &RangeRequest,
        limit: Duration,
    ) -> Result<Self, Status> {
        let start = Instant::now();
        let is_election = |status: &Status| FailureKind::of(status) == Some(FailureKind::NoLeader);
        loop {
            let attempt = Self::send(connection.clone(), request, limit);
            match timeout(limit, attempt).await.map_err(|_| timed_out(limit))? {
                Err(status) if is_election(&status) && start.elapsed() < limit => {
                    sleep(ELECTION_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    /// The request has no `grpc-timeout`, because the server would apply it to the whole response.
    async fn send(
        mut connection: Connection,
        request: &RangeRequest,
        timeout: Duration,
    ) -> Result<Self, Status> {
        let mut message = BytesMut::new();
        message.put_u8(0);
        message.put_u32(request.encoded_len() as u32);
        message.extend(request.encode_to_vec());
        let call = Request::post("/etcdserverpb.KV/Range")
            .version(Version::HTTP_2)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("hasleader", if request.serializable { "false" } else { "true" })
            .body(Body::new(Full::new(message.freeze())))
            .expect("the path and the headers are valid");
        let (head, body) = connection.call(call).await?.into_parts();
        if !has_succeeded(&head.headers)? && !head.status.is_success() {
            return Err(malformed(format_args!("it has the HTTP status {}", head.status)));
        }
        let (summary, buffer) = Default::default();
        let mut reader = Self { summary, body: Some(body), buffer, remaining: 0, timeout };
        reader.fill(PREFIX_BYTES).await?;
        if reader.buffer.len() < PREFIX_BYTES || reader.buffer.get_u8() != 0 {
            return Err(malformed("it does not start with an uncompressed message"));
        }
        reader.remaining = reader.buffer.get_u32() as usize;
        Ok(reader)
    }

    /// The next records, or `None` once the whole response has arrived.
    pub(super) async fn next(&mut self) -> Result<Option<Kvs>, Status> {
        self.fill(BATCH_BYTES).await?;
        loop {
            let length = similar_fields_length(&self.buffer);
            if length == 0 && self.body.is_some() && self.buffer.len() <= self.remaining {
                self.fill(self.buffer.len() + 1).await?;
            } else if length == 0 && self.remaining == 0 && self.buffer.is_empty() {
                return Ok(None);
            } else if length == 0 || length > self.remaining {
                return Err(malformed("its message is incomplete or invalid"));
            } else {
                self.remaining -= length;
                let fields = self.buffer.split_to(length).freeze();
                if fields[0] == RECORD_KEY {
                    return Ok(Some(Kvs::from_encoded(fields)));
                }
                self.summary.merge(fields).map_err(malformed)?;
            }
        }
    }

    /// Reads until the buffer has this length or the response has ended.
    async fn fill(&mut self, length: usize) -> Result<(), Status> {
        while self.buffer.len() < length {
            let Some(body) = &mut self.body else { break };
            let frame = timeout(self.timeout, body.frame()).await;
            let frame = frame.map_err(|_| timed_out(self.timeout))?;
            let frame = frame.ok_or_else(|| malformed("it ends without a status"))??;
            if let Some(data) = frame.data_ref() {
                self.buffer.extend_from_slice(data);
            } else if frame.trailers_ref().map_or(Ok(false), has_succeeded)? {
                self.body = None;
            }
        }
        Ok(())
    }
}

/// Whether the headers or trailers have a gRPC status. A status other than OK is the error.
fn has_succeeded(headers: &HeaderMap) -> Result<bool, Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        status => Ok(status.is_some()),
    }
}

/// The length of the complete protobuf fields at the start that have the same first byte.
fn similar_fields_length(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while rest.first().is_some_and(|first| *first == bytes[0]) {
        let mut after = rest;
        let Ok((tag, wire_type)) = decode_key(&mut after) else { break };
        if skip_field(wire_type, tag, &mut after, DecodeContext::default()).is_err() {
            break;
        }
        rest = after;
    }
    bytes.len() - rest.len()
}

fn timed_out(limit: Duration) -> Status {
    Status::deadline_exceeded(format!("no response within {limit:?}"))
}

pub(super) fn malformed(why: impl std::fmt::Display) -> Status {
    Status::internal(format!("cannot read the server's response: {why}"))
}
