//! Replacing a store with another, such as an installed snapshot, while existing readers and watch
//! streams keep working.

use super::Store;

/// A store that has been replaced. Dropping it takes time proportional to its number of keys, so
/// drop it on a background thread.
#[derive(Debug)]
pub struct ReplacedStore {
    _store: Store,
}

impl Store {
    /// Replaces this store with `other`, which has the same key space at the same or a later
    /// revision, such as an installed snapshot. Handles from [`Store::view`] and [`Store::hub`]
    /// stay valid, and switch to `other` atomically. Watchers continue from the history of `other`,
    /// or are cancelled if their revision is compacted there. The old store's exports are released,
    /// and its unpublished writes are lost; their deferred reads must not be run.
    ///
    /// No job of the old store may be in flight, because its result would be invalid for both
    /// stores.
    ///
    /// # Panics
    /// If `other` is at an earlier revision than readers have seen.
    pub fn replace(&mut self, other: Store) -> ReplacedStore {
        let (from, to) = (self.view.revision(), other.view.revision());
        assert!(from <= to, "cannot replace a store at revision {from} with an older one at {to}");
        // This must come before the view changes, so that an export that reads afterwards finds
        // itself released.
        self.exports.release();
        self.cancel_retained();
        let mut old = std::mem::replace(self, other);
        std::mem::swap(&mut self.view, &mut old.view);
        std::mem::swap(&mut self.hub, &mut old.hub);
        self.view.switch_to(&old.view);
        self.hub.reset(self.view.clone());
        ReplacedStore { _store: old }
    }
}
