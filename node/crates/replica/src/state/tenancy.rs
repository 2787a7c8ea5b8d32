//! Stores the limits and the owners of leases, and gives the store its quotas.

use prost::Message;
use revd_btree::internal::row_space;
use revd_mvcc::internal::{PrefixQuota, Usage, set_quotas};
use revd_mvcc::store::{Fatal, Key, Table};
use revd_mvcc::{LeaseId, Store};

use super::machine::Machine;
use crate::command::Rejected;
use crate::planted::{Bug, planted};
use crate::tenancy::{self, Change, Current, Limits, Owners, Tenancy};

pub(crate) const TENANCY: Table = Table(15);

/// No lease has the ID 0.
pub(crate) const LIMITS_ROW: Key = owner_row(0);

const fn owner_row(lease: i64) -> Key {
    Key { main: lease as u64, sub: 0, kind: 0 }
}

/// Reads the table into `tenancy`. Release 0.1.5 passes it on without maintaining it, so this
/// removes the rows of leases that are gone, and limits that the checkpoint does not declare.
pub(super) fn load(store: &mut Store, has_limits: bool, tenancy: &Tenancy) -> Result<(), Fatal> {
    let (view, mut owners, mut stale) = (store.view(), Owners::default(), Vec::new());
    let mut limits = Some(Limits::default());
    store.scan_rows(TENANCY, Key::MIN, &mut |key, row| {
        let lease = key.main as i64;
        if key == LIMITS_ROW && has_limits {
            limits = tenancy::decode(row);
        } else if key == owner_row(lease) && view.lease(LeaseId(lease)).is_some() {
            owners.insert(lease, &String::from_utf8_lossy(row));
        } else {
            stale.push(key);
        }
        true
    })?;
    let limits =
        limits.ok_or_else(|| Fatal::corrupt_row("the quotas and limits are invalid".to_owned()))?;
    stale.into_iter().try_for_each(|key| store.delete_row(TENANCY, key).map(drop))?;
    *tenancy.owners_mut() = owners;
    adopt(store, limits, tenancy);
    Ok(())
}

fn adopt(store: &mut Store, limits: Limits, tenancy: &Tenancy) {
    let max = |limit| if limit == 0 { u64::MAX } else { limit };
    let quotas = limits.quotas.iter().map(|it| PrefixQuota {
        id: tenancy::quota_id(&it.prefix),
        prefix: it.prefix.clone(),
        max: Usage { keys: max(it.keys), bytes: max(it.bytes) },
    });
    let usage = set_quotas(store, quotas.collect());
    tenancy.publish(Current { limits, usage });
}

impl Machine {
    /// The quotas, the limits and the owners of leases.
    pub const fn tenancy(&self) -> &Tenancy {
        &self.tenancy
    }

    pub(super) fn change_limits(&mut self, change: &Change) -> Result<Result<(), Rejected>, Fatal> {
        let before = self.tenancy.current().unwrap_or_default();
        let Some(limits) = tenancy::after(&before.limits, change) else {
            return Ok(Err(Rejected::TooManyLimits));
        };
        if tenancy::is_empty(&limits) {
            self.store.delete_row(TENANCY, LIMITS_ROW)?;
        } else if !planted(Bug::ForgetLimits) {
            self.store.put_row(TENANCY, LIMITS_ROW, &limits.encode_to_vec())?;
        }
        self.recorder.iter_mut().for_each(|recorder| recorder.limits_changed(&limits));
        adopt(&mut self.store, limits, &self.tenancy);
        Ok(Ok(()))
    }

    /// Reserves the space for [`Machine::add_owner`], because a grant cannot be repeated.
    pub(super) fn reserve_owner(&mut self, user: &str) -> Result<(), Fatal> {
        self.store.admit_rows(row_space(user.len()))
    }

    /// Records the owner of a lease that was just granted.
    pub(super) fn add_owner(&mut self, lease: i64, user: &str) -> Result<(), Fatal> {
        self.store.put_row(TENANCY, owner_row(lease), user.as_bytes())?;
        self.tenancy.owners_mut().insert(lease, user);
        Ok(())
    }

    /// Forgets the owner of a lease that has ended.
    pub(super) fn remove_owner(&mut self, lease: i64) -> Result<(), Fatal> {
        if self.tenancy.owners_mut().remove(lease) {
            self.store.delete_row(TENANCY, owner_row(lease))?;
        }
        Ok(())
    }
}
