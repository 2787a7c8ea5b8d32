//! Keeps compacted records on disk for a consumer that lags, such as a continuous backup.
//!
//! This does not postpone compaction. The sweep skips the retained records and finishes, and it
//! runs again when they are no longer retained. Ordinary reads never see them.

use std::sync::{Arc, Weak};

use revd_btree::Key;

use super::Store;
use crate::error::Fatal;
use crate::events::Change;
use crate::key_value::LeaseId;
use crate::leases::Lease;
use crate::record;
use crate::snapshot::{ExportError, ExportGuard, ExportPins};
use crate::view::{Snapshot, View};

/// Limits how long one read keeps pages from being reused.
const BATCH_BYTES: usize = 256 << 10;

impl Store {
    /// Keeps all records above `revision` on disk, even if they are compacted. `i64::MAX`, the
    /// default, retains nothing. The setting is not stored: repeat it after opening the store,
    /// before the first sweep.
    pub fn retain_after(&mut self, revision: i64) {
        self.retained_after = revision;
    }

    /// The revision of the last call of [`Store::retain_after`].
    #[must_use]
    pub fn retained_after(&self) -> i64 {
        self.retained_after
    }

    pub(super) fn first_retained(&self) -> Key {
        Key::new(self.retained_after.max(0) as u64 + 1, 0, 0)
    }

    /// Returns a reader of the published state, and of the retained history up to it.
    #[must_use]
    pub fn retained(&self) -> RetainedHistory {
        let valid = Arc::downgrade(&self.retained_readers);
        let (view, exports) = (self.view.clone(), Arc::clone(&self.exports));
        RetainedHistory { snapshot: view.snapshot(), view, valid, exports, guard: None }
    }

    /// Makes all existing [`RetainedHistory`] readers fail. Call it before you stop retaining
    /// records that one of them may still need.
    pub fn cancel_retained(&mut self) {
        self.retained_readers = Arc::default();
    }
}

/// Reads records on any thread, whether or not they are compacted. The application must retain them
/// ([`Store::retain_after`]), or else they may be missing from the result.
///
/// Its iterators end with [`ExportError::Released`] after [`Store::cancel_retained`], and with
/// [`ExportError::Fatal`] if storage fails.
#[derive(Clone, Debug)]
pub struct RetainedHistory {
    view: View,
    snapshot: Arc<Snapshot>,
    valid: Weak<()>,
    exports: Arc<ExportPins>,
    guard: Option<Arc<ExportGuard>>,
}

impl RetainedHistory {
    /// Returns a reader for which the records that are on disk now stay readable, even if they are
    /// not retained. It counts as one of the [`Store::exports`], and is released with them.
    #[must_use]
    pub fn pinned(&self) -> Self {
        Self { guard: Some(Arc::new(self.exports.hold(self.view.pin_owned()))), ..self.clone() }
    }

    /// The leases, ordered by id.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.snapshot.leases.iter()
    }

    /// The changes above the revision `after`, in revision order.
    pub fn changes(&self, after: i64) -> impl Iterator<Item = Result<Change, ExportError>> {
        self.iterate(after, false)
    }

    /// The newest version of each existing key, in revision order. All revisions must be retained,
    /// unless the reader is [pinned](RetainedHistory::pinned).
    pub fn keys(&self) -> impl Iterator<Item = Result<Change, ExportError>> {
        self.iterate(0, true)
    }

    fn iterate(
        &self,
        after: i64,
        only_live: bool,
    ) -> impl Iterator<Item = Result<Change, ExportError>> {
        let mut next = Some(Key { main: after.max(0) as u64 + 1, sub: 0, kind: 0 });
        let batches = std::iter::from_fn(move || {
            let mut batch = Vec::new();
            let read = self.read(next.take()?, only_live, &mut batch).map(|rest| next = rest);
            Some(batch.into_iter().map(Ok).chain(read.err().map(Err)))
        });
        batches.flatten()
    }

    /// Returns where the next batch starts.
    fn read(
        &self,
        from: Key,
        only_live: bool,
        batch: &mut Vec<Change>,
    ) -> Result<Option<Key>, ExportError> {
        let pin = self.guard.as_ref().map_or_else(|| Ok(self.view.pin_owned()), |it| it.pin())?;
        // Check this after taking the pin, which protects everything that is swept later.
        if self.valid.strong_count() == 0 {
            return Err(ExportError::Released);
        }
        let mut bytes = 0;
        for stored in pin.history(from).with_values(Key::MAX) {
            let stored = stored.map_err(Fatal::from)?;
            if stored.key.main as i64 > self.snapshot.revision {
                break;
            }
            if bytes >= BATCH_BYTES {
                return Ok(Some(stored.key));
            }
            bytes += size_of::<Change>() + stored.head.len() + stored.value_len();
            let (pos, key) = (record::pos(stored.key)?, record::user_key(&stored)?);
            let is_put = !pos.is_tombstone();
            let newest = || self.snapshot.keys.get(key)?.at(self.snapshot.revision as u64);
            let is_newest = || newest().is_some_and(|version| version.pos == pos);
            if !only_live || (is_put && is_newest()) {
                let kv = record::key_value(&stored)?.to_owned();
                batch.push(Change { is_put, sub: pos.sub(), kv });
            }
        }
        Ok(None)
    }
}
