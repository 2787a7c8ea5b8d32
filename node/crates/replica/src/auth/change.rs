//! Changes to users, roles and permissions, and their validation.

use std::sync::Arc;

use bytes::Bytes;
use revd_api::authpb::Permission;

use super::rows::{ChangedRow, role_name_len};
use super::{Auth, PasswordHash, ROOT, Role, Secret, User, is_interval};

/// The maximum length of a user or role name, in bytes.
pub const NAME_BYTES_MAX: usize = 4096;

/// One change to the auth state. It is fully resolved before it is proposed: passwords are already
/// hashed.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Enable authentication. If it is already enabled, this only sets the token secret if there is
    /// none.
    Enable {
        /// The new secret for signing tokens.
        secret: Secret,
    },
    /// Disable authentication.
    Disable,
    /// Add a user.
    AddUser {
        /// The user name.
        name: String,
        /// The password hash.
        hash: PasswordHash,
        /// Whether the user is created without a password, and can never have one.
        no_password: bool,
    },
    /// Remove a user.
    DeleteUser {
        /// The user name.
        name: String,
    },
    /// Change a user's password.
    SetPassword {
        /// The user name.
        name: String,
        /// The new password hash.
        hash: PasswordHash,
    },
    /// Grant a role to a user.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Revoke a role from a user.
    RevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Add a role.
    AddRole {
        /// The role.
        name: String,
    },
    /// Remove a role, and revoke it from all users.
    DeleteRole {
        /// The role.
        name: String,
    },
    /// Grant a permission to a role, replacing any permission for the same key range.
    Grant {
        /// The role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Revoke a role's permission for a key range.
    Revoke {
        /// The role.
        role: String,
        /// The first key of the range.
        key: Bytes,
        /// The end of the range.
        range_end: Bytes,
    },
}

/// Why the auth state rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The caller is not authenticated.
    #[error("the caller has not said who it is")]
    Anonymous,
    /// The auth state has changed since the caller was authenticated.
    #[error("the caller was identified before users or roles have changed")]
    OldRevision,
    /// Permission denied.
    #[error("the caller lacks a permission for this")]
    Denied,
    /// There is no such user.
    #[error("there is no such user")]
    UserNotFound,
    /// There is no such role.
    #[error("there is no such role")]
    RoleNotFound,
    /// The user already exists.
    #[error("there is such a user already")]
    UserExists,
    /// The role already exists.
    #[error("there is such a role already")]
    RoleExists,
    /// The user name is empty.
    #[error("the name of the user is empty")]
    NamelessUser,
    /// The role name is empty.
    #[error("the name of the role is empty")]
    NamelessRole,
    /// Enabling authentication requires a user `root`.
    #[error("there is no user `root`")]
    NoRootUser,
    /// Enabling authentication requires that the user `root` has the role `root`.
    #[error("the user `root` does not have the role `root`")]
    NoRootRole,
    /// The change would lock out all administrators, or the key range is empty.
    #[error("this cannot be changed while authentication is on, or the interval has no keys")]
    Invalid,
    /// The user does not have the role.
    #[error("the user does not have this role")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("the role has no permission for exactly this interval")]
    PermissionNotGranted,
    /// The user or role would become too large to be stored.
    #[error("the user or role would take too much space")]
    TooLarge,
}

impl Refused {
    /// The stable code of this error; see [`Rejected::number`](crate::Rejected::number).
    pub(crate) const fn number(self) -> u8 {
        160 + self as u8
    }
}

impl Auth {
    /// Returns the state after a change, without writing to the store.
    ///
    /// # Errors
    /// [`Refused`] if the change is invalid in this state.
    pub fn after(&self, change: &Change) -> Result<Self, Refused> {
        self.changed(change).map(|(next, _)| next)
    }

    /// Returns the state after a change, and the rows that differ.
    pub(super) fn changed(&self, change: &Change) -> Result<(Self, Vec<ChangedRow>), Refused> {
        let mut next = self.clone();
        let before = next.revision;
        next.revision += 1;
        let touched = next.change(change)?;
        if self.may_restrict(change, &next) {
            next.lineage = Arc::default();
        }
        if touched.is_empty() && !matches!(change, Change::Disable if self.is_enabled) {
            next.revision = before;
        }
        Ok((next, touched))
    }

