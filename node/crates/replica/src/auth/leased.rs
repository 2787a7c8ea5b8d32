//! Incremental permission checks on the keys attached to a lease.
//!
//! Some requests on a lease require that the user has permission for every key attached to it. A
//! check visits the lease's keys in the order in which they were written, so newly attached keys
//! always come last. Keys that passed a check stay permitted until the auth state changes. The
//! position at which a check stopped is therefore cached, and the next check resumes there. The
//! cache affects the cost of a check but never its result, so it may differ between members.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::grants::Access;
use super::needs::LeaseKeys;

/// Checks of fewer keys are not cached, so that small leases do not evict large ones.
const KEYS_MIN: usize = 16;

/// The maximum number of cached checks. At the limit, the cache is cleared.
const CHECKS_MAX: usize = 65_536;

/// Identifies a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaseCheck {
    pub(super) user: u64,
    pub(super) lease: i64,
    pub(super) access: Access,
}

/// For each check, the position up to which all of the lease's keys are permitted.
#[derive(Debug, Default)]
pub(super) struct LeaseChecks(Mutex<BTreeMap<LeaseCheck, (u64, u64)>>);

/// A clone starts empty: the auth state is cloned to be changed, which invalidates the positions.
impl Clone for LeaseChecks {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl LeaseChecks {
    fn positions(&self) -> MutexGuard<'_, BTreeMap<LeaseCheck, (u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `permitted` accepts all keys of the lease.
    pub(super) fn all_permitted<L: LeaseKeys>(
        &self,
        check: LeaseCheck,
        permitted: impl Fn(&[u8]) -> bool,
        leased: &L,
    ) -> Result<bool, L::Error> {
        let resumed = self.positions().get(&check).copied();
        let (mut last, mut visited, mut is_permitted) = (resumed.unwrap_or_default(), 0, true);
        leased.visit(check.lease, last, &mut |position, key| {
            (last, visited, is_permitted) = (position, visited + 1, permitted(key));
            is_permitted
        })?;
        if resumed.is_some() || visited >= KEYS_MIN {
            let mut positions = self.positions();
            if resumed.is_none() && positions.len() >= CHECKS_MAX {
                positions.clear();
            }
            positions.insert(check, last);
        }
        Ok(is_permitted)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn the_number_of_remembered_checks_is_limited() {
        let check = |lease| LeaseCheck { user: 2, lease, access: Access::Read };
        let full = (0..CHECKS_MAX as i64).map(|lease| (check(lease), (0, 0))).collect();
        let checks = LeaseChecks(Mutex::new(full));
        let keys = |_| Ok::<_, ()>(vec![Bytes::from("k"); KEYS_MIN]);
        assert_eq!(checks.all_permitted(check(-1), |_| true, &keys), Ok(true));
        assert_eq!(checks.positions().len(), 1);
    }
}
