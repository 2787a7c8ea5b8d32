//! What an entry of etcd's log does, as a command of ours.
//!
//! The members of a cluster translate their logs each for itself, and consensus takes entries with
//! the same index and term for the same. So the translation depends only on the entry
//! and on those before it ([`crate::replay`]).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use revd_api::authpb::UserAddOptions;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request as Operation;
use revd_replica::auth::{Change, PasswordHash, Secret};
use revd_replica::command::{AlarmAction, AlarmType};
use revd_replica::{Author, Caller, Command, Member, Membership, convert};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

use crate::replay::Version;
use crate::wal::Entry;
use crate::{Error, members, v2};

/// The shortest lease that etcd grants with its usual settings, in seconds.
const TTL_MIN: i64 = 2;

/// What bcrypt costs in etcd, unless somebody has changed it.
const BCRYPT_COST: u32 = 10;

/// An ordinary entry. The fields of requests that change nothing are only there to be known.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(message, optional, tag = "11")]
    lease_checkpoint: Option<LeaseCheckpoint>,
    #[prost(message, optional, tag = "1000")]
    auth_enable: Option<pb::AuthEnableRequest>,
    #[prost(message, optional, tag = "1011")]
    auth_disable: Option<pb::AuthDisableRequest>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<pb::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<pb::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<pb::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<pb::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1203")]
    role_grant: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke: Option<pb::AuthRoleRevokePermissionRequest>,

    #[prost(bytes = "bytes", optional, tag = "3")]
    range: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1012")]
    authenticate: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1013")]
    auth_status: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1102")]
    user_get: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1106")]
    user_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1107")]
    role_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1202")]
    role_get: Option<Bytes>,
    /// The members of the new cluster decide on its version themselves.
    #[prost(bytes = "bytes", optional, tag = "1300")]
    cluster_version: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1302")]
    downgrade: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "9900")]
    downgrade_test: Option<Bytes>,
}

/// The one ordinary request that is about a member.
#[derive(Clone, PartialEq, Message)]
struct AboutMember {
    #[prost(message, optional, tag = "1301")]
    attributes: Option<Attributes>,
}

/// The request by which etcd sets the version of the cluster, from 3.5 on.
#[derive(Clone, PartialEq, Message)]
struct AboutVersion {
    #[prost(message, optional, tag = "1300")]
    set: Option<SetVersion>,
}

#[derive(Clone, PartialEq, Message)]
struct SetVersion {
    #[prost(bytes = "bytes", tag = "1")]
    version: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct LeaseCheckpoint {
    #[prost(message, repeated, tag = "1")]
    checkpoints: Vec<Remaining>,
}

#[derive(Clone, PartialEq, Message)]
struct Remaining {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    remaining: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(uint64, tag = "1")]
    member: u64,
    #[prost(message, optional, tag = "2")]
    attributes: Option<NameAndUrls>,
}

