//! The interface through which watch streams read the store's history, on any thread and without
//! blocking the writer.

use std::fmt;
use std::sync::Arc;

use crate::error::{Fatal, ReadError};
use crate::index::RecordPos;
use crate::key_value::{KeyValue, KeyValueRef};

/// Receives records of the history, in ascending order of (main, sub).
pub(crate) trait RecordSink {
    /// Decides about the next record, before its value is read.
    fn select(&mut self, key: &[u8], pos: RecordPos) -> Selection;

    /// Takes the selected record.
    fn take(&mut self, event: &dyn PastEvent) -> Result<(), Fatal>;
}

/// What a [`RecordSink`] wants done with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    Take,
    Skip,
    /// Neither this record nor a later one is wanted.
    Stop,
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

/// Yields the positions of one key's records from a revision on, in ascending order.
pub(crate) type Positions<'a> = &'a dyn Fn(u64, &mut dyn FnMut(RecordPos) -> bool);

/// The published history of a store.
///
/// Streams call it on their polling threads, without holding the hub's lock. Each call sees one
/// published state, which includes every revision that the hub had received before the call.
pub(crate) trait History: fmt::Debug + Send + Sync {
    /// The same history, with reads that fail instead of waiting for the disk.
    fn cached_only(self: Arc<Self>) -> Arc<dyn History>;

    /// The store's revision.
    fn revision(&self) -> i64;

    /// The first revision from `from` on at which a watcher may start: it is not below the floor,
    /// or in a [gap](crate::gaps).
    fn first_start(&self, from: i64) -> i64;

    /// Passes all records from revision `from` on to `sink`, and returns the store's revision. If
    /// no watcher may start there, the error is [`crate::Rejected::Compacted`].
    fn scan(&self, from: i64, sink: &mut dyn RecordSink) -> Result<i64, ReadError>;

    /// Like [`History::scan`], but only for the records at `positions`, which the key index has
    /// listed. None is before revision `from`.
    fn load(
        &self,
        from: i64,
        positions: &[RecordPos],
        sink: &mut dyn RecordSink,
    ) -> Result<(), ReadError>;

    /// Calls `each` with the keys from `start` on, and below `end`, that have a record from
    /// revision `from` on, in ascending order, until it returns false. Reads only the key index,
    /// and only its parts that have changed. The positions may include unpublished ones.
    fn changed_keys(
        &self,
        bounds: (&[u8], Option<&[u8]>),
        from: i64,
        each: &mut dyn FnMut(&[u8], Positions<'_>) -> bool,
    );

    /// The version of `key` at `revision`; `None` if there was none or it is compacted.
    fn record_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Fatal>;
}
