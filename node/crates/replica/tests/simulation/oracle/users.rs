//! A simple model of users and roles. Instead of merging ranges, it checks keys one by one: each
//! key that clients use, and one key after each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use bytes::Bytes;
use revd_api::authpb::permission::Type;
use revd_mvcc::store::Op;
use revd_mvcc::{DeleteRange, Put, Range, Txn};
use revd_replica::auth::{Change, ROOT, Refused};
use revd_replica::{AlarmAction, Caller, Command};

use super::model::{Lease, is_within};
use crate::plan::KEYS_MAX;

/// The keys to check, including the smallest possible key. No permission starts or ends between two
/// of them.
static TRIED: LazyLock<Vec<Bytes>> = LazyLock::new(|| {
    let keys = (0..KEYS_MAX).flat_map(|n| [format!("key {n:02}"), format!("key {n:02}, behind")]);
    std::iter::once("\0".to_owned()).chain(keys).map(Bytes::from).collect()
});

type Interval = (Bytes, Bytes);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Users {
    pub(crate) is_enabled: bool,
    /// The auth revision.
    pub(crate) revision: u64,
    /// The roles of each user.
    pub(crate) users: BTreeMap<String, BTreeSet<String>>,
    /// The permissions of each role.
    pub(crate) roles: BTreeMap<String, BTreeMap<Interval, Type>>,
}

/// Keys that a request reads or writes.
struct Need {
    access: Type,
    keys: Interval,
}

impl Default for Users {
    fn default() -> Users {
        let (users, roles) = (BTreeMap::new(), BTreeMap::new());
        Users { is_enabled: false, revision: 1, users, roles }
    }
}

impl Users {
    fn is_admin(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|roles| roles.contains(ROOT))
    }

    /// Whether a caller may read a range of keys.
    pub(crate) fn authorize_read(&self, caller: &Caller, range: &Range) -> Result<(), Refused> {
        self.authorize_keys(caller, &[read(&range.key, &range.range_end)])
    }

    /// Whether a caller may run a command.
    pub(super) fn authorize(
        &self,
        caller: &Caller,
        command: &Command,
        leases: &BTreeMap<i64, Lease>,
    ) -> Result<(), Refused> {
        let mut needs = Vec::new();
        match command {
            Command::Put(put) => put_needs(put, leases, &mut needs),
            Command::DeleteRange(delete) => delete_needs(delete, &mut needs),
            Command::Txn(txn) => txn_needs(txn, leases, &mut needs),
            Command::LeaseRevoke { id } => leased_needs(*id, leases, &mut needs),
            Command::LeaseGrant { .. } | Command::Alarm { action: AlarmAction::Get, .. } => {
                let is_nobody = self.is_enabled && *caller == Caller::Anonymous;
                return if is_nobody { Err(Refused::Anonymous) } else { Ok(()) };
            }
            Command::LeaseExpire { .. } | Command::LeaseCheckpoint { .. } => return Ok(()),
            _ => return self.authorize_admin(caller),
        }
        self.authorize_keys(caller, &needs)
    }

    fn authorize_admin(&self, caller: &Caller) -> Result<(), Refused> {
        match caller {
            _ if !self.is_enabled => Ok(()),
            Caller::Internal => Ok(()),
            Caller::Anonymous => Err(Refused::Anonymous),
            Caller::User { name, .. } if self.is_admin(name) => Ok(()),
            Caller::User { name, .. } if self.users.contains_key(name) => Err(Refused::Denied),
            Caller::User { .. } => Err(Refused::UserNotFound),
        }
    }

    fn authorize_keys(&self, caller: &Caller, needs: &[Need]) -> Result<(), Refused> {
        if !self.is_enabled || needs.is_empty() {
            return Ok(());
        }
        match caller {
            Caller::Internal => Ok(()),
            Caller::Anonymous => Err(Refused::Anonymous),
            Caller::User { auth_revision, .. } if *auth_revision < self.revision => {
                Err(Refused::OldRevision)
            }
            Caller::User { name, .. } if self.is_admin(name) => Ok(()),
            Caller::User { name, .. } if needs.iter().all(|need| self.may(name, need)) => Ok(()),
            Caller::User { .. } => Err(Refused::Denied),
        }
    }

    fn may(&self, user: &str, Need { access, keys: (key, end) }: &Need) -> bool {
        let roles = self.users.get(user).into_iter().flatten();
        let permissions: Vec<_> = roles.filter_map(|role| self.roles.get(role)).flatten().collect();
        let may_key = |tried: &Bytes| {
            permissions.iter().any(|((key, end), granted)| {
                [*access, Type::Readwrite].contains(granted) && is_within(key, end, tried)
            })
        };
        // An inverted range is checked as its first key only.
        let is_range = end[..] == *b"\0" || end > key;
        match is_range {
            true => TRIED.iter().filter(|tried| is_within(key, end, tried)).all(may_key),
            false => may_key(key),
        }
    }

    /// Applies a change.
    pub(super) fn change(&mut self, change: &Change) -> Result<(), Refused> {
        let before = self.clone();
        match change {
            Change::Enable { .. } => {
                if !self.is_enabled {
                    let roles = self.users.get(ROOT).ok_or(Refused::NoRootUser)?;
                    check(roles.contains(ROOT), Refused::NoRootRole)?;
                }
                self.is_enabled = true;
                return Ok(());
            }
            Change::Disable => self.is_enabled = false,
            Change::AddUser { name, .. } => {
                check(!self.users.contains_key(name), Refused::UserExists)?;
                self.users.insert(name.clone(), BTreeSet::new());
            }
            Change::DeleteUser { name } => {
                check(!self.is_enabled || name != ROOT, Refused::Invalid)?;
                self.users.remove(name).ok_or(Refused::UserNotFound)?;
            }
            Change::SetPassword { name, .. } => {
                check(self.users.contains_key(name), Refused::UserNotFound)?;
                self.revision += 1;
                return Ok(());
            }
            Change::GrantRole { user, role } => {
                let roles = self.users.get_mut(user).ok_or(Refused::UserNotFound)?;
                let exists = role == ROOT || self.roles.contains_key(role);
                check(exists, Refused::RoleNotFound)?;
                roles.insert(role.clone());
            }
            Change::RevokeRole { user, role } => {
                let is_last = user == ROOT && role == ROOT;
                check(!self.is_enabled || !is_last, Refused::Invalid)?;
                let roles = self.users.get_mut(user).ok_or(Refused::UserNotFound)?;
                check(roles.remove(role), Refused::RoleNotGranted)?;
            }
            Change::AddRole { name } => {
                check(!self.roles.contains_key(name), Refused::RoleExists)?;
                self.roles.insert(name.clone(), BTreeMap::new());
            }
            Change::DeleteRole { name } => {
                check(!self.is_enabled || name != ROOT, Refused::Invalid)?;
                self.roles.remove(name).ok_or(Refused::RoleNotFound)?;
                self.users.values_mut().for_each(|roles| roles.retain(|role| role != name));
            }
            Change::Grant { .. } | Change::Revoke { .. } => return self.change_role(change),
        }
        self.revision += u64::from(*self != before);
        Ok(())
    }

    /// Changes a role's permissions. The auth revision is incremented even if they stay the same.
    fn change_role(&mut self, change: &Change) -> Result<(), Refused> {
        match change {
            Change::Grant { role, permission } => {
                let (key, end) = (permission.key.clone(), permission.range_end.clone());
                let is_range = end.is_empty() || end[..] == *b"\0" || end > key;
                check(is_range, Refused::Invalid)?;
                let role = self.roles.get_mut(role).ok_or(Refused::RoleNotFound)?;
                role.insert((key, end), permission.perm_type());
            }
            Change::Revoke { role, key, range_end } => {
                let role = self.roles.get_mut(role).ok_or(Refused::RoleNotFound)?;
                let revoked = role.remove(&(key.clone(), range_end.clone()));
                check(revoked.is_some(), Refused::PermissionNotGranted)?;
            }
            other => panic!("{other:?} does not change a role"),
        }
        self.revision += 1;
        Ok(())
    }
}

