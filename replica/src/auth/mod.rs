//! Users, roles and permissions: who may do what.
//!
//! [`Auth`] is the whole state. It is replicated like the key space: an entry changes it
//! ([`Change`]), and each member judges the entries behind with the state that they find. So all
//! members refuse the same entries.
//!
//! ```text
//!  request ──► needs ──► Auth::check ◄── grants ◄── roles of the user
//!                            ▲
//!              at the door (Rights), and again when the entry is applied
//! ```
//!
//! * `needs` walks over a request, and tells which keys it reads and writes. Nested operations go
//!   the same way as plain ones.
//! * `grants` joins the permissions of all roles of a user, and `grant_cache` keeps the result.
//! * `leased` checks the keys of a lease incrementally.
//! * `rights` shows the state to the door, which judges reads with it.
//! * `rows` keeps the state in the tree.
//! * `token_keys` has the public keys for tokens.

mod change;
mod grant_cache;
mod grants;
mod leased;
mod needs;
mod payload;
mod permissions;
mod rights;
mod rows;
mod token_keys;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use revd_api::authpb::Permission;

use crate::caller::Caller;
use crate::planted::{Bug, planted};
use grant_cache::GrantCache;
use grants::Grants;
use leased::{LeaseCheck, LeaseChecks};
use permissions::Permissions;
use rows::Unsaved;

pub use change::{Change, NAME_BYTES_MAX, Refused};
pub use needs::{LeaseKeys, LeaseVisitor, Need, Needs};
pub(crate) use payload::Payload;
pub use rights::{Pass, Rights};
pub(crate) use rows::without_secret;
pub use rows::{AUTH, Accounts};
pub(crate) use token_keys::KEY_CHANGE_TERM;
pub use token_keys::{KeyChange, TokenKey, TokenKeys};

/// Persistent collections: a copy takes constant time, and a change of the copy logarithmic time.
type Map<K, V> = rpds::RedBlackTreeMapSync<K, V>;
type Set<T> = rpds::RedBlackTreeSetSync<T>;

/// The name of the role whose users may do everything, and of the user who must have it before
/// authentication can be turned on.
pub const ROOT: &str = "root";

/// The auth revision of a store in which nothing was ever changed.
const FIRST_REVISION: u64 = 1;

/// The key with which all members sign tokens until they use [`TokenKeys`]. It is new each time
/// that authentication is turned on. All zeros means that there is none.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Secret(pub [u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The bcrypt hash of a password; empty if no password fits.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// All users and roles. Copies share what has not changed.
#[derive(Clone, Debug)]
pub struct Auth {
    is_enabled: bool,
    revision: u64,
    secret: Secret,
    token_keys: TokenKeys,
    users: Map<Arc<str>, User>,
    roles: Map<Arc<str>, Role>,
    /// (role, user) for each role of each user.
    holders: Set<(Arc<str>, Arc<str>)>,
    /// The revision of the key space at which this state began to hold.
    since: i64,
    unsaved: Unsaved,
    grant_cache: GrantCache,
    lease_checks: LeaseChecks,
}

/// A user.
#[derive(Clone, Debug, Default)]
pub struct User {
    /// The auth revision with which the user was added. No other user or role has it.
    number: u64,
    hash: PasswordHash,
    no_password: bool,
    password_since: u64,
    /// The names of the roles, in order.
    roles: Set<Arc<str>>,
    /// The bytes that the roles add to an encoded `authpb.User`.
    roles_encoded_len: usize,
}

/// A role.
#[derive(Clone, Debug, Default)]
pub struct Role {
    /// As [`User::number`].
    number: u64,
    permissions: Permissions,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            is_enabled: false,
            revision: FIRST_REVISION,
            secret: Secret::default(),
            token_keys: TokenKeys::default(),
            users: Map::default(),
            roles: Map::default(),
            holders: Set::default(),
            since: 0,
            unsaved: Unsaved::default(),
            grant_cache: GrantCache::default(),
            lease_checks: LeaseChecks::default(),
        }
    }
}

impl User {
    /// The hash of the password.
    #[must_use]
    pub const fn hash(&self) -> &PasswordHash {
        &self.hash
    }

    /// Whether the user was added as one who has no password, and never gets one.
    #[must_use]
    pub const fn has_no_password(&self) -> bool {
        self.no_password
    }

    /// The auth revision since which the password holds. A token from before is worth nothing.
    #[must_use]
    pub const fn password_since(&self) -> u64 {
        self.password_since
    }

    /// The names of the user's roles, in order.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(|role| &**role)
    }

    fn has(&self, role: &str) -> bool {
        self.roles.contains(role)
    }

    /// Whether the user may do everything.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.has(ROOT)
    }
}

impl Role {
    /// The permissions, in the order of their keys.
    #[must_use]
    pub fn permissions(&self) -> &[Permission] {
        self.permissions.as_slice()
    }
}

