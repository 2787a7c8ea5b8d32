//! Limits the disk space of benchmarks whose store only grows, at up to gigabytes per second.

use std::path::Path;

use tempfile::TempDir;

/// A store is replaced by an empty one after this many records, or about 300 MB.
const RECORDS_MAX: u64 = 1_000_000;

/// The number of records between the checkpoints of a benchmark that defers them.
pub(crate) const CHECKPOINT_RECORDS: u64 = 20_000;

/// A store in a temporary directory.
pub(crate) struct Growing<S> {
    store: S,
    records: u64,
    create: fn(&Path) -> S,
    _dir: TempDir,
}

impl<S> Growing<S> {
    pub(crate) fn new(create: fn(&Path) -> S) -> Self {
        let dir = super::scratch();
        Self { store: create(dir.path()), records: 0, create, _dir: dir }
    }

    /// The store for the next batch, and its number of records, which the caller updates.
    pub(crate) fn get(&mut self) -> (&mut S, &mut u64) {
        if self.records >= RECORDS_MAX {
            *self = Self::new(self.create);
        }
        (&mut self.store, &mut self.records)
    }
}
