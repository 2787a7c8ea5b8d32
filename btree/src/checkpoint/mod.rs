//! Checkpoints, which write the state that readers currently see to disk, atomically and durably.
//!
//! [`Tree::checkpoint`] freezes that state: it assigns disk blocks to every node that exists only
//! in memory, and builds the new allocation map (the bitmap of used blocks). The resulting
//! [`Checkpoint`] can be written on any thread while the writer continues. Freezing copies only the
//! changed pages of the allocation map. Nodes are shared between the checkpoint and the writer,
//! which copies a frozen node before changing it.
//!
//! The checkpoint is written bottom-up, so that each structure can hold the checksums of the
//! structures that it points to. The order is: child nodes, parent nodes, the commit record (which
//! points to the roots of all trees), and the root slot (one of two fixed blocks, used in turn,
//! that point to a commit record). The commit record also holds the checksums of all nodes that
//! this checkpoint wrote. One sync then makes everything durable. If the power fails before the
//! sync, a checksum mismatch reveals any missing write. The other root slot then still points to
//! the previous checkpoint, whose blocks were not overwritten.

mod write;

use std::sync::Arc;

use parking_lot::Mutex;
use revd_disk::Lock;

use crate::format::{Commit, Encode, METADATA_BYTES_MAX, Run, blocks_of};
use crate::history::HistoryEdit;
use crate::inner::MemInner;
use crate::leaf::{Extent, MemLeaf};
use crate::link::{Changes, DiskLocation, Link};
use crate::pages::{Epoch, Pages};
use crate::rows::MemRows;
use crate::space::{ErasureStep, MapPage, Placement, Released};
use crate::tree::{DirtyTotals, check_size};
use crate::view::{RecentLeaf, RecentLeaves};
use crate::{Error, Key, Tree};

/// The commit record lists up to this many closed leaves directly, so that small checkpoints write
/// no inner nodes. If there are more, the next checkpoint adds them to the inner nodes.
const RECENT_LEAVES_MAX: usize = 64;
/// A checkpoint closes the open leaf if its large values exceed this size, because they stay in
/// memory as long as the leaf does.
const OPEN_EXTENT_BYTES_MAX: usize = 1 << 20;

/// The part of the open leaf that a checkpoint stores. The leaf itself continues to grow.
#[derive(Clone, Debug)]
pub(crate) struct OpenLeafSnapshot {
    pub(crate) leaf: Arc<MemLeaf>,
    /// The number of the leaf's parts when the checkpoint began.
    pub(crate) parts: usize,
    pub(crate) location: Arc<DiskLocation>,
}

/// The writer's state for the checkpoint in progress, which [`Tree::finish_checkpoint`] applies.
#[derive(Debug)]
pub(crate) struct PendingCheckpoint {
    sequence: u64,
    metadata: Vec<u8>,
    commit: Run,
    open_snapshot: Option<OpenLeafSnapshot>,
    pub(crate) released: Released,
    dropped: Arc<Mutex<Option<DroppedCheckpoint>>>,
}

/// What remains of a [`Checkpoint`] or [`CheckpointResult`] that the application has dropped. Its
/// blocks and root slot are already assigned, so the writer must still finish it.
#[derive(Debug)]
enum DroppedCheckpoint {
    Unwritten(Box<WritePlan>),
    Written,
}

/// A node or extent that a checkpoint writes.
#[derive(Debug)]
enum DirtyItem {
    Extent(Arc<Extent>),
    Leaf(Arc<MemLeaf>),
    Open(OpenLeafSnapshot),
    Rows(Arc<MemRows>),
    Inner(Arc<MemInner>),
}

impl DirtyItem {
    fn location(&self) -> &DiskLocation {
        match self {
            DirtyItem::Extent(extent) => &extent.location,
            DirtyItem::Leaf(leaf) => &leaf.location,
            DirtyItem::Open(snapshot) => &snapshot.location,
            DirtyItem::Rows(rows) => &rows.location,
            DirtyItem::Inner(inner) => &inner.location,
        }
    }

