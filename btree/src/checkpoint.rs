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

use std::sync::Arc;

use parking_lot::Mutex;
use revd_disk::{Buffer, Lock};

use crate::format::{
    BLOCK_BYTES, Commit, Encode, NOTE_BYTES_MAX, Run, SLOT_BLOCKS, Slot, blocks_of, checksum,
};
use crate::history::HistoryEdit;
use crate::inner::MemInner;
use crate::leaf::{Extent, MemLeaf};
use crate::link::{Home, Link};
use crate::pages::{Epoch, Pages};
use crate::rows::MemRows;
use crate::space::MapImage;
use crate::tree::{Dirty, check_size};
use crate::view::{Recent, RecentLeaves};
use crate::{Error, Key, Tree};

/// If there are more closed leaves than this, the next checkpoint puts them below the inner nodes.
/// Until then the commit record lists them, so that small checkpoints write no inner nodes.
const RECENT_LEAVES_MAX: usize = 64;
/// The open leaf is closed if its long values have more bytes than this, because they stay in
/// memory as long as the leaf does.
const OPEN_EXTENT_BYTES_MAX: usize = 1 << 20;
/// The size of the buffer for writes: one huge page.
const WRITE_BYTES: usize = 2 << 20;
/// The largest buffer that is kept for the next checkpoint.
const KEPT_BUFFER_BYTES_MAX: usize = 1 << 20;
/// Writes of at least this many bytes bypass the page cache. Copying them into the cache would take
/// longer than the device, and so much data is rarely read again soon.
const DIRECT_BYTES: usize = 256 << 10;

/// The copy of the open leaf that is on disk.
#[derive(Clone, Debug)]
pub(crate) struct OpenSaved {
    pub(crate) leaf: Arc<MemLeaf>,
    pub(crate) segments: usize,
    pub(crate) home: Arc<Home>,
}

/// What the writer keeps about a checkpoint until it is handed back.
#[derive(Debug)]
pub(crate) struct Outstanding {
    sequence: u64,
    note: Vec<u8>,
    commit: Run,
    open_saved: Option<OpenSaved>,
    retired: Vec<Run>,
    punched: Vec<Run>,
    blocks: u64,
    /// See [`Outstanding::given_up`].
    given_up: u64,
    dropped: Arc<Mutex<Option<Dropped>>>,
}

/// A [`Checkpoint`] or [`Written`] that its owner has dropped. It is kept here so that the tree can
/// finish it.
#[derive(Debug)]
enum Dropped {
    Unwritten(Box<Work>),
    Written,
}

impl Outstanding {
    /// The number of blocks that the tree no longer has once this checkpoint is durable.
    pub(crate) fn given_up(&self) -> u64 {
        self.given_up
    }

    pub(crate) fn punching(&self) -> u64 {
        self.punched.iter().map(|run| u64::from(run.blocks)).sum()
    }
}

/// The frozen state, with all blocks assigned.
struct Frozen {
    pieces: Vec<Piece>,
    map: Vec<MapImage>,
    commit_run: Run,
    open_saved: Option<OpenSaved>,
    retired: Vec<Run>,
    blocks: u64,
}

/// A node or extent that a checkpoint writes.
#[derive(Debug)]
enum Piece {
    Extent(Arc<Extent>),
    Leaf(Arc<MemLeaf>),
    Open(OpenSaved),
    Rows(Arc<MemRows>),
    Inner(Arc<MemInner>),
}

impl Piece {
    fn home(&self) -> &Home {
        match self {
            Piece::Extent(extent) => &extent.home,
            Piece::Leaf(leaf) => &leaf.home,
            Piece::Open(saved) => &saved.home,
            Piece::Rows(rows) => &rows.home,
            Piece::Inner(inner) => &inner.home,
        }
    }

    fn blocks(&self) -> u32 {
        match self {
            Piece::Extent(extent) => extent.blocks(),
            Piece::Leaf(leaf) => blocks_of(leaf.encoded_len(leaf.segments.len())),
            Piece::Open(saved) => blocks_of(saved.leaf.encoded_len(saved.segments)),
            Piece::Rows(rows) => blocks_of(rows.encoded_len()),
            Piece::Inner(inner) => blocks_of(inner.encoded_len()),
        }
    }

    /// True for nodes that the writer will read again soon, at the next sweep, without waiting for
    /// the disk. They must stay in the page cache.
    fn is_read_soon(&self) -> bool {
        matches!(self, Piece::Inner(_) | Piece::Open(_))
    }

