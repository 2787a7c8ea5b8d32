//! Deferred responses: reads the records of a `Txn`, `Put` or `DeleteRange` response after the
//! request has been applied.
//!
//! The member applies a request without reading the records that the response needs: range results
//! and previous key versions. The gRPC handler reads these records afterwards, from the state of
//! the store that the request saw. It first computes their encoded size, because a message is
//! prefixed with its length, and then copies them chunk by chunk as the client reads the response.
//! A response of any size therefore holds one chunk in memory, plus a small amount per operation.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use revd_api::etcdserverpb as pb;
use revd_member::Handle;
use revd_mvcc::store::{DeferredReads, OpResponse, RangeResponse, ReadError, RemainingRecords};

use super::blocking::{self, Attempt};
use super::large_response::{self, CHUNK_BYTES, ChunkSource};
use super::read_limit::{LimitError, ReadLimit};
use super::responses;
use crate::errors;
use crate::grpc::call::LargeResponse;
use crate::limits::{Account, Charge};
use crate::status::{Code, Status};

/// `kvs` of a `RangeResponse`, and `prev_kv` of a `PutResponse`.
const KVS_FIELD: u8 = 2;
/// `prev_kvs` of a `DeleteRangeResponse`.
const PREV_KVS_FIELD: u8 = 3;
/// `responses` of a `TxnResponse`.
const RESPONSES_FIELD: u32 = 3;

/// The memory for the segments of one operation, with the spare capacity of their list.
const OPERATION_BYTES: usize = 2 * 4 * size_of::<Segment>() + 128;

/// A response without its records, and the deferred reads that produce them.
pub(super) struct ResponseOutline {
    pub(super) header: Option<pb::ResponseHeader>,
    pub(super) done: OpResponse,
    pub(super) reads: DeferredReads,
}

/// A response of type `A`, or the first chunk of one that is already encoded.
#[derive(Debug)]
pub(crate) enum Reply<A> {
    Message(A),
    Encoded(Bytes),
}

/// A response that is ready to be sent.
pub(super) struct PreparedResponse {
    first: Bytes,
    rest: Segments,
    charge: Option<Charge>,
}

/// Why a response could not be prepared.
pub(super) enum PrepareError {
    Stopped(LimitError),
    Read(ReadError),
}

/// The encoded response, with cursors in place of its records.
#[derive(Default)]
struct Segments {
    list: VecDeque<Segment>,
    /// The total encoded length of the segments.
    bytes: usize,
}

enum Segment {
    Encoded(Vec<u8>),
    Records { field: u8, rest: RemainingRecords },
}

/// Converts a [`ResponseOutline`] into segments.
struct Planner<'a> {
    reads: &'a DeferredReads,
    limit: ReadLimit<'a>,
    /// The index of the next operation.
    operation: usize,
    largest_record: usize,
    segments: Segments,
}

/// Builds the response to a request that the member has applied.
///
/// # Errors
///
/// The records cannot be read or exceed a limit. The status says that the request was applied, so
/// that the client does not retry it.
pub(super) async fn respond<A>(
    member: &Handle,
    account: &Account,
    outline: ResponseOutline,
) -> Result<LargeResponse<Reply<A>>, Status> {
    let revision = outline.header.as_ref().map_or(0, |header| header.revision);
    let branch = match &outline.done {
        OpResponse::Txn(txn) if txn.succeeded => " (its conditions held)",
        OpResponse::Txn(_) => " (its conditions did not hold)",
        _ => "",
    };
    let owned = account.clone();
    let prepare = move |attempt: &_| Ok(outline.try_prepare(&owned, attempt));
    let of_status = |status: Status| (status.code(), status.message().to_owned());
    let (code, why) = match blocking::read(account, prepare).await {
        Ok(Ok(prepared)) => return Ok(prepared.send(member, account)),
        Ok(Err(PrepareError::Stopped(why))) => (Code::ResourceExhausted, why.to_string()),
        Ok(Err(PrepareError::Read(why))) => of_status(errors::read_failed(member, why)),
        Err(status) => of_status(status),
    };
    let text = format!(
        "revd: the request was applied at revision {revision}{branch}, but its response cannot be \
         sent: {why}; do not repeat the request. Instead, read the keys at that revision or the \
         one before"
    );
    Err(Status::new(code, text))
}

