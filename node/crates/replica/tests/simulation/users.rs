//! Simulates authentication: chooses each call's identity, and changes users, roles and permissions
//! during a run.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_replica::auth::{Change, PasswordHash, ROOT, Secret};
use revd_replica::{Caller, Command};

use crate::world::World;

const USERS: [&str; 4] = [ROOT, "ada", "bob", "eve"];
const ROLES: [&str; 3] = [ROOT, "cook", "guard"];

impl World {
    /// The identity that a member assigns to a call. It is anonymous while that member sees
    /// authentication as disabled.
    pub(crate) fn caller(&mut self, idx: usize, command: Option<&Command>) -> Caller {
        if !self.plan.has_users {
            return Caller::Anonymous;
        }
        let auth = self.members[idx].process().machine.permissions().auth();
        let drawn = self.rng.below(20);
        if !auth.is_enabled() || drawn == 0 {
            return Caller::Anonymous;
        }
        let needs_admin = matches!(
            command,
            Some(
                Command::Compact { .. }
                    | Command::Alarm { .. }
                    | Command::Membership(_)
                    | Command::Auth(_)
                    | Command::Limits(_)
                    | Command::V2(_)
                    | Command::Migration(_)
            )
        );
        let is_root = drawn < if needs_admin { 18 } else { 6 };
        let name = if is_root { ROOT } else { self.rng.pick(&USERS[1..]) };
        // A token may be old, or come from a member that has applied more than this one.
        let auth_revision = match self.rng.below(20) {
            0 => auth.revision().saturating_sub(1 + self.rng.below(3)).max(1),
            1..3 => auth.revision() + 1,
            _ => auth.revision(),
        };
        Caller::User { name: name.to_owned(), auth_revision }
    }

    /// Whether the next call changes the auth state. This is more likely while authentication is
    /// disabled.
    pub(crate) fn changes_users(&mut self) -> bool {
        let permille = if self.oracle.model.users.is_enabled { 60 } else { 200 };
        self.plan.has_users && self.rng.permille(permille)
    }

    /// A random change of users, roles or permissions. Some are invalid.
    pub(crate) fn change_of_users(&mut self) -> Command {
        Command::Auth(match self.rng.below(40) {
            0..2 => Change::Disable,
            _ if !self.oracle.model.users.is_enabled && self.rng.permille(600) => {
                self.step_to_enable()
            }
            2 => self.step_to_enable(),
            3..6 => add_user(self.rng.pick(&USERS)),
            6 => Change::DeleteUser { name: self.rng.pick(&USERS).to_owned() },
            7 => {
                let (name, hash) = (self.rng.pick(&USERS).to_owned(), PasswordHash::default());
                Change::SetPassword { name, hash }
            }
            8..17 => {
                // Few users become admins.
                let roles = if self.rng.permille(100) { &ROLES[..] } else { &ROLES[1..] };
                grant_role(self.rng.pick(&USERS), self.rng.pick(roles))
            }
            17..19 => {
                let user = self.rng.pick(&USERS).to_owned();
                Change::RevokeRole { user, role: self.rng.pick(&ROLES).to_owned() }
            }
            19..22 => Change::AddRole { name: self.rng.pick(&ROLES[1..]).to_owned() },
            22 => Change::DeleteRole { name: self.rng.pick(&ROLES).to_owned() },
            23..36 => {
                let role = self.rng.pick(&ROLES[1..]).to_owned();
                Change::Grant { role, permission: self.permission() }
            }
            _ => self.revocation(),
        })
    }

    /// The next of the three changes that enable authentication.
    fn step_to_enable(&mut self) -> Change {
        match self.oracle.model.users.users.get(ROOT) {
            None => add_user(ROOT),
            Some(roles) if !roles.contains(ROOT) => grant_role(ROOT, ROOT),
            Some(_) => Change::Enable { secret: Secret([self.rng.below(256) as u8; 32]) },
        }
    }

    /// A permission for one key, some keys, all from one on, or all.
    fn permission(&mut self) -> Permission {
        let (one, other) = (self.key(), self.key());
        let (key, range_end) = match self.rng.below(10) {
            0..2 => (one, Bytes::new()),
            2..6 => (one.clone().min(other.clone()), one.max(other)),
            6 => (one, "\0".into()),
            _ => ("\0".into(), "\0".into()),
        };
        let of = self.rng.pick(&[Type::Read, Type::Write, Type::Readwrite, Type::Readwrite]);
        Permission { perm_type: of as i32, key, range_end }
    }

    /// Revokes one of a role's permissions, if it has any.
    fn revocation(&mut self) -> Change {
        let role = self.rng.pick(&ROLES[1..]).to_owned();
        let held = self.oracle.model.users.roles.get(&role).filter(|held| !held.is_empty());
        let at = self.rng.place(held.map_or(1, BTreeMap::len));
        let interval = held.and_then(|held| held.keys().nth(at)).cloned();
        let (key, range_end) = interval.unwrap_or_else(|| ("key".into(), Bytes::new()));
        Change::Revoke { role, key, range_end }
    }
}

fn add_user(name: &str) -> Change {
    Change::AddUser { name: name.to_owned(), hash: PasswordHash::default(), no_password: false }
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.to_owned(), role: role.to_owned() }
}