    fn encode(&self, out: &mut impl Encode) {
        match self {
            Piece::Extent(extent) => out.bytes(&extent.bytes),
            Piece::Leaf(leaf) => leaf.encode(leaf.segments.len(), out),
            Piece::Open(saved) => saved.leaf.encode(saved.segments, out),
            Piece::Rows(rows) => rows.encode(out),
            Piece::Inner(inner) => inner.encode(out),
        }
    }
}

/// A frozen state. [`Checkpoint::write`] writes it on any thread.
///
/// If it is dropped unwritten, or finds the disk full, the next [`Tree::checkpoint`] writes it.
#[derive(Debug)]
#[must_use = "a checkpoint is not durable until `Checkpoint::write` has been called"]
pub struct Checkpoint {
    /// `None` once it is written, and while it is.
    work: Option<Box<Work>>,
    dropped: Arc<Mutex<Option<Dropped>>>,
}

/// Everything that a checkpoint writes.
#[derive(Debug)]
struct Work {
    pages: Arc<Pages>,
    /// Keeps the file locked until everything is written, even if the tree is dropped.
    _lock: Arc<Lock>,
    pieces: Vec<Piece>,
    map: Vec<MapImage>,
    /// The commit record, without the checksums that are known only after the pieces are written.
    commit: Commit,
    commit_run: Run,
    base: Link,
    open: Option<Arc<Home>>,
    recent: Vec<(Key, Link)>,
    tables: Vec<(u8, Link)>,
    map_homes: Vec<Arc<Home>>,
    /// Free blocks that are filled with zeros before anything else is written. Pieces may be placed
    /// in them.
    primed: Vec<Run>,
    punched: Vec<Run>,
    /// See [`Checkpoint::keep_cached`].
    keeps_cached: bool,
}

/// Proof that a checkpoint is durable. Hand it to [`Tree::checkpointed`].
#[derive(Debug)]
#[must_use = "pass this to `Tree::checkpointed`, which releases memory and disk blocks"]
pub struct Written {
    sequence: u64,
    bytes: u64,
    swept_bytes: u64,
    dropped: Arc<Mutex<Option<Dropped>>>,
}

// The mutex guards a single assignment, so a panic cannot leave its value half changed.
impl std::panic::UnwindSafe for Written {}
impl std::panic::RefUnwindSafe for Written {}

impl Drop for Written {
    fn drop(&mut self) {
        *self.dropped.lock() = Some(Dropped::Written);
    }
}

impl Written {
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

    /// The part of [`Written::bytes`] for leaves that sweeps have rewritten.
    #[must_use]
    pub fn swept_bytes(&self) -> u64 {
        self.swept_bytes
    }
}

impl Tree {
    /// Publishes all changes, and freezes the published state together with a note of at most 64
    /// KiB. [`Checkpoint::write`] writes the result on any thread while this tree continues.
    ///
    /// `None` if neither the trees nor the note have changed since the last checkpoint, and no free
    /// space can be returned to the disk. Space that a pin or another process needs is returned by
    /// a later checkpoint.
    ///
    /// If the last checkpoint was dropped unwritten, this call writes it first, because its blocks
    /// and its root slot are already assigned.
    ///
    /// # Errors
    ///
    /// - [`Error::CheckpointPending`]: the last [`Checkpoint`], or its [`Written`], still exists.
    /// - [`Error::TooLarge`]: the note is too long.
    /// - [`Error::Full`]: even the reserve is too small.
    /// - [`Error::Poisoned`].
    /// - [`Error::Corrupt`] or [`Error::Disk`]: a node that must change cannot be read, or a
    ///   dropped checkpoint cannot be written. The tree is then poisoned.
    ///
    /// After the first three errors the tree can still be used.
    pub fn checkpoint(&mut self, note: &[u8]) -> Result<Option<Checkpoint>, Error> {
        self.check_usable()?;
        check_size("checkpoint metadata", note, NOTE_BYTES_MAX)?;
        self.take_up_dropped()?;
        self.publish();
        // Pins and marks may have ended since the last checkpoint.
        self.space.release(self.sequence);
        if !self.changed && note == self.note && !self.space.has_surplus(self.sequence) {
            return Ok(None);
        }
        self.freeze(note).map(Some)
    }