    /// Whether `change`, which has led to `next`, may have taken a permission from a user.
    fn may_restrict(&self, change: &Change, next: &Self) -> bool {
        match change {
            Change::AddUser { .. } | Change::GrantRole { .. } | Change::AddRole { .. } => false,
            // A grant may replace a wider permission for the same range.
            Change::Grant { role, .. } => {
                let count = |auth: &Self| auth.role(role).map(Role::permission_count);
                count(next) == count(self)
            }
            Change::Enable { .. }
            | Change::Disable
            | Change::SetPassword { .. }
            | Change::DeleteUser { .. }
            | Change::RevokeRole { .. }
            | Change::DeleteRole { .. }
            | Change::Revoke { .. } => true,
        }
    }

    fn change(&mut self, change: &Change) -> Result<Vec<ChangedRow>, Refused> {
        match change {
            Change::Enable { secret } => self.enable(*secret)?,
            Change::Disable => {
                if std::mem::take(&mut self.is_enabled) {
                    self.disabled_at = self.revision;
                }
                self.token_keys.revoke_all();
            }
            Change::AddUser { name, hash, no_password } => {
                return self.add_user(name, hash, *no_password);
            }
            Change::DeleteUser { name } => return self.delete_user(name),
            Change::SetPassword { name, hash } => return self.set_password(name, hash),
            Change::GrantRole { user, role } => return self.grant_role(user, role),
            Change::RevokeRole { user, role } => return self.revoke_role(user, role),
            Change::AddRole { name } => return self.add_role(name),
            Change::DeleteRole { name } => return self.delete_role(name),
            Change::Grant { role, permission } => return self.grant(role, permission),
            Change::Revoke { role, key, range_end } => return self.revoke(role, key, range_end),
        }
        Ok(Vec::new())
    }

    fn enable(&mut self, secret: Secret) -> Result<(), Refused> {
        if self.is_enabled && self.has_secret() {
            return Ok(());
        }
        if !self.user(ROOT).ok_or(Refused::NoRootUser)?.is_admin() {
            return Err(Refused::NoRootRole);
        }
        (self.is_enabled, self.secret) = (true, secret);
        // A secret is proposed only if some member does not support token keys.
        if self.has_secret() {
            self.token_keys.revoke_all();
            self.token_keys.is_in_use = false;
        }
        Ok(())
    }

    fn add_user(
        &mut self,
        name: &str,
        hash: &PasswordHash,
        no_password: bool,
    ) -> Result<Vec<ChangedRow>, Refused> {
        check_name(name, Refused::NamelessUser)?;
        if self.users.contains_key(name) {
            return Err(Refused::UserExists);
        }
        let user = User {
            number: self.revision,
            hash: if no_password { PasswordHash::default() } else { hash.clone() },
            no_password,
            password_since: self.revision,
            ..User::default()
        };
        let name: Arc<str> = name.into();
        self.users.insert_mut(Arc::clone(&name), user);
        Ok(vec![ChangedRow::User(name)])
    }

    fn delete_user(&mut self, name: &str) -> Result<Vec<ChangedRow>, Refused> {
        if self.is_enabled && name == ROOT {
            return Err(Refused::Invalid);
        }
        let (name, user) = self.user_mut(name).map(|(name, user)| (name, user.clone()))?;
        for role in &user.roles {
            self.holders.remove_mut(&(Arc::clone(role), Arc::clone(&name)));
        }
        self.users.remove_mut(&name);
        Ok(vec![ChangedRow::Deleted(user.number)])
    }

    fn set_password(
        &mut self,
        name: &str,
        hash: &PasswordHash,
    ) -> Result<Vec<ChangedRow>, Refused> {
        let revision = self.revision;
        let (name, user) = self.user_mut(name)?;
        if !user.no_password {
            user.hash = hash.clone();
        }
        user.password_since = revision;
        Ok(vec![ChangedRow::User(name)])
    }

