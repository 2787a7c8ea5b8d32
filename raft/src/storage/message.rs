//! What drivers send each other: the cluster's ID, a Raft message, and the data if it announces a
//! snapshot.

use bytes::{Buf, Bytes};

use crate::{FormatError, RaftMessage};

pub(super) fn encode(cluster: u64, message: &RaftMessage, data: &[u8]) -> Vec<u8> {
    let message = message.encode();
    [&cluster.to_le_bytes(), &(message.len() as u64).to_le_bytes(), &message[..], data].concat()
}

pub(super) fn decode(mut bytes: Bytes) -> Result<(u64, RaftMessage, Bytes), FormatError> {
    let cluster = bytes.try_get_u64_le().map_err(|_| FormatError::Short("cluster ID"))?;
    let len = bytes.try_get_u64_le().ok().filter(|len| *len <= bytes.len() as u64);
    let message = bytes.split_to(len.ok_or(FormatError::Short("length"))? as usize);
    Ok((cluster, RaftMessage::decode(message)?, bytes))
}
