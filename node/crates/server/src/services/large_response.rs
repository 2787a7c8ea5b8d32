//! Streams the records of a large response in chunks, with only one chunk in memory at a time.
//!
//! Protobuf allows fields in any order. The records are therefore sent after the message's other
//! fields, exactly as the storage layer encoded them, without a copy.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_member::{Handle, LongRead};
use revd_mvcc::store::{RangeResponse, ReadError, RemainingRecords};
use tokio::task::JoinHandle;
use tokio_stream::Stream;

use super::responses;
use crate::errors;
use crate::grpc::call::{LargeResponse, Records};
use crate::limits::{Account, Charge};
use crate::status::{Code, Status};

/// The size of the first read. Larger ranges are streamed.
pub(super) const FIRST_CHUNK_BYTES: usize = 1 << 20;

/// The size of each later chunk.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Records below this total size are copied into the message, which is cheaper than sending them
/// separately.
const COPY_BYTES_MAX: usize = 4096;

/// The part of a response that has not been read yet.
pub(super) trait ChunkSource: Send + Unpin + 'static {
    /// The number of bytes that remain.
    fn bytes(&self) -> usize;

    /// Reads at most [`CHUNK_BYTES`] bytes, or one larger record.
    fn next_chunk(&mut self) -> Result<Bytes, ReadError>;
}

impl ChunkSource for RemainingRecords {
    fn bytes(&self) -> usize {
        Self::bytes(self)
    }

    fn next_chunk(&mut self) -> Result<Bytes, ReadError> {
        self.next(CHUNK_BYTES)
    }
}

/// The size of the largest chunk of a response.
pub(super) fn chunk_bytes(response_bytes: usize, largest_record: usize) -> usize {
    response_bytes.min(CHUNK_BYTES.max(largest_record))
}

/// Frees a chunk's spare capacity, because the connection is charged only for its length.
pub(super) fn shrink_to_fit(mut chunk: Vec<u8>) -> Bytes {
    chunk.shrink_to_fit();
    chunk.into()
}

/// Builds the response to a range.
///
/// # Errors
///
/// The client's memory budget cannot cover the next chunk.
pub(super) fn ranged(
    member: &Handle,
    account: &Account,
    header: Option<pb::ResponseHeader>,
    mut done: RangeResponse,
    rest: Option<RemainingRecords>,
) -> Result<LargeResponse<pb::RangeResponse>, Status> {
    if rest.is_none() && done.kvs.len() < COPY_BYTES_MAX {
        return Ok(LargeResponse { message: responses::ranged(header, done), records: None });
    }
    let first = std::mem::take(&mut done.kvs);
    let records = match rest {
        Some(rest) => {
            let bytes = rest.memory() + chunk_bytes(rest.bytes(), rest.largest());
            let charge = account.charge(bytes).map_err(errors::exhausted)?;
            records(member, first, rest, Some(charge))
        }
        None => {
            let (bytes, pieces) = (first.len(), Box::pin(tokio_stream::once(Ok(first))));
            Records { bytes, ready: bytes, pieces }
        }
    };
    Ok(LargeResponse { message: responses::ranged(header, done), records: Some(records) })
}

/// Streams `first`, followed by the chunks of `rest`. The charge is held until `rest` is dropped.
pub(super) fn records(
    member: &Handle,
    first: Bytes,
    rest: impl ChunkSource,
    charge: Option<Charge>,
) -> Records {
    let (ready, bytes) = (first.len(), first.len() + rest.bytes());
    let rest = (rest.bytes() > 0).then(|| (member.long_read(rest), charge));
    let (first, next) = ((ready > 0).then_some(first), ReadState::Idle(rest));
    Records { bytes, ready, pieces: Box::pin(ChunkStream { member: member.clone(), first, next }) }
}

/// The chunks of a large response. Each is read on demand, on a blocking thread.
struct ChunkStream<S> {
    member: Handle,
    first: Option<Bytes>,
    next: ReadState<(LongRead<S>, Option<Charge>)>,
}

enum ReadState<R> {
    /// No read is in progress. Holds the rest of the response, if any.
    Idle(Option<R>),
    /// A blocking thread is reading the next chunk.
    Reading(JoinHandle<(R, Option<Result<Bytes, ReadError>>)>),
}

impl<S: ChunkSource> Stream for ChunkStream<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        if let ReadState::Idle(rest) = &mut self.next {
            let Some(rest) = rest.take().filter(|(rest, _)| rest.with(|it| it.bytes()) != Some(0))
            else {
                return Poll::Ready(None);
            };
            self.next = ReadState::Reading(tokio::task::spawn_blocking(move || {
                let chunk = rest.0.with(S::next_chunk);
                (rest, chunk)
            }));
        }
        let ReadState::Reading(reading) = &mut self.next else {
            unreachable!("the state was set to `Reading` above")
        };
        let read = ready!(Pin::new(reading).poll(cx));
        self.next = ReadState::Idle(None);
        Poll::Ready(Some(match read {
            Ok((rest, Some(Ok(chunk)))) => {
                self.next = ReadState::Idle(Some(rest));
                Ok(chunk)
            }
            Ok((_, None)) => Err(Status::new(
                Code::ResourceExhausted,
                "the response was cancelled to free disk space: the client reads too slowly",
            )),
            Ok((_, Some(Err(why)))) => Err(errors::read_failed(&self.member, why)),
            Err(error) => Err(Status::internal(format!("the read task failed: {error}"))),
        }))
    }
}