    fn grant_role(&mut self, user: &str, role: &str) -> Result<Vec<ChangedRow>, Refused> {
        let has_role = self.user(user).ok_or(Refused::UserNotFound)?.has_role(role);
        if role != ROOT && self.role(role).is_none() {
            return Err(Refused::RoleNotFound);
        }
        if has_role {
            return Ok(Vec::new());
        }
        let role: Arc<str> = role.into();
        let (name, user) = self.user_mut(user)?;
        user.roles.insert_mut(Arc::clone(&role));
        user.roles_encoded_len += role_name_len(&role);
        self.holders.insert_mut((role, Arc::clone(&name)));
        Ok(vec![ChangedRow::User(name)])
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<Vec<ChangedRow>, Refused> {
        if self.is_enabled && user == ROOT && role == ROOT {
            return Err(Refused::Invalid);
        }
        let (name, user) = self.user_mut(user)?;
        if !user.roles.remove_mut(role) {
            return Err(Refused::RoleNotGranted);
        }
        user.roles_encoded_len -= role_name_len(role);
        self.holders.remove_mut(&(role.into(), Arc::clone(&name)));
        Ok(vec![ChangedRow::User(name)])
    }

    fn add_role(&mut self, name: &str) -> Result<Vec<ChangedRow>, Refused> {
        check_name(name, Refused::NamelessRole)?;
        if self.roles.contains_key(name) {
            return Err(Refused::RoleExists);
        }
        let (name, role) = (Arc::from(name), Role { number: self.revision, ..Role::default() });
        self.roles.insert_mut(Arc::clone(&name), role);
        Ok(vec![ChangedRow::Role(name)])
    }

    fn delete_role(&mut self, name: &str) -> Result<Vec<ChangedRow>, Refused> {
        if self.is_enabled && name == ROOT {
            return Err(Refused::Invalid);
        }
        let role = self.roles.get(name).ok_or(Refused::RoleNotFound)?;
        let mut touched = vec![ChangedRow::Deleted(role.number)];
        for permission in role.permissions.iter() {
            self.role_index.remove(name, &permission.key, &permission.range_end);
        }
        self.roles.remove_mut(name);
        let holders = self.holders.clone();
        let holders = holders.range((Arc::from(name), Arc::from(""))..);
        for (_, user) in holders.take_while(|(role, _)| **role == *name) {
            touched.extend(self.revoke_role(user, name)?);
        }
        Ok(touched)
    }

    fn grant(&mut self, role: &str, permission: &Permission) -> Result<Vec<ChangedRow>, Refused> {
        if !is_interval(&permission.key, &permission.range_end) {
            return Err(Refused::Invalid);
        }
        let (name, role) = self.role_mut(role)?;
        if role.permissions.insert(permission) {
            self.role_index.add(&name, &permission.key, &permission.range_end);
        }
        Ok(vec![ChangedRow::Role(name)])
    }

    fn revoke(
        &mut self,
        role: &str,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<Vec<ChangedRow>, Refused> {
        let (name, role) = self.role_mut(role)?;
        let removed = role.permissions.remove(key, range_end);
        if removed == 0 {
            return Err(Refused::PermissionNotGranted);
        }
        (0..removed).for_each(|_| self.role_index.remove(&name, key, range_end));
        Ok(vec![ChangedRow::Role(name)])
    }

    fn user_mut(&mut self, name: &str) -> Result<(Arc<str>, &mut User), Refused> {
        let (name, _) = self.users.get_key_value(name).ok_or(Refused::UserNotFound)?;
        let name = Arc::clone(name);
        let user = self.users.get_mut(&name).expect("the name was just found in this map");
        Ok((name, user))
    }

    fn role_mut(&mut self, name: &str) -> Result<(Arc<str>, &mut Role), Refused> {
        let (name, _) = self.roles.get_key_value(name).ok_or(Refused::RoleNotFound)?;
        let name = Arc::clone(name);
        let role = self.roles.get_mut(&name).expect("the name was just found in this map");
        Ok((name, role))
    }
}

fn check_name(name: &str, nameless: Refused) -> Result<(), Refused> {
    match name.len() {
        0 => Err(nameless),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(Refused::TooLarge),
    }
}
