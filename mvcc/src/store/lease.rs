//! Granting and revoking leases, and recording their remaining TTL (etcd's lease checkpoints).

use bytes::Bytes;
use revd_btree::{Key, Reserve, SpaceEstimate};

use super::tables::LEASES;
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::key_value::{LeaseId, Revision};
use crate::leases::{LEASE_TTL_MAX, Lease};
use crate::planted::{Bug, planted};

/// The key of a lease's row in the tree.
pub(crate) fn row(id: LeaseId) -> Key {
    Key { main: id.0 as u64, sub: 0, kind: 0 }
}

/// Whether `key` and `value` form a valid lease row.
pub(crate) fn is_lease_row(key: Key, value: &[u8]) -> bool {
    let id = LeaseId(key.main as i64);
    id.0 != 0 && key == row(id) && Lease::decode(value).is_some()
}
use crate::work::WorkLimit;

impl Store {
    /// All leases, ordered by id.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.leases.iter()
    }

    /// How many keys are attached to a lease; 0 if there is no such lease.
    pub fn lease_key_count(&self, id: LeaseId) -> usize {
        self.leases.attached_to(id).count()
    }

    /// The keys attached to a lease, in ascending order; empty if there is no such lease.
    ///
    /// # Errors
    /// None: the keys are in memory.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, Fatal> {
        self.leases.keys(id, WorkLimit::NONE)
    }

    /// Calls `each` with the keys attached to a lease, in the order of their last writes, until it
    /// returns false. `each` also receives the revision and sub-revision of that write. Keys last
    /// written before `from` are skipped.
    ///
    /// # Errors
    /// As [`Store::lease_keys`].
    pub fn visit_lease_keys(
        &self,
        id: LeaseId,
        from: (u64, u64),
        each: impl FnMut((u64, u64), &[u8]) -> bool,
    ) -> Result<(), Fatal> {
        self.leases.visit(id, from, WorkLimit::NONE, each)
    }

    /// Grants a lease for `ttl` seconds. The revision does not change.
    ///
    /// Rejected with [`Rejected::LeaseNotFound`] for id 0, which means "no lease"; then with
    /// [`Rejected::LeaseTtlTooLarge`] above [`LEASE_TTL_MAX`]; then with [`Rejected::LeaseExists`].
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer
    /// be used.
    pub fn grant(&mut self, id: LeaseId, ttl: i64) -> Outcome<()> {
        self.poison_on_error(|store| {
            if id.0 == 0 {
                return Ok(Err(Rejected::LeaseNotFound));
            }
            if ttl > LEASE_TTL_MAX {
                return Ok(Err(Rejected::LeaseTtlTooLarge));
            }
            if store.leases.get(id).is_some() {
                return Ok(Err(Rejected::LeaseExists));
            }
            let lease = Lease::new(ttl);
            store.admit(SpaceEstimate { records: 1, ..SpaceEstimate::default() }, Reserve::Half)?;
            store.add_lease(id, lease)?;
            Ok(Ok(()))
        })
    }

    /// Checkpoints a lease's remaining TTL in seconds; 0 clears it. The revision does not change.
    ///
    /// Rejected with [`Rejected::LeaseNotFound`].
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn set_remaining_ttl(&mut self, id: LeaseId, remaining: i64) -> Outcome<()> {
        self.poison_on_error(|store| {
            let Some(mut lease) = store.leases.get(id) else {
                return Ok(Err(Rejected::LeaseNotFound));
            };
            lease.remaining = remaining;
            store.set_lease(id, lease)?;
            Ok(Ok(()))
        })
    }

    /// Reserves the space that [`Store::set_remaining_ttl`] needs for these leases, so that a batch
    /// of such calls made right afterwards cannot fail partway on a full disk. Unknown leases are
    /// skipped.
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn reserve_leases(&mut self, ids: impl IntoIterator<Item = LeaseId>) -> Result<(), Fatal> {
        // Rewriting a row unchanged copies exactly the pages that the update needs. An estimate
        // could exceed the reserve, and the update would then block the deletions queued after it.
        self.poison_on_error(|store| {
            ids.into_iter().try_for_each(|id| match store.leases.get(id) {
                Some(lease) => store.put_lease(id, lease),
                None => Ok(()),
            })
        })
    }

    /// Removes a lease and deletes its keys, in ascending order and in one revision. If the lease
    /// has no keys, the revision does not change. Returns the store's revision afterwards.
    ///
    /// Rejected with [`Rejected::LeaseNotFound`].
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn revoke(&mut self, id: LeaseId) -> Outcome<Revision> {
        self.poison_on_error(|store| {
            if store.leases.get(id).is_none() {
                return Ok(Err(Rejected::LeaseNotFound));
            }
            let keys = store.lease_keys(id)?;
            if planted(Bug::RevokeBeforeReserve) {
                store.tree.delete_row(LEASES, row(id))?;
            }
            store.admit_tombstones(&keys)?;
            let mut pending = store.begin();
            for key in &keys {
                store.write_tombstone(&mut pending, key)?;
            }
            store.remove_lease(id)?;
            store.finish(&pending);
            Ok(Ok(pending.revision()))
        })
    }

    pub(super) fn add_lease(&mut self, id: LeaseId, lease: Lease) -> Result<(), Fatal> {
        self.put_lease(id, lease)?;
        self.leases.grant(&mut self.numbers, id, lease);
        self.is_changed = true;
        Ok(())
    }

    /// Updates an existing lease.
    pub(super) fn set_lease(&mut self, id: LeaseId, lease: Lease) -> Result<(), Fatal> {
        self.put_lease(id, lease)?;
        self.leases.set(id, lease);
        self.is_changed = true;
        Ok(())
    }

    /// Removes a lease that has no keys any more.
    pub(super) fn remove_lease(&mut self, id: LeaseId) -> Result<(), Fatal> {
        self.tree.delete_row(LEASES, row(id))?;
        self.leases.remove(&mut self.numbers, id);
        self.is_changed = true;
        Ok(())
    }

    fn put_lease(&mut self, id: LeaseId, lease: Lease) -> Result<(), Fatal> {
        let put = self.tree.put_row_from_reserve(LEASES, row(id), &lease.encode());
        put.map_err(Fatal::before_change)
    }
}