impl PrepareError {
    /// The status for a request that has changed nothing.
    pub(super) fn status(self, member: &Handle) -> Status {
        match self {
            Self::Read(why) => errors::read_failed(member, why),
            Self::Stopped(why) => {
                let text = format!("revd: the response cannot be sent: {why}; request fewer keys");
                Status::new(Code::ResourceExhausted, text)
            }
        }
    }
}

impl From<LimitError> for PrepareError {
    fn from(why: LimitError) -> Self {
        Self::Stopped(why)
    }
}

impl ResponseOutline {
    /// Returns `None` if the response needs another attempt: a longer one, or after a wait.
    pub(super) fn try_prepare(
        &self,
        account: &Account,
        attempt: &Attempt,
    ) -> Option<Result<PreparedResponse, PrepareError>> {
        match self.prepare(account, attempt) {
            Err(PrepareError::Read(ReadError::Fatal(why))) if attempt.postpones(&why) => None,
            prepared => prepared.transpose(),
        }
    }

    /// Measures the response and copies its first chunk. `None` if it has to wait for memory.
    fn prepare(
        &self,
        account: &Account,
        attempt: &Attempt,
    ) -> Result<Option<PreparedResponse>, PrepareError> {
        let mut planner = Planner {
            reads: &self.reads,
            limit: ReadLimit::new(account, attempt),
            operation: 0,
            largest_record: 0,
            segments: Segments::default(),
        };
        planner.response(self.header, &self.done)?;
        let Planner { limit, largest_record, segments: mut rest, .. } = planner;
        ReadLimit::check_length(rest.bytes)?;
        // The connection charges a chunk a second time while sending it. Check now that this will
        // succeed: otherwise the client would not learn that its request was applied.
        let chunk_bytes = large_response::chunk_bytes(rest.bytes, largest_record);
        if attempt.lacks_memory(account, 2 * chunk_bytes) {
            return Ok(None);
        }
        limit.reserve(2 * chunk_bytes)?;
        limit.keep(chunk_bytes)?;
        let first = rest.next_chunk().map_err(PrepareError::Read)?;
        Ok(Some(PreparedResponse { first, rest, charge: limit.into_charge() }))
    }
}

impl PreparedResponse {
    pub(super) fn send<A>(self, member: &Handle, account: &Account) -> LargeResponse<Reply<A>> {
        let Self { first, rest, charge } = self;
        let charge = || charge.unwrap_or_else(|| account.empty_charge());
        let records = (rest.bytes > 0)
            .then(|| large_response::records(member, account, Bytes::new(), rest, charge()));
        LargeResponse { message: Reply::Encoded(first), records }
    }
}

