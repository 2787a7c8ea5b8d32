//! The state that the writer shares with its readers.
//!
//! A copy of the key index is cheap to take, but while it exists, the writer must copy each node
//! that it changes. So publishing takes none. The first reader of a state takes it from the writer,
//! between two of its updates, and later readers share it. A read of one key needs none: it
//! searches the writer's index, for which it waits no longer.
//!
//! That copy may have records that are not published yet. Readers ignore them, because they read at
//! a revision. Of the others it lacks only compacted ones, because compaction removes records only
//! after its revision is published.

use std::borrow::Cow;
use std::sync::Arc;

use revd_btree::{Pin, Reader};

use super::{KvHash, ReadContext};
use crate::gaps::Gaps;
use crate::index::{KeyIndex, RecentChanges, Version};
use crate::leases::LeaseTable;
use crate::lock::RwLock;
use crate::record::Records;

/// An immutable state of the key space. `K` is the key index, or `()` in its place.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot<K = KeyIndex> {
    /// May also have records after `revision`.
    pub(crate) keys: K,
    /// The number of keys that exist at `revision`.
    pub(crate) key_count: u64,
    /// Recently created and deleted keys.
    pub(crate) recent: RecentChanges,
    pub(crate) leases: LeaseTable,
    /// The store's revision, at least 1.
    pub(crate) revision: i64,
    /// The compaction floor; -1 if the store was never compacted.
    pub(crate) compacted: i64,
    pub(crate) gaps: Gaps,
    /// The hashes of the newest finished compactions, in ascending order.
    pub(crate) hashes: Arc<[KvHash]>,
}

impl<K> Snapshot<K> {
    pub(crate) fn with_keys<T>(self, keys: T) -> Snapshot<T> {
        let Self { keys: _, key_count, recent, leases, revision, compacted, gaps, hashes } = self;
        Snapshot { keys, key_count, recent, leases, revision, compacted, gaps, hashes }
    }
}

impl Snapshot {
    pub(crate) fn read_context<'a>(&'a self, records: Records<'a>) -> ReadContext<'a> {
        ReadContext::new(Cow::Borrowed(&self.keys), &self.recent, records, self.revision)
    }
}

/// The writer's key index. It is locked for a few updates, for one search, or to copy its root.
pub(crate) type SharedKeys = Arc<RwLock<KeyIndex>>;

/// The published state of the key space, and the matching state of the tree.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) latest: Snapshot<()>,
    pub(super) reader: Reader,
    keys: SharedKeys,
    /// `latest` with a copy of `keys`, if a reader has needed that.
    complete: Option<Arc<Snapshot>>,
}

/// The lock is taken before that of the keys. Old states are freed outside of it.
#[derive(Debug)]
pub(super) struct Published(RwLock<State>);

impl Published {
    pub(super) fn new(latest: Snapshot<()>, keys: SharedKeys, reader: Reader) -> Self {
        Self(RwLock::new(State { latest, reader, keys, complete: None }))
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.0.read())
    }

    pub(super) fn pinned(&self) -> (Arc<Snapshot>, Pin<'static>) {
        let known = self.read(|state| Some((state.complete.clone()?, state.reader.pin_owned())));
        known.unwrap_or_else(|| {
            let State { latest, reader, keys, complete } = &mut *self.0.write();
            let copy = || Arc::new(latest.clone().with_keys(keys.read().clone()));
            (Arc::clone(complete.get_or_insert_with(copy)), reader.pin_owned())
        })
    }

    /// The version of `key` at the revision that `resolve` chooses, and a tree that has it.
    pub(super) fn find<E>(
        &self,
        key: &[u8],
        resolve: impl FnOnce(&Snapshot<()>) -> Result<u64, E>,
    ) -> Result<Option<(Version, Pin<'static>)>, E> {
        let state = self.0.read();
        let at = resolve(&state.latest)?;
        let version = state.keys.read().get(key).and_then(|entry| entry.visible_at(at));
        Ok(version.map(|version| (version, state.reader.pin_owned())))
    }

    pub(super) fn publish(&self, latest: Snapshot<()>, publish_tree: impl FnOnce()) {
        let _old = {
            let mut state = self.0.write();
            publish_tree();
            (std::mem::replace(&mut state.latest, latest), state.complete.take())
        };
    }

    pub(super) fn release_keys(&self) {
        let _old = self.0.write().complete.take();
    }

    pub(super) fn switch_to(&self, other: &Self) {
        let new = other.read(State::clone);
        let _old = std::mem::replace(&mut *self.0.write(), new);
    }
}