    fn blocks(&self) -> u32 {
        match self {
            DirtyItem::Extent(extent) => extent.blocks(),
            DirtyItem::Leaf(leaf) => blocks_of(leaf.encoded_len(leaf.parts.len())),
            DirtyItem::Open(snapshot) => blocks_of(snapshot.leaf.encoded_len(snapshot.parts)),
            DirtyItem::Rows(rows) => blocks_of(rows.encoded_len()),
            DirtyItem::Inner(inner) => blocks_of(inner.encoded_len()),
        }
    }

    /// The sort key for writing. An item follows those whose checksums it holds, and otherwise the
    /// order of the file, so that adjacent items share a system call.
    fn write_order(&self) -> (u16, Option<u32>, bool) {
        let block = |location: &DiskLocation| location.run().map(|run| run.block);
        let own = block(self.location());
        match self {
            DirtyItem::Extent(_) => (0, own, false),
            DirtyItem::Leaf(leaf) => {
                let extents = leaf.extents(leaf.parts.len()).map(|it| block(&it.location));
                (0, extents.fold(own, Ord::max), true)
            }
            DirtyItem::Rows(_) => (1, own, true),
            DirtyItem::Inner(inner) => (1 + u16::from(inner.level), own, true),
            DirtyItem::Open(_) => (u16::MAX, own, true),
        }
    }

    /// Whether the node must stay in the page cache. The writer reads it again for the next sweep,
    /// and must not wait for the disk.
    fn stays_cached(&self) -> bool {
        matches!(self, DirtyItem::Inner(_) | DirtyItem::Open(_))
    }

    fn encode(&self, out: &mut impl Encode) {
        match self {
            DirtyItem::Extent(extent) => out.bytes(&extent.bytes),
            DirtyItem::Leaf(leaf) => leaf.encode(leaf.parts.len(), out),
            DirtyItem::Open(snapshot) => snapshot.leaf.encode(snapshot.parts, out),
            DirtyItem::Rows(rows) => rows.encode(out),
            DirtyItem::Inner(inner) => inner.encode(out),
        }
    }
}

/// A job that makes one state of the tree durable. Call [`Checkpoint::write`] on any thread.
///
/// If it is dropped unwritten, or finds the disk full, the next [`Tree::checkpoint`] writes it.
#[derive(Debug)]
#[must_use = "a checkpoint is not durable until `Checkpoint::write` has been called"]
pub struct Checkpoint {
    /// [`Checkpoint::write`] takes this, so that `drop` sees only a plan that is still unwritten.
    plan: Option<Box<WritePlan>>,
    dropped: Arc<Mutex<Option<DroppedCheckpoint>>>,
}

/// Everything that a checkpoint writes.
#[derive(Debug)]
struct WritePlan {
    pages: Arc<Pages>,
    /// Keeps the file locked until everything is written, even if the tree is dropped.
    _lock: Arc<Lock>,
    items: Vec<DirtyItem>,
    map: Vec<MapPage>,
    /// The commit record. It lacks its pointers until `items` are written and have checksums.
    commit: Commit,
    commit_run: Run,
    base: Link,
    open: Option<Arc<DiskLocation>>,
    recent: Vec<(Key, Link)>,
    tables: Vec<(u8, Link)>,
    map_locations: Vec<Arc<DiskLocation>>,
    to_zero_fill: Option<Run>,
    punched: Vec<Run>,
    erased: Option<ErasureStep>,
    /// See [`Checkpoint::keep_cached`].
    keeps_cached: bool,
    /// See [`Options::allows_fallback`](crate::Options::allows_fallback).
    allows_fallback: bool,
}

