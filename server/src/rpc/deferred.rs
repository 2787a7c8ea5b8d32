//! Responses of transactions, puts and deletions whose records have not been read yet.
//!
//! The member applies a request without reading ranges and previous versions. The call that waits
//! for the response reads them from the state that the request saw: first it measures them, because
//! a protobuf message begins with its length, and then it copies them piece by piece as the client
//! takes them. So a response of any size holds one piece and a few words for each operation.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use revd_api::etcdserverpb as pb;
use revd_member::Handle;
use revd_mvcc::{DeferredReads, OpDone, Ranged, ReadError, Rest};

use super::long::{self, PIECE, Source};
use super::read_limit::{ReadLimit, Stopped};
use super::{answers, errors, kv};
use crate::call::Long;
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

/// A response without its records, and the reads for them.
pub(super) struct Outline {
    pub(super) header: Option<pb::ResponseHeader>,
    pub(super) done: OpDone,
    pub(super) reads: DeferredReads,
}

/// A response of the type `A`, or the beginning of one that is encoded already.
#[derive(Debug)]
pub(crate) enum Reply<A> {
    Message(A),
    Encoded(Bytes),
}

/// A response that is ready to be sent.
pub(super) struct Prepared {
    first: Bytes,
    rest: Segments,
    charge: Option<Charge>,
}

/// Why there is no response.
pub(super) enum Unprepared {
    Stopped(Stopped),
    Read(ReadError),
}

/// The encoded response, with cursors in place of its records.
#[derive(Default)]
struct Segments {
    list: VecDeque<Segment>,
    /// The bytes of all of them.
    bytes: usize,
}

enum Segment {
    Encoded(Vec<u8>),
    Records { field: u8, rest: Rest },
}

/// Turns an outline into segments.
struct Planner<'a> {
    reads: &'a DeferredReads,
    limit: ReadLimit<'a>,
    /// The number of the next operation.
    operation: usize,
    largest_record: usize,
    segments: Segments,
}

/// The response to a request that the member has applied.
///
/// # Errors
/// The status says that the request was applied, so that the client does not repeat it.
pub(super) async fn respond<A>(
    member: &Handle,
    account: &Account,
    outline: Outline,
) -> Result<Long<Reply<A>>, Status> {
    let revision = outline.header.as_ref().map_or(0, |header| header.revision);
    let branch = match &outline.done {
        OpDone::Txn(txn) if txn.succeeded => " (its conditions held)",
        OpDone::Txn(_) => " (its conditions did not hold)",
        _ => "",
    };
    let prepared = match outline.prepare(account, None) {
        Err(Unprepared::Stopped(Stopped::NotInline)) => {
            let payer = account.clone();
            kv::cancelable(account, move |gone| Ok(outline.prepare(&payer, Some(&gone)))).await?
        }
        prepared => prepared,
    };
    let (code, why) = match prepared {
        Ok(prepared) => return Ok(prepared.send(member)),
        Err(Unprepared::Stopped(why)) => (Code::ResourceExhausted, why.to_string()),
        Err(Unprepared::Read(why)) => {
            let status = errors::read_failed(member, why);
            (status.code(), status.message().to_owned())
        }
    };
    let text = format!(
        "revd: the request was applied at revision {revision}{branch}, but its response cannot be \
         sent: {why}; do not repeat the request, read the keys at that revision or the one before"
    );
    Err(Status::new(code, text))
}

