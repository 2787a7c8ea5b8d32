//! Creates B+tree files, and opens a file at its newest intact checkpoint.
//!
//! Opening reads the following (FORMAT.md describes each structure):
//!
//! - the file header, and the two root slots, which point to the two latest checkpoints;
//! - the commit record of the newest checkpoint, which points to the roots of all trees;
//! - every block that this checkpoint wrote, to verify that the checkpoint is complete;
//! - the allocation map (the bitmap of used blocks);
//! - the partly filled leaf to which records are appended.
//!
//! Of these, only the allocation map grows with the file size: by 4 KiB for each 128 MiB.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Kind, Lock, Open, Operation, Real};

use crate::checkpoint::OpenLeafSnapshot;
use crate::format::{
    BLOCK_BYTES, Commit, FIRST_FREE_BLOCK, HEADER_BLOCK, Header, METADATA_BYTES_MAX, Pointer, Run,
    SLOT_BLOCKS, Slot, VERSION, checksum, u64_at,
};
use crate::leaf::{LeafPart, LeafSize, LeafView, reopen};
use crate::link::{Changes, DiskLocation, Link};
use crate::marks::needed_maps;
use crate::pages::{Epoch, Pages};
use crate::reader::{PublishedState, State};
use crate::space::{AllocationMap, Allocator, MapPage};
use crate::tree::{DirtyTotals, OpenLeaf, check_size};
use crate::view::{RecentLeaf, RecentLeaves, TableRoots};
use crate::{Corruption, Error, OpenError, OpenReport, Options, Table, Tree};

/// The number of bytes to write at once in [`rewrite_checkpoint`].
const REWRITE_BUFFER_BYTES: u64 = 1 << 20;

/// A checkpoint on disk: its root slot and its commit record.
pub(crate) struct Root {
    pub(crate) slot: Slot,
    pub(crate) commit: Commit,
}

/// The file of [`Tree::open_dir`].
const FILE_NAME: &str = "tree";

impl Tree {
    /// Opens the tree in the directory `dir` on the real disk, or creates both. The store ID is all
    /// zeros. Use [`Tree::create`] and [`Tree::open`] to choose the path, the options or the disk,
    /// or to learn how recovery went.
    ///
    /// # Errors
    ///
    /// As [`Tree::create`] and [`Tree::open`].
    pub fn open_dir(dir: impl AsRef<Path>) -> Result<Tree, OpenError> {
        let (disk, dir) = (Arc::new(Real::new()), dir.as_ref());
        disk.create_dir(dir)?;
        let path = dir.join(FILE_NAME);
        match Tree::create(disk.clone(), &path, Options::default()) {
            Err(error) if error.is_existing_file() => {
                Ok(Tree::open(disk, &path, Options::default())?.0)
            }
            created => created,
        }
    }

    /// Creates a file with an empty tree. The file is made under a temporary name, so after a crash
    /// there is either a complete file at `path` or none. After an error, this call has left no
    /// file.
    ///
    /// # Errors
    ///
    /// [`OpenError::Disk`] if a file exists at `path`, if another thread or process is creating it
    /// ([`revd_disk::Error::is_locked`]), or if the disk fails or is full.
    /// [`OpenError::Options`].
    pub fn create(disk: Arc<dyn Disk>, path: &Path, options: Options) -> Result<Tree, OpenError> {
        Tree::create_with(disk, path, options, |_| Ok(Vec::new()))
    }

    /// As [`Tree::create`], but `fill` adds the initial contents and returns the metadata of the
    /// first checkpoint. The file never exists without them, even after a crash.
    ///
    /// # Errors
    ///
    /// As [`Tree::create`], and errors of `fill`.
    pub fn create_with(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: Options,
        fill: impl FnOnce(&mut Tree) -> Result<Vec<u8>, Error>,
    ) -> Result<Tree, OpenError> {
        options.validate()?;
        let path = &disk.absolute(path)?;
        check_absent(&*disk, path)?;
        let temporary = temporary_name(path);
        // Only the holder of this lock renames or removes the file. The lock moves with the file.
        let lock = Arc::new(disk.lock(&temporary)?);
        let mut at = &temporary;
        let created = check_absent(&*disk, path).and_then(|()| {
            let tree = new_tree(&*disk, path, &temporary, Arc::clone(&lock), &options, fill)?;
            disk.rename(&temporary, path)?;
            at = path;
            disk.sync_dir(path.parent().unwrap_or(Path::new("")))?;
            Ok(tree)
        });
        if created.is_err() {
            // The first error explains the failure. An error of this removal would add nothing.
            let _ = disk.remove(at);
        }
        created
    }

