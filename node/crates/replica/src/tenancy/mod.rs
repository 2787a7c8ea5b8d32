//! What lets teams share a cluster: quotas by prefix, limits by user, and the cluster's quota.
//!
//! These [`Limits`] are replicated. The store decides the bytes and keys of a prefix at apply time.
//! All else depends on clocks or connections, so the API layer enforces it, from [`Tenancy`].

mod owners;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use prost::Message;
pub use revd_api::revdpb::{Limits, PrefixQuota, SetLimitsRequest as Change, UserLimits};
use revd_mvcc::internal::{SharedUsage, Usage, covering};
use xxhash_rust::xxh3::xxh3_64;

pub use owners::Owners;

/// The most quotas, and the most users with limits.
pub const ITEMS_MAX: usize = 1_000;

/// The limit for the encoding of all of them. It must fit in the reserve of a full disk.
pub const BYTES_MAX: usize = 128 << 10;

/// The limits after a change; `None` if they would exceed [`ITEMS_MAX`] or [`BYTES_MAX`].
pub(crate) fn after(before: &Limits, change: &Change) -> Option<Limits> {
    let none = Limits::default();
    let before = if change.replaces_all { &none } else { before };
    let new = change.limits.as_ref().unwrap_or(&none);
    let quotas = before.quotas.iter().chain(&new.quotas).map(|it| (&it.prefix, it));
    let quotas = BTreeMap::from_iter(quotas)
        .into_values()
        .filter(|it| !it.prefix.is_empty() && [it.bytes, it.keys, it.write_rate] != [0; 3]);
    let users = before.users.iter().chain(&new.users).map(|it| (&it.user, it));
    let users = BTreeMap::from_iter(users).into_values().filter(|it| has_limit(it));
    // A slice would keep its whole entry in memory.
    let copy = |it: &PrefixQuota| PrefixQuota { prefix: it.prefix.to_vec().into(), ..*it };
    let limits = Limits {
        quotas: quotas.map(copy).collect(),
        users: users.cloned().collect(),
        cluster_bytes: if change.sets_cluster_bytes { new } else { before }.cluster_bytes,
    };
    let items = limits.quotas.len().max(limits.users.len());
    (items <= ITEMS_MAX && limits.encoded_len() <= BYTES_MAX).then_some(limits)
}

/// Whether an item sets a limit. Otherwise it removes those of its user.
#[must_use]
pub fn has_limit(user: &UserLimits) -> bool {
    [user.work_rate, user.leases, user.watchers, user.connections] != [0; 4]
}

/// Decodes stored limits. `None` unless changes could have led to them.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Limits> {
    let limits = Some(Limits::decode(bytes).ok()?);
    let change = Change { limits, sets_cluster_bytes: true, replaces_all: true };
    after(&Limits::default(), &change).filter(|it| Some(it) == change.limits.as_ref())
}

/// Whether there is no quota and no limit.
#[must_use]
pub fn is_empty(limits: &Limits) -> bool {
    *limits == Limits::default()
}

/// The number by which a rejection names the quota of a prefix.
#[must_use]
pub fn quota_id(prefix: &[u8]) -> u32 {
    xxh3_64(prefix) as u32
}

/// The limits at one log index.
#[derive(Debug, Default)]
pub struct Current {
    /// Quotas are ordered by prefix, and limits by user.
    pub limits: Limits,
    pub(crate) usage: Vec<SharedUsage>,
}

impl Current {
    /// Each quota, with its latest usage.
    pub fn usage(&self) -> impl Iterator<Item = (&PrefixQuota, Usage)> {
        self.limits.quotas.iter().zip(self.usage.iter().map(SharedUsage::get))
    }

    /// The quotas that cover a key.
    pub fn quotas_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a PrefixQuota> {
        covering(&self.limits.quotas, |it| &it.prefix, key).map(|at| &self.limits.quotas[at])
    }

    /// The limits of a user.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&UserLimits> {
        let users = &self.limits.users;
        users.binary_search_by(|it| it.user.as_str().cmp(name)).ok().map(|at| &users[at])
    }
}

/// A member's limits and lease owners, for any thread. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tenancy(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    current: RwLock<Arc<Current>>,
    /// Copies from `current`, so that a cluster without limits takes no lock.
    is_set: AtomicBool,
    cluster_bytes: AtomicU64,
    owners: RwLock<Owners>,
}

impl Tenancy {
    /// The limits after the last applied entry; `None` if there are none.
    #[must_use]
    pub fn current(&self) -> Option<Arc<Current>> {
        self.0.is_set.load(Relaxed).then(|| Arc::clone(&self.0.current.read()))
    }

    /// The quota that replaces that of each member.
    #[must_use]
    pub fn cluster_quota(&self) -> Option<u64> {
        Some(self.0.cluster_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// The quota that applies at a member whose own setting is `own`.
    #[must_use]
    pub fn quota(&self, own: Option<u64>) -> Option<u64> {
        self.cluster_quota().or(own)
    }

    /// The owners of the leases. Applying waits while this is held.
    pub fn owners(&self) -> RwLockReadGuard<'_, Owners> {
        self.0.owners.read()
    }

    pub(crate) fn owners_mut(&self) -> RwLockWriteGuard<'_, Owners> {
        self.0.owners.write()
    }

    pub(crate) fn publish(&self, current: Current) {
        let (is_set, cluster_bytes) = (!is_empty(&current.limits), current.limits.cluster_bytes);
        *self.0.current.write() = Arc::new(current);
        self.0.is_set.store(is_set, Relaxed);
        self.0.cluster_bytes.store(cluster_bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(quotas: impl IntoIterator<Item = (String, u64)>) -> Change {
        let quota = |(prefix, keys): (String, _)| PrefixQuota {
            prefix: prefix.into(),
            keys,
            ..PrefixQuota::default()
        };
        let quotas = quotas.into_iter().map(quota).collect();
        Change { limits: Some(Limits { quotas, ..Limits::default() }), ..Change::default() }
    }

    #[test]
    fn an_item_replaces_or_removes_the_one_with_its_prefix() {
        let first = setting([("b".into(), 1), ("a".into(), 2), ("c".into(), 3)]);
        let limits = after(&Limits::default(), &first).unwrap();
        let limits = after(&limits, &setting([("c".into(), 4), ("a".into(), 0)])).unwrap();
        assert_eq!(Some(&limits), setting([("b".into(), 1), ("c".into(), 4)]).limits.as_ref());
        assert_eq!(decode(&limits.encode_to_vec()), Some(limits));
        assert_eq!(decode(&first.limits.unwrap().encode_to_vec()), None, "they are not in order");
    }

    #[test]
    fn the_number_and_the_size_of_quotas_are_bounded() {
        let fits = |change| after(&Limits::default(), &change).is_some();
        let many = |count| setting((0..count).map(|it| (format!("{it}"), 1)));
        assert_eq!([ITEMS_MAX, ITEMS_MAX + 1].map(many).map(fits), [true, false]);
        assert!(!fits(setting([("k".repeat(BYTES_MAX), 1)])));
    }
}