#[derive(Clone, PartialEq, Message)]
struct NameAndUrls {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct ChangeOfMembers {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

/// A command that changes nothing. It keeps the place of an entry in the log.
pub(crate) const fn nothing() -> Command {
    Command::LeaseCheckpoint { remaining: Vec::new(), term: 0 }
}

/// What an entry does, if it is about members.
pub(crate) fn about_members(entry: &Entry) -> Result<Option<Command>, Error> {
    let unknown = |what: String| Error::Entry { index: entry.index, what };
    let unreadable = |error: prost::DecodeError| unknown(error.to_string());
    if entry.kind == Entry::CHANGE {
        let change = ChangeOfMembers::decode(entry.data.clone()).map_err(unreadable)?;
        return change_of_members(&change).map(Some).map_err(unknown);
    }
    if let Some(request) = v2::Request::of(entry) {
        return Ok(attributes_in_v2(&request));
    }
    let request = AboutMember::decode(entry.data.clone()).map_err(unreadable)?;
    Ok(request.attributes.map(|Attributes { member, attributes }| {
        let NameAndUrls { name, client_urls } = attributes.unwrap_or_default();
        Command::Attributes { member, name, client_urls }
    }))
}

/// The cluster version that an entry sets.
pub(crate) fn cluster_version(entry: &Entry) -> Option<Version> {
    if let Some(request) = v2::Request::of(entry) {
        return Version::parse(&request.value).filter(|_| request.path == "/0/version");
    }
    let request = AboutVersion::decode(entry.data.clone()).ok().filter(|_| entry.kind == 0)?;
    Version::parse(&request.set?.version)
}

/// What an entry does, and who has asked for it. With `skips_ranges`, a Txn loses its ranges, but
/// for those in nested transactions.
pub(crate) fn translate(entry: &Entry, skips_ranges: bool) -> Result<(Command, Author), Error> {
    let unknown = |what: String| Error::Entry { index: entry.index, what };
    let unreadable = |error: prost::DecodeError| unknown(error.to_string());
    let ours = Author::from(&Caller::Internal);
    if let Some(command) = about_members(entry)? {
        return Ok((command, ours));
    }
    if entry.kind != 0 {
        return Err(unknown(format!("it is of kind {}", entry.kind)));
    }
    if entry.data.is_empty() || v2::Request::of(entry).is_some() {
        return Ok((nothing(), ours));
    }
    let mut request = Request::decode(entry.data.clone()).map_err(unreadable)?;
    if let Some(txn) = request.txn.as_mut().filter(|_| skips_ranges) {
        for branch in [&mut txn.success, &mut txn.failure] {
            branch.retain(|op| !matches!(op.request, Some(Operation::RequestRange(_))));
        }
    }
    let header = request.header.clone().unwrap_or_default();
    if u16::try_from(header.username.len()).is_err() {
        let length = header.username.len();
        return Err(unknown(format!("its user name has {length} bytes; the limit is 65535")));
    }
    let author = Author { user: header.username, auth_revision: header.auth_revision };
    let command = command(request, entry).map_err(unknown)?;
    // etcd judges these at its door alone, and we would judge them again.
    let is_judged = !matches!(
        command,
        Command::Compact { .. } | Command::LeaseGrant { .. } | Command::Alarm { .. }
    );
    Ok((command, if is_judged { author } else { ours }))
}

/// etcd up to 3.5 sets the attributes of members by the v2 API.
fn attributes_in_v2(request: &v2::Request) -> Option<Command> {
    let path = std::str::from_utf8(&request.path).ok()?;
    let member = path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let member = u64::from_str_radix(member, 16).ok()?;
    let value: Value = serde_json::from_slice(&request.value).ok()?;
    let Member { name, client_urls, .. } = members::read(&value);
    Some(Command::Attributes { member, name, client_urls })
}

fn change_of_members(change: &ChangeOfMembers) -> Result<Command, String> {
    let context = if change.context.is_empty() { &b"{}"[..] } else { &change.context };
    let context: Value = serde_json::from_slice(context).map_err(|error| error.to_string())?;
    let member = Member { id: change.member, ..members::read(&context) };
    Ok(match change.kind {
        0 if context["isPromote"] == true => {
            Command::Membership(Membership::Promote(change.member))
        }
        0 | 3 => Command::Membership(Membership::Add(member)),
        1 => Command::Membership(Membership::Remove(change.member)),
        2 => Command::MemberUpdate { member: change.member, peer_urls: member.peer_urls },
        kind => return Err(format!("it changes members in a way {kind}")),
    })
}

fn command(request: Request, entry: &Entry) -> Result<Command, String> {
    if let Some(change) = keys_or_leases(&request, entry)? {
        return Ok(change);
    }
    if let Some(change) = accounts(&request, entry)? {
        return Ok(Command::Auth(change));
    }
    let changes_nothing = [
        request.range,
        request.authenticate,
        request.auth_status,
        request.user_get,
        request.user_list,
        request.role_list,
        request.role_get,
        request.cluster_version,
        request.downgrade,
        request.downgrade_test,
    ];
    match changes_nothing.iter().any(Option::is_some) {
        true => Ok(nothing()),
        false => Err("it has a request that this version does not know".to_owned()),
    }
}

fn keys_or_leases(request: &Request, entry: &Entry) -> Result<Option<Command>, String> {
    Ok(Some(if let Some(put) = &request.put {
        let put = convert::put(put.clone());
        put.check().map_err(|error| error.to_string())?;
        Command::Put(put)
    } else if let Some(delete) = &request.delete_range {
        let delete = convert::delete_range(delete.clone());
        delete.check().map_err(|error| error.to_string())?;
        Command::DeleteRange(delete)
    } else if let Some(txn) = &request.txn {
        let txn = convert::txn(txn.clone());
        txn.check(usize::MAX).map_err(|error| error.to_string())?;
        Command::Txn(txn)
    } else if let Some(pb::CompactionRequest { revision, physical }) = request.compaction {
        Command::Compact { revision, physical }
    } else if let Some(pb::LeaseGrantRequest { id, ttl }) = request.lease_grant {
        Command::LeaseGrant { id, ttl: ttl.max(TTL_MIN) }
    } else if let Some(pb::LeaseRevokeRequest { id }) = request.lease_revoke {
        Command::LeaseRevoke { id }
    } else if let Some(LeaseCheckpoint { checkpoints }) = &request.lease_checkpoint {
        let remaining = checkpoints.iter().map(|lease| (lease.id, lease.remaining)).collect();
        Command::LeaseCheckpoint { remaining, term: entry.term }
    } else if let Some(pb::AlarmRequest { action, member_id, alarm }) = request.alarm {
        let action = match action {
            0 => AlarmAction::Get,
            1 => AlarmAction::Activate,
            2 => AlarmAction::Deactivate,
            _ => return Err(format!("it asks for the action {action} on an alarm")),
        };
        let alarm = AlarmType::from_number(alarm).ok_or(format!("there is no alarm {alarm}"))?;
        Command::Alarm { action, member: member_id, alarm }
    } else {
        return Ok(None);
    }))
}

fn accounts(request: &Request, entry: &Entry) -> Result<Option<Change>, String> {
    Ok(Some(if request.auth_enable.is_some() {
        // Members would not agree on a secret that nobody can guess. The first login brings one.
        Change::Enable { secret: Secret::default() }
    } else if request.auth_disable.is_some() {
        Change::Disable
    } else if let Some(user) = &request.user_add {
        let no_password = matches!(&user.options, Some(UserAddOptions { no_password: true }));
        let hash = match no_password {
            true => PasswordHash::default(),
            false => hash(&user.hashed_password, &user.password, entry)?,
        };
        Change::AddUser { name: user.name.clone(), hash, no_password }
    } else if let Some(user) = &request.user_delete {
        Change::DeleteUser { name: user.name.clone() }
    } else if let Some(user) = &request.user_change_password {
        let hash = hash(&user.hashed_password, &user.password, entry)?;
        Change::SetPassword { name: user.name.clone(), hash }
    } else if let Some(grant) = &request.user_grant_role {
        Change::GrantRole { user: grant.user.clone(), role: grant.role.clone() }
    } else if let Some(revoke) = &request.user_revoke_role {
        Change::RevokeRole { user: revoke.name.clone(), role: revoke.role.clone() }
    } else if let Some(role) = &request.role_add {
        Change::AddRole { name: role.name.clone() }
    } else if let Some(role) = &request.role_delete {
        Change::DeleteRole { name: role.role.clone() }
    } else if let Some(grant) = &request.role_grant {
        let permission = grant.perm.clone().unwrap_or_default();
        Change::Grant { role: grant.name.clone(), permission }
    } else if let Some(revoke) = &request.role_revoke {
        let (key, range_end) = (revoke.key.clone(), revoke.range_end.clone());
        Change::Revoke { role: revoke.role.clone(), key, range_end }
    } else {
        return Ok(None);
    }))
}

/// The hash of a password. etcd 3.4 keeps the password itself in its log, and each member hashes it
/// with a salt of its own. Ours have to agree, so their salt comes from the entry.
fn hash(hashed: &str, password: &str, entry: &Entry) -> Result<PasswordHash, String> {
    let text = if hashed.is_empty() {
        let salt = xxh3_128(&[&entry.data[..], &entry.index.to_le_bytes()].concat());
        let parts = bcrypt::hash_with_salt(password, BCRYPT_COST, salt.to_le_bytes());
        parts.map_err(|error| error.to_string())?.to_string()
    } else {
        let text = STANDARD.decode(hashed).map_err(|error| error.to_string())?;
        String::from_utf8(text).map_err(|error| error.to_string())?
    };
    Ok(PasswordHash(text))
}
