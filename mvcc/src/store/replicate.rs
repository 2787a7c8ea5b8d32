//! Replays another store's changes with their original revisions, as live migration from etcd
//! requires.
//!
//! The source store may have compacted its history. So there may be gaps between revisions, a key's
//! first version here need not be version 1, and a key's first record may be a tombstone.

use revd_btree::{Reserve, SpaceEstimate};

use super::space::{PAGE_BYTES, record_space, tombstone_space};
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::events::Change;
use crate::index::RecordPos;
use crate::key_value::LeaseId;
use crate::leases::{LEASE_TTL_MAX, Lease};
use crate::record::check_external;

/// A lower bound on the average number of entries per page of the lease table. A full page has over
/// 100, and the tree merges pages that are less than 25% full.
const PAGE_ENTRIES_MIN: u64 = 16;

/// A batch of changes from a source store, starting after this store's current state.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicatedBatch<'a> {
    /// Leases to grant before the changes, with their TTL in seconds. For an existing lease, only
    /// the TTL is updated.
    pub granted: &'a [(LeaseId, i64)],
    /// The changes, in ascending order of revision and sub-revision. Each revision is complete,
    /// except for compacted records. If a put names an unknown lease, that lease is created with
    /// the maximum TTL. Otherwise, if it were granted later, the key would be attached to it after
    /// a restart but not before.
    pub changes: &'a [Change],
    /// Leases to revoke after the changes. A lease that still has keys is kept.
    pub gone: &'a [LeaseId],
    /// The compaction floor. If it is above the last change, the revision advances to it.
    pub compacted: Option<i64>,
}

/// A lease change made by [`Store::apply_replicated`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was granted with this TTL in seconds.
    Granted(LeaseId, i64),
    /// The lease was revoked.
    Gone(LeaseId),
}

impl ReplicatedBatch<'_> {
    /// The disk space that this batch needs.
    #[must_use]
    pub fn space_estimate(&self) -> SpaceEstimate {
        let rows = self.granted.len() as u64 + u64::from(self.compacted.is_some());
        let mut sum = SpaceEstimate { records: rows, ..SpaceEstimate::default() };
        for Change { is_put, kv, .. } in self.changes {
            sum.records += u64::from(kv.lease != 0);
            sum.add(match is_put {
                true => record_space(kv.key.len(), kv.value.len()),
                false => tombstone_space(kv.key.len()),
            });
        }
        sum
    }

    /// Whether this batch only frees space, and so may use the whole reserve.
    fn frees_space(&self) -> bool {
        self.granted.is_empty() && self.changes.iter().all(|change| !change.is_put)
    }
}

impl Store {
    /// Applies the batch atomically. Readers and watchers see the changes as if they had been made
    /// locally. A local write between two batches may cause the next one to be rejected.
    ///
    /// Rejected with [`Rejected::OutOfPlace`] if the changes do not come after the store's
    /// revision, or are invalid.
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn apply_replicated(&mut self, batch: &ReplicatedBatch<'_>) -> Outcome<Vec<LeaseChange>> {
        self.apply_batch(batch, if batch.frees_space() { Reserve::None } else { Reserve::Half })
    }

    /// `reserve` is the part of the reserve that must stay free.
    pub(super) fn apply_batch(
        &mut self,
        batch: &ReplicatedBatch<'_>,
        reserve: Reserve,
    ) -> Outcome<Vec<LeaseChange>> {
        self.poison_on_error(|store| {
            if !store.is_valid_batch(batch) {
                return Ok(Err(Rejected::OutOfPlace));
            }
            store.admit_batch(batch, reserve)?;
            // A retry would find the batch partly applied, and diverge from other replicas. So the
            // store must stop if the space estimate was too low.
            store.apply_admitted_batch(batch).map(Ok).map_err(|fatal| match fatal {
                Fatal::Full { free_bytes, needed_bytes } => {
                    Fatal::Tree(revd_btree::Error::Full { free_bytes, needed_bytes })
                }
                fatal => fatal,
            })
        })
    }

