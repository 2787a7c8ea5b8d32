//! The records of the journal and of the archive. `archive/FORMAT.md` specifies their encoding.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key};
use revd_api::authpb;
use revd_mvcc::store::Change;

use crate::auth::{self, Accounts, Auth, Payload, Secret};
pub use crate::changes::{Grant, KeyChange};
use crate::tenancy::{self, Limits};

/// A change, or an item of a complete state. Each is one protobuf field.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Record {
    /// A version of a key, or its deletion.
    #[prost(message, tag = "1")]
    Key(Box<KeyChange>),
    /// A time mark, in Unix milliseconds. The records up to the next mark were applied within
    /// [`MARK_INTERVAL_MS`](super::MARK_INTERVAL_MS) from then.
    #[prost(uint64, tag = "2")]
    Time(u64),
    /// A lease exists.
    #[prost(message, tag = "3")]
    Grant(Grant),
    /// The lease with this id was revoked or has expired.
    #[prost(int64, tag = "4")]
    Revoke(i64),
    /// A change to users or roles, encoded as in a log entry.
    #[prost(bytes, tag = "5")]
    AuthChange(Bytes),
    /// A user exists.
    #[prost(message, tag = "6")]
    User(Box<authpb::User>),
    /// A role exists.
    #[prost(message, tag = "7")]
    Role(Box<authpb::Role>),
    /// Follows the users and roles of a complete state.
    #[prost(message, tag = "8")]
    AuthState(AuthState),
    /// All quotas and limits from now on, as they are stored.
    #[prost(bytes, tag = "9")]
    Limits(Bytes),
}

/// Whether authentication is enabled, and the auth revision.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthState {
    #[prost(bool, tag = "1")]
    is_enabled: bool,
    #[prost(uint64, tag = "2")]
    revision: u64,
}

impl From<Change> for Record {
    fn from(change: Change) -> Self {
        Self::Key(Box::new(change.into()))
    }
}

impl Record {
    /// Consumes one record. Returns `None` if it is malformed or of an unknown kind.
    pub fn take(bytes: &mut Bytes) -> Option<Self> {
        let (tag, wire_type) = decode_key(bytes).ok().filter(|(tag, _)| *tag <= 9)?;
        let mut record = None;
        Self::merge(&mut record, tag, wire_type, bytes, DecodeContext::default()).ok()?;
        record
    }

    pub(super) fn auth_change(change: &auth::Change) -> Self {
        // With the secret, a reader of the archive could sign tokens for the running cluster.
        let enable = auth::Change::Enable { secret: Secret::default() };
        let change = if matches!(change, auth::Change::Enable { .. }) { &enable } else { change };
        Self::AuthChange(Payload::from(change).encode_to_vec().into())
    }

    /// The record of a complete state's limits, if it has any.
    pub(super) fn limits(limits: &Limits) -> Option<Self> {
        (!tenancy::is_empty(limits)).then(|| Self::Limits(limits.encode_to_vec().into()))
    }

    pub(super) fn auth_state(auth: &Auth) -> impl Iterator<Item = Self> + use<> {
        let Accounts { is_enabled, revision, users, roles } = accounts(auth);
        let users = users.into_iter().map(|user| Self::User(Box::new(user)));
        let roles = roles.into_iter().map(|role| Self::Role(Box::new(role)));
        users.chain(roles).chain([Self::AuthState(AuthState { is_enabled, revision })])
    }
}

fn accounts(auth: &Auth) -> Accounts {
    Accounts {
        is_enabled: auth.is_enabled(),
        revision: auth.revision(),
        users: auth.users().filter_map(|name| Some(auth.user(name)?.message(name))).collect(),
        roles: auth.roles().filter_map(|name| Some(auth.role(name)?.message(name))).collect(),
    }
}

/// The leases, users, roles and limits that result from a sequence of records.
#[derive(Debug, Default)]
pub struct Tables {
    leases: BTreeMap<i64, i64>,
    auth: Auth,
    limits: Limits,
    /// The users and roles that wait for their [`Record::AuthState`].
    listed: Accounts,
}

impl Tables {
    /// Applies a record. Keys and time marks are ignored.
    ///
    /// # Errors
    /// Why the record does not fit the earlier ones.
    pub fn apply(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Key(_) | Record::Time(_) => {}
            Record::Grant(Grant { id, ttl }) => {
                if id == 0 || self.leases.insert(id, ttl).is_some() {
                    return Err(format!("lease {id:x} cannot be granted"));
                }
            }
            Record::Revoke(id) => {
                self.leases.remove(&id).ok_or_else(|| format!("lease {id:x} does not exist"))?;
            }
            Record::AuthChange(bytes) => {
                let change = Payload::decode(bytes).map_err(|e| e.to_string())?.try_into()?;
                self.auth = self.auth.after(&change).map_err(|refused| refused.to_string())?;
            }
            Record::Limits(bytes) => {
                self.limits = tenancy::decode(&bytes).ok_or("the quotas and limits are invalid")?;
            }
            Record::User(user) => self.listed.users.push(*user),
            Record::Role(role) => self.listed.roles.push(*role),
            Record::AuthState(AuthState { is_enabled, revision }) => {
                let all = Accounts { is_enabled, revision, ..std::mem::take(&mut self.listed) };
                self.auth =
                    Auth::from_rows(all.into_rows().collect()).map_err(|e| e.to_string())?;
            }
        }
        Ok(())
    }

    /// The granted TTL of each lease, in seconds.
    pub const fn leases(&self) -> &BTreeMap<i64, i64> {
        &self.leases
    }

    /// The quotas and limits.
    pub const fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The users and roles; `None` if there never were any.
    pub fn accounts(&self) -> Option<Accounts> {
        (!self.auth.is_untouched()).then(|| accounts(&self.auth))
    }

    /// The records of this state, which are equal for equal states.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let leases = self.leases.iter().map(|(&id, &ttl)| Record::Grant(Grant { id, ttl }));
        leases.chain(Record::auth_state(&self.auth)).chain(Record::limits(&self.limits))
    }
}
