//! Grants and revokes leases. The inbox has their running timers, and a table has the time of day
//! at which they expire.
//!
//! By default a lease has no such *deadline* while it may be renewed without a write. Closing
//! stores them all. Opening gives a lease without one its full TTL, and stores that deadline, which
//! the next renewal removes again.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use revd_btree::Table;

use super::error::{Error, Result};
use super::format::Group;
use super::inbox::Renewal;
use super::settings::unless_full;
use super::writer::Writer;
use crate::store::{KeyWrite, put_space};
use crate::{
    FIRST_APPLICATION_TABLE, Fatal, Key, LEASE_TTL_MAX, LeaseId, Rejected, SpaceEstimate, Store,
};

pub(super) const DEADLINES: Table = Table(FIRST_APPLICATION_TABLE);

/// Stands for no deadline.
pub(super) const RENEWED: u64 = u64::MAX;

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

pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The time until the deadline in a row, if it has one.
pub(super) fn time_left(row: &[u8]) -> Option<Duration> {
    let deadline = u64::from_le_bytes(row.try_into().ok()?);
    (deadline != RENEWED).then(|| Duration::from_millis(deadline).saturating_sub(now()))
}

fn deadline_in(left: Duration) -> u64 {
    (now() + left).as_millis() as u64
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
        match self.settings.options.stores_renewals {
            Some(true) => self.log_deadline(lease, deadline_in(seconds(ttl))),
            _ => Ok(()),
        }
    }

    pub(super) fn revoke(&mut self, lease: LeaseId) -> Result<()> {
        self.skip_lost_revisions()?;
        self.apply(lease, |store| store.revoke(lease))?;
        self.group.revoked.push(lease);
        self.inbox.end_lease(lease);
        self.run(|store| store.delete_row(DEADLINES, row(lease))).map(drop)
    }

    pub(super) fn renew(&mut self, renewal: Renewal) -> Result<()> {
        let Some(ttl) = self.inbox.renew_lease(renewal.id)? else { return Ok(()) };
        let is_exact = self.settings.options.stores_renewals == Some(true);
        self.log_deadline(renewal.id, if is_exact { deadline_in(ttl) } else { RENEWED })
    }

    fn log_deadline(&mut self, lease: LeaseId, deadline: u64) -> Result<()> {
        self.put_deadline(lease, deadline)?;
        self.group.deadlines.push((lease, deadline));
        Ok(())
    }

    fn put_deadline(&mut self, lease: LeaseId, deadline: u64) -> Result<()> {
        self.inbox.set_has_deadline(lease, true);
        self.run(|store| store.put_row(DEADLINES, row(lease), &deadline.to_le_bytes()))
    }

    /// Stores the deadlines that are missing, for the next checkpoint or a backup.
    pub(super) fn store_deadlines(&mut self) -> Result<()> {
        if self.settings.options.stores_renewals == Some(false) {
            return Ok(());
        }
        let missing = self.inbox.take_missing_deadlines();
        missing
            .into_iter()
            .try_for_each(|(lease, left)| self.put_deadline(lease, deadline_in(left)))
    }

    /// Starts the timers after opening, and revokes the leases that have expired meanwhile.
    pub(super) fn resume_leases(&mut self) -> Result<()> {
        let restarts = self.settings.options.stores_renewals == Some(false);
        for (id, lease) in Vec::from_iter(self.store.leases()) {
            if restarts {
                // Renewals will not update it.
                self.needs_checkpoint |= self.run(|store| store.delete_row(DEADLINES, row(id)))?;
            }
            let stored = self.run(|store| store.row(DEADLINES, row(id)))?;
            let (ttl, left) = (seconds(lease.ttl), stored.as_deref().and_then(time_left));
            // The clock may have been set back.
            self.inbox.start_lease(id, ttl, left.map_or(ttl, |left| left.min(ttl)));
            self.inbox.set_has_deadline(id, left.is_some());
            // A full store must open, so that keys can be deleted.
            unless_full(match left {
                None if !restarts => self.log_deadline(id, deadline_in(ttl)),
                Some(Duration::ZERO) => self.revoke(id),
                _ => Ok(()),
            })?;
        }
        self.commit().and_then(|()| unless_full(self.sync()))
    }
}
