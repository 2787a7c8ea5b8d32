//! An unchanging state of a [`Db`](super::Db).

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_btree::Pin;

use super::error::{Error, Result};
use super::iter::Iter;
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
    revision: i64,
    path: Arc<Path>,
}

impl Snapshot {
    pub(super) fn new(
        state: Arc<view::Snapshot>,
        pin: Pin<'static>,
        logged: Option<Arc<Vec<Change>>>,
        path: Arc<Path>,
    ) -> Self {
        Self { revision: state.revision, state, pin, logged, path }
    }

    pub(super) fn of(view: &View, path: &Arc<Path>) -> Self {
        let (state, pin) = view.pinned();
        Self::new(state, pin, None, Arc::clone(path))
    }

    /// Its revision.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// The state at another revision, among those that the store had when this one was taken.
    ///
    /// # Errors
    /// [`Error::Compacted`]; [`Error::FutureRevision`].
    pub fn at(&self, revision: i64) -> Result<Self> {
        let (oldest, latest) = (self.state.compacted.max(1), self.state.revision);
        match revision {
            ..1 => Err(Error::Invalid(format!("revision {revision} is invalid; the first is 1"))),
            _ if revision < oldest => Err(Error::Compacted { revision, oldest }),
            _ if revision > latest => Err(Error::FutureRevision { revision, latest }),
            _ => Ok(Self { revision, ..self.clone() }),
        }
    }

    /// As [`Db::get`](super::Db::get).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.read(key.as_ref(), |kv| Bytes::copy_from_slice(kv.value))
    }

    /// As [`Db::get_key_value`](super::Db::get_key_value).
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        self.read(key.as_ref(), |kv| kv.to_owned())
    }

    /// As [`Db::contains_key`](super::Db::contains_key).
    #[must_use]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.range(super::copy(key)).keys().next().is_some()
    }

    /// As [`Db::iter`](super::Db::iter).
    pub fn iter(&self) -> Iter<'static> {
        self.range(..)
    }

    /// As [`Db::range`](super::Db::range).
    pub fn range(&self, keys: impl Into<Interval>) -> Iter<'static> {
        Iter::new(self.clone(), None, &keys.into())
    }

    /// As [`Db::prefix`](super::Db::prefix).
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<'static> {
        self.range(Interval::prefix(super::copy(prefix)))
    }

    pub(super) fn verify(&self) -> Result<()> {
        let mut next = Some(ScrubPosition::default());
        while let Some(at) = next {
            let scrubbed = self.pin.scrub(at, u64::MAX);
            next = scrubbed.map_err(|it| Error::of_store(it.into(), &self.path))?.next;
        }
        Ok(())
    }

    fn read<T>(&self, key: &[u8], copy: impl FnOnce(KeyValueRef<'_>) -> T) -> Result<Option<T>> {
        let context = self.context();
        let found = context.get(key, self.revision as u64);
        Ok(found.map_err(|fatal| Error::of_store(fatal, &self.path))?.map(copy))
    }

    pub(super) fn context(&self) -> ReadContext<'_> {
        self.state.read_context(Records::new(
            self.pin.clone(),
            self.logged.as_deref().map_or(&[], Vec::as_slice),
        ))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("revision", &self.revision).finish_non_exhaustive()
    }
}
