//! [`Tree`]: the single writer of a B+tree file. It appends records, changes table rows, and makes
//! these changes visible to readers.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use revd_disk::Lock;

use crate::checkpoint::{OpenLeafSnapshot, PendingCheckpoint};
use crate::cursor::{Record, Rows};
use crate::format::{
    BLOCK_BYTES, HEAD_BYTES_MAX, INLINE_ROW_BYTES, LeafTotals, ROW_BYTES_MAX, Run, VALUE_BYTES_MAX,
    blocks_of, is_in_extent,
};
use crate::leaf::{Extent, LeafPart, LeafParts, LeafSize, MemLeaf, RawRecord, Value};
use crate::link::{Changes, Link};
use crate::pages::{Epoch, Pages};
use crate::reader::{PublishedState, Reader, State};
use crate::space::Allocator;
use crate::stats::Stats;
use crate::table::TableEdit;
use crate::view::{RecentLeaf, RecentLeaves, TableRoots, View};
use crate::{Error, Key, Table};

/// Blocks that every checkpoint writes besides the changed ones: the commit record, map pages, and
/// the nodes on the right edge.
pub(crate) const OVERHEAD_BLOCKS: u64 = 32;

/// The only writer of a file, which holds one history and [`Table::COUNT`] tables.
///
/// A change goes through three stages:
///
/// 1. After [`append`](Tree::append), [`put_row`](Tree::put_row) or
///    [`delete_row`](Tree::delete_row), only the writer sees it.
/// 2. [`publish`](Tree::publish) atomically makes all changes so far visible to readers.
/// 3. A [`checkpoint`](Tree::checkpoint) atomically makes all published changes durable, together
///    with metadata that the application supplies.
///
/// Changes after the last checkpoint are lost in a crash. An application that needs every change to
/// be durable keeps a WAL in addition to the tree, and stores its WAL position in the checkpoint
/// metadata.
///
/// Invariants:
///
/// 1. All keys of `base` < those of `recent` < those of `open` < those of `pending` <= `last_key`.
/// 2. State that readers or a checkpoint share never changes. Nodes are shared by `Arc` and copied
///    before a change. For lists that grow in place, each state records a fixed length.
/// 3. Each block is in exactly one state of `Allocator`. The blocks in use are those of the last
///    durable checkpoint and of the one in progress.
///
/// # Panics
///
/// All methods that take a [`Table`] panic if its number is not below [`Table::COUNT`].
pub struct Tree {
    pub(crate) pages: Arc<Pages>,
    pub(crate) published: Arc<PublishedState>,
    /// Prevents a second writer from opening the file.
    pub(crate) lock: Arc<Lock>,
    /// Shared with readers, so that their blocks are not reused; see `pages.rs`.
    pub(crate) epoch: Arc<Epoch>,
    pub(crate) store_id: [u8; 16],
    pub(crate) allows_fallback: bool,
    /// The root of the history's inner nodes. [`view`](crate::view) describes the history's parts.
    pub(crate) base: Link,
    /// Closed leaves that `base` does not include yet.
    pub(crate) recent: Arc<RecentLeaves>,
    pub(crate) open: Option<OpenLeaf>,
    /// Records appended to the open leaf since the last [`Tree::publish`].
    pub(crate) pending: LeafPart,
    pub(crate) last_key: Option<Key>,
    pub(crate) tables: Arc<TableRoots>,
    /// Records in the history.
    pub(crate) records: u64,
    /// Rows in all tables.
    pub(crate) rows: u64,
    /// Closed leaves of the history.
    pub(crate) leaves: LeafTotals,
    pub(crate) changes: Changes,
    pub(crate) dirty: DirtyTotals,
    pub(crate) allocator: Allocator,
    /// True if anything has changed since the last [`Tree::publish`].
    pub(crate) unpublished: bool,
    /// True if anything has changed since the last checkpoint began.
    pub(crate) changed: bool,
    /// The number of the last durable checkpoint.
    pub(crate) sequence: u64,
    pub(crate) metadata: Vec<u8>,
    /// The blocks of the last durable checkpoint's commit record.
    pub(crate) commit: Run,
    /// The part of the open leaf that the last checkpoint stored.
    pub(crate) open_snapshot: Option<OpenLeafSnapshot>,
    pub(crate) in_progress: Option<PendingCheckpoint>,
}

