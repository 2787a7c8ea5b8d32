//! Role-based access control (RBAC): users, roles and permissions.
//!
//! [`Auth`] holds the whole auth state. It is replicated like the key space: a log entry changes it
//! ([`Change`]), and every member authorizes later entries against the state as of their log index.
//! All members therefore reject the same entries.
//!
//! ```text
//!  request ──► needs ──► Auth::check ◄── coverage ◄── the grants of the user's roles
//!                          ▲
//!            in the API layer (PublishedPermissions), and again at apply time
//! ```
//!
//! * `needs` lists the keys that a request reads and writes, including in nested transactions.
//! * `grants` keeps the permissions of each role merged, as changes are applied.
//! * `coverage` checks a key range against a user's roles, which `role_index` helps to choose.
//! * `leased` checks a lease's keys incrementally.
//! * `published` exposes the state to the API layer, which authorizes reads with it.
//! * `rows` stores the state in the database.
//! * `token_keys` holds the public keys for verifying tokens.

pub(crate) mod caller;
mod change;
mod coverage;
mod grants;
mod leased;
mod needs;
mod payload;
mod permissions;
mod published;
mod role_index;
mod rows;
mod token_keys;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use revd_api::authpb::Permission;

use crate::planted::{Bug, planted};
use caller::Caller;
use grants::Access;
use leased::{LeaseCheck, LeaseChecks};
use permissions::Permissions;
use role_index::RoleIndex;
use rows::Unsaved;

pub use change::{Change, NAME_BYTES_MAX, Refused};
pub use needs::{LeaseKeys, LeaseVisitor, Need, Needs};
pub(crate) use payload::Payload;
pub use published::{Pass, PublishedPermissions};
pub(crate) use rows::without_secret;
pub use rows::{AUTH, Accounts};
pub use token_keys::{KeyChange, TokenKey, TokenKeys};

/// Persistent collections: cloning takes constant time, and changing a clone logarithmic time.
type Map<K, V> = rpds::RedBlackTreeMapSync<K, V>;
type Set<T> = rpds::RedBlackTreeSetSync<T>;

/// The name of the administrator role, and of the user who must have that role before
/// authentication can be enabled.
pub const ROOT: &str = "root";

/// The auth revision before the first change.
const FIRST_REVISION: u64 = 1;

/// The shared secret with which members sign tokens until they use [`TokenKeys`]. It is replaced
/// each time authentication is enabled. All zeros means that there is none.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Secret(pub [u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The bcrypt hash of a password; if empty, no password matches.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// All users and roles. Clones share unchanged data.
#[derive(Clone, Debug)]
pub struct Auth {
    is_enabled: bool,
    revision: u64,
    disabled_at: u64,
    secret: Secret,
    token_keys: TokenKeys,
    users: Map<Arc<str>, User>,
    roles: Map<Arc<str>, Role>,
    /// A (role, user) pair for each role of each user.
    holders: Set<(Arc<str>, Arc<str>)>,
    /// The key space revision at which this state took effect.
    since: i64,
    unsaved: Unsaved,
    role_index: RoleIndex,
    lease_checks: LeaseChecks,
    /// Shared with the previous state if every request that it permitted is still permitted.
    lineage: Arc<()>,
}

/// A user.
#[derive(Clone, Debug, Default)]
pub struct User {
    /// The auth revision at which the user was added. Unique among users and roles.
    number: u64,
    hash: PasswordHash,
    no_password: bool,
    password_since: u64,
    /// The role names, sorted.
    roles: Set<Arc<str>>,
    /// The bytes that the roles add to an encoded `authpb.User`.
    roles_encoded_len: usize,
}

/// A role.
#[derive(Clone, Debug, Default)]
pub struct Role {
    /// See [`User::number`].
    number: u64,
    permissions: Permissions,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            is_enabled: false,
            revision: FIRST_REVISION,
            disabled_at: 0,
            secret: Secret::default(),
            token_keys: TokenKeys::default(),
            users: Map::default(),
            roles: Map::default(),
            holders: Set::default(),
            since: 0,
            unsaved: Unsaved::default(),
            role_index: RoleIndex::default(),
            lease_checks: LeaseChecks::default(),
            lineage: Arc::default(),
        }
    }
}

