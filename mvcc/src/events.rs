//! Event types for changes to keys. The store sends one form to the *hub*, which distributes events
//! to watch streams. Watchers receive the other form.

use crate::key_value::KeyValue;

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// True for a put, false for a deletion.
    pub is_put: bool,
    /// The sub-revision: the index of this change within its revision, from 0.
    pub sub: u64,
    /// The new version. In a deletion, only key and `mod_revision` are set. If a put creates the
    /// key, `create_revision` equals `mod_revision`.
    pub kv: KeyValue,
}

/// A change to one key, as a watcher receives it. See
/// [`WatchResponse::changes`](crate::WatchResponse::changes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// True for a put, false for a deletion.
    pub is_put: bool,
    /// The new version. In a deletion, only key and `mod_revision` are set. If a put creates the
    /// key, `create_revision` equals `mod_revision`.
    pub kv: KeyValue,
    /// The previous version, if the watcher requested it, and it exists and is not compacted.
    pub prev_kv: Option<KeyValue>,
}

/// All changes of one publish, which may span several revisions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// The changes, in ascending order of (`mod_revision`, `sub`).
    pub(crate) changes: Vec<Change>,
    /// The store's revision after the changes.
    pub(crate) revision: i64,
}
