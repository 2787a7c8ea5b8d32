//! Translates an entry of etcd's Raft log into a revd command.
//!
//! Each member translates its own log, and Raft assumes that entries with the same index and term
//! are identical. The translation therefore depends only on the entry and on those before it
//! ([`crate::replay`]).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use revd_api::authpb::UserAddOptions;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request as Operation;
use revd_replica::auth::{Change, PasswordHash, Secret};
use revd_replica::command::convert;
use revd_replica::command::{AlarmAction, AlarmType};
use revd_replica::{Author, Caller, Command, Member, Membership};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;

use crate::replay::Version;
use crate::wal::Entry;
use crate::{Error, members, v2};

/// etcd's minimum lease TTL with default settings.
const TTL_SECONDS_MIN: i64 = 2;

/// etcd's default `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// etcd's `InternalRaftRequest`. Requests that change nothing are declared only so that they are
/// recognized.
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
    /// Ignored, because revd's members negotiate the cluster version themselves.
    #[prost(bytes = "bytes", optional, tag = "1300")]
    cluster_version: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1302")]
    downgrade: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "9900")]
    downgrade_test: Option<Bytes>,
}

/// The `InternalRaftRequest` that sets a member's name and client URLs.
#[derive(Clone, PartialEq, Message)]
struct AttributesRequest {
    #[prost(message, optional, tag = "1301")]
    attributes: Option<Attributes>,
}

/// The `InternalRaftRequest` that sets the cluster version, from etcd 3.5 on.
#[derive(Clone, PartialEq, Message)]
struct VersionRequest {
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
struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

/// Translates an entry that changes the membership or a member's attributes; `None` for others.
pub(crate) fn membership_command(entry: &Entry) -> Result<Option<Command>, Error> {
    let unknown = |what: String| Error::Entry { index: entry.index, what };
    let unreadable = |error: prost::DecodeError| unknown(error.to_string());
    if entry.kind == Entry::CONF_CHANGE {
        let change = ConfChange::decode(entry.data.clone()).map_err(unreadable)?;
        return conf_change(&change).map(Some).map_err(unknown);
    }
    if let Some(request) = v2::Request::of(entry) {
        return Ok(attributes_in_v2(&request));
    }
    let request = AttributesRequest::decode(entry.data.clone()).map_err(unreadable)?;
    Ok(request.attributes.map(|Attributes { member, attributes }| {
        let NameAndUrls { name, client_urls } = attributes.unwrap_or_default();
        Command::Attributes { member, name, client_urls, is_read_replica: false }
    }))
}

/// The cluster version that an entry sets.
pub(crate) fn cluster_version(entry: &Entry) -> Option<Version> {
    if let Some(request) = v2::Request::of(entry) {
        return Version::parse(&request.value).filter(|_| request.path == "/0/version");
    }
    let request = VersionRequest::decode(entry.data.clone()).ok().filter(|_| entry.kind == 0)?;
    Version::parse(&request.set?.version)
}

/// Translates an entry into its command and author. With `skips_ranges`, a Txn's range operations
/// are dropped, except those in nested transactions.
pub(crate) fn translate(entry: &Entry, skips_ranges: bool) -> Result<(Command, Author), Error> {
    let unknown = |what: String| Error::Entry { index: entry.index, what };
    let unreadable = |error: prost::DecodeError| unknown(error.to_string());
    let internal = Author::from(&Caller::Internal);
    if let Some(command) = membership_command(entry)? {
        return Ok((command, internal));
    }
    if entry.kind != 0 {
        return Err(unknown(format!("it has the unsupported type {}", entry.kind)));
    }
    if entry.data.is_empty() || v2::Request::of(entry).is_some() {
        return Ok((Command::Noop, internal));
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
    // etcd authorizes these only before proposing them. With an author, revd would check them again
    // at apply time.
    let is_authorized_at_apply = !matches!(
        command,
        Command::Compact { .. } | Command::LeaseGrant { .. } | Command::Alarm { .. }
    );
    Ok((command, if is_authorized_at_apply { author } else { internal }))
}

/// etcd up to 3.5 sets member attributes through the v2 API.
fn attributes_in_v2(request: &v2::Request) -> Option<Command> {
    let path = std::str::from_utf8(&request.path).ok()?;
    let member = path.strip_prefix("/0/members/")?.strip_suffix("/attributes")?;
    let member = u64::from_str_radix(member, 16).ok()?;
    let value: Value = serde_json::from_slice(&request.value).ok()?;
    let Member { name, client_urls, .. } = members::read(&value);
    Some(Command::Attributes { member, name, client_urls, is_read_replica: false })
}

fn conf_change(change: &ConfChange) -> Result<Command, String> {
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
        kind => return Err(format!("it has the unknown configuration change type {kind}")),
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
        true => Ok(Command::Noop),
        false => Err("it has a request that this version of revd does not support".to_owned()),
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
        Command::LeaseGrant { id, ttl: ttl.max(TTL_SECONDS_MIN) }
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
            _ => return Err(format!("it has the unknown alarm action {action}")),
        };
        let alarm = AlarmType::from_number(alarm).ok_or(format!("unknown alarm type {alarm}"))?;
        Command::Alarm { action, member: member_id, alarm }
    } else {
        return Ok(None);
    }))
}

fn accounts(request: &Request, entry: &Entry) -> Result<Option<Change>, String> {
    Ok(Some(if request.auth_enable.is_some() {
        // Members cannot derive the same secret without making it guessable. The first login sets
        // one.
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

/// The password hash of a request. etcd 3.4 logs the plaintext password, and each member hashes it
/// with its own salt. revd's members must get the same hash, so the salt is derived from the entry.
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
