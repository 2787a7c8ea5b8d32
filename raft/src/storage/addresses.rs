//! The members' addresses, which are replicated with the configuration. Only the transport
//! interprets them.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use super::requests::decode_entry;
use crate::{Entry, EntryKind, Index, NodeId, RaftError};

pub(super) type Addresses = BTreeMap<NodeId, String>;

/// Starts an entry that sets an address. No change starts with it.
const TAG: u8 = 0xff;

pub(super) fn check(address: &str) -> Result<(), RaftError> {
    let (bytes, limit) = (address.len(), u8::MAX.into());
    if bytes > limit { Err(RaftError::TooLarge { bytes, limit }) } else { Ok(()) }
}

pub(super) fn put(address: &str, out: &mut Vec<u8>) {
    out.put_u8(address.len() as u8);
    out.put(address.as_bytes());
}

pub(super) fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let len = usize::from(rest.try_get_u8().ok()?);
    str::from_utf8(rest.split_off(..len)?).ok()
}

pub(super) fn encode(addresses: &Addresses) -> Vec<u8> {
    let mut out = Vec::new();
    for (id, address) in addresses {
        out.put_u64_le(id.0);
        put(address, &mut out);
    }
    out
}

pub(super) fn decode(mut rest: &[u8]) -> Option<Addresses> {
    let mut addresses = Addresses::new();
    while !rest.is_empty() {
        addresses.insert(NodeId(rest.try_get_u64_le().ok()?), take(&mut rest)?.to_owned());
    }
    Some(addresses)
}

pub(super) fn encode_change(id: NodeId, address: &str) -> Vec<u8> {
    [vec![TAG], encode(&[(id, address.to_owned())].into())].concat()
}

pub(super) fn decode_change(payload: &[u8]) -> Option<Addresses> {
    decode(payload.strip_prefix(&[TAG])?)
}

pub(super) fn set_by(entry: &Entry) -> Addresses {
    let change = (entry.kind == EntryKind::Configuration).then(|| decode_entry(&entry.data));
    change.flatten().and_then(|it| decode_change(it.2)).unwrap_or_default()
}

/// The addresses in the entries that are not applied yet. A member may be at one of them already,
/// and without a leader, as after a restart, its peers cannot learn that the entry is committed.
#[derive(Debug, Default)]
pub(super) struct Unapplied(Vec<(Index, NodeId, String)>);

impl Unapplied {
    /// The entry replaces all from its index on.
    pub(super) fn append(&mut self, entry: &Entry) {
        self.0.retain(|it| it.0 < entry.index);
        self.0.extend(set_by(entry).into_iter().map(|(id, address)| (entry.index, id, address)));
    }

    pub(super) fn remove_through(&mut self, applied: Index) {
        self.0.retain(|it| it.0 > applied);
    }

    /// Newest first. Only the last change can be uncommitted, so two are enough.
    pub(super) fn of(&self, id: NodeId) -> impl Iterator<Item = &str> {
        self.0.iter().rev().filter(move |it| it.1 == id).map(|it| it.2.as_str()).take(2)
    }
}
