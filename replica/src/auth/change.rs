//! Changes of users, roles and permissions.

use std::sync::Arc;

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;

use super::grant_cache::Event;
use super::rows::{Touched, role_name_len};
use super::{Auth, PasswordHash, ROOT, Role, Secret, User, is_interval};

/// The longest name of a user or role in bytes.
pub const NAME_BYTES_MAX: usize = 4096;

/// One change of the auth state, complete before it is proposed: passwords are hashed already.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Judge callers from now on. If they are judged already, it only brings the key that may be
    /// missing.
    Enable {
        /// The new key with which tokens are signed.
        secret: Secret,
    },
    /// Let everybody do everything.
    Disable,
    /// Add a user.
    AddUser {
        /// The user.
        name: String,
        /// The hash of the password.
        hash: PasswordHash,
        /// Whether the user never gets a password.
        no_password: bool,
    },
    /// Remove a user.
    DeleteUser {
        /// The user.
        name: String,
    },
    /// Give a user another password.
    SetPassword {
        /// The user.
        name: String,
        /// The hash of the password.
        hash: PasswordHash,
    },
    /// Give a user a role.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Take a role from a user.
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
    /// Remove a role, and take it from all users.
    DeleteRole {
        /// The role.
        name: String,
    },
    /// Give a role a permission. It replaces the one for the same interval.
    Grant {
        /// The role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Take the permission for an interval from a role.
    Revoke {
        /// The role.
        role: String,
        /// The first key of the interval.
        key: Bytes,
        /// The end of the interval.
        range_end: Bytes,
    },
}

/// Why the auth state does not allow a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The caller is nobody.
    #[error("the caller has not said who it is")]
    Anonymous,
    /// The auth state has changed since the caller was identified.
    #[error("the caller was identified before users or roles have changed")]
    OldRevision,
    /// The caller may not do this.
    #[error("the caller lacks a permission for this")]
    Denied,
    /// There is no such user.
    #[error("there is no such user")]
    UserNotFound,
    /// There is no such role.
    #[error("there is no such role")]
    RoleNotFound,
    /// There is such a user already.
    #[error("there is such a user already")]
    UserExists,
    /// There is such a role already.
    #[error("there is such a role already")]
    RoleExists,
    /// A user needs a name.
    #[error("the name of the user is empty")]
    NamelessUser,
    /// A role needs a name.
    #[error("the name of the role is empty")]
    NamelessRole,
    /// Authentication needs a user `root`.
    #[error("there is no user `root`")]
    NoRootUser,
    /// Authentication needs a user `root` with the role `root`.
    #[error("the user `root` does not have the role `root`")]
    NoRootRole,
    /// The change would lock out all admins, or the interval has no keys.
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
    /// The number of this reason among those of [`Rejected`](crate::Rejected). It never changes.
    pub(crate) const fn number(self) -> u8 {
        160 + self as u8
    }
}

impl Auth {
    /// The state after a change. The key space is as before.
    ///
    /// # Errors
    /// [`Refused`] if the state does not allow the change.
    pub fn after(&self, change: &Change) -> Result<Self, Refused> {
        self.changed(change).map(|(next, _)| next)
    }

    /// The state after a change, and what is different in it.
    pub(super) fn changed(&self, change: &Change) -> Result<(Self, Vec<Touched>), Refused> {
        let mut next = self.clone();
        let before = next.revision;
        next.revision += 1;
        let touched = next.change(change)?;
        if touched.is_empty() && !matches!(change, Change::Disable if self.is_enabled) {
            next.revision = before;
        }
        Ok((next, touched))
    }

