//! Finds the roles that may have a permission for a key, so that a check need not visit all roles
//! of a user who has many.
//!
//! Each permission is listed under a prefix that all of its keys share. For a permission on one
//! key or on a prefix, that is the key or the prefix itself.

use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use revd_mvcc::internal::work;

use super::Map;

/// For each prefix, how many permissions each role has there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RoleIndex(Map<Bytes, Map<Arc<str>, usize>>);

impl RoleIndex {
    /// Records a permission of a role.
    pub(super) fn add(&mut self, role: &Arc<str>, key: &Bytes, range_end: &Bytes) {
        work::add(1);
        let prefix = shared_prefix(key, range_end);
        let mut roles = self.0.get(&prefix).cloned().unwrap_or_default();
        roles.insert_mut(Arc::clone(role), roles.get(role).map_or(1, |count| count + 1));
        self.0.insert_mut(prefix, roles);
    }

    /// Undoes one call of [`Self::add`].
    pub(super) fn remove(&mut self, role: &str, key: &Bytes, range_end: &Bytes) {
        work::add(1);
        let prefix = shared_prefix(key, range_end);
        let roles = self.0.get_mut(&prefix).expect("each permission is in the index");
        let count = roles.get_mut(role).expect("each permission is in the index");
        *count -= 1;
        if *count == 0 {
            roles.remove_mut(role);
        }
        if roles.is_empty() {
            self.0.remove_mut(&prefix);
        }
    }

    /// Lists every role that has a permission for `key`, and possibly others. The roles with the
    /// narrowest permissions come first.
    pub(super) fn candidates(&self, key: &[u8]) -> impl Iterator<Item = &str> {
        let mut longest = Some(key);
        let by_prefix = std::iter::from_fn(move || {
            loop {
                let wanted = longest?;
                work::add(1);
                let mut before = self.0.range::<[u8], _>((Unbounded, Included(wanted)));
                let (listed, roles) = before.next_back()?;
                let shared = shared_len(listed, wanted);
                if shared == listed.len() {
                    longest = shared.checked_sub(1).map(|len| &wanted[..len]);
                    return Some(roles);
                }
                // A longer prefix of the key would sort after `listed`.
                longest = Some(&wanted[..shared]);
            }
        });
        by_prefix.flat_map(|roles| roles.keys().map(|role| &**role))
    }
}

fn shared_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// A prefix of all keys of a permission.
fn shared_prefix(key: &Bytes, range_end: &Bytes) -> Bytes {
    match &range_end[..] {
        b"" => key.clone(),
        b"\0" => Bytes::new(),
        _ => {
            let shared = shared_len(key, range_end);
            // The end is exclusive: all keys from "ab" to "ac" start with "ab".
            let is_next = matches!(
                (&key[shared..], &range_end[shared..]),
                ([own, ..], [next]) if own.checked_add(1) == Some(*next)
            );
            key.slice(..shared + usize::from(is_next))
        }
    }
}