    /// Whether the last [`Checkpoint`] or its [`Written`] still exists outside of the tree. Until
    /// it is handed back or dropped, no other checkpoint can begin.
    #[must_use]
    pub fn is_checkpointing(&self) -> bool {
        self.outstanding.as_ref().is_some_and(|outstanding| outstanding.dropped.lock().is_none())
    }

    /// Finishes the outstanding checkpoint if its owner has dropped it.
    fn take_up_dropped(&mut self) -> Result<(), Error> {
        let Some(outstanding) = &self.outstanding else { return Ok(()) };
        let (sequence, dropped) = (outstanding.sequence, Arc::clone(&outstanding.dropped));
        let found = dropped.lock().take();
        let written = match found {
            None => return Err(Error::CheckpointPending),
            Some(Dropped::Written) => Written { sequence, bytes: 0, swept_bytes: 0, dropped },
            Some(Dropped::Unwritten(work)) => Checkpoint { work: Some(work), dropped }.write()?,
        };
        self.checkpointed(written);
        Ok(())
    }

    /// Completes a durable checkpoint. From now on its nodes are read from the file. Blocks that it
    /// no longer uses become free once no root, pin or other process needs them.
    ///
    /// # Panics
    ///
    /// If `done` is not the outstanding checkpoint of this tree.
    pub fn checkpointed(&mut self, done: Written) {
        let outstanding = self.outstanding.take().filter(|o| o.sequence == done.sequence);
        let outstanding = outstanding.expect("the argument belongs to the checkpoint in progress");
        self.sequence = outstanding.sequence;
        self.note = outstanding.note;
        self.commit = outstanding.commit;
        self.open_saved = outstanding.open_saved;
        self.space.note_checkpoint(outstanding.blocks);
        self.forget_written();
        let epoch = std::mem::replace(&mut self.epoch, Epoch::new());
        self.space.retire(self.sequence, epoch, outstanding.retired);
        self.space.punched(outstanding.punched);
        // Publish again, because the state that readers have would keep the old epoch and the old
        // nodes in memory.
        if !self.unpublished {
            self.published.replace(self.state());
        }
        self.space.release(self.sequence);
    }

    /// Makes all changes so far durable, with `note`. This is [`Tree::checkpoint`],
    /// [`Checkpoint::write`] and [`Tree::checkpointed`] in one call, which waits for the disk.
    ///
    /// # Errors
    ///
    /// As these.
    pub fn save(&mut self, note: &[u8]) -> Result<(), Error> {
        if let Some(checkpoint) = self.checkpoint(note)? {
            let written = checkpoint.write()?;
            self.checkpointed(written);
        }
        Ok(())
    }

    /// Assigns blocks to everything that exists only in memory.
    pub(crate) fn freeze(&mut self, note: &[u8]) -> Result<Checkpoint, Error> {
        let open_extents = self.open.as_ref().map_or(0, |open| {
            open.leaf.extents(open.leaf.segments.len()).map(|e| e.bytes.len()).sum()
        });
        if open_extents > OPEN_EXTENT_BYTES_MAX {
            self.close_leaf();
        }
        if self.recent.len() > RECENT_LEAVES_MAX {
            self.fold_recent()?;
        }
        self.check_retired()?;
        let open_saved = self.open_to_save();
        let pieces = self.pieces(open_saved.as_ref());
        let is_long = |piece: &&Piece| !matches!(piece, Piece::Open(_));
        let sizes: Vec<u32> = pieces.iter().filter(is_long).map(Piece::blocks).collect();
        let open = open_saved.as_ref().filter(|saved| !saved.home.is_settled());
        let open = open.map_or(0, |saved| Piece::Open(saved.clone()).blocks());
        let tables = self.tables.iter().filter(|root| !matches!(root, Link::Empty)).count();
        let total = sizes.iter().map(|&size| u64::from(size)).sum::<u64>() + u64::from(open);
        // Placing these blocks may make the file longer, and with it the map.
        let map_pages = self.space.map_pages_after(total);
        let recent = self.recent.len();
        let commit = Commit::encoded_len(recent, tables, map_pages, pieces.len(), note.len());
        let commit = blocks_of(commit);
        let total = total + u64::from(commit) + map_pages as u64;
        self.space.back(total)?;
        let map = self.space.map_pages_guess();
        let (brief, blocks) = self.space.place(open + map + commit, &sizes)?;
        // From here on nothing can fail, except by a bug.
        for ((piece, block), blocks) in pieces.iter().filter(is_long).zip(blocks).zip(sizes) {
            piece.home().settle(Run { block, blocks });
        }
        if open > 0
            && let Some(saved) = &open_saved
        {
            saved.home.settle(Run { block: brief.block, blocks: open });
        }
        let map_run = Run { block: brief.block + open, blocks: map };
        let commit_run = Run { block: map_run.end(), blocks: commit };
        let mut retired = self.retire_replaced(open_saved.as_ref());
        let (map, old_map) = self.space.settle_map(map_run)?;
        retired.extend(old_map);
        let frozen = Frozen { pieces, map, commit_run, open_saved, retired, blocks: total };
        Ok(self.begin(note, frozen))
    }