    fn change(&mut self, change: &Change) -> Result<Vec<Touched>, Refused> {
        match change {
            Change::Enable { secret } => self.enable(*secret)?,
            Change::Disable => {
                self.is_enabled = false;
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
        // Only a cluster with a member that does not support keys proposes a secret.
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
    ) -> Result<Vec<Touched>, Refused> {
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
        Ok(vec![Touched::User(name)])
    }

    fn delete_user(&mut self, name: &str) -> Result<Vec<Touched>, Refused> {
        if self.is_enabled && name == ROOT {
            return Err(Refused::Invalid);
        }
        let (name, user) = self.user_mut(name).map(|(name, user)| (name, user.clone()))?;
        for role in &user.roles {
            self.holders.remove_mut(&(Arc::clone(role), Arc::clone(&name)));
        }
        self.users.remove_mut(&name);
        self.grant_cache.forget(user.number);
        Ok(vec![Touched::Gone(user.number)])
    }

    fn set_password(&mut self, name: &str, hash: &PasswordHash) -> Result<Vec<Touched>, Refused> {
        let revision = self.revision;
        let (name, user) = self.user_mut(name)?;
        if !user.no_password {
            user.hash = hash.clone();
        }
        user.password_since = revision;
        Ok(vec![Touched::User(name)])
    }

    fn grant_role(&mut self, user: &str, role: &str) -> Result<Vec<Touched>, Refused> {
        let has_role = self.user(user).ok_or(Refused::UserNotFound)?.has(role);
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
        let event = Event::RoleGranted { user: user.number, role: Arc::clone(&role) };
        self.grant_cache.record(self.revision, event);
        self.holders.insert_mut((role, Arc::clone(&name)));
        Ok(vec![Touched::User(name)])
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<Vec<Touched>, Refused> {
        if self.is_enabled && user == ROOT && role == ROOT {
            return Err(Refused::Invalid);
        }
        let (name, user) = self.user_mut(user)?;
        if !user.roles.remove_mut(role) {
            return Err(Refused::RoleNotGranted);
        }
        user.roles_encoded_len -= role_name_len(role);
        let number = user.number;
        self.grant_cache.forget(number);
        self.holders.remove_mut(&(role.into(), Arc::clone(&name)));
        Ok(vec![Touched::User(name)])
    }

    fn add_role(&mut self, name: &str) -> Result<Vec<Touched>, Refused> {
        check_name(name, Refused::NamelessRole)?;
        if self.roles.contains_key(name) {
            return Err(Refused::RoleExists);
        }
        let (name, role) = (Arc::from(name), Role { number: self.revision, ..Role::default() });
        self.roles.insert_mut(Arc::clone(&name), role);
        Ok(vec![Touched::Role(name)])
    }

    fn delete_role(&mut self, name: &str) -> Result<Vec<Touched>, Refused> {
        if self.is_enabled && name == ROOT {
            return Err(Refused::Invalid);
        }
        let mut touched = vec![Touched::Gone(self.role(name).ok_or(Refused::RoleNotFound)?.number)];
        self.roles.remove_mut(name);
        let holders = self.holders.clone();
        let holders = holders.range((Arc::from(name), Arc::from(""))..);
        for (_, user) in holders.take_while(|(role, _)| **role == *name) {
            touched.extend(self.revoke_role(user, name)?);
        }
        Ok(touched)
    }

    fn grant(&mut self, role: &str, permission: &Permission) -> Result<Vec<Touched>, Refused> {
        if !is_interval(&permission.key, &permission.range_end) {
            return Err(Refused::Invalid);
        }
        let (name, role) = self.role_mut(role)?;
        let replaced = role.permissions.insert(permission.clone());
        let keeps = |old: Permission| {
            [old.perm_type, Type::Readwrite as i32].contains(&permission.perm_type)
        };
        let role = Arc::clone(&name);
        let event = match replaced.is_none_or(keeps) {
            true => Event::PermissionAdded { role, permission: permission.clone() },
            false => Event::PermissionRemoved { role },
        };
        self.grant_cache.record(self.revision, event);
        Ok(vec![Touched::Role(name)])
    }

    fn revoke(
        &mut self,
        role: &str,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<Vec<Touched>, Refused> {
        let (name, role) = self.role_mut(role)?;
        if !role.permissions.remove(key, range_end) {
            return Err(Refused::PermissionNotGranted);
        }
        let event = Event::PermissionRemoved { role: Arc::clone(&name) };
        self.grant_cache.record(self.revision, event);
        Ok(vec![Touched::Role(name)])
    }

    fn user_mut(&mut self, name: &str) -> Result<(Arc<str>, &mut User), Refused> {
        let (name, _) = self.users.get_key_value(name).ok_or(Refused::UserNotFound)?;
        let name = Arc::clone(name);
        let user = self.users.get_mut(&name).expect("it was found above");
        Ok((name, user))
    }

    fn role_mut(&mut self, name: &str) -> Result<(Arc<str>, &mut Role), Refused> {
        let (name, _) = self.roles.get_key_value(name).ok_or(Refused::RoleNotFound)?;
        let name = Arc::clone(name);
        let role = self.roles.get_mut(&name).expect("it was found above");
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