    fn admit_batch(&mut self, batch: &ReplicatedBatch<'_>, reserve: Reserve) -> Result<(), Fatal> {
        let estimate = batch.space_estimate();
        if estimate == SpaceEstimate::default() {
            return Ok(());
        }
        let lengths = batch.changes.iter().map(|it| (it.kv.key.len() + it.kv.value.len()) as u64);
        let longest = lengths.max().unwrap_or(0);
        if reserve != Reserve::None {
            self.admit_with_longest(estimate, longest, reserve)?;
        }
        // Each lease row may be on a different page, but there are no more pages than the table
        // has. The same holds for the inner pages above them.
        let is_new = |id: &LeaseId| id.0 != 0 && self.leases.get(*id).is_none();
        let implied = batch.changes.iter().map(|change| LeaseId(change.kv.lease)).filter(is_new);
        let rows = (batch.granted.len() + implied.count()) as u64;
        let table = (self.leases.count() + rows) / PAGE_ENTRIES_MIN + 1;
        let lease_pages = (2 * rows).min(table) + (3 * rows).min(table / PAGE_ENTRIES_MIN + 2);
        // One more page, because the changes may start a new block before the compaction row is
        // written.
        let bytes = estimate.bytes + (lease_pages + 1) * PAGE_BYTES;
        self.admit_with_longest(SpaceEstimate { bytes, ..estimate }, longest, Reserve::None)
    }

    fn apply_admitted_batch(
        &mut self,
        batch: &ReplicatedBatch<'_>,
    ) -> Result<Vec<LeaseChange>, Fatal> {
        let mut leases = Vec::new();
        for &(id, ttl) in batch.granted {
            self.replicate_grant(id, ttl, &mut leases)?;
        }
        for change in batch.changes {
            self.replicate_change(change, &mut leases)?;
        }
        if let Some(floor) = batch.compacted.filter(|floor| *floor > self.compacted()) {
            self.revision = self.revision.max(floor);
            self.compact(floor)?.expect("the compact revision was checked to be in range");
        }
        // Removals come last: they cannot fail, but use space that was not reserved.
        for &id in batch.gone {
            let exists = self.leases.get(id).is_some();
            if exists && self.leases.attached_to(id).next().is_none() {
                self.remove_lease(id)?;
                leases.push(LeaseChange::Gone(id));
            }
        }
        Ok(leases)
    }

    fn is_valid_batch(&self, batch: &ReplicatedBatch<'_>) -> bool {
        let mut last = Ok((self.revision as u64, u64::MAX));
        for Change { is_put, sub, kv } in batch.changes {
            last = last.and_then(|last| check_external(last, *is_put, *sub, kv.as_ref()));
        }
        let floor = batch.compacted.unwrap_or(0);
        let is_floor = (0..RecordPos::MAIN_END as i64).contains(&floor);
        last.is_ok() && is_floor && batch.granted.iter().all(|(id, _)| id.0 != 0)
    }

    fn replicate_grant(
        &mut self,
        id: LeaseId,
        ttl: i64,
        leases: &mut Vec<LeaseChange>,
    ) -> Result<(), Fatal> {
        let lease = Lease::new(ttl);
        match self.leases.get(id) {
            Some(held) if held == lease => return Ok(()),
            Some(_) => {
                self.set_lease(id, lease)?;
                leases.push(LeaseChange::Gone(id));
            }
            None => self.add_lease(id, lease)?,
        }
        leases.push(LeaseChange::Granted(id, ttl));
        Ok(())
    }

    fn replicate_change(
        &mut self,
        Change { is_put, sub, kv }: &Change,
        leases: &mut Vec<LeaseChange>,
    ) -> Result<(), Fatal> {
        let lease = LeaseId(kv.lease);
        if *is_put && lease.0 != 0 && self.leases.get(lease).is_none() {
            self.replicate_grant(lease, LEASE_TTL_MAX, leases)?;
        }
        let pos = RecordPos::new(kv.mod_revision as u64, *sub, !is_put);
        self.revision = kv.mod_revision;
        match is_put {
            true => self.record_put(pos, kv.clone()),
            false => self.record_tombstone(pos, &kv.key),
        }
    }
}