impl Auth {
    /// Whether callers are judged at all.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// A number that rises with each change of a user or role.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether there never was a user or a role.
    #[must_use]
    pub const fn is_untouched(&self) -> bool {
        self.revision == FIRST_REVISION
    }

    /// The key with which tokens are signed.
    #[must_use]
    pub const fn secret(&self) -> &Secret {
        &self.secret
    }

    /// Whether there is a shared secret for tokens. A cluster that uses [`TokenKeys`], or got its
    /// users from elsewhere, has none until [`Change::Enable`] brings one.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.secret != Secret::default()
    }

    /// The user of this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The role of this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name)
    }

    /// The names of all users, in order.
    pub fn users(&self) -> impl ExactSizeIterator<Item = &str> {
        self.users.keys().map(|name| &**name)
    }

    /// The names of all roles, in order.
    pub fn roles(&self) -> impl ExactSizeIterator<Item = &str> {
        self.roles.keys().map(|name| &**name)
    }

    /// Checks that a caller is somebody.
    ///
    /// # Errors
    /// [`Refused::Anonymous`].
    pub fn check_identity(&self, caller: &Caller) -> Result<(), Refused> {
        match caller {
            Caller::Anonymous if self.is_enabled => Err(Refused::Anonymous),
            _ => Ok(()),
        }
    }

    /// Checks that a caller may do everything.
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
            // By a certificate without a name.
            Caller::User { name, .. } if name.is_empty() => Err(Refused::Anonymous),
            Caller::User { name, .. } => {
                let user = self.user(name).ok_or(Refused::UserNotFound)?;
                if user.is_admin() { Ok(()) } else { Err(Refused::Denied) }
            }
        }
    }

    /// Checks that a caller may read and write all keys that a request needs. `leased` finds the
    /// keys of a lease.
    ///
    /// # Errors
    /// What `leased` returns.
    pub fn check<L: LeaseKeys>(
        &self,
        caller: &Caller,
        request: &impl Needs,
        leased: &L,
    ) -> Result<Result<(), Refused>, L::Error> {
        if !self.is_enabled || *caller == Caller::Internal {
            return Ok(Ok(()));
        }
        // Who needs nothing may be anybody.
        let holder = self.holder(caller);
        if holder.is_ok_and(User::is_admin) {
            return Ok(Ok(()));
        }
        let holder = holder.map(|user| (user.number, self.grants(user)));
        let mut verdict = Ok(Ok(()));
        // A transaction may name the same lease in each of its operations.
        let mut leases = BTreeSet::new();
        request.each(&mut |need| {
            let grants = holder.as_ref().map(|(_, grants)| grants).map_err(|refused| *refused);
            verdict = match need {
                Need::Read { key, range_end } => {
                    Ok(grants.and_then(|grants| permit(grants.read.cover(key, range_end))))
                }
                Need::Write { key, range_end } => {
                    Ok(grants.and_then(|grants| permit(grants.write.cover(key, range_end))))
                }
                Need::ReadLeased(id) => self.check_lease(&holder, id, false, leased),
                Need::WriteLeased(id) if !leases.insert(id) => Ok(Ok(())),
                Need::WriteLeased(id) => self.check_lease(&holder, id, true, leased),
            };
            matches!(verdict, Ok(Ok(())))
        });
        verdict
    }

    /// The user whose permissions on keys count.
    fn holder(&self, caller: &Caller) -> Result<&User, Refused> {
        let Caller::User { name, auth_revision } = caller else { return Err(Refused::Anonymous) };
        if *auth_revision < self.revision && !planted(Bug::PassOldRevision) {
            return Err(Refused::OldRevision);
        }
        self.user(name).ok_or(Refused::Denied)
    }

    /// Checks the keys of a lease. A lease without keys needs no permission and no valid user.
    fn check_lease<L: LeaseKeys>(
        &self,
        holder: &Result<(u64, Arc<Grants>), Refused>,
        lease: i64,
        is_write: bool,
        leased: &L,
    ) -> Result<Result<(), Refused>, L::Error> {
        match holder {
            Ok((user, grants)) => {
                let permitted = if is_write { &grants.write } else { &grants.read };
                let check = LeaseCheck { user: *user, lease, is_write };
                self.lease_checks.all_permitted(check, permitted, leased).map(permit)
            }
            Err(refused) => {
                let mut result = Ok(());
                leased.visit(lease, (0, 0), &mut |_, _| {
                    result = Err(*refused);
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

/// Whether a key and the end of a range name an interval with at least one key.
fn is_interval(key: &Bytes, range_end: &Bytes) -> bool {
    let has_end = !range_end.is_empty() && range_end[..] != *b"\0";
    !key.is_empty() && (!has_end || key < range_end)
}

#[cfg(test)]
mod tests;
