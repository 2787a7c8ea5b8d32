//! What members send each other: the cluster's ID, a Raft message, and a trailer.
//! A [`Notice`] follows a Raft message that has no effect.

use bytes::{Buf, BufMut, Bytes};

use super::addresses;
use crate::{FormatError, Index, NodeId, Position, RaftMessage, Rpc, Term};

/// The sender's term, and a number that ascends within it.
pub(super) type TransferId = (Term, u64);

/// A part of a snapshot's file. The first one is its head, and the last one is empty.
#[derive(Clone, Debug)]
pub(super) struct Chunk {
    pub(super) id: TransferId,
    pub(super) offset: u64,
    /// The CRC-32 of all parts so far.
    pub(super) checksum: u32,
    pub(super) data: Bytes,
}

/// A message that is not for the core.
#[derive(Clone, Debug)]
pub(super) enum Notice {
    /// The sender hears from no leader.
    Leaderless,
    /// The recipient is not in the configuration at this index.
    Removed(Index),
    Chunk(Chunk),
    /// The chunk at this offset is stored.
    Stored(TransferId, u64),
    /// The sender cannot continue this transfer.
    Cancelled(TransferId),
}

pub(super) struct Envelope {
    pub(super) cluster: u64,
    pub(super) message: RaftMessage,
    /// The sender's address, which may be empty.
    pub(super) sender: String,
    pub(super) notice: Option<Notice>,
    /// Empty with a chunk, and from release 0.1.5.
    pub(super) incarnations: Bytes,
}

/// A rejected pre-vote in the first term, which the core ignores.
pub(super) fn without_effect(from: NodeId, to: NodeId) -> RaftMessage {
    let body =
        Rpc::PreVoteResponse { campaign: Term(0), granted: false, committed: Position::default() };
    RaftMessage { from, to, term: Term(1), body }
}

pub(super) fn trailer(sender: &str, notice: Option<&Notice>, incarnations: &[u8]) -> Vec<u8> {
    let (tag, numbers, data): (u8, &[u64], &[u8]) = match notice {
        None => (0, &[], incarnations),
        Some(Notice::Leaderless) => (1, &[], incarnations),
        Some(Notice::Removed(index)) => (2, &[index.0], incarnations),
        Some(Notice::Chunk(it)) => {
            (3, &[it.id.0.0, it.id.1, it.offset, it.checksum.into()], &it.data)
        }
        Some(Notice::Stored(id, offset)) => (4, &[id.0.0, id.1, *offset], incarnations),
        Some(Notice::Cancelled(id)) => (5, &[id.0.0, id.1], incarnations),
    };
    let mut out = Vec::new();
    addresses::put(sender, &mut out);
    out.put_u8(tag);
    numbers.iter().for_each(|number| out.put_u64_le(*number));
    out.put(data);
    out
}

pub(super) fn encode(cluster: u64, message: &RaftMessage, trailer: &[u8]) -> Vec<u8> {
    let message = message.encode();
    [&cluster.to_le_bytes(), &(message.len() as u64).to_le_bytes(), &message[..], trailer].concat()
}

pub(super) fn decode(mut bytes: Bytes) -> Result<Envelope, FormatError> {
    let cluster = bytes.try_get_u64_le().map_err(|_| FormatError::Short("cluster ID"))?;
    let len = bytes.try_get_u64_le().ok().filter(|len| *len <= bytes.len() as u64);
    let message =
        RaftMessage::decode(bytes.split_to(len.ok_or(FormatError::Short("length"))? as usize))?;
    // A snapshot travels in chunks, and its recipient makes this message when it has them all.
    if matches!(message.body, Rpc::Snapshot { .. }) {
        return Err(FormatError::Invalid("kind of message"));
    }
    decode_trailer(cluster, message, &bytes).ok_or(FormatError::Short("trailer"))
}

fn decode_trailer(cluster: u64, message: RaftMessage, bytes: &Bytes) -> Option<Envelope> {
    let mut rest = &bytes[..];
    let (sender, tag) = (addresses::take(&mut rest)?.to_owned(), rest.try_get_u8().ok()?);
    let mut number = || rest.try_get_u64_le().ok();
    let notice = match tag {
        1 => Some(Notice::Leaderless),
        2 => Some(Notice::Removed(Index(number()?))),
        3 => {
            let (id, offset, checksum) =
                ((Term(number()?), number()?), number()?, number()? as u32);
            Some(Notice::Chunk(Chunk { id, offset, checksum, data: bytes.slice_ref(rest) }))
        }
        4 => Some(Notice::Stored((Term(number()?), number()?), number()?)),
        5 => Some(Notice::Cancelled((Term(number()?), number()?))),
        // A later release may add tags.
        _ => None,
    };
    let incarnations = bytes.slice_ref(if matches!(tag, 0..=2 | 4 | 5) { rest } else { &[] });
    Some(Envelope { cluster, message, sender, notice, incarnations })
}
