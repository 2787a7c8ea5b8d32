//! The protobuf encoding of an auth [`Change`] in a log entry.

use std::fmt;

use prost::Message;
use revd_api::authpb::Permission;

use super::{Change, PasswordHash, Secret};

/// The protobuf message. Which fields are used depends on `kind`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Payload {
    #[prost(uint32, tag = "1")]
    kind: u32,
    /// The user name, or the role name if the change involves no user.
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    role: String,
    #[prost(string, tag = "4")]
    hash: String,
    #[prost(bool, tag = "5")]
    no_password: bool,
    #[prost(message, optional, tag = "6")]
    permission: Option<Permission>,
    #[prost(bytes = "vec", tag = "7")]
    secret: Vec<u8>,
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "auth change {}", self.kind)
    }
}

impl From<&Change> for Payload {
    fn from(change: &Change) -> Self {
        let named = |kind, name: &String| Self { kind, name: name.clone(), ..Self::default() };
        let with_role =
            |kind, name, role: &String| Self { role: role.clone(), ..named(kind, name) };
        match change {
            Change::Enable { secret } => {
                Self { kind: 1, secret: secret.0.to_vec(), ..Self::default() }
            }
            Change::Disable => Self { kind: 2, ..Self::default() },
            Change::AddUser { name, hash, no_password } => {
                Self { hash: hash.0.clone(), no_password: *no_password, ..named(3, name) }
            }
            Change::DeleteUser { name } => named(4, name),
            Change::SetPassword { name, hash } => Self { hash: hash.0.clone(), ..named(5, name) },
            Change::GrantRole { user, role } => with_role(6, user, role),
            Change::RevokeRole { user, role } => with_role(7, user, role),
            Change::AddRole { name } => named(8, name),
            Change::DeleteRole { name } => named(9, name),
            Change::Grant { role, permission } => {
                Self { permission: Some(permission.clone()), ..named(10, role) }
            }
            Change::Revoke { role, key, range_end } => {
                let (key, range_end) = (key.clone(), range_end.clone());
                let permission = Permission { key, range_end, ..Permission::default() };
                Self { permission: Some(permission), ..named(11, role) }
            }
        }
    }
}

impl TryFrom<Payload> for Change {
    type Error = String;

    fn try_from(payload: Payload) -> Result<Self, String> {
        let Payload { kind, name, role, hash, no_password, permission, secret } = payload;
        let (hash, permission) = (PasswordHash(hash), permission.unwrap_or_default());
        Ok(match kind {
            1 => {
                let secret =
                    secret.try_into().map_err(|_| "the token secret is not 32 bytes long")?;
                Self::Enable { secret: Secret(secret) }
            }
            2 => Self::Disable,
            3 => Self::AddUser { name, hash, no_password },
            4 => Self::DeleteUser { name },
            5 => Self::SetPassword { name, hash },
            6 => Self::GrantRole { user: name, role },
            7 => Self::RevokeRole { user: name, role },
            8 => Self::AddRole { name },
            9 => Self::DeleteRole { name },
            10 => Self::Grant { role: name, permission },
            11 => {
                let Permission { key, range_end, .. } = permission;
                Self::Revoke { role: name, key, range_end }
            }
            kind => return Err(format!("unknown auth change kind {kind}")),
        })
    }
}