impl User {
    /// The password hash.
    #[must_use]
    pub const fn hash(&self) -> &PasswordHash {
        &self.hash
    }

    /// Whether the user was created without a password. Such a user can never have one.
    #[must_use]
    pub const fn has_no_password(&self) -> bool {
        self.no_password
    }

    /// The auth revision at which the password was last set. Older tokens are invalid.
    #[must_use]
    pub const fn password_since(&self) -> u64 {
        self.password_since
    }

    /// The names of the user's roles, sorted.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(|role| &**role)
    }

    /// The number of the user's roles.
    #[must_use]
    pub fn role_count(&self) -> usize {
        self.roles.size()
    }

    /// Whether the user has the role with this name.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.contains(role)
    }

    /// Whether the user has the `root` role.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.has_role(ROOT)
    }
}

impl Role {
    /// The permissions, sorted by key.
    #[must_use]
    pub fn permissions(&self) -> &[Permission] {
        self.permissions.as_slice()
    }

    /// The number of permissions. Unlike [`Self::permissions`], this takes constant time.
    #[must_use]
    pub fn permission_count(&self) -> usize {
        self.permissions.len()
    }
}

impl Auth {
    /// Whether authentication is enabled.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The auth revision, which increases with each change to a user or role.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The auth revision at which authentication was last disabled, or 0. If the state came from a
    /// backup, an import or 0.1.5, which do not record that, it is at least the revision of that
    /// state. Members may therefore differ, and applying an entry must not depend on it.
    #[must_use]
    pub const fn disabled_at(&self) -> u64 {
        self.disabled_at
    }

    /// Whether no user or role has ever existed.
    #[must_use]
    pub const fn is_untouched(&self) -> bool {
        self.revision == FIRST_REVISION
    }

