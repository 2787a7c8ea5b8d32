//! The permissions of one role.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use prost::encoding::message::encoded_len;
use revd_api::authpb::Permission;

use super::Map;
use super::grants::{Access, Grants};
use crate::planted::{Bug, planted};

/// The field number of the permissions in `authpb.Role`.
const PERMISSIONS_FIELD_NUMBER: u32 = 2;

/// One permission per key range. Clones share structure, so a change copies little.
#[derive(Clone, Default)]
pub(super) struct Permissions {
    sorted: Map<(Bytes, Bytes), Permission>,
    /// Used instead of `sorted` for a role imported from etcd whose ranges are not strictly
    /// ordered. Which element a grant replaces then depends on the order, and must be the same in
    /// all releases.
    unsorted: Option<Arc<Vec<Permission>>>,
    /// `sorted` as a slice, built on demand.
    listed: OnceLock<Arc<[Permission]>>,
    encoded_len: usize,
    grants: Grants,
}

fn interval(permission: &Permission) -> (Bytes, Bytes) {
    (permission.key.clone(), permission.range_end.clone())
}

impl From<Vec<Permission>> for Permissions {
    fn from(list: Vec<Permission>) -> Self {
        let encoded_len =
            list.iter().map(|permission| encoded_len(PERMISSIONS_FIELD_NUMBER, permission)).sum();
        let grants = list.iter().collect();
        if !list.is_sorted_by(|a, b| interval(a) < interval(b)) {
            return Self { unsorted: Some(Arc::new(list)), encoded_len, grants, ..Self::default() };
        }
        let sorted = list.into_iter().map(|held| (interval(&held), held)).collect();
        Self { sorted, encoded_len, grants, ..Self::default() }
    }
}

impl Permissions {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Permission> {
        self.sorted.values().chain(self.unsorted.iter().flat_map(|list| list.iter()))
    }

    pub(super) fn as_slice(&self) -> &[Permission] {
        match &self.unsorted {
            Some(list) => list,
            None => self.listed.get_or_init(|| self.sorted.values().cloned().collect()),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.unsorted.as_ref().map_or(self.sorted.size(), |list| list.len())
    }

    /// The permissions, merged.
    pub(super) const fn grants(&self) -> &Grants {
        &self.grants
    }

    /// The bytes that the permissions add to an encoded `authpb.Role`.
    pub(super) const fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// Adds a permission. Returns false if it replaces another.
    pub(super) fn insert(&mut self, permission: &Permission) -> bool {
        let wanted = interval(permission);
        self.listed.take();
        self.encoded_len += encoded_len(PERMISSIONS_FIELD_NUMBER, permission);
        self.grants.add(permission);
        let replaced = if let Some(list) = self.unsorted.as_mut().map(Arc::make_mut) {
            match list.binary_search_by_key(&wanted, interval) {
                Ok(at) => Some(std::mem::replace(&mut list[at], permission.clone())),
                Err(at) => {
                    list.insert(at, permission.clone());
                    None
                }
            }
        } else {
            let replaced = self.sorted.get(&wanted).cloned();
            self.sorted.insert_mut(wanted, permission.clone());
            replaced
        };
        let Some(replaced) = replaced else { return true };
        self.encoded_len -= encoded_len(PERMISSIONS_FIELD_NUMBER, &replaced);
        self.withdraw(&replaced, |access| !access.is_granted_by(permission));
        false
    }

    /// Removes the permissions for a key range, and returns their number. Only an unsorted role
    /// can have several.
    pub(super) fn remove(&mut self, key: &Bytes, range_end: &Bytes) -> usize {
        let wanted = (key.clone(), range_end.clone());
        let before = self.len();
        if let Some(list) = &self.unsorted {
            let kept = list.iter().filter(|held| interval(held) != wanted);
            *self = kept.cloned().collect::<Vec<_>>().into();
        } else if let Some(held) = self.sorted.get(&wanted).cloned() {
            self.encoded_len -= encoded_len(PERMISSIONS_FIELD_NUMBER, &held);
            self.sorted.remove_mut(&wanted);
            self.listed.take();
            self.withdraw(&held, |_| true);
        }
        before - self.len()
    }

    /// Updates the grants after the role has lost a permission, for the kinds of access that
    /// `is_lost` selects.
    fn withdraw(&mut self, removed: &Permission, is_lost: impl Fn(Access) -> bool) {
        if planted(Bug::KeepGrants) {
            return;
        }
        if let Some(list) = &self.unsorted {
            self.grants = list.iter().collect();
            return;
        }
        let from = |key| self.sorted.range((key, Bytes::new())..).map(|(_, held)| held);
        for access in Access::ALL {
            if access.is_granted_by(removed) && is_lost(access) {
                self.grants.remove(access, removed, from);
            }
        }
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use revd_api::authpb::Role;
    use revd_sim::{Chance, Replay};

    use super::*;

    #[test]
    fn changes_match_those_of_a_plain_list_also_if_it_is_unsorted() {
        for seed in 0..1_000 {
            let (_replay, mut random) = (Replay(seed), Chance::new(seed));
            let draw = |random: &mut Chance| Permission {
                perm_type: random.below(3) as i32,
                key: random.pick(&["a", "a\0", "b", "c", "d"]).into(),
                range_end: random.pick(&["", "\0", "b", "c", "d", "x"]).into(),
            };
            let mut list: Vec<_> = (0..random.below(5)).map(|_| draw(&mut random)).collect();
            let mut permissions = Permissions::from(list.clone());
            for _ in 0..40 {
                let next = draw(&mut random);
                if random.permille(400) {
                    match list.binary_search_by_key(&interval(&next), interval) {
                        Ok(at) => list[at] = next.clone(),
                        Err(at) => list.insert(at, next.clone()),
                    }
                    permissions.insert(&next);
                } else {
                    let before = list.len();
                    list.retain(|held| interval(held) != interval(&next));
                    let removed = permissions.remove(&next.key, &next.range_end);
                    assert_eq!(removed, before - list.len());
                }
                assert_eq!(permissions.as_slice(), list);
                assert_eq!(*permissions.grants(), list.iter().collect(), "{list:?}");
                let role = Role { key_permission: list.clone(), ..Role::default() };
                assert_eq!(permissions.encoded_len(), role.encoded_len());
            }
        }
    }
}
