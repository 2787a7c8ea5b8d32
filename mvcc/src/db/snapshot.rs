//! An unchanging state of a [`Db`](super::Db).

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use revd_btree::Pin;

use super::error::{Error, Result};
use super::iter::Iter;
use super::overlay::Writes;
use super::scope::Scope;
use crate::record::Records;
use crate::view::{self, ReadContext};
use crate::{Change, Interval, KeyValue, KeyValueRef, ScrubPosition, View};

/// The keys at one revision. Later writes and compactions do not change it, and it stays readable
/// after the [`Db`](super::Db) is closed. Cheap to take and to clone.
///
/// It keeps the disk space and the memory of its own state, and nothing that is written later.
#[derive(Clone)]
pub struct Snapshot {
    pub(super) state: Arc<view::Snapshot>,
    pin: Pin<'static>,
    /// The changes that the tree lacks, in a transaction or in a store that was opened read-only.
    logged: Option<Arc<Vec<Change>>>,
    /// A transaction's own writes, or the deletions of expired keys in a read-only store.
    pub(super) writes: Option<Arc<Mutex<Writes>>>,
    revision: i64,
    pub(super) scope: Scope,
}

impl Snapshot {
    pub(super) fn new(
        state: Arc<view::Snapshot>,
        pin: Pin<'static>,
        logged: Option<Arc<Vec<Change>>>,
        scope: Scope,
    ) -> Self {
        Self { revision: state.revision, state, pin, logged, writes: None, scope }
    }

    pub(super) fn of(view: &View, scope: &Scope) -> Self {
        let (state, pin) = view.pinned();
        Self::new(state, pin, None, scope.clone())
    }

    pub(super) fn within(&self, scope: Scope) -> Self {
        Self { scope, ..self.clone() }
    }

    /// Its revision.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// The state at another revision, among those that the store had when this one was taken.
    ///
    /// # Errors
    /// [`Error::Compacted`], also for a revision that a copy has [skipped](super::Db::backup);
    /// [`Error::FutureRevision`].
    pub fn at(&self, revision: i64) -> Result<Self> {
        let (oldest, latest) = (self.state.compacted.max(1), self.state.revision);
        match revision {
            ..1 => Err(Error::Invalid(format!("revision {revision} is invalid; the first is 1"))),
            _ if revision < oldest => Err(Error::Compacted { revision, oldest }),
            _ if revision > latest => Err(Error::FutureRevision { revision, latest }),
            _ if self.state.gaps.contains(revision) => Err(Error::Compacted {
                revision,
                oldest: self.state.gaps.first_start(revision + 1),
            }),
            _ => {
                let writes = self.writes.clone().filter(|_| revision == self.revision);
                Ok(Self { revision, writes, ..self.clone() })
            }
        }
    }

    /// As [`Db::get`](super::Db::get).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.get_with(key, |kv| Bytes::copy_from_slice(kv.value))
    }

    /// As [`Db::get_key_value`](super::Db::get_key_value).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.get_with(key, |kv| kv.to_owned())
    }

    /// As [`Db::get_with`](super::Db::get_with).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_with<T>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(KeyValueRef<'_>) -> T,
    ) -> Result<Option<T>> {
        let (key, stored) = (key.as_ref(), self.scope.key(key.as_ref()));
        let read = |kv: KeyValueRef<'_>| read(KeyValueRef { key, ..kv });
        if let Some(written) =
            self.writes.as_ref().and_then(|it| it.lock().get(&self.state, &stored))
        {
            return Ok(written.map(|kv| read(kv.as_ref())));
        }
        let context = self.context();
        let found = context.get(&stored, self.revision as u64);
        Ok(found.map_err(|fatal| Error::of_store(fatal, self.path()))?.map(read))
    }

    /// As [`Db::contains_key`](super::Db::contains_key).
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
        let key = self.scope.key(key.as_ref());
        let written =
            self.writes.as_ref().and_then(|it| Some(it.lock().last.get(&*key)?.is_some()));
        let stored = || self.state.keys.get(&key)?.visible_at(self.revision as u64);
        written.unwrap_or_else(|| stored().is_some())
    }

    /// As [`Db::key_count`](super::Db::key_count).
    #[doc(alias("len", "is_empty"))]
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.iter().keys().count() as u64
    }

    /// As [`Db::iter`](super::Db::iter).
    pub fn iter(&self) -> Iter<'static> {
        self.range(..)
    }

    /// As [`Db::range`](super::Db::range).
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'static> {
        self.clone().into_range(&keys.into())
    }

    /// As [`Db::prefix`](super::Db::prefix).
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<'static> {
        self.range(Interval::prefix(super::copy(prefix)))
    }

    pub(super) fn into_range(self, keys: &Interval) -> Iter<'static> {
        let spans = self.scope.spans(keys);
        Iter::new(self, spans)
    }

    pub(super) fn first_stored_key(&self, from: Bytes) -> Option<Bytes> {
        Iter::new(self.clone(), [(from, None)].into()).stored_keys().next()
    }

    /// Checks the checksums of the tree, and that it has the records of the index.
    pub(super) fn verify(&self) -> Result<()> {
        let failed = |fatal| Error::of_store(fatal, self.path());
        let mut next = Some(ScrubPosition::default());
        while let Some(at) = next {
            next = self.pin.scrub(at, u64::MAX).map_err(|error| failed(error.into()))?.next;
        }
        self.context().verify(self.state.compacted).map_err(failed)
    }

    pub(super) fn context(&self) -> ReadContext<'_> {
        self.state.read_context(Records::new(
            self.pin.clone(),
            self.logged.as_deref().map_or(&[], Vec::as_slice),
        ))
    }

    pub(super) fn path(&self) -> &Path {
        self.scope.path()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("revision", &self.revision).finish_non_exhaustive()
    }
}