impl Drop for Tree {
    /// Takes a reader's advisory lock on checkpoint 0, which lasts while readers keep the file
    /// open. The next writer then reuses none of their blocks (fact 6 of the pin rule in
    /// `pages.rs`). Without file system support, only this process sees the lock.
    fn drop(&mut self) {
        let _ = self.pages.file.mark(0);
    }
}

/// The leaf that is being filled.
#[derive(Debug)]
pub(crate) struct OpenLeaf {
    pub(crate) leaf: Arc<MemLeaf>,
    pub(crate) size: LeafSize,
}

/// The amount of change since the last checkpoint began.
#[derive(Debug, Default)]
pub(crate) struct DirtyTotals {
    /// Bytes of cells and of extents.
    pub(crate) bytes: u64,
    /// Blocks of the leaves from sweeps, and of the extents of rows.
    pub(crate) blocks: u64,
    pub(crate) records: u64,
    /// Blocks on disk that sweeps have removed from the tree.
    pub(crate) swept_blocks: u64,
}

impl Tree {
    /// The metadata that the application stored with the last durable checkpoint.
    #[must_use]
    pub fn checkpoint_metadata(&self) -> &[u8] {
        &self.metadata
    }

    /// The number of the last durable checkpoint.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.pages.path
    }

    /// The last key ever appended to the history, even if a sweep has removed its record.
    #[must_use]
    pub fn last_key(&self) -> Option<Key> {
        self.last_key
    }

    /// Appends a record to the history. `head` is a short description that is stored next to the
    /// key. A value above 63 KiB goes into blocks of its own, which are read only when the value
    /// is requested. So does one above 4 KiB that fills them well.
    ///
    /// # Errors
    ///
    /// In all cases nothing was changed.
    ///
    /// - [`Error::OutOfOrder`]: `key` is not greater than every key appended before.
    /// - [`Error::TooLarge`]: the head has more than 64 KiB, or the value more than 64 MiB.
    /// - [`Error::Full`], [`Error::Disk`], [`Error::Poisoned`].
    pub fn append(&mut self, key: Key, head: &[u8], value: &[u8]) -> Result<(), Error> {
        self.append_record(key, head, value, false)
    }

    /// Appends a record that will free space, such as a tombstone. It may use the *reserve*: disk
    /// space that ordinary appends must leave free. Use this sparingly: the sweep that frees the
    /// space needs the reserve, too.
    ///
    /// # Errors
    ///
    /// As [`Tree::append`], but [`Error::Full`] only if the reserve is used up.
    pub fn append_from_reserve(
        &mut self,
        key: Key,
        head: &[u8],
        value: &[u8],
    ) -> Result<(), Error> {
        self.append_record(key, head, value, true)
    }

    fn append_record(
        &mut self,
        key: Key,
        head: &[u8],
        value: &[u8],
        from_reserve: bool,
    ) -> Result<(), Error> {
        self.check_usable()?;
        if let Some(last) = self.last_key.filter(|last| key <= *last) {
            return Err(Error::OutOfOrder { key, last });
        }
        check_size("the `head` field of a record", head, HEAD_BYTES_MAX)?;
        check_size("a value", value, VALUE_BYTES_MAX)?;
        let has_extent = is_in_extent(value.len());
        let extent_blocks = if has_extent { blocks_of(value.len()) } else { 0 };
        self.admit_one(head.len() + value.len(), extent_blocks, from_reserve)?;
        if !has_extent {
            self.push(&RawRecord { key, head, value: Value::Inline(value) });
        } else {
            let extent = Extent::new(value);
            self.allocator.claim(extent_blocks);
            self.dirty.bytes += u64::from(extent.blocks()) * BLOCK_BYTES as u64;
            self.push(&RawRecord { key, head, value: Value::Memory(&extent) });
        }
        Ok(())
    }

    /// Sets a row of a table. A value of more than 1 KiB goes to blocks of its own.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] for a value of more than 16 MiB; [`Error::Full`]; [`Error::Poisoned`].
    /// [`Error::Corrupt`] or [`Error::Disk`] if the pages that lead to the row cannot be read. In
    /// all cases the row is unchanged.
    pub fn put_row(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Error> {
        self.set_row(table, key, value, false)
    }

    pub(crate) fn set_row(
        &mut self,
        table: Table,
        key: Key,
        value: &[u8],
        from_reserve: bool,
    ) -> Result<(), Error> {
        self.check_usable()?;
        check_size("a table row", value, ROW_BYTES_MAX)?;
        let extent_blocks = if value.len() > INLINE_ROW_BYTES { blocks_of(value.len()) } else { 0 };
        // The row's leaf is copied, and may be split.
        self.admit_one(value.len() + 2 * BLOCK_BYTES, extent_blocks, from_reserve)?;
        let added = self.edit_table(table, |edit, root| edit.put(root, key, value))?;
        if extent_blocks > 0 {
            self.allocator.claim(extent_blocks);
            self.dirty.blocks += u64::from(extent_blocks);
        }
        self.rows += u64::from(added);
        self.dirty.records += 1;
        self.mark_changed();
        Ok(())
    }

    /// Removes a row of a table. Returns false if there is no such row. On a full disk it may use
    /// the reserved space (see [`Reserve`](crate::Reserve)).
    ///
    /// # Errors
    ///
    /// [`Error::Poisoned`]; [`Error::Corrupt`] or [`Error::Disk`] if the pages that lead to the row
    /// cannot be read. In all cases the row is unchanged.
    pub fn delete_row(&mut self, table: Table, key: Key) -> Result<bool, Error> {
        self.check_usable()?;
        let removed = self.edit_table(table, |edit, root| edit.delete(root, key))?;
        if removed {
            // A corrupt file may hold a wrong row count, which only `verify` detects.
            self.rows = self.rows.saturating_sub(1);
            self.dirty.records += 1;
            self.mark_changed();
        }
        Ok(removed)
    }

    /// The value of a row, published or not.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if the pages that lead to the row cannot be read.
    pub fn row(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, Error> {
        let view = self.view();
        let Some(value) = view.row(table, key)? else { return Ok(None) };
        Ok(Some(view.value(value)?.to_vec()))
    }

    /// Calls `f` for each row of a table, published or not, in ascending order of keys from `from`
    /// on. Stops when `f` returns false.
    ///
    /// # Errors
    ///
    /// As [`Tree::row`].
    pub fn scan_rows(
        &self,
        table: Table,
        from: Key,
        f: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Error> {
        for row in Rows::new(self.view(), table, from) {
            let (key, value) = row?;
            if !f(key, value) {
                break;
            }
        }
        Ok(())
    }

    /// A record of the history, published or not.
    ///
    /// # Errors
    ///
    /// As [`Tree::row`].
    pub fn record(&self, key: Key) -> Result<Option<Record<'_>>, Error> {
        let view = self.view();
        Ok(view.record(key)?.map(|record| Record::new(record, view)))
    }

    /// Makes all changes so far visible to readers, in one step. The cost is a few allocations and
    /// a copy of at most one leaf's new records, however many changes there are.
    pub fn publish(&mut self) {
        if self.unpublished {
            self.flush_pending();
            self.unpublished = false;
            self.published.replace(self.state());
        }
    }

    /// A handle that reads the published state on any thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(self.published.clone())
    }

    /// Statistics about the file and the state in memory.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats::of(self)
    }

    /// The estimated size of the next checkpoint, which is also about the memory that the changes
    /// since the start of the last one take. Cheap, unlike [`Tree::stats`].
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        if self.changed { self.dirty_blocks() * BLOCK_BYTES as u64 } else { 0 }
    }

    pub(crate) fn check_usable(&self) -> Result<(), Error> {
        if self.pages.is_poisoned() { Err(Error::Poisoned) } else { Ok(()) }
    }

    pub(crate) fn mark_changed(&mut self) {
        self.unpublished = true;
        self.changed = true;
    }

    /// An estimate of the blocks that the next checkpoint needs.
    pub(crate) fn dirty_blocks(&self) -> u64 {
        // The extra 1/16 allows for page headers.
        let bytes = self.dirty.bytes + self.dirty.bytes / 16;
        OVERHEAD_BLOCKS + self.changes.dirty_blocks + self.dirty.blocks + bytes / BLOCK_BYTES as u64
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            pages: &self.pages,
            scope: self.epoch.scope(),
            base: &self.base,
            recent: &self.recent,
            recent_len: self.recent.len(),
            open: self.open.as_ref().map(|open| (&*open.leaf, open.leaf.parts.len())),
            pending: Some(&self.pending),
            tables: &self.tables,
        }
    }

    /// The state for readers. It excludes `pending`, so [`Tree::flush_pending`] must come first.
    pub(crate) fn state(&self) -> State {
        State {
            pages: self.pages.clone(),
            epoch: self.epoch.clone(),
            base: self.base.clone(),
            recent: self.recent.clone(),
            recent_len: self.recent.len(),
            open: self.open.as_ref().map(|open| (open.leaf.clone(), open.leaf.parts.len())),
            tables: self.tables.clone(),
        }
    }

    /// Closes the open leaf, the pending records included.
    pub(crate) fn close_leaf(&mut self) {
        self.move_pending_to_leaf();
        if let Some(OpenLeaf { leaf, size }) = self.open.take() {
            self.leaves.add(size.bytes);
            self.allocator.claim(blocks_of(size.bytes));
            self.recent.push(RecentLeaf { first: leaf.first, link: Link::Leaf(leaf) });
        }
    }

    /// Moves the pending records into the open leaf, and closes it if it can take no more parts.
    pub(crate) fn flush_pending(&mut self) {
        self.move_pending_to_leaf();
        let is_full = |open: &OpenLeaf| open.leaf.parts.len() == LeafParts::CAPACITY;
        if self.open.as_ref().is_some_and(is_full) {
            self.close_leaf();
        }
    }

    fn move_pending_to_leaf(&mut self) {
        let Some(open) = &mut self.open else { return };
        if self.pending.len() == 0 {
            return;
        }
        open.leaf.parts.push(self.pending.take(open.size.count));
    }

    fn push(&mut self, record: &RawRecord<'_>) {
        let len = record.encoded_len();
        if self.open.as_ref().is_some_and(|open| !open.size.has_space(record.key, len)) {
            self.close_leaf();
        }
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                self.pending.restart();
                let (leaf, size) = (MemLeaf::new(record.key), LeafSize::new(record.key));
                none.insert(OpenLeaf { leaf: Arc::new(leaf), size })
            }
        };
        open.size.add(len);
        self.pending.push(record);
        self.last_key = Some(record.key);
        self.records += 1;
        self.dirty.records += 1;
        self.dirty.bytes += len as u64;
        self.mark_changed();
    }

    fn edit_table<T>(
        &mut self,
        table: Table,
        change: impl FnOnce(&mut TableEdit<'_>, &mut Link) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut edit =
            TableEdit { pages: &self.pages, scope: self.epoch.scope(), changes: &mut self.changes };
        let roots = Arc::make_mut(&mut self.tables);
        change(&mut edit, &mut roots[table.index()])
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tree")
            .field("file", &self.pages.path)
            .field("sequence", &self.sequence)
            .field("last_key", &self.last_key)
            .field("records", &self.records)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

pub(crate) fn check_size(what: &'static str, bytes: &[u8], limit: usize) -> Result<(), Error> {
    if bytes.len() > limit {
        return Err(Error::TooLarge { what, bytes: bytes.len(), limit });
    }
    Ok(())
}
