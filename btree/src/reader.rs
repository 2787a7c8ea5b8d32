//! Reads from any thread. A [`Reader`] hands out [`Pin`]s: immutable snapshots of the state that
//! the writer last made visible to readers.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::cursor::{Cursor, Record, Rows};
use crate::leaf::{MemLeaf, Value};
use crate::link::Link;
use crate::pages::{Epoch, Pages};
use crate::scrub::{ScrubPosition, ScrubProgress, scrub};
use crate::view::{RecentLeaves, TableRoots, View};
use crate::{ColdReads, Error, Key, Table, lookup, prefetch};

/// An immutable state of all trees. The writer continues to append to `recent` and `open`, so the
/// state records their lengths.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) pages: Arc<Pages>,
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) base: Link,
    pub(crate) recent: Arc<RecentLeaves>,
    pub(crate) recent_len: usize,
    pub(crate) open: Option<(Arc<MemLeaf>, usize)>,
    pub(crate) tables: Arc<TableRoots>,
}

impl State {
    pub(crate) fn view(&self) -> View<'_> {
        View {
            pages: &self.pages,
            scope: self.epoch.scope(),
            base: &self.base,
            recent: &self.recent,
            recent_len: self.recent_len,
            open: self.open.as_ref().map(|(leaf, parts)| (&**leaf, *parts)),
            pending: None,
            tables: &self.tables,
        }
    }
}

/// The state that readers see. [`Tree::publish`](crate::Tree::publish) replaces it atomically.
#[derive(Debug)]
pub(crate) struct PublishedState {
    state: RwLock<Arc<State>>,
}

impl PublishedState {
    pub(crate) fn new(state: State) -> Arc<PublishedState> {
        Arc::new(PublishedState { state: RwLock::new(Arc::new(state)) })
    }

    /// Makes `state` visible. Dropping the old state may free many nodes, so it happens outside the
    /// lock.
    pub(crate) fn replace(&self, state: State) {
        let state = Arc::new(state);
        let old = std::mem::replace(&mut *self.state.write(), state);
        drop(old);
    }

    pub(crate) fn get(&self) -> Arc<State> {
        self.state.read().clone()
    }
}

/// A handle that reads the published state. It is cheap to clone and to send to other threads.
#[derive(Clone)]
pub struct Reader {
    published: Arc<PublishedState>,
}

impl Reader {
    pub(crate) fn new(published: Arc<PublishedState>) -> Reader {
        Reader { published }
    }

    /// Pins the state that was published last. The pinned state does not change, and its blocks are
    /// not reused while the pin exists. So hold a pin for one request, not for a whole connection.
    /// Pinning takes a short lock and clones an `Arc`. Readers and the writer do not wait for each
    /// other's work.
    pub fn pin(&self) -> Pin<'_> {
        Pin { state: self.published.get(), may_wait: true, reader: PhantomData }
    }

    /// As [`Reader::pin`], for the rare case that a pin must outlive the call that takes it, for
    /// example to send a copy of small tables in parts. The pinned blocks are not reused, so limit
    /// how long you hold the pin.
    pub fn pin_owned(&self) -> Pin<'static> {
        Pin { state: self.published.get(), may_wait: true, reader: PhantomData }
    }

    /// Counts the reads of all readers and of the writer that have missed the page cache.
    #[must_use]
    pub fn cold_reads(&self) -> ColdReads {
        self.published.get().pages.cold_reads()
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("file", &self.published.get().pages.path).finish()
    }
}

/// An immutable read snapshot; see [`Reader::pin`]. All returned bytes are borrowed from the file's
/// mapping or from memory, and never copied.
#[derive(Clone)]
#[must_use = "a `Pin` is a read snapshot; if it is not read, it only delays the reuse of blocks"]
pub struct Pin<'r> {
    state: Arc<State>,
    may_wait: bool,
    /// Binds the pin to a borrow of the reader. Only `state` keeps the data.
    reader: PhantomData<&'r Reader>,
}

impl Pin<'_> {
    /// Sets whether reads may wait for the disk, as they do by default. If not, a read of a page
    /// that is not in the page cache fails with [`Error::NotCached`]. An event loop can thus serve
    /// cached reads itself, and pass only the others to another thread.
    pub fn may_wait(self, may_wait: bool) -> Self {
        Self { may_wait, ..self }
    }

    /// The record with this key, if it and its value are in memory and intact. After `None`,
    /// [`Pin::record`] reads the record, or reports why it cannot.
    #[must_use]
    pub fn cached_record(&self, key: Key) -> Option<Record<'_>> {
        let mut view = self.view();
        view.scope.may_wait = false;
        let mut record = view.record(key).ok()??;
        record.value = Value::Inline(view.value(record.value).ok()?);
        Some(Record::new(record, view))
    }

    /// Loads these records into the page cache with concurrent requests, which is faster than
    /// reading one after the other. Stops after about 2 MiB of large values. Errors are left for
    /// the reads of the records to report. Does nothing if this pin may not wait.
    pub fn prefetch(&self, keys: impl IntoIterator<Item = Key>) {
        if self.may_wait {
            prefetch::records(self.view(), &Vec::from_iter(keys));
        }
    }

    pub(crate) fn view(&self) -> View<'_> {
        let mut view = self.state.view();
        view.scope.may_wait = self.may_wait;
        view
    }

    /// The record of the history with this key.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if the pages that lead to the record cannot be read.
    pub fn record(&self, key: Key) -> Result<Option<Record<'_>>, Error> {
        let view = self.view();
        Ok(view.record(key)?.map(|record| Record::new(record, view)))
    }

    /// As [`Pin::record`] for each key, but faster if the records are scattered.
    pub fn records(&self, keys: &[Key]) -> impl Iterator<Item = Result<Option<Record<'_>>, Error>> {
        let view = self.view();
        let quick = keys.chunks(lookup::GROUP_LEN).flat_map(move |keys| lookup::group(view, keys));
        quick.zip(keys).map(move |(found, key)| match found {
            Some(record) => Ok(Some(Record::new(record, view))),
            None => self.record(*key),
        })
    }

    /// A cursor in the history, before the first record whose key is at least `from`.
    #[must_use]
    pub fn history(&self, from: Key) -> Cursor<'_> {
        Cursor::new(self.view(), from)
    }

    /// The value of a row.
    ///
    /// # Errors
    ///
    /// As [`Pin::record`].
    pub fn row(&self, table: Table, key: Key) -> Result<Option<&[u8]>, Error> {
        let view = self.view();
        view.row(table, key)?.map(|value| view.value(value)).transpose()
    }

    /// Rereads a part of this state from the disk, and verifies its checksums. Reads at least one
    /// leaf with its large values, and stops once `max_bytes` were read. Start with the default
    /// position, and continue with the returned one, each time with a new pin. Some of the data
    /// written during a scrub is read only by the next one.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] with the offset of the corruption. [`Error::Disk`].
    pub fn scrub(&self, at: ScrubPosition, max_bytes: u64) -> Result<ScrubProgress, Error> {
        scrub(self.view(), at, max_bytes, None)
    }

    /// The rows of a table whose key is at least `from`, in ascending order.
    #[must_use]
    pub fn rows(&self, table: Table, from: Key) -> Rows<'_> {
        Rows::new(self.view(), table, from)
    }
}

impl fmt::Debug for Pin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pin").field("file", &self.state.pages.path).finish_non_exhaustive()
    }
}
