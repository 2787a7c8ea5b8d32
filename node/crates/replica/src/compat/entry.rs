//! The released functions that encode and decode log entries.

use bytes::Bytes;

use super::Command;
use crate::{Author, DecodedEntry, EntryError, RaftCommand, RequestId};

#[deprecated(note = "use `Tag`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Put = 1,
    DeleteRange = 2,
    Txn = 3,
    Compact = 4,
    LeaseGrant = 5,
    LeaseRevoke = 6,
    LeaseExpire = 7,
    Alarm = 8,
    Attributes = 9,
    ClusterVersion = 10,
    LeaseCheckpoint = 11,
    MemberUpdate = 12,
    MemberAdd = 13,
    MemberRemove = 14,
    MemberPromote = 15,
    Found = 16,
    Survive = 17,
    Auth = 18,
    V2 = 19,
    Follow = 20,
}

impl Kind {
    pub const NEWEST: Self = Self::Follow;
}

#[deprecated(note = "use `DecodedEntry`")]
#[derive(Clone, Debug)]
pub struct Decoded {
    pub request: RequestId,
    pub author: Author,
    pub command: Command,
}

impl From<Decoded> for DecodedEntry {
    fn from(entry: Decoded) -> Self {
        Self { request: entry.request, author: entry.author, command: entry.command.into() }
    }
}

impl From<DecodedEntry> for Decoded {
    fn from(entry: DecodedEntry) -> Self {
        Self { request: entry.request, author: entry.author, command: entry.command.into() }
    }
}

#[deprecated(note = "use `RaftCommand::encode`")]
pub fn encode(command: &Command, request: RequestId, author: &Author) -> Bytes {
    RaftCommand::from(command.clone()).encode(request, author)
}

#[deprecated(note = "use `RaftCommand::can_be_stored`")]
pub fn can_be_stored(command: &Command, entry: &[u8]) -> bool {
    RaftCommand::from(command.clone()).can_be_stored(entry)
}

#[deprecated(note = "use `DecodedEntry::decode`")]
pub fn decode(data: &Bytes) -> Result<Decoded, EntryError> {
    DecodedEntry::decode(data).map(Into::into)
}
