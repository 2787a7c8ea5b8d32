//! Packs the changes of a live migration into batches of bounded size.

use std::collections::VecDeque;

use revd_mvcc::LeaseId;
use revd_mvcc::store::Change;
use revd_replica::migration::step::Batch;

/// The maximum size of a batch, unless it consists of a single larger change.
pub const BATCH_BYTES: usize = 1 << 20;

/// An upper bound on the encoded size of a lease, or of a change without its key and value.
const OVERHEAD_BYTES: usize = 64;

/// The batches that are ready, and the open one that is being filled.
///
/// Leases get separate batches, which are queued in front of the open one. They do not change the
/// revision, so the open batch still applies to the same state.
#[derive(Debug)]
pub(super) struct Batches {
    ready: VecDeque<Batch>,
    open: Batch,
    /// The size of the open batch.
    bytes: usize,
    /// The revision of the last change.
    newest: i64,
    /// The source's compacted revision (`floor`), and the local one after all batches so far. A
    /// compaction is emitted as soon as the batches reach its revision.
    floor: i64,
    compacted: i64,
}

fn len(change: &Change) -> usize {
    OVERHEAD_BYTES + change.kv.key.len() + change.kv.value.len()
}

impl Batches {
    /// Starts batching for a store with this revision and this compacted revision.
    pub(super) fn new(revision: i64, compacted: i64) -> Self {
        let open = Batch { after: revision, ..Batch::default() };
        let ready = VecDeque::new();
        Self { ready, open, bytes: 0, newest: revision, floor: compacted, compacted }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.ready.is_empty()
    }

    pub(super) fn next_batch(&mut self) -> Option<Batch> {
        self.ready.pop_front()
    }

    /// Adds the next change.
    pub(super) fn push(&mut self, change: Change) {
        let (revision, len) = (change.kv.mod_revision, len(&change));
        if self.open.parts > 0 && revision > self.newest {
            // A revision that spans several batches is complete, and need not wait for this one.
            self.finish();
        }
        if self.bytes + len > BATCH_BYTES {
            self.split(revision, len);
        }
        self.newest = revision;
        self.bytes += len;
        self.open.changes.push(change);
    }

    /// Closes the open batch to free `needed` bytes for a change at `revision`. Earlier revisions
    /// are complete. A revision that is too large for one batch is split into parts.
    fn split(&mut self, revision: i64, needed: usize) {
        let complete = self.open.changes.partition_point(|c| c.kv.mod_revision < revision);
        let incomplete = self.open.changes.split_off(complete);
        if revision != self.newest || complete > 0 {
            self.newest = self.open.changes.last().map_or(self.newest, |c| c.kv.mod_revision);
            self.finish();
        }
        self.bytes = incomplete.iter().map(len).sum();
        self.open.changes = incomplete;
        if self.bytes + needed > BATCH_BYTES && !self.open.changes.is_empty() {
            let Batch { after, parts, .. } = self.open;
            let next = Batch { after, parts: parts + 1, ..Batch::default() };
            let part = std::mem::replace(&mut self.open, next);
            self.ready.push_back(Batch { is_part: true, ..part });
            self.bytes = 0;
        }
    }

    /// Closes the open batch. All its revisions must be complete.
    pub(super) fn finish(&mut self) {
        if self.compacted < self.floor && self.floor <= self.newest {
            self.open.compacted = Some(self.floor);
            self.compacted = self.floor;
        }
        let next = Batch { after: self.newest, ..Batch::default() };
        let whole = std::mem::replace(&mut self.open, next);
        self.bytes = 0;
        self.ready.extend((!whole.is_empty()).then_some(whole));
    }

    /// Adds new leases with their TTLs.
    pub(super) fn grant(&mut self, leases: &[(LeaseId, i64)]) {
        let batches = leases.chunks(BATCH_BYTES / OVERHEAD_BYTES).map(|granted| Batch {
            after: self.open.after,
            granted: granted.to_vec(),
            ..Batch::default()
        });
        self.ready.extend(batches);
    }

    /// Drops leases.
    pub(super) fn drop_leases(&mut self, leases: &[LeaseId]) {
        let batches = leases.chunks(BATCH_BYTES / OVERHEAD_BYTES).map(|gone| Batch {
            after: self.open.after,
            gone: gone.to_vec(),
            ..Batch::default()
        });
        self.ready.extend(batches);
    }

    /// Schedules a compaction, which is emitted once the batches reach its revision.
    pub(super) fn compact(&mut self, revision: i64) {
        self.floor = self.floor.max(revision);
    }

    /// Closes the last batch of a snapshot, and returns the final revision. If the last revisions
    /// were compacted away entirely, the compaction advances the revision to them.
    pub(super) fn finish_at(&mut self, compacted: Option<i64>) -> i64 {
        self.floor = self.floor.max(compacted.unwrap_or(-1));
        self.newest = self.newest.max(self.floor);
        self.finish();
        self.newest
    }
}