/// Proof that a checkpoint is durable. Pass it to [`Tree::finish_checkpoint`].
#[derive(Debug)]
#[must_use = "pass this to `Tree::finish_checkpoint`, which releases memory and disk blocks"]
pub struct CheckpointResult {
    sequence: u64,
    bytes: u64,
    swept_bytes: u64,
    dropped: Arc<Mutex<Option<DroppedCheckpoint>>>,
}

// The mutex guards a single assignment, so a panic cannot leave its value half changed.
impl std::panic::UnwindSafe for CheckpointResult {}
impl std::panic::RefUnwindSafe for CheckpointResult {}

impl Drop for CheckpointResult {
    fn drop(&mut self) {
        *self.dropped.lock() = Some(DroppedCheckpoint::Written);
    }
}

impl CheckpointResult {
    /// The number of the checkpoint.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The number of bytes written.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`CheckpointResult::bytes`] for leaves that sweeps have rewritten.
    #[must_use]
    pub fn swept_bytes(&self) -> u64 {
        self.swept_bytes
    }
}

impl Tree {
    /// Publishes all changes, and starts a checkpoint of the published state with up to 64 KiB of
    /// `metadata`. [`Checkpoint::write`] can run on any thread while the writer continues.
    ///
    /// Returns `None` if neither the data nor the metadata has changed since the last checkpoint,
    /// and no free space can be returned to the file system. Space that a pin or another process
    /// needs is returned by a later checkpoint.
    ///
    /// If the last checkpoint was dropped unwritten, this call writes it first, because its blocks
    /// and its root slot are already assigned.
    ///
    /// # Errors
    ///
    /// - [`Error::CheckpointPending`]: the last [`Checkpoint`], or its [`CheckpointResult`], still
    ///   exists.
    /// - [`Error::TooLarge`]: `metadata` is too long.
    /// - [`Error::Full`]: even the reserve is too small.
    /// - [`Error::Poisoned`].
    /// - [`Error::Corrupt`] or [`Error::Disk`]: a node that must change cannot be read, or a
    ///   dropped checkpoint cannot be written. The tree may then be poisoned.
    ///
    /// After the first three errors the tree can still be used.
    pub fn checkpoint(&mut self, metadata: &[u8]) -> Result<Option<Checkpoint>, Error> {
        self.check_usable()?;
        check_size("checkpoint metadata", metadata, METADATA_BYTES_MAX)?;
        self.finish_dropped_checkpoint()?;
        self.publish();
        // Readers, in this process or another, may have finished since the last checkpoint.
        self.allocator.release();
        if !self.changed && metadata == self.metadata && !self.allocator.has_surplus() {
            return Ok(None);
        }
        self.freeze(metadata).map(Some)
    }

    /// Starts to erase everything that was removed or replaced so far from the file, by punching
    /// holes or writing zeros. The next checkpoints do that, three or more, once no reader needs
    /// the data. Closing the tree ends it. A copy-on-write file system may keep the old blocks.
    pub fn erase_removed(&mut self) {
        self.allocator.erase(self.sequence + 1 + u64::from(self.in_progress.is_some()));
    }

    /// Whether [`Tree::erase_removed`] needs further checkpoints.
    #[must_use]
    pub fn is_erasing(&self) -> bool {
        self.allocator.is_erasing()
    }

    /// Whether a checkpoint would return space to the file system, free it on a full disk, or
    /// advance [`Tree::erase_removed`].
    pub fn has_surplus(&mut self) -> bool {
        self.allocator.release();
        self.allocator.has_surplus()
    }

