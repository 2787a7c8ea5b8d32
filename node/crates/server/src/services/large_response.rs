//! Streams the records of a large response in chunks, with only one chunk in memory at a time.
//!
//! Protobuf allows fields in any order. The records are therefore sent after the message's other
//! fields, exactly as the storage layer encoded them, without a copy.
//!
//! The records are found in a copy of the key index, which takes more memory with each write, and
//! cannot be charged. So a response that pauses or lasts long replaces it with a list.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_member::{Handle, LongRead};
use revd_mvcc::store::{RangeResponse, ReadError, RemainingRecords};
use revd_net::task::boxed;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_stream::Stream;

use super::responses;
use crate::errors;
use crate::grpc::call::{LargeResponse, Records};
use crate::limits::{Account, Charge, ReadClass};
use crate::status::{Code, Status};

/// The size of the first read. Larger ranges are streamed.
pub(super) const FIRST_CHUNK_BYTES: usize = 1 << 20;

/// The size of each later chunk.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Records below this total size are copied into the message, which is cheaper than sending them
/// separately.
const COPY_BYTES_MAX: usize = 4096;

/// While keys change, a response keeps its copy of the key index through a pause of this length,
/// and for this long in all.
const INDEX_PAUSE_MAX: Duration = Duration::from_millis(100);
const INDEX_AGE_MAX: Duration = Duration::from_secs(5);

/// The part of a response that has not been read yet.
pub(super) trait ChunkSource: Send + Unpin + 'static {
    /// The reads that remain.
    fn cursors(&mut self) -> impl Iterator<Item = &mut RemainingRecords>;

    /// The number of bytes that remain.
    fn bytes(&self) -> usize;

    /// Reads at most [`CHUNK_BYTES`] bytes, or one larger record.
    fn next_chunk(&mut self) -> Result<Bytes, ReadError>;
}

impl ChunkSource for RemainingRecords {
    fn cursors(&mut self) -> impl Iterator<Item = &mut RemainingRecords> {
        std::iter::once(self)
    }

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

/// The memory that streaming these records needs.
pub(super) fn charged_bytes(rest: &RemainingRecords) -> usize {
    rest.memory() + chunk_bytes(rest.bytes(), rest.largest())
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
            let charge = account.charge(charged_bytes(&rest)).map_err(errors::exhausted)?;
            records(member, account, first, rest, charge)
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
    account: &Account,
    first: Bytes,
    rest: impl ChunkSource,
    charge: Charge,
) -> Records {
    let (ready, left) = (first.len(), rest.bytes());
    let read = member.long_read((rest, vec![charge]));
    let rest = Arc::new(Rest { read, has_advanced: false.into(), failure: OnceLock::new() });
    tokio::spawn(boxed(release_index(member.clone(), account.clone(), Arc::downgrade(&rest))));
    let (member, first) = (member.clone(), (ready > 0).then_some(first));
    let pieces = Box::pin(ChunkStream { member, first, rest: Some(rest), left, reading: None });
    Records { bytes: ready + left, ready, pieces }
}

/// The rest of a large response, with its charges.
struct Rest<S> {
    read: LongRead<(S, Vec<Charge>)>,
    /// Set by each read of a chunk.
    has_advanced: AtomicBool,
    /// Why [`release_index`] has cancelled the read.
    failure: OnceLock<Status>,
}

fn cancelled() -> Status {
    Status::new(
        Code::ResourceExhausted,
        "the response was cancelled to free disk space or memory: the client reads too slowly",
    )
}

/// Makes a response give up its copy of the key index when that is due. Without memory for the
/// list, the response is cancelled.
async fn release_index<S: ChunkSource>(member: Handle, account: Account, rest: Weak<Rest<S>>) {
    let (end, revision) = (Instant::now() + INDEX_AGE_MAX, member.view().revision());
    let rest = loop {
        sleep(INDEX_PAUSE_MAX).await;
        let Some(rest) = rest.upgrade() else { return };
        let is_slow = !rest.has_advanced.swap(false, Relaxed) || Instant::now() >= end;
        if is_slow && member.view().revision() != revision {
            break rest;
        }
    };
    let charged = account.clone();
    let release = move |_permit| {
        let released = rest.read.with(|(source, charges)| {
            let bytes = source.cursors().map(|cursor| cursor.list_bytes()).sum();
            charges.push(charged.charge(bytes).map_err(|_| cancelled())?);
            let released = source.cursors().try_for_each(RemainingRecords::release_index);
            released.map_err(errors::of_read(&member))
        });
        if let Some(Err(failure)) = released {
            rest.failure.get_or_init(|| failure);
            rest.read.cancel();
        }
    };
    // The panic hook reports a failure.
    let _ = account.on_thread(ReadClass::LongCached, release).await;
}

/// The chunks of a large response. Each is read on demand, on a blocking thread.
struct ChunkStream<S> {
    member: Handle,
    first: Option<Bytes>,
    /// `None` after the last chunk or an error.
    rest: Option<Arc<Rest<S>>>,
    /// The size of `rest`.
    left: usize,
    reading: Option<JoinHandle<Option<Result<Bytes, ReadError>>>>,
}

impl<S: ChunkSource> Stream for ChunkStream<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        let Some(rest) = self.rest.clone() else { return Poll::Ready(None) };
        let reading = self.reading.get_or_insert_with(|| {
            let rest = Arc::clone(&rest);
            rest.has_advanced.store(true, Relaxed);
            tokio::task::spawn_blocking(move || rest.read.with(|(source, _)| source.next_chunk()))
        });
        let read = ready!(Pin::new(reading).poll(cx));
        self.reading = None;
        let chunk = match read {
            Ok(Some(chunk)) => chunk.map_err(|why| errors::read_failed(&self.member, why)),
            Ok(None) => Err(rest.failure.get_or_init(cancelled).clone()),
            Err(error) => Err(Status::internal(format!("the read task failed: {error}"))),
        };
        self.left = chunk.as_ref().map_or(0, |chunk| self.left - chunk.len());
        if self.left == 0 {
            self.rest = None;
        }
        Poll::Ready(Some(chunk))
    }
}