    /// Puts the recent leaves below the inner nodes.
    pub(crate) fn fold_recent(&mut self) -> Result<(), Error> {
        let mut edit = HistoryEdit {
            pages: &self.pages,
            scope: self.epoch.scope(),
            changes: &mut self.changes,
        };
        for recent in self.recent.iter(self.recent.len()) {
            let pushed = edit.push(&mut self.base, recent.first, recent.link.clone());
            if pushed.is_err() {
                // Some leaves are now listed both as recent and below the inner nodes.
                self.pages.poison();
            }
            pushed?;
        }
        self.recent = Arc::new(RecentLeaves::new());
        Ok(())
    }

    /// The copy of the open leaf for the next checkpoint. The last copy is used again if nothing
    /// was added.
    fn open_to_save(&self) -> Option<OpenSaved> {
        let open = self.open.as_ref()?;
        let segments = open.leaf.segments.len();
        let is_same =
            |saved: &&OpenSaved| Arc::ptr_eq(&saved.leaf, &open.leaf) && saved.segments == segments;
        let last = self.open_saved.as_ref().filter(is_same).cloned();
        Some(last.unwrap_or_else(|| OpenSaved {
            leaf: open.leaf.clone(),
            segments,
            home: Arc::new(Home::default()),
        }))
    }

    /// All nodes and extents without blocks on disk, children before their parents.
    fn pieces(&self, open_saved: Option<&OpenSaved>) -> Vec<Piece> {
        let mut pieces = Vec::new();
        gather(&self.base, &mut pieces);
        for recent in self.recent.iter(self.recent.len()) {
            gather(&recent.link, &mut pieces);
        }
        self.tables.iter().for_each(|root| gather(root, &mut pieces));
        if let Some(saved) = open_saved
            && !saved.home.is_settled()
        {
            gather_extents(saved.leaf.extents(saved.segments), &mut pieces);
            pieces.push(Piece::Open(saved.clone()));
        }
        pieces
    }

    /// Checks that each block that this checkpoint may free is in use exactly once. Otherwise the
    /// file is damaged, and the block could be reused while another node needs it.
    fn check_retired(&mut self) -> Result<(), Error> {
        let mut runs = self.changes.retired.clone();
        runs.extend((self.commit.blocks > 0).then_some(self.commit));
        runs.extend(self.open_saved.as_ref().and_then(|saved| saved.home.run()));
        runs.extend(self.space.map_homes().iter().filter_map(|home| home.run()));
        let checked = self.space.check_used(runs);
        if checked.is_err() {
            self.pages.poison();
        }
        checked
    }

    /// Marks the blocks that the new checkpoint does not use as unused in the map.
    fn retire_replaced(&mut self, open_saved: Option<&OpenSaved>) -> Vec<Run> {
        let mut retired = std::mem::take(&mut self.changes.retired);
        retired.push(self.commit);
        if let Some(old) = &self.open_saved {
            let is_kept = open_saved.is_some_and(|new| Arc::ptr_eq(&new.home, &old.home));
            retired.extend(old.home.run().filter(|_| !is_kept));
        }
        for run in &retired {
            self.space.mark(*run, false);
        }
        retired
    }