    /// The shared secret for signing tokens.
    #[must_use]
    pub const fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Whether there is a shared token secret. A cluster that uses [`TokenKeys`], or whose users
    /// were imported, has none until [`Change::Enable`] sets one.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.secret != Secret::default()
    }

    /// Looks up a user by name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Looks up a role by name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// The names of all users, sorted.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &str> {
        self.users.keys().map(|name| &**name)
    }

    /// The names of all roles, sorted.
    pub fn roles(&self) -> impl ExactSizeIterator<Item = &str> {
        self.roles.keys().map(|name| &**name)
    }

    /// Whether the caller's password has changed since it was authenticated.
    #[must_use]
    pub fn has_new_password(&self, caller: &Caller) -> bool {
        let Caller::User { name, auth_revision } = caller else { return false };
        self.is_enabled && self.user(name).is_some_and(|it| it.password_since > *auth_revision)
    }

    /// The caller as if it had been authenticated in this state, so that changes to other users and
    /// to roles do not fail its requests. `None` if it [has a new
    /// password](Self::has_new_password).
    #[must_use]
    pub fn renewed<'a>(&self, caller: &'a Caller) -> Option<Cow<'a, Caller>> {
        match caller {
            Caller::User { name, auth_revision } if *auth_revision < self.revision => {
                let renewed = Caller::User { name: name.clone(), auth_revision: self.revision };
                (!self.has_new_password(caller)).then_some(Cow::Owned(renewed))
            }
            _ => Some(Cow::Borrowed(caller)),
        }
    }

    /// Checks that the caller is authenticated, if authentication is enabled.
    ///
    /// # Errors
    /// [`Refused::Anonymous`].
    pub fn check_identity(&self, caller: &Caller) -> Result<(), Refused> {
        match caller {
            Caller::Anonymous if self.is_enabled => Err(Refused::Anonymous),
            _ => Ok(()),
        }
    }

    /// Checks that the caller is an administrator, if authentication is enabled.
    ///
    /// # Errors
    /// [`Refused::Anonymous`], [`Refused::UserNotFound`], [`Refused::Denied`].
    pub fn check_admin(&self, caller: &Caller) -> Result<(), Refused> {
        if !self.is_enabled {
            return Ok(());
        }
        match caller {
            Caller::Internal => Ok(()),
            Caller::Anonymous => Err(Refused::Anonymous),
            // A client certificate with an empty common name.
            Caller::User { name, .. } if name.is_empty() => Err(Refused::Anonymous),
            Caller::User { name, .. } => {
                let user = self.user(name).ok_or(Refused::UserNotFound)?;
                if user.is_admin() { Ok(()) } else { Err(Refused::Denied) }
            }
        }
    }

    /// Checks that the caller may access all keys that a request reads and writes. `leased` looks
    /// up the keys of a lease.
    ///
    /// # Errors
    /// The error of `leased`.
    pub fn check<L: LeaseKeys>(
        &self,
        caller: &Caller,
        request: &impl Needs,
        leased: &L,
    ) -> Result<Result<(), Refused>, L::Error> {
        if !self.is_enabled || *caller == Caller::Internal {
            return Ok(Ok(()));
        }
        // An invalid caller is not rejected yet: a request that accesses no keys needs no user.
        let principal = self.principal(caller);
        if principal.is_ok_and(User::is_admin) {
            return Ok(Ok(()));
        }
        let check_range = |access, key: &[u8], range_end: &[u8]| {
            permit(self.covers(principal?, access, key, range_end))
        };
        let mut result = Ok(Ok(()));
        // A transaction may name the same lease in each of its operations.
        let mut leases = BTreeSet::new();
        request.each(&mut |need| {
            result = match need {
                Need::Read { key, range_end } => Ok(check_range(Access::Read, key, range_end)),
                Need::Write { key, range_end } => Ok(check_range(Access::Write, key, range_end)),
                Need::ReadLeased(id) => self.check_lease(principal, id, Access::Read, leased),
                Need::WriteLeased(id) if !leases.insert(id) => Ok(Ok(())),
                Need::WriteLeased(id) => self.check_lease(principal, id, Access::Write, leased),
            };
            matches!(result, Ok(Ok(())))
        });
        result
    }

    /// The user whose key permissions apply to the caller.
    fn principal(&self, caller: &Caller) -> Result<&User, Refused> {
        let Caller::User { name, auth_revision } = caller else { return Err(Refused::Anonymous) };
        if *auth_revision < self.revision && !planted(Bug::PassOldRevision) {
            return Err(Refused::OldRevision);
        }
        self.user(name).ok_or(Refused::Denied)
    }

    /// Checks the keys of a lease. A lease without keys needs no permission and no valid user.
    fn check_lease<L: LeaseKeys>(
        &self,
        principal: Result<&User, Refused>,
        lease: i64,
        access: Access,
        leased: &L,
    ) -> Result<Result<(), Refused>, L::Error> {
        match principal {
            Ok(user) => {
                let permitted = |key: &[u8]| self.covers(user, access, key, b"");
                let check = LeaseCheck { user: user.number, lease, access };
                self.lease_checks.all_permitted(check, permitted, leased).map(permit)
            }
            Err(error) => {
                let mut result = Ok(());
                leased.visit(lease, (0, 0), &mut |_, _| {
                    result = Err(error);
                    false
                })?;
                Ok(result)
            }
        }
    }
}

const fn permit(is_permitted: bool) -> Result<(), Refused> {
    if is_permitted { Ok(()) } else { Err(Refused::Denied) }
}

/// Whether `key` and `range_end` describe a non-empty range.
fn is_interval(key: &Bytes, range_end: &Bytes) -> bool {
    let has_end = !range_end.is_empty() && range_end[..] != *b"\0";
    !key.is_empty() && (!has_end || key < range_end)
}

#[cfg(test)]
mod tests;
