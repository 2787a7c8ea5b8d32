//! Repeating what another store has done, under the same revisions.
//!
//! The other store may have compacted its history. So there may be gaps between revisions, the
//! first version of a key here need not be its version 1, and a key may begin with its deletion.

use revd_btree::{Growth, Reserve};

use super::room::{PAGE_BYTES, record};
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::events::Change;
use crate::index::Place;
use crate::key_value::LeaseId;
use crate::leases::{LEASE_TTL_MAX, Lease};
use crate::record::check_given;

/// A lower bound for the average number of entries in a page of the table of leases. A full page
/// has over 100, and the tree merges pages that are less than a quarter full.
const PAGE_ENTRIES_MIN: u64 = 16;

/// What another store has done since the state that this one has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Repeat<'a> {
    /// Leases with their time to live in seconds, before the changes. A lease that exists already
    /// only takes the time.
    pub granted: &'a [(LeaseId, i64)],
    /// The changes, in ascending order of revision and number. Each revision is complete, but for
    /// what compaction has removed. A lease that a put names and nobody has granted comes with it,
    /// for the longest time. Else a key would belong to it after a restart and not before, if it is
    /// granted later.
    pub changes: &'a [Change],
    /// Leases that are gone, after the changes. One that still has keys stays.
    pub gone: &'a [LeaseId],
    /// The compaction floor. If it is above the last change, the revision rises to it.
    pub compacted: Option<i64>,
}

/// What [`Store::repeat`] has changed about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRepeated {
    /// There is a new lease with this time to live in seconds.
    Granted(LeaseId, i64),
    /// The lease is gone.
    Gone(LeaseId),
}

impl Repeat<'_> {
    /// The space that this needs.
    #[must_use]
    pub fn growth(&self) -> Growth {
        let rows = self.granted.len() as u64 + u64::from(self.compacted.is_some());
        let mut sum = Growth { records: rows, ..Growth::default() };
        for Change { kv, .. } in self.changes {
            sum.records += u64::from(kv.lease != 0);
            sum.add(record(kv.key.len(), kv.value.len()));
        }
        sum
    }

    /// Whether this only leads to more room, so that it may use all that is left.
    fn frees_room(&self) -> bool {
        self.granted.is_empty() && self.changes.iter().all(|change| !change.is_put)
    }
}

impl Store {
    /// Does all of this, or nothing. Readers and watchers get the changes as if they were made
    /// here. A change of this store's own must not come between, or the next repetition is refused.
    ///
    /// Rejected with [`Rejected::OutOfPlace`] if the changes do not follow on the store's revision,
    /// or no store can have them.
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must not be used
    /// any more.
    pub fn repeat(&mut self, repeat: &Repeat<'_>) -> Outcome<Vec<LeaseRepeated>> {
        self.writing(|store| {
            if !store.fits(repeat) {
                return Ok(Err(Rejected::OutOfPlace));
            }
            store.admit_repeat(repeat)?;
            // A retry would find a part of the changes done, and end with another result than on
            // other replicas. So the store must stop if the estimate was too low.
            store.repeat_admitted(repeat).map(Ok).map_err(|fatal| match fatal {
                Fatal::Full { free_bytes, needed_bytes } => {
                    Fatal::Tree(revd_btree::Error::Full { free_bytes, needed_bytes })
                }
                fatal => fatal,
            })
        })
    }

    fn admit_repeat(&mut self, repeat: &Repeat<'_>) -> Result<(), Fatal> {
        let growth = repeat.growth();
        if growth.records == 0 {
            return Ok(());
        }
        if !repeat.frees_room() {
            self.admit(growth, Reserve::Half)?;
        }
        // The rows of leases may lie on as many pages as there are rows, but on no more than the
        // table has. The same holds for the inner pages above them.
        let is_new = |id: &LeaseId| id.0 != 0 && self.leases.get(*id).is_none();
        let implied = repeat.changes.iter().map(|change| LeaseId(change.kv.lease)).filter(is_new);
        let rows = (repeat.granted.len() + implied.count()) as u64;
        let table = (self.leases.count() + rows) / PAGE_ENTRIES_MIN + 1;
        let lease_pages = (2 * rows).min(table) + (3 * rows).min(table / PAGE_ENTRIES_MIN + 2);
        // The changes may begin a block before the row of the compaction is written.
        let bytes = growth.bytes + (lease_pages + 1) * PAGE_BYTES;
        self.admit(Growth { bytes, ..growth }, Reserve::None)
    }

    fn repeat_admitted(&mut self, repeat: &Repeat<'_>) -> Result<Vec<LeaseRepeated>, Fatal> {
        let mut leases = Vec::new();
        for &(id, ttl) in repeat.granted {
            self.repeat_grant(id, ttl, &mut leases)?;
        }
        for change in repeat.changes {
            self.repeat_change(change, &mut leases)?;
        }
        if let Some(floor) = repeat.compacted.filter(|floor| *floor > self.compacted()) {
            self.revision = self.revision.max(floor);
            self.compact(floor)?.expect("the floor rises, and not above the revision");
        }
        // Removals come last: they cannot fail, but take space that was not reserved.
        for &id in repeat.gone {
            let exists = self.leases.get(id).is_some();
            if exists && self.leases.attached_to(id).next().is_none() {
                self.remove_lease(id)?;
                leases.push(LeaseRepeated::Gone(id));
            }
        }
        Ok(leases)
    }

    fn fits(&self, repeat: &Repeat<'_>) -> bool {
        let mut last = Ok((self.revision as u64, u64::MAX));
        for Change { is_put, sub, kv } in repeat.changes {
            last = last.and_then(|last| check_given(last, (*is_put, *sub), kv.as_ref()));
        }
        let floor = repeat.compacted.unwrap_or(0);
        let is_floor = (0..Place::MAIN_END as i64).contains(&floor);
        last.is_ok() && is_floor && repeat.granted.iter().all(|(id, _)| id.0 != 0)
    }

    fn repeat_grant(
        &mut self,
        id: LeaseId,
        ttl: i64,
        leases: &mut Vec<LeaseRepeated>,
    ) -> Result<(), Fatal> {
        let lease = Lease::new(ttl);
        match self.leases.get(id) {
            Some(held) if held == lease => return Ok(()),
            Some(_) => {
                self.set_lease(id, lease)?;
                leases.push(LeaseRepeated::Gone(id));
            }
            None => self.add_lease(id, lease)?,
        }
        leases.push(LeaseRepeated::Granted(id, ttl));
        Ok(())
    }

    fn repeat_change(
        &mut self,
        Change { is_put, sub, kv }: &Change,
        leases: &mut Vec<LeaseRepeated>,
    ) -> Result<(), Fatal> {
        let lease = LeaseId(kv.lease);
        if *is_put && lease.0 != 0 && self.leases.get(lease).is_none() {
            self.repeat_grant(lease, LEASE_TTL_MAX, leases)?;
        }
        let place = Place::new(kv.mod_revision as u64, *sub, !is_put);
        self.revision = kv.mod_revision;
        match is_put {
            true => self.record_put(place, kv.clone()),
            false => self.record_tombstone(place, &kv.key),
        }
    }
}