    /// Opens a file at its newest durable checkpoint. If a crash has interrupted a later one,
    /// [`OpenReport::fell_back`] is true. See also [`Options::allows_fallback`].
    ///
    /// Only one tree at a time can have a file open for writing, on one machine. The file stays
    /// open until the tree and its checkpoints are dropped, or until their process ends. While
    /// readers of an earlier tree exist, the blocks that the file has now are not reused.
    ///
    /// # Errors
    ///
    /// - [`OpenError::Disk`]: there is no file, the disk fails, or the file is already open
    ///   ([`revd_disk::Error::is_locked`]). In the last case the error names the process that has
    ///   it open.
    /// - [`OpenError::Version`], [`OpenError::Owner`].
    /// - [`OpenError::Corrupt`]: that checkpoint is corrupt. The file is left as it is.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: Options,
    ) -> Result<(Tree, OpenReport), OpenError> {
        options.validate()?;
        let path = &disk.absolute(path)?;
        // Locking would create a missing file. Until it is locked, the file may be replaced.
        disk.open(path, Open::read())?;
        let lock = disk.lock(path)?;
        let file = disk.open(path, Open::existing(Access::Buffered))?;
        if file.len()? > options.map_bytes {
            return Err(OpenError::Options("map_bytes is less than the length of the file"));
        }
        // The last process may have ended before the file's name was durable.
        disk.sync_dir(path.parent().unwrap_or(Path::new("")))?;
        let direct = disk.open(path, Open::existing(Access::Direct))?;
        let pages = Pages::new(path.clone(), file, Some(direct), options.map_bytes)?;
        let pages = Arc::new(pages);
        check_header(&pages, &options)?;
        let found = recover(&pages, read_slots(&pages)?, options.owner)?;
        let sequence = found.root.slot.sequence;
        rewrite_checkpoint(&pages, &found.root)?;
        if found.corruption.is_some() || (found.fallback.is_some() && !options.allows_fallback) {
            // Later writes could otherwise make an incomplete checkpoint look intact.
            vacate_other_slot(&pages, sequence)?;
            pages.file.sync_data()?;
        }
        let lock = Arc::new(lock);
        let tree = assemble(pages, lock, &options, found.root, found.map, found.fallback)?;
        let fell_back = found.corruption.is_some();
        Ok((tree, OpenReport { sequence, fell_back, damage: found.corruption }))
    }
}

fn check_absent(disk: &dyn Disk, path: &Path) -> Result<(), OpenError> {
    if disk.exists(path)? {
        // Opening the existing file as a new one returns the right error.
        disk.open(path, Open::new_file(Access::Buffered))?;
    }
    Ok(())
}

/// Writes the tree for `path` durably into the file with the temporary name.
fn new_tree(
    disk: &dyn Disk,
    path: &Path,
    temporary: &Path,
    lock: Arc<Lock>,
    options: &Options,
    fill: impl FnOnce(&mut Tree) -> Result<Vec<u8>, Error>,
) -> Result<Tree, OpenError> {
    let file = disk.open(temporary, Open::either(Access::Buffered))?;
    if !file.is_empty()? {
        // A crash has left it.
        file.truncate(0)?;
    }
    let header = Header { version: VERSION, store_id: options.owner };
    file.write_at(&header.encode(), block_offset(HEADER_BLOCK))?;
    file.truncate(block_offset(FIRST_FREE_BLOCK))?;
    let vacant = Slot::vacant(1);
    file.write_at(&vacant.encode(), block_offset(SLOT_BLOCKS[vacant.index()]))?;
    let direct = disk.open(temporary, Open::existing(Access::Direct))?;
    let pages = Pages::new(path.to_owned(), file, Some(direct), options.map_bytes)?;
    let commit = Commit { store_id: options.owner, ..Commit::default() };
    // A placeholder for checkpoint 0, which is never written.
    let root = Root { slot: Slot::vacant(0), commit };
    let mut tree = assemble(Arc::new(pages), lock, options, root, AllocationMap::default(), None)?;
    match fill(&mut tree).and_then(|metadata| write_first_checkpoint(&mut tree, &metadata)) {
        Ok(()) => Ok(tree),
        Err(Error::Full { .. }) if tree.stats().is_at_size_limit => {
            Err(OpenError::Options("map_bytes is too small for the initial contents and reserve"))
        }
        Err(Error::Full { .. }) => {
            Err(revd_disk::Error::new(Operation::Allocate, path, Kind::Full).into())
        }
        Err(error) => Err(error.into()),
    }
}