    /// Makes the checkpoint, and keeps what is needed to complete it.
    fn begin(&mut self, note: &[u8], frozen: Frozen) -> Checkpoint {
        let sequence = self.sequence + 1;
        let punched = self.space.take_surplus();
        let commit = Commit {
            sequence,
            owner: self.owner,
            records: self.records,
            rows: self.rows,
            leaves: self.leaves,
            last_key: self.last_key,
            note: note.to_vec(),
            ..Commit::default()
        };
        let recent = self.recent.iter(self.recent.len());
        let tables = (0u8..).zip(self.tables.iter());
        let work = Work {
            pages: self.pages.clone(),
            _lock: self.lock.clone(),
            commit_run: frozen.commit_run,
            commit,
            base: self.base.clone(),
            open: frozen.open_saved.as_ref().map(|saved| saved.home.clone()),
            recent: recent.map(|recent| (recent.first, recent.link.clone())).collect(),
            tables: tables
                .filter(|(_, root)| !matches!(root, Link::Empty))
                .map(|(table, root)| (table, root.clone()))
                .collect(),
            map_homes: self.space.map_homes(),
            primed: self.space.take_to_prime(),
            punched: punched.clone(),
            keeps_cached: false,
            pieces: frozen.pieces,
            map: frozen.map,
        };
        let dropped = Arc::default();
        let given_up = frozen.retired.iter().chain(&punched).map(|run| u64::from(run.blocks)).sum();
        self.outstanding = Some(Outstanding {
            given_up,
            sequence,
            note: note.to_vec(),
            commit: frozen.commit_run,
            open_saved: frozen.open_saved,
            retired: frozen.retired,
            punched,
            blocks: frozen.blocks,
            dropped: Arc::clone(&dropped),
        });
        self.changed = false;
        self.changes.dirty_blocks = 0;
        self.dirty = Dirty::default();
        Checkpoint { work: Some(Box::new(work)), dropped }
    }

    /// Replaces written nodes in memory by pointers to the disk.
    fn forget_written(&mut self) {
        forget(&mut self.base);
        Arc::make_mut(&mut self.tables).iter_mut().for_each(forget);
        let recent = RecentLeaves::new();
        for Recent { first, link } in self.recent.iter(self.recent.len()) {
            let mut link = link.clone();
            forget(&mut link);
            recent.push(Recent { first: *first, link });
        }
        self.recent = Arc::new(recent);
    }
}

impl Checkpoint {
    /// Writes this checkpoint through the page cache even if it is large, so that the next read of
    /// its records does not wait for the disk. That costs a copy, and suits a writer that
    /// checkpoints rarely under moderate load. Values of 256 KiB or more still bypass the cache.
    pub fn keep_cached(&mut self) {
        if let Some(work) = &mut self.work {
            work.keeps_cached = true;
        }
    }

    /// Writes the frozen state and makes it durable, with one sync. Pass the result to
    /// [`Tree::checkpointed`].
    ///
    /// # Errors
    ///
    /// - [`Error::Full`]: the disk is full although the space was reserved. Nothing is lost: the
    ///   next [`Tree::checkpoint`] writes this one first. This happens only on some file systems;
    ///   see [`revd_disk::File::allocate`].
    /// - [`Error::Disk`]. The tree is then poisoned: it can still be read, but the file must be
    ///   opened again before it can be changed.
    pub fn write(mut self) -> Result<Written, Error> {
        let mut work = self.work.take().expect("a checkpoint is written only once");
        let mut unfinished = Unfinished(Some(work.pages.clone()));
        let written = work.write();
        // After a write that found the disk full, the same blocks can be written again. After such
        // a sync, it is unknown what was lost.
        let is_full = |error: &revd_disk::Error| {
            error.is_full() && error.operation() == revd_disk::Operation::Write
        };
        if matches!(&written, Err(Error::Disk(error)) if is_full(error)) {
            unfinished.0 = None;
            let needed_bytes =
                work.pieces.iter().map(|piece| u64::from(piece.blocks())).sum::<u64>()
                    * BLOCK_BYTES as u64;
            // Dropping this value keeps the work for the next checkpoint.
            self.work = Some(work);
            return Err(Error::Full { free_bytes: 0, needed_bytes });
        }
        let (sequence, bytes) = written?;
        unfinished.0 = None;
        let swept = work.pieces.iter().filter(|it| matches!(it, Piece::Leaf(leaf) if leaf.is_copy));
        let swept_bytes = swept.map(|leaf| u64::from(leaf.blocks()) * BLOCK_BYTES as u64).sum();
        Ok(Written { sequence, bytes, swept_bytes, dropped: Arc::clone(&self.dropped) })
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Some(work) = self.work.take() {
            *self.dropped.lock() = Some(Dropped::Unwritten(work));
        }
    }
}

