//! The interface through which watch streams read the store's history, on any thread and without
//! blocking the writer.

use std::fmt;
use std::sync::Arc;

use crate::error::{Fatal, ReadError};
use crate::key_value::{KeyValue, KeyValueRef};

/// The limits of one history read. A revision is always read completely, even if it exceeds a
/// limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadLimits {
    /// The number of revisions with a wanted event.
    pub(crate) revisions: usize,
    /// The bytes of the wanted events.
    pub(crate) bytes: usize,
    /// The number of visited records, wanted or not.
    pub(crate) records: usize,
}

/// How far a history read got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HistoryProgress {
    /// All wanted events below this revision were read. It is at least the first requested
    /// revision.
    pub(crate) next: i64,
    /// The store's revision in the state that was read. If `next` is above it, nothing was left to
    /// read.
    pub(crate) revision: i64,
}

/// A change in the history.
pub(crate) trait PastEvent {
    /// True for a put, false for a deletion.
    fn is_put(&self) -> bool;
    /// The new version. A deletion has only key and `mod_revision`.
    fn kv(&self) -> KeyValueRef<'_>;
    /// The version that was visible at the revision before. `None` for a creation, and if that
    /// version is compacted.
    fn previous(&self) -> Result<Option<KeyValueRef<'_>>, Fatal>;
}

/// The published history of a store.
///
/// Streams call it on their polling threads, without holding the hub's lock. Each call sees one
/// published state, which includes every revision that the hub had received before the call.
pub(crate) trait History: fmt::Debug + Send + Sync {
    /// The same history, with reads that fail instead of waiting for the disk.
    fn cached_only(self: Arc<Self>) -> Arc<dyn History>;

    /// The store's revision.
    fn revision(&self) -> i64;

    /// The compaction floor; -1 if the store was never compacted.
    fn compacted(&self) -> i64;

    /// Calls `each` with the events from revision `from` on for which `wanted` is true, in
    /// ascending order of (main, sub). If `from` is above the store's revision, there are no events
    /// and no error. If it is below the floor, the error is [`crate::Rejected::Compacted`].
    fn events(
        &self,
        from: i64,
        bound: ReadLimits,
        wanted: &mut dyn FnMut(&[u8], i64) -> bool,
        each: &mut dyn FnMut(&dyn PastEvent) -> Result<(), ReadError>,
    ) -> Result<HistoryProgress, ReadError>;

    /// The version of `key` at `revision`; `None` if there was none or it is compacted.
    fn record_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fatal>;
}