fn write_first_checkpoint(tree: &mut Tree, metadata: &[u8]) -> Result<(), Error> {
    check_size("checkpoint metadata", metadata, METADATA_BYTES_MAX)?;
    tree.publish();
    let written = tree.freeze(metadata)?.write()?;
    tree.finish_checkpoint(written);
    Ok(())
}

/// The valid slots that are not vacant, newest first.
pub(crate) struct Slots {
    pub(crate) slots: Vec<Slot>,
    /// The number in the vacant slot, if there is one.
    pub(crate) vacant: Option<u64>,
    /// The first corruption found in either slot.
    corruption: Option<Corruption>,
}

/// The newest intact checkpoint, and what the writer needs to continue from it.
pub(crate) struct Recovered {
    pub(crate) root: Root,
    pub(crate) map: AllocationMap,
    /// The allocation map of the previous checkpoint, if that is intact. Its blocks must not be
    /// reused yet.
    fallback: Option<AllocationMap>,
    /// Why the other slot, which may have held a newer checkpoint, was rejected.
    pub(crate) corruption: Option<Corruption>,
}

impl Slots {
    /// Whether both slots are valid and consistent with each other.
    pub(crate) fn is_intact(&self) -> bool {
        self.corruption.is_none()
    }
}

/// Reads both slots.
pub(crate) fn read_slots(pages: &Pages) -> Result<Slots, Error> {
    let mut slots = Vec::new();
    let mut corruption = None;
    for index in [0, 1] {
        match read_slot(pages, index) {
            Ok(slot) => slots.push(slot),
            Err(Error::Corrupt(error)) => corruption = corruption.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    let newest = slots.iter().filter(|slot| !slot.is_vacant()).map(|slot| slot.sequence).max();
    let vacant = slots.iter().copied().find(|slot| slot.is_vacant());
    if let Some(vacant) = vacant
        && Some(vacant.sequence) != newest
    {
        let (block, found) = (SLOT_BLOCKS[vacant.index()], newest.unwrap_or(0));
        let what = "the unused root slot does not have the newest checkpoint's number";
        corruption = corruption.or(Some(corruption_at(pages, block, what, vacant.sequence, found)));
    }
    slots.retain(|slot| !slot.is_vacant());
    slots.sort_by_key(|slot| std::cmp::Reverse(slot.sequence));
    Ok(Slots { slots, vacant: vacant.map(|it| it.sequence), corruption })
}

/// Finds the newest intact checkpoint.
pub(crate) fn recover(pages: &Pages, slots: Slots, store_id: [u8; 16]) -> Result<Recovered, Error> {
    let Slots { slots, mut corruption, .. } = slots;
    let mut roots = Vec::new();
    for slot in slots {
        // Only the newest checkpoint can be torn. Its predecessor was durable before it began.
        let verify_manifest = roots.is_empty();
        match read_root(pages, slot, store_id, verify_manifest) {
            Ok(root) => roots.push(root),
            Err(Error::Corrupt(error)) if verify_manifest => {
                corruption = corruption.or(Some(error))
            }
            Err(Error::Corrupt(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let mut roots = roots.into_iter();
    let Some((root, map)) = roots.next() else {
        let none = || {
            corruption_at(pages, SLOT_BLOCKS[0], "neither root slot points to a checkpoint", 1, 0)
        };
        return Err(Error::Corrupt(corruption.unwrap_or_else(none)));
    };
    pages.forget_unreadable();
    let fallback = roots.next().map(|(_, map)| map);
    Ok(Recovered { root, map, fallback, corruption })
}

/// Rewrites and syncs the opened checkpoint, before the next one overwrites its predecessor's slot.
///
/// It may exist only in the page cache, if the last process was killed before its sync or the sync
/// failed. After a failed sync the kernel marks the pages as clean, so another sync alone would
/// skip them. The bytes do not change, so a crash during the rewrite does no harm.
fn rewrite_checkpoint(pages: &Pages, root: &Root) -> Result<(), Error> {
    let slot = Run { block: SLOT_BLOCKS[root.slot.index()], blocks: 1 };
    let map = root.commit.map.iter().map(|&(block, _)| Run { block, blocks: 1 });
    let manifest = root.commit.manifest.iter().map(|pointer| pointer.run());
    let mut bytes = Vec::new();
    for run in manifest.chain(map).chain([root.slot.commit, slot]) {
        let mut done = 0;
        while done < run.bytes() {
            bytes.resize((run.bytes() - done).min(REWRITE_BUFFER_BYTES) as usize, 0);
            pages.file.read_exact_at(&mut bytes, run.offset() + done)?;
            pages.file.write_at(&bytes, run.offset() + done)?;
            done += bytes.len() as u64;
        }
    }
    Ok(pages.file.sync_data()?)
}

/// Builds the writer's state from a checkpoint.
fn assemble(
    pages: Arc<Pages>,
    lock: Arc<Lock>,
    options: &Options,
    root: Root,
    map: AllocationMap,
    fallback: Option<AllocationMap>,
) -> Result<Tree, Error> {
    let Root { slot, commit } = root;
    let older = needed_maps(&pages, slot.sequence, fallback);
    let allocator = Allocator::new(pages.clone(), options, slot.sequence, map, older);
    let (state, size) = load_state(pages.clone(), &commit)?;
    let open = state.open.as_ref().zip(size);
    let open = open.map(|((leaf, _), size)| OpenLeaf { leaf: leaf.clone(), size });
    let open_snapshot = open.as_ref().zip(commit.open).map(|(open, pointer)| OpenLeafSnapshot {
        leaf: open.leaf.clone(),
        parts: 1,
        location: Arc::new(DiskLocation::of(pointer)),
    });
    let pending = LeafPart::after(open.as_ref().map_or(0, |open| open.size.count));
    let State { epoch, base, recent, tables, .. } = state.clone();
    let published = PublishedState::new(state);
    Ok(Tree {
        pages,
        lock,
        allows_fallback: options.allows_fallback,
        published,
        epoch,
        store_id: options.owner,
        base,
        recent,
        open,
        pending,
        last_key: commit.last_key,
        tables,
        records: commit.records,
        rows: commit.rows,
        leaves: commit.leaves,
        changes: Changes::default(),
        dirty: DirtyTotals::default(),
        allocator,
        unpublished: false,
        changed: false,
        sequence: slot.sequence,
        metadata: commit.metadata,
        commit: slot.commit,
        open_snapshot,
        in_progress: None,
    })
}

/// Builds the readers' state from a commit record. Also returns the size of its open leaf.
pub(crate) fn load_state(
    pages: Arc<Pages>,
    commit: &Commit,
) -> Result<(State, Option<LeafSize>), Error> {
    let recent = RecentLeaves::new();
    for &(first, pointer) in &commit.recent {
        recent.push(RecentLeaf { first, link: Link::Disk(pointer) });
    }
    let mut tables = TableRoots::default();
    for &(table, pointer) in &commit.tables {
        tables[Table(table).index()] = Link::Disk(pointer);
    }
    let epoch = Epoch::new();
    let (mut open, mut size) = (None, None);
    if let Some(pointer) = commit.open {
        // The open leaf is copied into memory, because records will be appended to it.
        let view = LeafView::parse(pages.read(pointer, epoch.scope())?, pointer.block, &pages)?;
        let (leaf, leaf_size) = reopen(view, pointer.block, &pages)?;
        let last = view.record(view.count() - 1, &pages)?.key;
        let before = commit.recent.last().map(|(first, _)| *first);
        if commit.last_key < Some(last) || before.is_some_and(|before| before >= leaf.first) {
            return Err(pages.corrupt(
                pointer.block,
                "the keys of the newest leaf are out of order",
                0,
                last.main,
            ));
        }
        (open, size) = (Some((Arc::new(leaf), 1)), Some(leaf_size));
    }
    let state = State {
        pages,
        epoch,
        base: commit.base.map_or(Link::Empty, Link::Disk),
        recent_len: recent.len(),
        recent: Arc::new(recent),
        open,
        tables: Arc::new(tables),
    };
    Ok((state, size))
}

pub(crate) fn check_header(pages: &Pages, options: &Options) -> Result<(), OpenError> {
    let mut bytes = vec![0; BLOCK_BYTES];
    pages.file.read_exact_at(&mut bytes, block_offset(HEADER_BLOCK))?;
    let Some(header) = Header::decode(&bytes) else {
        let expected = u64_at(b"revdtree", 0).unwrap_or(0);
        let found = u64_at(&bytes, 0).unwrap_or(0);
        let (what, expected, found) = match found == expected {
            true => ("the B+tree header is corrupt; valid headers", 1, 0),
            false => ("the file does not start with a valid B+tree header", expected, found),
        };
        return Err(corruption_at(pages, HEADER_BLOCK, what, expected, found).into());
    };
    let file = pages.path.clone();
    if header.version != VERSION {
        return Err(OpenError::Version { file, found: header.version, known: VERSION });
    }
    if header.store_id != options.owner {
        return Err(OpenError::Owner { file, expected: options.owner, found: header.store_id });
    }
    Ok(())
}

fn read_slot(pages: &Pages, index: usize) -> Result<Slot, Error> {
    let block = SLOT_BLOCKS[index];
    let mut bytes = vec![0; BLOCK_BYTES];
    pages.file.read_exact_at(&mut bytes, block_offset(block))?;
    let slot = Slot::decode(&bytes).filter(|slot| slot.index() == index);
    slot.ok_or_else(|| {
        pages.corrupt(block, "the root slot (checkpoint pointer) is invalid", index as u64, 0)
    })
}

/// Reads the commit record and the allocation map of a slot. With `verify_manifest`, also verifies
/// every node and extent that the checkpoint wrote.
fn read_root(
    pages: &Pages,
    slot: Slot,
    store_id: [u8; 16],
    verify_manifest: bool,
) -> Result<(Root, AllocationMap), Error> {
    let commit = read_commit(pages, slot)?;
    let block = slot.commit.block;
    if commit.sequence != slot.sequence {
        let what = "the commit record has the wrong checkpoint number";
        return Err(pages.corrupt(block, what, slot.sequence, commit.sequence));
    }
    if commit.store_id != store_id {
        return Err(pages.corrupt(block, "the commit record belongs to another store", 1, 0));
    }
    let map = read_map(pages, &commit)?;
    if verify_manifest {
        for pointer in &commit.manifest {
            pages.check_or_repair(*pointer)?;
        }
    }
    Ok((Root { slot, commit }, map))
}

pub(crate) fn read_map(pages: &Pages, commit: &Commit) -> Result<AllocationMap, Error> {
    let mut map = Vec::new();
    for &(block, crc) in &commit.map {
        let pointer = Pointer { block, blocks: 1, crc };
        let bytes = pages.load(pointer)?;
        let words = bytes.chunks_exact(8).filter_map(|word| u64_at(word, 0)).collect();
        map.push(MapPage { words, location: Arc::new(DiskLocation::of(pointer)) });
    }
    check_map_end(pages, &map)?;
    Ok(AllocationMap::new(map))
}

/// Checks that no used block is past the end of the file.
fn check_map_end(pages: &Pages, map: &[MapPage]) -> Result<(), Error> {
    let words = map.iter().flat_map(|page| &*page.words);
    let last = (0u64..).zip(words).filter(|(_, word)| **word != 0).last();
    let end = last.map_or(0, |(index, word)| index * 64 + 64 - u64::from(word.leading_zeros()));
    if end > u64::from(pages.blocks()) {
        let what = "the allocation map marks blocks past the end of the file as used";
        return Err(pages.corrupt(pages.blocks(), what, u64::from(pages.blocks()), end));
    }
    Ok(())
}

/// Reads the blocks of a commit record without checking them.
pub(crate) fn read_run(pages: &Pages, run: Run) -> Result<Vec<u8>, Error> {
    let Run { block, blocks } = run;
    let end = u64::from(block) + u64::from(blocks);
    if end > u64::from(pages.blocks()) {
        let what = "a root slot points to a commit record past the end of the file";
        return Err(pages.corrupt(block, what, u64::from(pages.blocks()), end));
    }
    let mut bytes = vec![0; run.bytes() as usize];
    pages.file.read_exact_at(&mut bytes, run.offset())?;
    Ok(bytes)
}

/// Reads the commit record of a slot.
pub(crate) fn read_commit(pages: &Pages, slot: Slot) -> Result<Commit, Error> {
    let (block, bytes) = (slot.commit.block, read_run(pages, slot.commit)?);
    let found = checksum(&bytes);
    if found != slot.crc {
        let what = "checksum mismatch in a commit record";
        return Err(pages.corrupt(block, what, u64::from(slot.crc), u64::from(found)));
    }
    Commit::decode(&bytes)
        .ok_or_else(|| pages.corrupt(block, "the commit record cannot be decoded", 1, 0))
}

/// Overwrites the slot that does not hold `sequence`, so that no open can select another
/// checkpoint.
pub(crate) fn vacate_other_slot(pages: &Pages, sequence: u64) -> Result<(), revd_disk::Error> {
    let vacant = Slot::vacant(sequence);
    pages.file.write_at(&vacant.encode(), block_offset(SLOT_BLOCKS[vacant.index()]))
}

fn corruption_at(
    pages: &Pages,
    block: u32,
    what: &'static str,
    expected: u64,
    found: u64,
) -> Corruption {
    Corruption { file: pages.path.clone(), offset: block_offset(block), what, expected, found }
}

fn block_offset(block: u32) -> u64 {
    u64::from(block) * BLOCK_BYTES as u64
}

fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    path.with_file_name(name)
}

const _: () = assert!(FIRST_FREE_BLOCK as usize == 1 + SLOT_BLOCKS.len());