/// Poisons the tree unless the checkpoint was written completely. After an error or a panic, blocks
/// may be half written, and no later checkpoint may rely on them.
struct Unfinished(Option<Arc<Pages>>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(pages) = &self.0 {
            pages.poison();
        }
    }
}

impl Work {
    /// Writes everything. Returns the number of the checkpoint and the bytes written. May be called
    /// again after a full disk.
    fn write(&mut self) -> Result<(u64, u64), Error> {
        let pages = self.pages.clone();
        let mut buffer = pages.write_buffer.lock();
        buffer.clear();
        let bytes: u64 = self.pieces.iter().map(|piece| u64::from(piece.blocks())).sum();
        buffer.reserve(match bytes as usize * BLOCK_BYTES + DIRECT_BYTES / 2 {
            _ if self.keeps_cached => DIRECT_BYTES,
            // Unlike heap memory, a huge page returns to the system when it is freed.
            needed if needed > KEPT_BUFFER_BYTES_MAX => WRITE_BYTES,
            needed => needed.next_power_of_two(),
        });
        let mut output = Output::new(&pages, &mut buffer);
        for run in &self.primed {
            output.prime(*run)?;
        }
        for piece in &self.pieces {
            let run =
                piece.home().run().expect("every node and large value was assigned disk blocks");
            let is_read_soon = self.keeps_cached || piece.is_read_soon();
            let crc = match piece {
                Piece::Extent(extent) if extent.bytes.len() >= WRITE_BYTES => {
                    output.write_long(run, &extent.bytes)?
                }
                _ => output.write(run, is_read_soon, |out| piece.encode(out))?,
            };
            piece.home().seal(crc);
        }
        for image in &self.map {
            let run = image.home.run().expect("every allocation-map page was assigned disk blocks");
            let crc = output.write(run, false, |out| image.encode(out))?;
            image.home.seal(crc);
        }
        self.complete_commit();
        let commit = self.commit.encode();
        let crc = output.write(self.commit_run, false, |out| out.extend_from_slice(&commit))?;
        let sequence = self.commit.sequence;
        let slot = Slot { sequence, commit: self.commit_run, crc };
        let block = SLOT_BLOCKS[(sequence % 2) as usize];
        output
            .write(Run { block, blocks: 1 }, false, |out| out.extend_from_slice(&slot.encode()))?;
        let bytes = output.finish()?;
        buffer.clear_and_shrink(KEPT_BUFFER_BYTES_MAX);
        drop(buffer);
        pages.file.sync_data()?;
        for run in &self.punched {
            // Otherwise the hole would look like an eviction.
            pages.forget(*run);
            // A failure here loses no data, and some file systems cannot punch holes.
            let punched = pages.file.punch_hole(run.offset(), run.bytes());
            pages.set_can_shrink(punched.is_ok());
        }
        Ok((sequence, bytes))
    }

    /// Fills in the checksums, which are known now.
    fn complete_commit(&mut self) {
        let pointer = |link: &Link| {
            link.pointer().expect("nodes are written before the commit record that points to them")
        };
        let commit = &mut self.commit;
        commit.base = self.base.pointer();
        commit.open = self.open.as_ref().and_then(|home| home.pointer());
        commit.recent = self.recent.iter().map(|(key, link)| (*key, pointer(link))).collect();
        commit.tables = self.tables.iter().map(|(table, link)| (*table, pointer(link))).collect();
        let homes = self.map_homes.iter().filter_map(|home| home.pointer());
        commit.map = homes.map(|pointer| (pointer.block, pointer.crc)).collect();
        commit.pieces = self.pieces.iter().filter_map(|piece| piece.home().pointer()).collect();
        assert_eq!(
            commit.map.len(),
            self.map_homes.len(),
            "some allocation-map pages of the checkpoint were not written"
        );
        assert_eq!(
            commit.pieces.len(),
            self.pieces.len(),
            "some nodes or large values of the checkpoint were not written"
        );
    }
}

/// Writes runs of blocks. Adjacent runs share one call.
struct Output<'p> {
    pages: &'p Pages,
    buffer: &'p mut Buffer,
    /// The offset in the file at which the buffer will be written.
    offset: u64,
    bytes: u64,
    /// True if the buffer has a node that is read again soon. Such a buffer must stay short,
    /// because long writes bypass the page cache.
    is_read_soon: bool,
}

