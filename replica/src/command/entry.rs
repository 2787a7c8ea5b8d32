//! The encoding of a command as a Raft log entry. Each command is encoded once, before it is
//! proposed.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | format, 1 |
//! | 1 | 1 | kind, see [`Kind`] |
//! | 2 | 8 | request id |
//! | 10 | 8 | auth revision seen by the API layer; 0 while authentication is disabled |
//! | 18 | 2 | length of the user name |
//! | 20 | … | the user name, UTF-8; empty while authentication is disabled |
//! | … | … | payload: the protobuf message for the kind |
//!
//! All numbers are little-endian. A member shuts down when it encounters an entry of an unknown
//! format or kind, because skipping the entry would make the member's state diverge. A new kind may
//! therefore be proposed only once every member supports it.

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_raft::EntryKind;

use crate::command::convert;
use crate::command::{AlarmAction, AlarmType, Command, Membership, RequestId};
use crate::migration::step;
use crate::migration::step::Follow;
use crate::state::members::Member;
use crate::{auth, v2};

/// The maximum entry size: the WAL's limit minus the Raft entry header.
pub const ENTRY_BYTES_MAX: usize =
    revd_wal::ENTRY_BYTES_MAX - crate::raft_log::store::RECORD_HEADER_BYTES;

/// The maximum size of a member change, or of a migration source's name. A member's row in the
/// store holds the contents of at most two such changes, and is limited to 16 MiB.
const MEMBER_BYTES_MAX: usize = 4 << 20;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 20;

/// The kind of command in an entry. The numbers are part of the format and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// [`Command::Put`]; payload `PutRequest`.
    Put = 1,
    /// [`Command::DeleteRange`]; payload `DeleteRangeRequest`.
    DeleteRange = 2,
    /// [`Command::Txn`]; payload `TxnRequest`.
    Txn = 3,
    /// [`Command::Compact`]; payload `CompactionRequest`.
    Compact = 4,
    /// [`Command::LeaseGrant`]; payload `LeaseGrantRequest`.
    LeaseGrant = 5,
    /// [`Command::LeaseRevoke`]; payload `LeaseRevokeRequest`.
    LeaseRevoke = 6,
    /// [`Command::LeaseExpire`]; payload {1: id, 2: term}.
    LeaseExpire = 7,
    /// [`Command::Alarm`]; payload `AlarmRequest`.
    Alarm = 8,
    /// [`Command::Attributes`]; payload `Member` (id, name and client URLs).
    Attributes = 9,
    /// [`Command::ClusterVersion`]; payload {1: version}.
    ClusterVersion = 10,
    /// [`Command::LeaseCheckpoint`]; payload {repeated 1: {1: id, 2: remaining}, 2: term}.
    LeaseCheckpoint = 11,
    /// [`Command::MemberUpdate`]; payload `Member` (id and peer URLs).
    MemberUpdate = 12,
    /// [`Membership::Add`]; payload `Member`.
    MemberAdd = 13,
    /// [`Membership::Remove`]; payload `Member` (id only).
    MemberRemove = 14,
    /// [`Membership::Promote`]; payload `Member` (id only).
    MemberPromote = 15,
    /// [`Membership::Found`]; payload {repeated 1: `Member`}.
    Found = 16,
    /// [`Membership::Survive`]; payload `Member` (id and peer URLs).
    Survive = 17,
    /// [`Command::Auth`]; payload in `auth/payload.rs`.
    Auth = 18,
    /// [`Command::V2`]; payload in `v2/payload.rs`.
    V2 = 19,
    /// [`Command::Follow`] (live migration); payload in `migration/step.rs`.
    Follow = 20,
}

impl Kind {
    /// The highest kind that this release supports. Members exchange it, because a cluster can use
    /// a kind only once all members support it.
    pub const NEWEST: Self = Self::Follow;
}

/// The user who sent a command. The command is authorized again at apply time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Author {
    /// The user name; empty while authentication is disabled.
    pub user: String,
    /// The auth revision at which the API layer authenticated the user.
    pub auth_revision: u64,
}

/// A decoded entry.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// Identifies the call that waits for the result on the proposing member.
    pub request: RequestId,
    /// The user who sent the command.
    pub author: Author,
    /// The command.
    pub command: Command,
}

