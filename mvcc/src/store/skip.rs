//! Skipping revisions after the data has gone back in time; see [`crate::gaps`].

use super::Store;
use crate::error::Fatal;
use crate::gaps::marker_key;
use crate::index::RecordPos;

impl Store {
    /// Raises the revision to `to` without changing a key, and publishes. Call it after a restore,
    /// so that no revision names two different writes. The history stays.
    ///
    /// A [`View`](crate::View) rejects the skipped revisions as compacted, and so does a watcher
    /// that has seen one of them. A transaction that writes reads the state before them.
    ///
    /// # Errors
    /// [`Fatal::Full`]: nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    ///
    /// # Panics
    /// Unless `to` is above the store's revision, and below 2^56.
    pub fn skip_revisions(&mut self, to: i64) -> Result<(), Fatal> {
        let after = self.revision;
        assert!(after < to && to < RecordPos::MAIN_END as i64, "cannot skip from {after} to {to}");
        self.poison_on_error(|store| {
            let key = marker_key(after);
            store.publish();
            store.admit_tombstones(std::slice::from_ref(&key))?;
            store.revision = to;
            store.record_tombstone(RecordPos::new(to as u64, 0, true), &key)?;
            store.gaps.add(after, to);
            store.view.clone().publish(store.stage().snapshot, || store.tree.publish());
            // Each watcher reads the history, which cancels those that wait within the gap.
            store.hub.reset(store.view.clone());
            Ok(())
        })
    }
}