    /// Whether the application still holds the last [`Checkpoint`] or its [`CheckpointResult`]. No
    /// other checkpoint can begin until that one is finished or dropped.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.in_progress.as_ref().is_some_and(|in_progress| in_progress.dropped.lock().is_none())
    }

    /// Finishes the pending checkpoint if the application has dropped it.
    fn finish_dropped_checkpoint(&mut self) -> Result<(), Error> {
        let Some(in_progress) = &self.in_progress else { return Ok(()) };
        let (sequence, dropped) = (in_progress.sequence, Arc::clone(&in_progress.dropped));
        let found = dropped.lock().take();
        let written = match found {
            None => return Err(Error::CheckpointPending),
            Some(DroppedCheckpoint::Written) => {
                CheckpointResult { sequence, bytes: 0, swept_bytes: 0, dropped }
            }
            Some(DroppedCheckpoint::Unwritten(plan)) => {
                Checkpoint { plan: Some(plan), dropped }.write()?
            }
        };
        self.finish_checkpoint(written);
        Ok(())
    }

    /// Completes a durable checkpoint. From now on its nodes are read from the file. Blocks that it
    /// no longer uses become free once no older checkpoint, pin or other process needs them.
    ///
    /// # Panics
    ///
    /// If `done` does not belong to this tree's checkpoint in progress.
    pub fn finish_checkpoint(&mut self, done: CheckpointResult) {
        let in_progress = self.in_progress.take().filter(|o| o.sequence == done.sequence);
        let in_progress = in_progress.expect("the argument belongs to the checkpoint in progress");
        self.sequence = in_progress.sequence;
        self.metadata = in_progress.metadata;
        self.commit = in_progress.commit;
        self.open_snapshot = in_progress.open_snapshot;
        self.unload_written_nodes();
        let epoch = std::mem::replace(&mut self.epoch, Epoch::new());
        self.allocator.finish(self.sequence, epoch, in_progress.released);
        // Publish again, because the state that readers have would keep the old epoch and the old
        // nodes in memory.
        if !self.unpublished {
            self.published.replace(self.state());
        }
        self.allocator.release();
    }

    /// Makes all changes so far durable, with `metadata`. This is [`Tree::checkpoint`],
    /// [`Checkpoint::write`] and [`Tree::finish_checkpoint`] in one call, which waits for the disk.
    ///
    /// # Errors
    ///
    /// As [`Tree::checkpoint`] and [`Checkpoint::write`].
    pub fn save(&mut self, metadata: &[u8]) -> Result<(), Error> {
        if let Some(checkpoint) = self.checkpoint(metadata)? {
            let written = checkpoint.write()?;
            self.finish_checkpoint(written);
        }
        Ok(())
    }

    /// Assigns blocks to everything that exists only in memory.
    pub(crate) fn freeze(&mut self, metadata: &[u8]) -> Result<Checkpoint, Error> {
        let open_extents = self.open.as_ref().map_or(0, |open| {
            open.leaf.extents(open.leaf.parts.len()).map(|e| e.bytes.len()).sum()
        });
        if open_extents > OPEN_EXTENT_BYTES_MAX {
            self.close_leaf();
        }
        if self.recent.len() > RECENT_LEAVES_MAX {
            self.index_recent_leaves()?;
        }
        self.check_retired()?;
        let open_snapshot = self.snapshot_open_leaf();
        let mut items = self.dirty_items(open_snapshot.as_ref());
        let mut sizes: Vec<u32> = items.iter().map(DirtyItem::blocks).collect();
        let tables = self.tables.iter().filter(|root| !matches!(root, Link::Empty)).count();
        // Allocating these blocks may extend the file, and so add pages to the allocation map.
        let map_pages = self.allocator.map_pages_after(sizes.iter().copied().map(u64::from).sum());
        let recent = self.recent.len();
        let commit = Commit::encoded_len(recent, tables, map_pages, items.len(), metadata.len());
        sizes.push(blocks_of(commit));
        let transient = 1 + usize::from(matches!(items.last(), Some(DirtyItem::Open(_))));
        let placed =
            self.allocator.place(&sizes, transient, self.replaced(open_snapshot.as_ref()))?;
        // From here on nothing can fail, except by a bug.
        items.iter().zip(&placed.runs).for_each(|(item, run)| item.location().assign(*run));
        items.sort_by_cached_key(DirtyItem::write_order);
        Ok(self.begin(metadata, items, open_snapshot, placed))
    }

    /// Moves the recent leaves from the commit record's list into the inner nodes.
    pub(crate) fn index_recent_leaves(&mut self) -> Result<(), Error> {
        let mut edit = HistoryEdit {
            pages: &self.pages,
            scope: self.epoch.scope(),
            changes: &mut self.changes,
        };
        for (n, recent) in self.recent.iter(self.recent.len()).enumerate() {
            let pushed = edit.push(&mut self.base, recent.first, recent.link.clone());
            // So an unreadable node leaves no leaf both in the list and in the inner nodes.
            assert!(pushed.is_ok() || n == 0, "the first push loads all that the others need");
            pushed?;
        }
        self.recent = Arc::new(RecentLeaves::new());
        Ok(())
    }

    /// The snapshot of the open leaf for the next checkpoint. Reuses the previous one if no record
    /// was appended, which saves writing it again.
    fn snapshot_open_leaf(&self) -> Option<OpenLeafSnapshot> {
        let open = self.open.as_ref()?;
        let parts = open.leaf.parts.len();
        let is_same = |snapshot: &&OpenLeafSnapshot| {
            Arc::ptr_eq(&snapshot.leaf, &open.leaf) && snapshot.parts == parts
        };
        let last = self.open_snapshot.as_ref().filter(is_same).cloned();
        Some(last.unwrap_or_else(|| OpenLeafSnapshot {
            leaf: open.leaf.clone(),
            parts,
            location: Arc::new(DiskLocation::default()),
        }))
    }

    /// All nodes and extents without blocks on disk, children before their parents.
    fn dirty_items(&self, open_snapshot: Option<&OpenLeafSnapshot>) -> Vec<DirtyItem> {
        let mut items = Vec::new();
        collect_dirty(&self.base, &mut items);
        for recent in self.recent.iter(self.recent.len()) {
            collect_dirty(&recent.link, &mut items);
        }
        self.tables.iter().for_each(|root| collect_dirty(root, &mut items));
        if let Some(snapshot) = open_snapshot
            && !snapshot.location.is_assigned()
        {
            collect_dirty_extents(snapshot.leaf.extents(snapshot.parts), &mut items);
            items.push(DirtyItem::Open(snapshot.clone()));
        }
        items
    }

    /// Checks that each block that this checkpoint may free is in use exactly once. Otherwise the
    /// file is corrupt, and the block could be reused while another node needs it.
    fn check_retired(&mut self) -> Result<(), Error> {
        let mut runs = self.changes.retired.clone();
        runs.extend((self.commit.blocks > 0).then_some(self.commit));
        runs.extend(self.open_snapshot.as_ref().and_then(|snapshot| snapshot.location.run()));
        runs.extend(self.allocator.map().pages().iter().filter_map(|page| page.location.run()));
        let checked = self.allocator.check_used(runs);
        if checked.is_err() {
            self.pages.poison();
        }
        checked
    }

    /// The blocks that the last checkpoint uses and the new one does not, without map pages.
    fn replaced(&self, open_snapshot: Option<&OpenLeafSnapshot>) -> Vec<Run> {
        let mut retired = self.changes.retired.clone();
        retired.push(self.commit);
        if let Some(old) = &self.open_snapshot {
            let is_kept =
                open_snapshot.is_some_and(|new| Arc::ptr_eq(&new.location, &old.location));
            retired.extend(old.location.run().filter(|_| !is_kept));
        }
        retired
    }

    /// Builds the job, and records it as the pending checkpoint.
    fn begin(
        &mut self,
        metadata: &[u8],
        items: Vec<DirtyItem>,
        open_snapshot: Option<OpenLeafSnapshot>,
        placed: Placement,
    ) -> Checkpoint {
        let sequence = self.sequence + 1;
        let commit_run = *placed.runs.last().expect("the commit record is placed last");
        let commit = Commit {
            sequence,
            store_id: self.store_id,
            records: self.records,
            rows: self.rows,
            leaves: self.leaves,
            last_key: self.last_key,
            metadata: metadata.to_vec(),
            ..Commit::default()
        };
        let recent = self.recent.iter(self.recent.len());
        let tables = (0u8..).zip(self.tables.iter());
        let plan = WritePlan {
            pages: self.pages.clone(),
            _lock: self.lock.clone(),
            commit_run,
            commit,
            base: self.base.clone(),
            open: open_snapshot.as_ref().map(|snapshot| snapshot.location.clone()),
            recent: recent.map(|recent| (recent.first, recent.link.clone())).collect(),
            tables: tables
                .filter(|(_, root)| !matches!(root, Link::Empty))
                .map(|(table, root)| (table, root.clone()))
                .collect(),
            map_locations: self
                .allocator
                .map()
                .pages()
                .iter()
                .map(|page| page.location.clone())
                .collect(),
            to_zero_fill: placed.to_zero_fill,
            punched: placed.released.punched.clone(),
            erased: placed.released.erased.clone(),
            keeps_cached: false,
            allows_fallback: self.allows_fallback,
            items,
            map: placed.map,
        };
        let dropped = Arc::default();
        self.in_progress = Some(PendingCheckpoint {
            sequence,
            metadata: metadata.to_vec(),
            commit: commit_run,
            open_snapshot,
            released: placed.released,
            dropped: Arc::clone(&dropped),
        });
        self.changed = false;
        self.changes = Changes::default();
        self.dirty = DirtyTotals::default();
        Checkpoint { plan: Some(Box::new(plan)), dropped }
    }

    /// Frees the memory of the written nodes, by linking to their copies on disk instead.
    fn unload_written_nodes(&mut self) {
        unload(&mut self.base);
        Arc::make_mut(&mut self.tables).iter_mut().for_each(unload);
        let recent = RecentLeaves::new();
        for RecentLeaf { first, link } in self.recent.iter(self.recent.len()) {
            let mut link = link.clone();
            unload(&mut link);
            recent.push(RecentLeaf { first: *first, link });
        }
        self.recent = Arc::new(recent);
    }
}