fn check(holds: bool, refused: Refused) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(refused) }
}

fn read(key: &Bytes, end: &Bytes) -> Need {
    Need { access: Type::Read, keys: (key.clone(), end.clone()) }
}

fn write(key: &Bytes, end: &Bytes) -> Need {
    Need { access: Type::Write, keys: (key.clone(), end.clone()) }
}

fn leased_needs(id: i64, leases: &BTreeMap<i64, Lease>, needs: &mut Vec<Need>) {
    let keys = leases.get(&id).into_iter().flat_map(|lease| &lease.keys);
    needs.extend(keys.map(|key| write(key, &Bytes::new())));
}

fn put_needs(put: &Put, leases: &BTreeMap<i64, Lease>, needs: &mut Vec<Need>) {
    needs.push(write(&put.key, &Bytes::new()));
    needs.extend(put.prev_kv.then(|| read(&put.key, &Bytes::new())));
    leased_needs(put.lease, leases, needs);
}

fn delete_needs(delete: &DeleteRange, needs: &mut Vec<Need>) {
    needs.push(write(&delete.key, &delete.range_end));
    needs.extend(delete.prev_kv.then(|| read(&delete.key, &delete.range_end)));
}

fn txn_needs(txn: &Txn, leases: &BTreeMap<i64, Lease>, needs: &mut Vec<Need>) {
    needs.extend(txn.compare.iter().map(|compare| read(&compare.key, &compare.range_end)));
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Range(range) => needs.push(read(&range.key, &range.range_end)),
            Op::Put(put) => put_needs(put, leases, needs),
            Op::DeleteRange(delete) => delete_needs(delete, needs),
            Op::Txn(txn) => txn_needs(txn, leases, needs),
            Op::Empty => {}
        }
    }
}

/// Users and roles as they were after each change.
pub(crate) struct History(Vec<Version>);

struct Version {
    /// The entry with the change.
    index: u64,
    /// The revision of the key space at that time.
    since: i64,
    users: Users,
}

impl History {
    pub(super) fn new() -> History {
        History(vec![Version { index: 0, since: 0, users: Users::default() }])
    }

    pub(super) fn push(&mut self, index: u64, since: i64, users: Users) {
        self.0.push(Version { index, since, users });
    }

    /// The users and roles after an entry.
    pub(crate) fn after(&self, index: u64) -> &Users {
        let behind = self.0.partition_point(|version| version.index <= index);
        &self.0[behind - 1].users
    }

    /// How often authentication was enabled.
    pub(crate) fn enabled(&self) -> u64 {
        let is_on = |version: &Version| version.users.is_enabled;
        self.0.windows(2).filter(|pair| !is_on(&pair[0]) && is_on(&pair[1])).count() as u64
    }

    /// All auth states that existed while this key space revision was the newest.
    pub(super) fn during(&self, revision: i64) -> impl Iterator<Item = &Users> {
        let last = self.0.partition_point(|version| version.since <= revision);
        let first = self.0.partition_point(|version| version.since < revision);
        // The version before the first change at this revision was in effect when the revision
        // began.
        self.0[first.saturating_sub(1)..last].iter().map(|version| &version.users)
    }
}
