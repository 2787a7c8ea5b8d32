//! An *incarnation* is a random number that identifies a member's directory. A member stores the
//! first one that it learns for each ID, so it notices a peer that has lost its votes and entries.
//! Followers exchange no messages, so each message has the incarnations of all members.

use bytes::Buf;

use crate::NodeId;

#[allow(clippy::disallowed_types, reason = "a caller's seed would repeat in an empty directory")]
pub(super) fn random() -> u64 {
    std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ())
}

pub(super) fn encode<'a>(all: impl IntoIterator<Item = (&'a NodeId, &'a u64)>) -> Vec<u8> {
    all.into_iter().flat_map(|(id, number)| [id.0, *number]).flat_map(u64::to_le_bytes).collect()
}

pub(super) fn decode(bytes: &[u8]) -> impl Iterator<Item = (NodeId, u64)> {
    bytes.chunks_exact(16).map(|mut pair| (NodeId(pair.get_u64_le()), pair.get_u64_le()))
}
