//! Grants and revokes leases. With [`Options::leases_expire_while_closed`](super::Options), a table
//! also has the time of day at which each one expires. The inbox has the running timers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::error::{Error, Result};
use super::format::Group;
use super::inbox::Renewal;
use super::writer::Writer;
use crate::store::{KeyWrite, put_space};
use crate::{
    FIRST_APPLICATION_TABLE, Fatal, Key, LEASE_TTL_MAX, LeaseId, Rejected, SpaceEstimate, Store,
    Table,
};

const DEADLINES: Table = Table(FIRST_APPLICATION_TABLE);

pub(super) fn whole_seconds(ttl: Duration) -> Result<i64> {
    let seconds = i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000).max(1)).ok();
    let seconds = seconds.filter(|it| *it <= LEASE_TTL_MAX);
    seconds.ok_or_else(|| {
        Error::Invalid(format!("{}; the most is {LEASE_TTL_MAX} s", Rejected::LeaseTtlTooLarge))
    })
}

pub(super) const fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.unsigned_abs())
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

fn row(lease: LeaseId) -> Key {
    Key::new(lease.0 as u64, 0, 0)
}

pub(super) fn replay_deadlines(store: &mut Store, group: &Group) -> Result<(), Fatal> {
    for (lease, deadline) in &group.deadlines {
        store.put_row(DEADLINES, row(*lease), &deadline.to_le_bytes())?;
    }
    group.revoked.iter().try_for_each(|lease| store.delete_row(DEADLINES, row(*lease)).map(drop))
}

impl Writer {
    pub(super) fn grant(&mut self, ttl: Duration) -> Result<LeaseId> {
        self.write_with_leases(Vec::new(), &[whole_seconds(ttl)?])?;
        Ok(LeaseId(self.progress.last_lease))
    }

    /// Grants leases with the next IDs and these TTLs, and applies writes. Does all or nothing.
    pub(super) fn write_with_leases(
        &mut self,
        mut writes: Vec<KeyWrite>,
        ttls: &[i64],
    ) -> Result<()> {
        let (space, last) = (put_space(&writes), self.progress.last_lease);
        let records = space.records + ttls.len() as u64;
        // Making room commits, so it cannot come between the parts.
        if records > 0 {
            self.admit(SpaceEstimate { records, ..space })?;
        }
        let granted = ttls.iter().try_for_each(|ttl| self.grant_next(*ttl));
        let done = granted.and_then(|()| self.run(|store| store.write_all(&mut writes, space)));
        if done.is_err() {
            (last + 1..=self.progress.last_lease).try_for_each(|id| self.revoke(LeaseId(id)))?;
        }
        done
    }

    fn grant_next(&mut self, ttl: i64) -> Result<()> {
        let lease = LeaseId(self.progress.last_lease + 1);
        self.apply(lease, |store| store.grant(lease, ttl))?;
        self.progress.last_lease = lease.0;
        self.group.granted.push((lease, ttl));
        self.inbox.add_lease(lease, seconds(ttl));
        self.store_deadline(lease)
    }

    pub(super) fn revoke(&mut self, lease: LeaseId) -> Result<()> {
        self.apply(lease, |store| store.revoke(lease))?;
        self.group.revoked.push(lease);
        self.inbox.end_lease(lease);
        self.run(|store| store.delete_row(DEADLINES, row(lease))).map(drop)
    }

    pub(super) fn renew(&mut self, renewal: Renewal) -> Result<()> {
        self.inbox.renew_lease(renewal.id).and_then(|()| self.store_deadline(renewal.id))
    }

    /// Records that the lease's TTL starts now.
    fn store_deadline(&mut self, lease: LeaseId) -> Result<()> {
        let ttl = self.store.lease(lease).ok_or(Error::LeaseNotFound(lease))?.ttl;
        if self.stores_deadlines {
            let deadline = (now() + seconds(ttl)).as_millis() as u64;
            self.run(|store| store.put_row(DEADLINES, row(lease), &deadline.to_le_bytes()))?;
            self.group.deadlines.push((lease, deadline));
        }
        Ok(())
    }

    /// Starts the timers after opening, and revokes the leases that have expired meanwhile.
    pub(super) fn resume_leases(&mut self) -> Result<()> {
        let mut has_dropped_rows = false;
        for (id, lease) in Vec::from_iter(self.store.leases()) {
            if !self.stores_deadlines {
                // Renewals will not update it.
                has_dropped_rows |= self.run(|store| store.delete_row(DEADLINES, row(id)))?;
            }
            let stored = self.run(|store| store.row(DEADLINES, row(id)))?;
            let deadline = stored.and_then(|it| it.try_into().ok()).map(u64::from_le_bytes);
            let left = deadline.map(|it| Duration::from_millis(it).saturating_sub(now()));
            let ttl = seconds(lease.ttl);
            // The clock may have been set back.
            self.inbox.start_lease(id, ttl, left.map_or(ttl, |left| left.min(ttl)));
            let done = match left {
                None => self.store_deadline(id),
                Some(Duration::ZERO) => self.revoke(id),
                Some(_) => Ok(()),
            };
            // A full store must open, so that keys can be deleted.
            done.or_else(|it| if matches!(it, Error::DiskFull(_)) { Ok(()) } else { Err(it) })?;
        }
        if has_dropped_rows { self.save() } else { self.commit() }
    }
}
