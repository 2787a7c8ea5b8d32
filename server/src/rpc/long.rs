//! Records on their way to the client. Only one piece of a long response is in memory.
//!
//! Records may stand behind the other fields of a message, so they are sent as the key space has
//! encoded them, without a copy.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_member::Handle;
use revd_mvcc::{Ranged, ReadError, Rest};
use tokio::task::JoinHandle;
use tokio_stream::Stream;

use super::{answers, errors};
use crate::call::{Long, Records};
use crate::limits::{Account, Charge};
use crate::status::Status;

/// So many bytes of records are read at once. Longer ranges come in pieces.
pub(super) const WHOLE: usize = 1 << 20;

/// The size of a further piece.
pub(super) const PIECE: usize = 256 << 10;

/// Fewer bytes are copied into the message, which is cheaper than to send them apart.
const COPIED: usize = 4096;

/// The part of a response that was not read yet.
pub(super) trait Source: Send + Unpin + 'static {
    /// How many bytes are left.
    fn bytes(&self) -> usize;

    /// Reads at most [`PIECE`] bytes, or one larger record.
    fn next_piece(&mut self) -> Result<Bytes, ReadError>;
}

impl Source for Rest {
    fn bytes(&self) -> usize {
        Self::bytes(self)
    }

    fn next_piece(&mut self) -> Result<Bytes, ReadError> {
        self.next(PIECE)
    }
}

/// The size of the largest piece of a response.
pub(super) fn piece_bytes(response_bytes: usize, largest_record: usize) -> usize {
    response_bytes.min(PIECE.max(largest_record))
}

/// A piece without spare capacity, because the connection is charged only for its length.
pub(super) fn tight(mut piece: Vec<u8>) -> Bytes {
    piece.shrink_to_fit();
    piece.into()
}

/// The answer to a range.
///
/// # Errors
/// The connection has no memory for the piece that is read next.
pub(super) fn ranged(
    (member, account): (&Handle, &Account),
    header: Option<pb::ResponseHeader>,
    mut done: Ranged,
    rest: Option<Rest>,
) -> Result<Long<pb::RangeResponse>, Status> {
    if rest.is_none() && done.kvs.len() < COPIED {
        return Ok(Long { message: answers::ranged(header, done), records: None });
    }
    let first = std::mem::take(&mut done.kvs);
    let records = match rest {
        Some(rest) => {
            let bytes = rest.memory() + piece_bytes(rest.bytes(), rest.largest());
            let charge = account.charge(bytes).map_err(errors::exhausted)?;
            records(member, first, rest, Some(charge))
        }
        None => {
            let (bytes, pieces) = (first.len(), Box::pin(tokio_stream::once(Ok(first))));
            Records { bytes, ready: bytes, pieces }
        }
    };
    Ok(Long { message: answers::ranged(header, done), records: Some(records) })
}

/// `first`, and then the pieces of `rest`. The charge lasts as long as `rest`.
pub(super) fn records(
    member: &Handle,
    first: Bytes,
    rest: impl Source,
    charge: Option<Charge>,
) -> Records {
    let (ready, bytes) = (first.len(), first.len() + rest.bytes());
    let (first, next) = ((ready > 0).then_some(first), Next::Known(Some((rest, charge))));
    Records { bytes, ready, pieces: Box::pin(Pieces { member: member.clone(), first, next }) }
}

/// The pieces of a long response.
struct Pieces<S> {
    member: Handle,
    first: Option<Bytes>,
    next: Next<(S, Option<Charge>)>,
}

enum Next<R> {
    /// Where the next piece begins, if there is one.
    Known(Option<R>),
    /// A thread for blocking work reads it.
    Read(JoinHandle<(R, Result<Bytes, ReadError>)>),
}

impl<S: Source> Stream for Pieces<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        if let Next::Known(rest) = &mut self.next {
            let Some(mut rest) = rest.take().filter(|(rest, _)| rest.bytes() > 0) else {
                return Poll::Ready(None);
            };
            self.next = Next::Read(tokio::task::spawn_blocking(move || {
                let piece = rest.0.next_piece();
                (rest, piece)
            }));
        }
        let Next::Read(reading) = &mut self.next else { unreachable!("it was begun above") };
        let read = ready!(Pin::new(reading).poll(cx));
        self.next = Next::Known(None);
        Poll::Ready(Some(match read {
            Ok((rest, Ok(piece))) => {
                self.next = Next::Known(Some(rest));
                Ok(piece)
            }
            Ok((_, Err(why))) => Err(errors::read_failed(&self.member, why)),
            Err(error) => Err(Status::internal(format!("the read did not end: {error}"))),
        }))
    }
}
