//! The protobuf encoding of a v2 [`Change`] in a log entry.

use bytes::Bytes;
use prost::Message;

use super::rows::NodeRow;
use super::{Change, Delete, Expected, Inherited, Moment, Operation, Path, Rule, Write};

/// The protobuf message. Which fields are used depends on `operation`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Payload {
    #[prost(uint32, tag = "1")]
    operation: u32,
    #[prost(uint64, tag = "2")]
    at: u64,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
    #[prost(bool, tag = "5")]
    is_dir: bool,
    #[prost(bool, tag = "6")]
    is_recursive: bool,
    #[prost(bool, tag = "7")]
    is_refresh: bool,
    #[prost(uint64, optional, tag = "8")]
    expires: Option<u64>,
    #[prost(message, optional, tag = "9")]
    expected: Option<ExpectedPayload>,
    #[prost(bytes = "bytes", repeated, tag = "10")]
    gone: Vec<Bytes>,
    #[prost(message, repeated, tag = "11")]
    nodes: Vec<NodeRow>,
    #[prost(uint64, tag = "12")]
    index: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ExpectedPayload {
    #[prost(bytes = "bytes", tag = "1")]
    value: Bytes,
    #[prost(uint64, tag = "2")]
    index: u64,
}

const SET: u32 = 1;
const CREATE: u32 = 2;
const UPDATE: u32 = 3;
const SWAP: u32 = 4;
const IN_ORDER: u32 = 5;
const DELETE: u32 = 6;
const EXPIRE: u32 = 7;
const INHERIT: u32 = 8;

impl From<&Expected> for ExpectedPayload {
    fn from(expected: &Expected) -> Self {
        Self { value: expected.value.clone(), index: expected.index }
    }
}

impl From<&Change> for Payload {
    fn from(change: &Change) -> Self {
        let at = change.at.0;
        match &change.operation {
            Operation::Expire => Self { operation: EXPIRE, at, ..Self::default() },
            Operation::Inherit(Inherited { gone, nodes, index }) => Self {
                operation: INHERIT,
                at,
                gone: gone.iter().map(|path| Bytes::copy_from_slice(path.as_bytes())).collect(),
                nodes: nodes.iter().map(NodeRow::from).collect(),
                index: *index,
                ..Self::default()
            },
            Operation::Delete(delete) => Self {
                operation: DELETE,
                at,
                path: Bytes::copy_from_slice(delete.path.as_bytes()),
                is_dir: delete.is_dir,
                is_recursive: delete.is_recursive,
                expected: delete.expected.as_ref().map(Into::into),
                ..Self::default()
            },
            Operation::Write(write) => {
                let (operation, expected) = match &write.rule {
                    Rule::Any => (SET, None),
                    Rule::Absent => (CREATE, None),
                    Rule::Present => (UPDATE, None),
                    Rule::Same(expected) => (SWAP, Some(expected.into())),
                    Rule::InOrder => (IN_ORDER, None),
                };
                Self {
                    operation,
                    at,
                    path: Bytes::copy_from_slice(write.path.as_bytes()),
                    value: write.value.clone(),
                    is_dir: write.is_dir,
                    is_refresh: write.is_refresh,
                    expires: write.expires.map(|moment| moment.0),
                    expected,
                    ..Self::default()
                }
            }
        }
    }
}

impl TryFrom<Payload> for Change {
    type Error = String;

    fn try_from(payload: Payload) -> Result<Self, String> {
        let (at, path) = (Moment(payload.at), Path::read(&payload.path));
        let expected = payload.expected.map(|ExpectedPayload { value, index }| {
            // Copy, so that the value does not keep the whole entry in memory.
            Expected { value: Bytes::copy_from_slice(&value), index }
        });
        let rule = match payload.operation {
            SET => Rule::Any,
            CREATE => Rule::Absent,
            UPDATE => Rule::Present,
            SWAP => Rule::Same(expected.unwrap_or_default()),
            IN_ORDER => Rule::InOrder,
            DELETE => {
                let Payload { is_dir, is_recursive, .. } = payload;
                let delete = Delete { path, is_dir, is_recursive, expected };
                return Ok(Self { at, operation: Operation::Delete(delete) });
            }
            EXPIRE => return Ok(Self { at, operation: Operation::Expire }),
            INHERIT => {
                let gone = payload.gone.iter().map(|path| Path::read(path)).collect();
                let nodes = payload.nodes.into_iter().map(Into::into).collect();
                let inherited = Inherited { gone, nodes, index: payload.index };
                return Ok(Self { at, operation: Operation::Inherit(inherited) });
            }
            other => return Err(format!("unknown v2 operation {other}")),
        };
        let write = Write {
            path,
            value: Bytes::copy_from_slice(&payload.value),
            is_dir: payload.is_dir,
            expires: payload.expires.map(Moment),
            is_refresh: payload.is_refresh,
            rule,
        };
        Ok(Self { at, operation: Operation::Write(write) })
    }
}
