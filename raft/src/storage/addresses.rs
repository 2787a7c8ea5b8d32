//! The members' addresses, which are replicated with the configuration. Only the transport
//! interprets them.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use crate::{NodeId, RaftError};

pub(super) type Addresses = BTreeMap<NodeId, String>;

/// Starts an entry that sets an address. No change does, so release 0.1.3 skips such an entry.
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
