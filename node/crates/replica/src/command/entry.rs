//! The encoding of a command as a Raft log entry. `FORMAT.md` specifies it.
//!
//! A member shuts down when it encounters an entry of an unknown
//! format or kind, because skipping the entry would make the member's state diverge. A new kind may
//! therefore be proposed only once every member supports it.

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_raft::EntryKind;

use crate::command::cluster::Member;
use crate::command::{AlarmAction, AlarmType, Command, Membership, RequestId};
use crate::command::{convert, shared_tags};
use crate::migration::step;
use crate::migration::step::Follow;
use crate::{auth, v2};

/// The maximum entry size: the WAL's limit minus the Raft entry header.
pub const ENTRY_BYTES_MAX: usize = revd_wal::ENTRY_BYTES_MAX - revd_raft::Entry::HEADER_BYTES;

/// The maximum size of a member change, or of a migration source's name. A member's row in the
/// store holds the contents of at most two such changes, and is limited to 16 MiB.
const MEMBER_BYTES_MAX: usize = 4 << 20;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 20;

/// The number that identifies the kind of command in an entry. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Tag {
    /// [`Command::Put`]
    Put = 1,
    /// [`Command::DeleteRange`]
    DeleteRange = 2,
    /// [`Command::Txn`]
    Txn = 3,
    /// [`Command::Compact`]
    Compact = 4,
    /// [`Command::LeaseGrant`]
    LeaseGrant = 5,
    /// [`Command::LeaseRevoke`]
    LeaseRevoke = 6,
    /// [`Command::LeaseExpire`]
    LeaseExpire = 7,
    /// [`Command::Alarm`]
    Alarm = 8,
    /// [`Command::Attributes`]
    Attributes = 9,
    /// [`Command::ClusterVersion`]
    ClusterVersion = 10,
    /// [`Command::LeaseCheckpoint`]
    LeaseCheckpoint = 11,
    /// [`Command::MemberUpdate`]
    MemberUpdate = 12,
    /// [`Membership::Add`]
    MemberAdd = 13,
    /// [`Membership::Remove`]
    MemberRemove = 14,
    /// [`Membership::Promote`]
    MemberPromote = 15,
    /// [`Membership::Found`]
    Bootstrap = 16,
    /// [`Membership::Survive`]
    ForceNewCluster = 17,
    /// [`Command::Auth`]
    Auth = 18,
    /// [`Command::V2`]
    V2 = 19,
    /// [`Command::Migration`]
    Migration = 20,
    /// [`Command::Limits`]
    Limits = 21,
}

impl Tag {
    /// The highest kind that this release supports. Members exchange it, because a cluster can use
    /// a kind only once all members support it.
    pub const NEWEST: Self = Self::Limits;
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
pub struct DecodedEntry {
    /// Identifies the call that waits for the result on the proposing member.
    pub request: RequestId,
    /// The user who sent the command.
    pub author: Author,
    /// The command.
    pub command: Command,
}

/// Why an entry could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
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

impl Command {
    /// Encodes the command as the data of a log entry.
    #[must_use]
    pub fn encode(&self, request: RequestId, author: &Author) -> Bytes {
        encode_command(self, request, author)
    }

