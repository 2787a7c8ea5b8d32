//! Which user has been granted which lease.
//!
//! No result of an entry may depend on this: a member does not know the owners of the leases that
//! it has applied as release 0.1.5.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The owners of the leases that users have been granted.
#[derive(Debug, Default)]
pub struct Owners {
    by_lease: BTreeMap<i64, Arc<str>>,
    by_user: BTreeMap<Arc<str>, BTreeSet<i64>>,
}

impl Owners {
    /// Each user that owns leases, and how many.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.by_user.iter().map(|(user, ids)| (&**user, ids.len() as u64))
    }

    /// How many leases a user owns.
    #[must_use]
    pub fn count(&self, user: &str) -> u64 {
        self.by_user.get(user).map_or(0, |ids| ids.len() as u64)
    }

    /// A user's leases in ascending order, optionally those after one.
    pub fn leases(&self, user: &str, after: Option<i64>) -> impl Iterator<Item = i64> {
        let bounds = (after.map_or(Unbounded, Excluded), Unbounded);
        self.by_user.get(user).into_iter().flat_map(move |ids| ids.range(bounds)).copied()
    }

    pub(crate) fn insert(&mut self, lease: i64, user: &str) {
        self.remove(lease);
        let known = self.by_user.get_key_value(user).map(|(user, _)| Arc::clone(user));
        let user = known.unwrap_or_else(|| user.into());
        self.by_user.entry(Arc::clone(&user)).or_default().insert(lease);
        self.by_lease.insert(lease, user);
    }

    /// Returns whether the lease had an owner.
    pub(crate) fn remove(&mut self, lease: i64) -> bool {
        let Some(user) = self.by_lease.remove(&lease) else { return false };
        let ids = self.by_user.get_mut(&user).expect("both maps have the same leases");
        ids.remove(&lease);
        if ids.is_empty() {
            self.by_user.remove(&user);
        }
        true
    }
}