impl Unprepared {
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

impl From<Stopped> for Unprepared {
    fn from(why: Stopped) -> Self {
        Self::Stopped(why)
    }
}

impl Outline {
    /// Measures the response and copies its first piece. For `canceled` see [`ReadLimit::new`].
    pub(super) fn prepare(
        &self,
        account: &Account,
        canceled: Option<&AtomicBool>,
    ) -> Result<Prepared, Unprepared> {
        let mut planner = Planner {
            reads: &self.reads,
            limit: ReadLimit::new(account, canceled),
            operation: 0,
            largest_record: 0,
            segments: Segments::default(),
        };
        planner.response(self.header, &self.done)?;
        let Planner { limit, largest_record, segments: mut rest, .. } = planner;
        ReadLimit::check_length(rest.bytes)?;
        // The connection charges a piece again while it sends it. If that failed, the client would
        // not learn that its request was applied.
        let piece_bytes = long::piece_bytes(rest.bytes, largest_record);
        limit.reserve(2 * piece_bytes)?;
        limit.keep(piece_bytes)?;
        let first = rest.next_piece().map_err(Unprepared::Read)?;
        Ok(Prepared { first, rest, charge: limit.into_charge() })
    }
}

impl Prepared {
    pub(super) fn send<A>(self, member: &Handle) -> Long<Reply<A>> {
        let Self { first, rest, charge } = self;
        let records = (rest.bytes > 0).then(|| long::records(member, Bytes::new(), rest, charge));
        Long { message: Reply::Encoded(first), records }
    }
}

impl Planner<'_> {
    /// Adds the fields of a response.
    fn response(
        &mut self,
        header: Option<pb::ResponseHeader>,
        done: &OpDone,
    ) -> Result<(), Unprepared> {
        self.limit.keep(OPERATION_BYTES)?;
        match done {
            OpDone::Range(_) => {
                self.fields(&pb::RangeResponse { header, ..Default::default() });
                let Ranged { more, count, .. } = self.records(KVS_FIELD)?;
                self.fields(&pb::RangeResponse { more, count, ..Default::default() });
            }
            OpDone::Put(_) => {
                self.fields(&pb::PutResponse { header, prev_kv: None });
                self.records(KVS_FIELD)?;
            }
            OpDone::Deleted(done) => {
                let (deleted, prev_kvs) = (done.deleted, Vec::new());
                self.fields(&pb::DeleteRangeResponse { header, deleted, prev_kvs });
                self.records(PREV_KVS_FIELD)?;
            }
            OpDone::Txn(txn) => {
                let (succeeded, responses) = (txn.succeeded, Vec::new());
                self.fields(&pb::TxnResponse { header, succeeded, responses });
                txn.responses.iter().try_for_each(|done| self.nested(done))?;
            }
        }
        Ok(())
    }

    /// Adds a `ResponseOp`.
    fn nested(&mut self, done: &OpDone) -> Result<(), Unprepared> {
        let (field, revision) = match done {
            OpDone::Range(done) => (1, done.revision),
            OpDone::Put(done) => (2, done.revision),
            OpDone::Deleted(done) => (3, done.revision),
            OpDone::Txn(done) => (4, done.revision),
        };
        let (at, before) = (self.segments.list.len(), self.segments.bytes);
        self.segments.list.push_back(Segment::Encoded(Vec::new()));
        self.response(answers::inner(revision.0), done)?;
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

    /// Adds the records of the next operation, and returns their numbers.
    fn records(&mut self, field: u8) -> Result<Ranged, Unprepared> {
        let measured = self.reads.measure(self.operation, &|cost| self.limit.allows(cost));
        self.operation += 1;
        let failed = |why| self.limit.stopped().map_or(Unprepared::Read(why), Unprepared::Stopped);
        let Some((done, rest)) = measured.map_err(failed)? else { return Ok(Ranged::default()) };
        if rest.bytes() > 0 {
            self.limit.keep(rest.memory())?;
            self.largest_record = self.largest_record.max(rest.largest());
            self.segments.bytes += rest.bytes();
            self.segments.list.push_back(Segment::Records { field, rest });
        }
        Ok(done)
    }
}

impl Source for Segments {
    fn bytes(&self) -> usize {
        self.bytes
    }

    fn next_piece(&mut self) -> Result<Bytes, ReadError> {
        let mut piece = Vec::with_capacity(self.bytes.min(PIECE));
        while let Some(segment) = self.list.front_mut() {
            match segment {
                Segment::Encoded(encoded) if piece.len() + encoded.len() > PIECE => break,
                Segment::Encoded(encoded) => piece.extend_from_slice(encoded),
                Segment::Records { field, rest } => {
                    rest.append(*field, PIECE, &mut piece)?;
                    if rest.bytes() > 0 {
                        break;
                    }
                }
            }
            self.list.pop_front();
        }
        self.bytes -= piece.len();
        Ok(long::tight(piece))
    }
}

impl<A> From<A> for Long<Reply<A>> {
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

    /// A reply is only ever encoded.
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