    /// Whether `entry`, the encoding of this command, fits in the WAL, and the command in the
    /// store. Otherwise it must not be proposed, because every member would stop at it.
    #[must_use]
    pub fn can_be_stored(&self, entry: &[u8]) -> bool {
        let bytes_max = match self {
            Self::Attributes { .. }
            | Self::MemberUpdate { .. }
            | Self::Membership(_)
            | Self::MigrationState(_) => MEMBER_BYTES_MAX,
            Self::V2(_) => v2::CHANGE_BYTES_MAX,
            Self::Migration(step) if matches!(**step, Follow::Begin { .. }) => MEMBER_BYTES_MAX,
            _ => ENTRY_BYTES_MAX,
        };
        entry.len() <= bytes_max
    }
}

fn encode_command(command: &Command, request: RequestId, author: &Author) -> Bytes {
    match command {
        Command::Put(put) => message(Tag::Put, request, author, &convert::put_to_api(put)),
        Command::DeleteRange(delete) => {
            message(Tag::DeleteRange, request, author, &convert::delete_range_to_api(delete))
        }
        Command::Txn(txn) => message(Tag::Txn, request, author, &convert::txn_to_api(txn)),
        &Command::Compact { revision, physical } => {
            let payload = pb::CompactionRequest { revision, physical };
            message(Tag::Compact, request, author, &payload)
        }
        &Command::LeaseGrant { id, ttl } => {
            let payload = pb::LeaseGrantRequest { id, ttl };
            message(Tag::LeaseGrant, request, author, &payload)
        }
        &Command::LeaseRevoke { id } => {
            message(Tag::LeaseRevoke, request, author, &pb::LeaseRevokeRequest { id })
        }
        &Command::LeaseExpire { id, term } => {
            message(Tag::LeaseExpire, request, author, &ExpirePayload { id, term })
        }
        Command::LeaseCheckpoint { remaining, term } => {
            let leases =
                remaining.iter().map(|&(id, remaining)| RemainingPayload { id, remaining });
            let payload = CheckpointPayload { leases: leases.collect(), term: *term };
            message(Tag::LeaseCheckpoint, request, author, &payload)
        }
        &Command::Alarm { action, member, alarm } => {
            let payload = pb::AlarmRequest {
                action: action as i32,
                member_id: member,
                alarm: i32::from(alarm.number()),
            };
            message(Tag::Alarm, request, author, &payload)
        }
        Command::Attributes { member, name, client_urls, is_read_replica } => {
            let payload = pb::Member {
                id: *member,
                name: name.clone(),
                client_urls: client_urls.clone(),
                is_read_replica: *is_read_replica,
                ..pb::Member::default()
            };
            message(Tag::Attributes, request, author, &payload)
        }
        Command::ClusterVersion(version) => {
            let payload = VersionPayload { version: version.clone() };
            message(Tag::ClusterVersion, request, author, &payload)
        }
        Command::MemberUpdate { member, peer_urls } => {
            let peer_urls = peer_urls.clone();
            let payload = pb::Member { id: *member, peer_urls, ..pb::Member::default() };
            message(Tag::MemberUpdate, request, author, &payload)
        }
        Command::Membership(change) => membership(change, request, author),
        Command::Auth(change) => message(Tag::Auth, request, author, &auth::Payload::from(change)),
        Command::V2(change) => message(Tag::V2, request, author, &v2::Payload::from(&**change)),
        Command::Migration(step) => {
            message(Tag::Migration, request, author, &step::Payload::from(&**step))
        }
        Command::Limits(change) => message(Tag::Limits, request, author, &**change),
        Command::MigrationState(_)
        | Command::TokenKey(_)
        | Command::Downgrade(_)
        | Command::Noop => shared_tags::wrap(command.clone()).encode(request, author),
    }
}

fn membership(change: &Membership, request: RequestId, author: &Author) -> Bytes {
    let only = |id: u64| pb::Member { id, ..pb::Member::default() };
    let (kind, payload) = match change {
        Membership::Found(members) => {
            let members = members.iter().cloned().map(pb::Member::from).collect();
            return message(Tag::Bootstrap, request, author, &BootstrapPayload { members });
        }
        Membership::Add(member) => (Tag::MemberAdd, member.clone().into()),
        Membership::Remove(id) => (Tag::MemberRemove, only(*id)),
        Membership::Promote(id) => (Tag::MemberPromote, only(*id)),
        Membership::Survive(member) => (Tag::ForceNewCluster, member.clone().into()),
    };
    message(kind, request, author, &payload)
}

fn message(kind: Tag, request: RequestId, author: &Author, payload: &impl Message) -> Bytes {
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

impl DecodedEntry {
    /// Decodes an entry.
    ///
    /// # Errors
    /// [`EntryError`] if this version cannot decode the entry. The member must then stop.
    pub fn decode(data: &Bytes) -> Result<DecodedEntry, EntryError> {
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
        let command = shared_tags::unwrap(decode_payload(kind, data.slice(start..))?);
        Ok(DecodedEntry { request: RequestId(number(data, 2)), author, command })
    }
}

/// The key of a put, without decoding the entry. Only a hint: it expects this release's order of
/// fields.
pub(crate) fn put_key(data: &[u8]) -> Option<&[u8]> {
    const KEY_FIELD: u8 = 0x0a;
    let header = data.first_chunk::<HEADER_BYTES>().filter(|it| it[1] == Tag::Put as u8)?;
    let user_length = usize::from(u16::from_le_bytes([header[18], header[19]]));
    let mut field = data.get(HEADER_BYTES + user_length..)?.strip_prefix(&[KEY_FIELD])?;
    let len = prost::decode_length_delimiter(&mut field).ok()?;
    field.get(..len)
}

/// The lease that an entry revokes, if it is a revocation. Cheap for any other entry.
pub(crate) fn revoked_lease(data: &Bytes) -> Option<i64> {
    if data.get(1) != Some(&(Tag::LeaseRevoke as u8)) {
        return None;
    }
    match DecodedEntry::decode(data).ok()?.command {
        Command::LeaseRevoke { id } => Some(id),
        _ => None,
    }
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
        k if k == Tag::Put as u8 => Command::Put(convert::put(read(kind, payload)?)),
        k if k == Tag::DeleteRange as u8 => {
            Command::DeleteRange(convert::delete_range(read(kind, payload)?))
        }
        k if k == Tag::Txn as u8 => Command::Txn(convert::txn(read(kind, payload)?)),
        k if k == Tag::Compact as u8 => {
            let m: pb::CompactionRequest = read(kind, payload)?;
            Command::Compact { revision: m.revision, physical: m.physical }
        }
        k if k == Tag::LeaseGrant as u8 => {
            let m: pb::LeaseGrantRequest = read(kind, payload)?;
            Command::LeaseGrant { id: m.id, ttl: m.ttl }
        }
        k if k == Tag::LeaseRevoke as u8 => {
            let m: pb::LeaseRevokeRequest = read(kind, payload)?;
            Command::LeaseRevoke { id: m.id }
        }
        k if k == Tag::LeaseExpire as u8 => {
            let m: ExpirePayload = read(kind, payload)?;
            Command::LeaseExpire { id: m.id, term: m.term }
        }
        k if k == Tag::LeaseCheckpoint as u8 => {
            let m: CheckpointPayload = read(kind, payload)?;
            let remaining = m.leases.iter().map(|lease| (lease.id, lease.remaining)).collect();
            Command::LeaseCheckpoint { remaining, term: m.term }
        }
        k if k == Tag::Alarm as u8 => alarm(read(kind, payload)?)?,
        k if k == Tag::Attributes as u8 => {
            let pb::Member { id, name, client_urls, is_read_replica, .. } = read(kind, payload)?;
            Command::Attributes { member: id, name, client_urls, is_read_replica }
        }
        k if k == Tag::ClusterVersion as u8 => {
            Command::ClusterVersion(read::<VersionPayload>(kind, payload)?.version)
        }
        k if k == Tag::MemberUpdate as u8 => {
            let m: pb::Member = read(kind, payload)?;
            Command::MemberUpdate { member: m.id, peer_urls: m.peer_urls }
        }
        k if k == Tag::MemberAdd as u8 => {
            Command::Membership(Membership::Add(read::<pb::Member>(kind, payload)?.into()))
        }
        k if k == Tag::MemberRemove as u8 => {
            Command::Membership(Membership::Remove(read::<pb::Member>(kind, payload)?.id))
        }
        k if k == Tag::MemberPromote as u8 => {
            Command::Membership(Membership::Promote(read::<pb::Member>(kind, payload)?.id))
        }
        k if k == Tag::Bootstrap as u8 => {
            let m: BootstrapPayload = read(kind, payload)?;
            let members = m.members.into_iter().map(Member::from).collect();
            Command::Membership(Membership::Found(members))
        }
        k if k == Tag::ForceNewCluster as u8 => {
            Command::Membership(Membership::Survive(read::<pb::Member>(kind, payload)?.into()))
        }
        k if k == Tag::Auth as u8 => Command::Auth(read_into::<auth::Payload, _>(kind, payload)?),
        k if k == Tag::V2 as u8 => {
            Command::V2(Box::new(read_into::<v2::Payload, _>(kind, payload)?))
        }
        k if k == Tag::Migration as u8 => {
            Command::Migration(Box::new(read_into::<step::Payload, _>(kind, payload)?))
        }
        k if k == Tag::Limits as u8 => Command::Limits(Box::new(read(kind, payload)?)),
        other => return Err(EntryError::Kind(other)),
    })
}

fn alarm(message: pb::AlarmRequest) -> Result<Command, EntryError> {
    let kind = Tag::Alarm as u8;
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