/// Lists the nodes below a link that have no blocks on disk, children first. If a node has blocks
/// on disk, so do all nodes below it.
fn collect_dirty(link: &Link, items: &mut Vec<DirtyItem>) {
    if link.location().is_none_or(DiskLocation::is_assigned) {
        return;
    }
    match link {
        Link::Empty | Link::Disk(_) => {}
        Link::Leaf(leaf) => {
            collect_dirty_extents(leaf.extents(leaf.parts.len()), items);
            items.push(DirtyItem::Leaf(leaf.clone()));
        }
        Link::Rows(rows) => {
            collect_dirty_extents(rows.extents(), items);
            items.push(DirtyItem::Rows(rows.clone()));
        }
        Link::Inner(inner) => {
            inner.entries.iter().for_each(|(_, child)| collect_dirty(child, items));
            items.push(DirtyItem::Inner(inner.clone()));
        }
    }
}

fn collect_dirty_extents<'a>(
    extents: impl Iterator<Item = &'a Arc<Extent>>,
    items: &mut Vec<DirtyItem>,
) {
    let new = extents.filter(|extent| !extent.location.is_assigned());
    items.extend(new.map(|extent| DirtyItem::Extent(extent.clone())));
}

/// Replaces the written nodes of a subtree by links to their copies on disk.
fn unload(link: &mut Link) {
    if let Some(pointer) = link.pointer() {
        *link = Link::Disk(pointer);
        return;
    }
    if let Link::Inner(inner) = link
        && inner.entries.iter().any(|(_, child)| !matches!(child, Link::Disk(_)))
    {
        Arc::make_mut(inner).entries.iter_mut().for_each(|(_, child)| unload(child));
    }
}