impl Planner<'_> {
    /// Adds the fields of a response.
    fn response(
        &mut self,
        header: Option<pb::ResponseHeader>,
        done: &OpResponse,
    ) -> Result<(), PrepareError> {
        self.limit.keep(OPERATION_BYTES)?;
        match done {
            OpResponse::Range(_) => {
                self.fields(&pb::RangeResponse { header, ..Default::default() });
                let RangeResponse { more, count, .. } = self.records(KVS_FIELD)?;
                self.fields(&pb::RangeResponse { more, count, ..Default::default() });
            }
            OpResponse::Put(_) => {
                self.fields(&pb::PutResponse { header, prev_kv: None });
                self.records(KVS_FIELD)?;
            }
            OpResponse::Deleted(done) => {
                let (deleted, prev_kvs) = (done.deleted, Vec::new());
                self.fields(&pb::DeleteRangeResponse { header, deleted, prev_kvs });
                self.records(PREV_KVS_FIELD)?;
            }
            OpResponse::Txn(txn) => {
                let (succeeded, responses) = (txn.succeeded, Vec::new());
                self.fields(&pb::TxnResponse { header, succeeded, responses });
                txn.responses.iter().try_for_each(|done| self.nested(done))?;
            }
        }
        Ok(())
    }

    /// Adds a `ResponseOp`.
    fn nested(&mut self, done: &OpResponse) -> Result<(), PrepareError> {
        let (field, revision) = match done {
            OpResponse::Range(done) => (1, done.revision),
            OpResponse::Put(done) => (2, done.revision),
            OpResponse::Deleted(done) => (3, done.revision),
            OpResponse::Txn(done) => (4, done.revision),
        };
        let (at, before) = (self.segments.list.len(), self.segments.bytes);
        self.segments.list.push_back(Segment::Encoded(Vec::new()));
        self.response(responses::inner(revision.0), done)?;
        let length = (self.segments.bytes - before) as u64;
        let outer = (encoding::key_len(field) + encoding::encoded_len_varint(length)) as u64;
        let mut prefix = Vec::new();
        for (field, length) in [(RESPONSES_FIELD, outer + length), (field, length)] {
            encoding::encode_key(field, WireType::LengthDelimited, &mut prefix);
            encoding::encode_varint(length, &mut prefix);
        }
        self.segments.bytes += prefix.len();
        self.segments.list[at] = Segment::Encoded(prefix);
        Ok(())
    }

    fn fields(&mut self, fields: &impl Message) {
        let encoded = fields.encode_to_vec();
        self.segments.bytes += encoded.len();
        self.segments.list.push_back(Segment::Encoded(encoded));
    }

    /// Adds the records of the next operation, and returns its `count` and `more` fields.
    fn records(&mut self, field: u8) -> Result<RangeResponse, PrepareError> {
        let measured = self.limit.measure(self.reads, self.operation);
        self.operation += 1;
        let failed =
            |why| self.limit.stopped().map_or(PrepareError::Read(why), PrepareError::Stopped);
        let Some((done, rest)) = measured.map_err(failed)? else {
            return Ok(RangeResponse::default());
        };
        if rest.bytes() > 0 {
            self.limit.keep(rest.memory())?;
            self.largest_record = self.largest_record.max(rest.largest());
            self.segments.bytes += rest.bytes();
            self.segments.list.push_back(Segment::Records { field, rest });
        }
        Ok(done)
    }
}

impl ChunkSource for Segments {
    fn cursors(&mut self) -> impl Iterator<Item = &mut RemainingRecords> {
        self.list.iter_mut().filter_map(|segment| match segment {
            Segment::Records { rest, .. } => Some(rest),
            Segment::Encoded(_) => None,
        })
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn next_chunk(&mut self) -> Result<Bytes, ReadError> {
        let mut chunk = Vec::with_capacity(self.bytes.min(CHUNK_BYTES));
        while let Some(segment) = self.list.front_mut() {
            match segment {
                Segment::Encoded(encoded) if chunk.len() + encoded.len() > CHUNK_BYTES => break,
                Segment::Encoded(encoded) => chunk.extend_from_slice(encoded),
                Segment::Records { field, rest } => {
                    rest.append(*field, CHUNK_BYTES, &mut chunk)?;
                    if rest.bytes() > 0 {
                        break;
                    }
                }
            }
            self.list.pop_front();
        }
        self.bytes -= chunk.len();
        Ok(large_response::shrink_to_fit(chunk))
    }
}

impl<A> From<A> for LargeResponse<Reply<A>> {
    fn from(message: A) -> Self {
        Self { message: Reply::Message(message), records: None }
    }
}

impl<A: Message> Message for Reply<A> {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        match self {
            Self::Message(message) => message.encode_raw(buf),
            Self::Encoded(bytes) => buf.put_slice(bytes),
        }
    }

    fn encoded_len(&self) -> usize {
        match self {
            Self::Message(message) => message.encoded_len(),
            Self::Encoded(bytes) => bytes.len(),
        }
    }

    /// Skips the field: a `Reply` is never decoded.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        encoding::skip_field(wire_type, tag, buf, context)
    }

    fn clear(&mut self) {
        *self = Self::Encoded(Bytes::new());
    }
}