/// Why an entry could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// This release does not support the entry's format.
    #[error("log entry has format {0}, but this release supports only {FORMAT}; upgrade revd")]
    Format(u8),
    /// This release does not support the entry's kind.
    #[error("log entry has kind {0}, which this release does not support; upgrade revd")]
    Kind(u8),
    /// The entry is shorter than its fields require.
    #[error("log entry is truncated at {0} bytes")]
    Short(usize),
    /// A membership change in a normal entry, or another command in a configuration entry.
    #[error("the command in a log entry does not match its Raft entry type")]
    Misplaced,
    /// The payload is not a valid message of its kind.
    #[error("cannot decode the payload of a log entry of kind {kind}: {what}")]
    Payload {
        /// The kind of the entry.
        kind: u8,
        /// The decoder's error.
        what: String,
    },
}

#[derive(Clone, PartialEq, prost::Message)]
struct ExpirePayload {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct CheckpointPayload {
    #[prost(message, repeated, tag = "1")]
    leases: Vec<RemainingPayload>,
    #[prost(uint64, tag = "2")]
    term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RemainingPayload {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    remaining: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct BootstrapPayload {
    #[prost(message, repeated, tag = "1")]
    members: Vec<pb::Member>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct VersionPayload {
    #[prost(string, tag = "1")]
    version: String,
}

/// Encodes a command.
pub fn encode(command: &Command, request: RequestId, author: &Author) -> Bytes {
    match command {
        Command::Put(put) => message(Kind::Put, request, author, &convert::put_to_api(put)),
        Command::DeleteRange(delete) => {
            message(Kind::DeleteRange, request, author, &convert::delete_range_to_api(delete))
        }
        Command::Txn(txn) => message(Kind::Txn, request, author, &convert::txn_to_api(txn)),
        &Command::Compact { revision, physical } => {
            let payload = pb::CompactionRequest { revision, physical };
            message(Kind::Compact, request, author, &payload)
        }
        &Command::LeaseGrant { id, ttl } => {
            let payload = pb::LeaseGrantRequest { id, ttl };
            message(Kind::LeaseGrant, request, author, &payload)
        }
        &Command::LeaseRevoke { id } => {
            message(Kind::LeaseRevoke, request, author, &pb::LeaseRevokeRequest { id })
        }
        &Command::LeaseExpire { id, term } => {
            message(Kind::LeaseExpire, request, author, &ExpirePayload { id, term })
        }
        Command::LeaseCheckpoint { remaining, term } => {
            let leases =
                remaining.iter().map(|&(id, remaining)| RemainingPayload { id, remaining });
            let payload = CheckpointPayload { leases: leases.collect(), term: *term };
            message(Kind::LeaseCheckpoint, request, author, &payload)
        }
        &Command::Alarm { action, member, alarm } => {
            let payload = pb::AlarmRequest {
                action: action as i32,
                member_id: member,
                alarm: i32::from(alarm.number()),
            };
            message(Kind::Alarm, request, author, &payload)
        }
        Command::Attributes { member, name, client_urls } => {
            let payload = pb::Member {
                id: *member,
                name: name.clone(),
                client_urls: client_urls.clone(),
                ..pb::Member::default()
            };
            message(Kind::Attributes, request, author, &payload)
        }
        Command::ClusterVersion(version) => {
            let payload = VersionPayload { version: version.clone() };
            message(Kind::ClusterVersion, request, author, &payload)
        }
        Command::MemberUpdate { member, peer_urls } => {
            let peer_urls = peer_urls.clone();
            let payload = pb::Member { id: *member, peer_urls, ..pb::Member::default() };
            message(Kind::MemberUpdate, request, author, &payload)
        }
        Command::Membership(change) => membership(change, request, author),
        Command::Auth(change) => message(Kind::Auth, request, author, &auth::Payload::from(change)),
        Command::V2(change) => message(Kind::V2, request, author, &v2::Payload::from(&**change)),
        Command::Follow(step) => {
            message(Kind::Follow, request, author, &step::Payload::from(&**step))
        }
    }
}

fn membership(change: &Membership, request: RequestId, author: &Author) -> Bytes {
    let only = |id: u64| pb::Member { id, ..pb::Member::default() };
    let (kind, payload) = match change {
        Membership::Found(members) => {
            let members = members.iter().cloned().map(pb::Member::from).collect();
            return message(Kind::Found, request, author, &BootstrapPayload { members });
        }
        Membership::Add(member) => (Kind::MemberAdd, member.clone().into()),
        Membership::Remove(id) => (Kind::MemberRemove, only(*id)),
        Membership::Promote(id) => (Kind::MemberPromote, only(*id)),
        Membership::Survive(member) => (Kind::Survive, member.clone().into()),
    };
    message(kind, request, author, &payload)
}

fn message(kind: Kind, request: RequestId, author: &Author, payload: &impl Message) -> Bytes {
    let user = author.user.as_bytes();
    let user_length = u16::try_from(user.len()).expect("the API layer limits user name length");
    let mut bytes = Vec::with_capacity(HEADER_BYTES + user.len() + payload.encoded_len());
    bytes.push(FORMAT);
    bytes.push(kind as u8);
    bytes.extend_from_slice(&request.0.to_le_bytes());
    bytes.extend_from_slice(&author.auth_revision.to_le_bytes());
    bytes.extend_from_slice(&user_length.to_le_bytes());
    bytes.extend_from_slice(user);
    payload.encode(&mut bytes).expect("encoding into a Vec cannot run out of space");
    Bytes::from(bytes)
}

/// The Raft entry kind for a command.
pub(crate) const fn consensus_kind(command: &Command) -> EntryKind {
    match command {
        Command::Membership(_) => EntryKind::Configuration,
        _ => EntryKind::Normal,
    }
}

/// The number of bytes that `encode` adds to a payload.
pub fn envelope_len(author: &Author) -> usize {
    HEADER_BYTES + author.user.len()
}

/// Whether an entry fits in the WAL and its command in the store. An entry that does not fit must
/// not be proposed, because every member would stop at it.
pub fn can_be_stored(command: &Command, entry: &[u8]) -> bool {
    let bytes_max = match command {
        Command::Attributes { .. } | Command::MemberUpdate { .. } | Command::Membership(_) => {
            MEMBER_BYTES_MAX
        }
        Command::V2(_) => v2::CHANGE_BYTES_MAX,
        Command::Follow(step) if matches!(**step, Follow::Begin { .. }) => MEMBER_BYTES_MAX,
        _ => ENTRY_BYTES_MAX,
    };
    entry.len() <= bytes_max
}

/// Decodes an entry.
///
/// # Errors
/// [`EntryError`] if this version cannot decode the entry. The member must then stop.
pub fn decode(data: &Bytes) -> Result<Decoded, EntryError> {
    check_header(data)?;
    let user_length = usize::from(u16::from_le_bytes([data[18], data[19]]));
    let start = HEADER_BYTES + user_length;
    if data.len() < start {
        return Err(EntryError::Short(data.len()));
    }
    let kind = data[1];
    let unreadable =
        |what: &dyn std::fmt::Display| EntryError::Payload { kind, what: what.to_string() };
    let user =
        std::str::from_utf8(&data[HEADER_BYTES..start]).map_err(|e| unreadable(&e))?.to_owned();
    let author = Author { user, auth_revision: number(data, 10) };
    let command = decode_payload(kind, data.slice(start..))?;
    Ok(Decoded { request: RequestId(number(data, 2)), author, command })
}

fn read<M: Message + Default>(kind: u8, payload: Bytes) -> Result<M, EntryError> {
    M::decode(payload).map_err(|e| EntryError::Payload { kind, what: e.to_string() })
}

/// Decodes a message, and validates it by converting it to `T`.
fn read_into<M, T>(kind: u8, payload: Bytes) -> Result<T, EntryError>
where
    M: Message + Default,
    T: TryFrom<M, Error = String>,
{
    let checked = read::<M>(kind, payload)?.try_into();
    checked.map_err(|what| EntryError::Payload { kind, what })
}

fn decode_payload(kind: u8, payload: Bytes) -> Result<Command, EntryError> {
    Ok(match kind {
        k if k == Kind::Put as u8 => Command::Put(convert::put(read(kind, payload)?)),
        k if k == Kind::DeleteRange as u8 => {
            Command::DeleteRange(convert::delete_range(read(kind, payload)?))
        }
        k if k == Kind::Txn as u8 => Command::Txn(convert::txn(read(kind, payload)?)),
        k if k == Kind::Compact as u8 => {
            let m: pb::CompactionRequest = read(kind, payload)?;
            Command::Compact { revision: m.revision, physical: m.physical }
        }
        k if k == Kind::LeaseGrant as u8 => {
            let m: pb::LeaseGrantRequest = read(kind, payload)?;
            Command::LeaseGrant { id: m.id, ttl: m.ttl }
        }
        k if k == Kind::LeaseRevoke as u8 => {
            let m: pb::LeaseRevokeRequest = read(kind, payload)?;
            Command::LeaseRevoke { id: m.id }
        }
        k if k == Kind::LeaseExpire as u8 => {
            let m: ExpirePayload = read(kind, payload)?;
            Command::LeaseExpire { id: m.id, term: m.term }
        }
        k if k == Kind::LeaseCheckpoint as u8 => {
            let m: CheckpointPayload = read(kind, payload)?;
            let remaining = m.leases.iter().map(|lease| (lease.id, lease.remaining)).collect();
            Command::LeaseCheckpoint { remaining, term: m.term }
        }
        k if k == Kind::Alarm as u8 => alarm(read(kind, payload)?)?,
        k if k == Kind::Attributes as u8 => {
            let m: pb::Member = read(kind, payload)?;
            Command::Attributes { member: m.id, name: m.name, client_urls: m.client_urls }
        }
        k if k == Kind::ClusterVersion as u8 => {
            Command::ClusterVersion(read::<VersionPayload>(kind, payload)?.version)
        }
        k if k == Kind::MemberUpdate as u8 => {
            let m: pb::Member = read(kind, payload)?;
            Command::MemberUpdate { member: m.id, peer_urls: m.peer_urls }
        }
        k if k == Kind::MemberAdd as u8 => {
            Command::Membership(Membership::Add(read::<pb::Member>(kind, payload)?.into()))
        }
        k if k == Kind::MemberRemove as u8 => {
            Command::Membership(Membership::Remove(read::<pb::Member>(kind, payload)?.id))
        }
        k if k == Kind::MemberPromote as u8 => {
            Command::Membership(Membership::Promote(read::<pb::Member>(kind, payload)?.id))
        }
        k if k == Kind::Found as u8 => {
            let m: BootstrapPayload = read(kind, payload)?;
            let members = m.members.into_iter().map(Member::from).collect();
            Command::Membership(Membership::Found(members))
        }
        k if k == Kind::Survive as u8 => {
            Command::Membership(Membership::Survive(read::<pb::Member>(kind, payload)?.into()))
        }
        k if k == Kind::Auth as u8 => Command::Auth(read_into::<auth::Payload, _>(kind, payload)?),
        k if k == Kind::V2 as u8 => {
            Command::V2(Box::new(read_into::<v2::Payload, _>(kind, payload)?))
        }
        k if k == Kind::Follow as u8 => {
            Command::Follow(Box::new(read_into::<step::Payload, _>(kind, payload)?))
        }
        other => return Err(EntryError::Kind(other)),
    })
}

fn alarm(message: pb::AlarmRequest) -> Result<Command, EntryError> {
    let kind = Kind::Alarm as u8;
    let action = match message.action {
        0 => AlarmAction::Get,
        1 => AlarmAction::Activate,
        2 => AlarmAction::Deactivate,
        n => return Err(EntryError::Payload { kind, what: format!("unknown action {n}") }),
    };
    let alarm = AlarmType::from_number(message.alarm).ok_or_else(|| EntryError::Payload {
        kind,
        what: format!("unknown alarm {}", message.alarm),
    })?;
    Ok(Command::Alarm { action, member: message.member_id, alarm })
}

fn check_header(data: &[u8]) -> Result<(), EntryError> {
    match data.first() {
        Some(&FORMAT) if data.len() >= HEADER_BYTES => Ok(()),
        Some(&FORMAT) | None => Err(EntryError::Short(data.len())),
        Some(&other) => Err(EntryError::Format(other)),
    }
}

fn number(data: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(data[at..at + 8].try_into().expect("the slice is 8 bytes long"))
}