impl<'p> Output<'p> {
    fn new(pages: &'p Pages, buffer: &'p mut Buffer) -> Output<'p> {
        Output { pages, buffer, offset: 0, bytes: 0, is_read_soon: false }
    }

    /// Writes a run and returns the checksum of its blocks.
    fn write(
        &mut self,
        run: Run,
        is_read_soon: bool,
        encode: impl FnOnce(&mut Buffer),
    ) -> Result<u32, Error> {
        let start = self.begin(run, is_read_soon)?;
        encode(self.buffer);
        let len = self.buffer.len() - start;
        assert!(
            len as u64 <= run.bytes(),
            "{len} encoded bytes do not fit in their blocks, {run:?}"
        );
        self.buffer.resize(start + run.bytes() as usize);
        Ok(checksum(&self.buffer[start..]))
    }

    /// Writes a long value in parts. Returns the checksum of its blocks.
    fn write_long(&mut self, run: Run, bytes: &[u8]) -> Result<u32, Error> {
        let mut hasher = crc32fast::Hasher::new();
        let mut block = run.block;
        for part in bytes.chunks(WRITE_BYTES) {
            let start = self.begin(Run { block, blocks: blocks_of(part.len()) }, false)?;
            self.buffer.extend_from_slice(part);
            self.buffer.pad_to_block();
            hasher.update(&self.buffer[start..]);
            block += blocks_of(part.len());
        }
        Ok(hasher.finalize())
    }

    /// Appends space for a run to the buffer. Returns where the run begins in the buffer.
    fn begin(&mut self, run: Run, is_read_soon: bool) -> Result<usize, Error> {
        let follows = self.offset + self.buffer.len() as u64 == run.offset();
        let len = self.buffer.len() + run.bytes() as usize;
        let most = if is_read_soon || self.is_read_soon { DIRECT_BYTES - 1 } else { WRITE_BYTES };
        if !follows || len > most {
            self.flush()?;
            self.offset = run.offset();
        }
        self.is_read_soon |= is_read_soon;
        Ok(self.buffer.len())
    }

    /// Writes zeros to raw blocks.
    fn prime(&mut self, run: Run) -> Result<(), Error> {
        self.flush()?;
        self.offset = run.offset();
        self.buffer.resize(run.bytes() as usize);
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            match &self.pages.direct {
                Some(direct) if self.buffer.len() >= DIRECT_BYTES => {
                    direct.write_unsynced_at(&*self.buffer, self.offset)?;
                }
                _ => self.pages.file.write_at(&*self.buffer, self.offset)?,
            }
            self.bytes += self.buffer.len() as u64;
            self.offset += self.buffer.len() as u64;
            self.buffer.clear();
        }
        self.is_read_soon = false;
        Ok(())
    }

    fn finish(mut self) -> Result<u64, Error> {
        self.flush()?;
        Ok(self.bytes)
    }
}

/// Lists the nodes below a link that have no blocks on disk, children first. If a node has blocks
/// on disk, so do all nodes below it.
fn gather(link: &Link, pieces: &mut Vec<Piece>) {
    if link.home().is_none_or(Home::is_settled) {
        return;
    }
    match link {
        Link::Empty | Link::Disk(_) => {}
        Link::Leaf(leaf) => {
            gather_extents(leaf.extents(leaf.segments.len()), pieces);
            pieces.push(Piece::Leaf(leaf.clone()));
        }
        Link::Rows(rows) => {
            gather_extents(rows.extents(), pieces);
            pieces.push(Piece::Rows(rows.clone()));
        }
        Link::Inner(inner) => {
            inner.entries.iter().for_each(|(_, child)| gather(child, pieces));
            pieces.push(Piece::Inner(inner.clone()));
        }
    }
}

fn gather_extents<'a>(extents: impl Iterator<Item = &'a Arc<Extent>>, pieces: &mut Vec<Piece>) {
    let new = extents.filter(|extent| !extent.home.is_settled());
    pieces.extend(new.map(|extent| Piece::Extent(extent.clone())));
}

/// Replaces written nodes below a link by pointers to the disk.
fn forget(link: &mut Link) {
    if let Some(pointer) = link.pointer() {
        *link = Link::Disk(pointer);
        return;
    }
    if let Link::Inner(inner) = link
        && inner.entries.iter().any(|(_, child)| !matches!(child, Link::Disk(_)))
    {
        Arc::make_mut(inner).entries.iter_mut().for_each(|(_, child)| forget(child));
    }
}
