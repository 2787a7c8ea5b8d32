//! Caches the effective permissions ([`Grants`]) of each user that has sent a request.
//!
//! Changing a role does not update the cache for each of the role's users, of which there may be
//! many. Instead, the change is appended to a journal. At a user's next request, the journal
//! entries added since the previous request are applied to that user's cached permissions. The
//! user's permissions are merged from scratch only after a revocation, or if the journal no longer
//! reaches back far enough.

use std::sync::{Arc, PoisonError, RwLock};

use revd_api::authpb::Permission;

use super::grants::Grants;
use super::{Auth, Map, User};
use crate::planted::{Bug, planted};

/// The number of auth revisions that the journal covers.
const JOURNAL_REVISIONS: u64 = 1_024;

/// A change that affects cached grants.
#[derive(Clone, Debug)]
pub(super) enum Event {
    PermissionAdded { role: Arc<str>, permission: Permission },
    PermissionRemoved { role: Arc<str> },
    RoleGranted { user: u64, role: Arc<str> },
}

#[derive(Debug, Default)]
pub(super) struct GrantCache {
    /// Keyed by auth revision.
    journal: Map<u64, Event>,
    /// Keyed by user number: the auth revision at which the grants were computed, and the grants.
    users: RwLock<Map<u64, (u64, Arc<Grants>)>>,
}

impl Clone for GrantCache {
    fn clone(&self) -> Self {
        let users = self.users.read().unwrap_or_else(PoisonError::into_inner).clone();
        Self { journal: self.journal.clone(), users: RwLock::new(users) }
    }
}

impl GrantCache {
    /// Records the change that produced `revision`.
    pub(super) fn record(&mut self, revision: u64, event: Event) {
        if planted(Bug::KeepGrants) && !matches!(event, Event::RoleGranted { .. }) {
            return;
        }
        self.journal.insert_mut(revision, event);
        while let Some((&oldest, _)) = self.journal.first()
            && revision - oldest >= JOURNAL_REVISIONS
        {
            self.journal.remove_mut(&oldest);
        }
    }

    /// Drops the grants of a user who was deleted or has lost a role.
    pub(super) fn forget(&mut self, user: u64) {
        self.users.get_mut().unwrap_or_else(PoisonError::into_inner).remove_mut(&user);
    }
}

impl Auth {
    /// The union of the permissions of all of a user's roles.
    pub(super) fn grants(&self, user: &User) -> Arc<Grants> {
        let users = &self.grant_cache.users;
        let cached =
            users.read().unwrap_or_else(PoisonError::into_inner).get(&user.number).cloned();
        let updated = match cached {
            Some((revision, grants)) if revision == self.revision => return grants,
            Some((revision, grants)) => self.replay(user, revision, &grants),
            None => None,
        };
        let grants = Arc::new(updated.unwrap_or_else(|| {
            let mut grants = Grants::default();
            user.roles().for_each(|role| self.add_role_to(&mut grants, role));
            grants
        }));
        let mut users = users.write().unwrap_or_else(PoisonError::into_inner);
        users.insert_mut(user.number, (self.revision, Arc::clone(&grants)));
        grants
    }

    /// Brings grants from an earlier revision up to date; `None` if they must be recomputed.
    fn replay(&self, user: &User, revision: u64, grants: &Grants) -> Option<Grants> {
        if self.revision - revision > JOURNAL_REVISIONS {
            return None;
        }
        let mut grants = grants.clone();
        for (_, event) in self.grant_cache.journal.range(revision + 1..) {
            match event {
                Event::PermissionAdded { role, permission } if user.has(role) => {
                    grants.add(permission);
                }
                Event::PermissionRemoved { role } if user.has(role) => return None,
                Event::RoleGranted { user: number, role } if *number == user.number => {
                    self.add_role_to(&mut grants, role);
                }
                _ => {}
            }
        }
        Some(grants)
    }

    fn add_role_to(&self, grants: &mut Grants, role: &str) {
        let permissions = self.role(role).into_iter().flat_map(|role| role.permissions.iter());
        permissions.for_each(|permission| grants.add(permission));
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Change, PasswordHash};
    use super::*;

    #[test]
    fn a_role_that_is_created_again_has_none_of_its_former_permissions() {
        let may_read = |auth: &Auth| auth.grants(auth.user("bob").unwrap()).read.cover(b"k", b"");
        let (name, hash) = ("bob".to_owned(), PasswordHash::default());
        let mut auth =
            Auth::default().after(&Change::AddUser { name, hash, no_password: true }).unwrap();
        assert!(!may_read(&auth));
        let permission = Permission { key: "k".into(), ..Permission::default() };
        for change in [
            Change::AddRole { name: "cook".into() },
            Change::Grant { role: "cook".into(), permission },
            Change::DeleteRole { name: "cook".into() },
            Change::AddRole { name: "cook".into() },
            Change::GrantRole { user: "bob".into(), role: "cook".into() },
        ] {
            auth = auth.after(&change).unwrap();
        }
        assert!(!may_read(&auth));
    }
}
