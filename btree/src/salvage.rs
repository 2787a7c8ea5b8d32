//! Reads all that is intact in a damaged file, which no process may be writing.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;

use revd_disk::{Disk, Open};

use crate::correction::correct_if;
use crate::damage::{Damage, Place};
use crate::format::{COMMIT_MAGIC, Commit, FIRST_FREE_BLOCK, Pointer, Run, SLOT_BLOCKS, Slot};
use crate::inner::{DiskInner, InnerView};
use crate::leaf::{LeafView, Value};
use crate::open::{check_header, read_slots, recover};
use crate::pages::Pages;
use crate::rows::RowsView;
use crate::{Error, Key, OpenError, Options, Table, Tree};

/// Bounds the search for the end of a commit record whose root slot is lost.
const COMMIT_BLOCKS_MAX: usize = 1 << 14;

/// What [`Salvage::visit`] finds. Exhaustive, because a caller that skips a case loses data.
#[derive(Debug)]
pub enum Salvaged<'a> {
    /// A key, its head and its value.
    Record(Key, &'a [u8], &'a [u8]),
    /// A table, a key and its value.
    Row(Table, Key, &'a [u8]),
    /// What cannot be read.
    Lost(Damage),
}

type Visit<'v, E> = &'v mut dyn FnMut(Salvaged<'_>) -> Result<(), E>;

/// A checkpoint of which only the commit record must be intact.
#[derive(Debug)]
pub struct Salvage {
    pages: Pages,
    commit: Commit,
}

/// A node that is still to be read.
struct Node {
    pointer: Pointer,
    keys: Range<Key>,
    /// `None` in the history.
    table: Option<Table>,
    parent_level: u8,
}

impl Salvage {
    /// Selects the checkpoint that [`Tree::open`] would, or else the newest. Writes nothing.
    ///
    /// # Errors
    /// [`OpenError::Corrupt`] if no commit record is intact, and the others of [`Tree::open`].
    pub fn open(disk: &dyn Disk, path: &Path, options: &Options) -> Result<Self, OpenError> {
        let file = disk.open(path, Open::read())?;
        let pages = Pages::new(path.to_owned(), file, None, options.map_bytes)?;
        match check_header(&pages, options) {
            Ok(()) | Err(OpenError::Corrupt(_)) => {}
            Err(error) => return Err(error),
        }
        let commit = match recover(&pages, read_slots(&pages)?, options.owner) {
            Ok(found) => found.root.commit,
            Err(error) => {
                let slots = read_slots(&pages)?.slots.into_iter();
                let mut commits = slots.filter_map(|slot| corrected_commit(&pages, slot));
                let found = commits.find(|commit| commit.store_id == options.owner);
                found.or_else(|| commit_without_slot(&pages, options.owner)).ok_or(error)?
            }
        };
        Ok(Self { pages, commit })
    }

    /// The metadata of the checkpoint.
    #[must_use]
    pub fn metadata(&self) -> &[u8] {
        &self.commit.metadata
    }

    /// Keeps `copy` from reusing the keys of lost or removed records. Call it last.
    pub fn copy_last_key(&self, copy: &mut Tree) {
        copy.last_key = copy.last_key.max(self.commit.last_key);
        copy.mark_changed();
    }

    /// Makes [`Salvage::visit`] skip all but this table.
    #[must_use]
    pub fn only(self, table: Table) -> Self {
        let tables = self.commit.tables.into_iter().filter(|it| it.0 == table.0).collect();
        Self { pages: self.pages, commit: Commit { tables, ..Commit::default() } }
    }

    /// Visits the history and then the tables, in ascending order.
    ///
    /// # Errors
    /// Those of `visit`, and those of the disk other than unreadable data.
    pub fn visit<E: From<Error>>(&self, visit: Visit<'_, E>) -> Result<(), E> {
        let Commit { base, recent, open, tables, last_key, .. } = &self.commit;
        let root = |pointer, keys, table| Node { pointer, keys, table, parent_level: u8::MAX };
        let tables =
            tables.iter().rev().map(|it| root(it.1, Key::MIN..Key::MAX, Some(Table(it.0))));
        let mut stack = Vec::from_iter(tables);
        let mut end = last_key.and_then(Key::next).unwrap_or(Key::MAX);
        if let Some(open) = *open {
            stack.push(root(open, Key::MIN..end, None));
            end = self.first_key(open).unwrap_or(end);
        }
        for (first, pointer) in recent.iter().rev().copied().chain(base.map(|it| (Key::MIN, it))) {
            stack.push(root(pointer, first..std::mem::replace(&mut end, first), None));
        }
        // Nothing else says where a lost open leaf begins.
        let mut next = Key::MIN;
        while let Some(node) = stack.pop() {
            match self.pages.load_corrected(node.pointer) {
                Ok(bytes) => match (DiskInner::parse(&bytes), node.table) {
                    (Some(_), _) => self.push_children(&node, &bytes, &mut stack)?,
                    (None, Some(table)) => self.rows(table, node.pointer, &bytes, visit)?,
                    (None, None) => next = self.records(node.pointer, &bytes, visit)?,
                },
                Err(error) => {
                    let records = Place::Records(node.keys.start.max(next)..node.keys.end);
                    let rows = node.table.map(|table| Place::Rows(table, node.keys.start));
                    visit(lost(rows.unwrap_or(records), error)?)?;
                }
            }
        }
        Ok(())
    }

    fn first_key(&self, leaf: Pointer) -> Result<Key, Error> {
        let bytes = self.pages.load_corrected(leaf)?;
        Ok(LeafView::parse(&bytes, leaf.block, &self.pages)?.record(0, &self.pages)?.key)
    }

    fn push_children(&self, node: &Node, bytes: &[u8], stack: &mut Vec<Node>) -> Result<(), Error> {
        let inner = InnerView::parse(bytes, node.pointer.block, &self.pages)?;
        let (level, mut end) = (inner.level(), node.keys.end);
        if level >= node.parent_level {
            let (what, limit) = ("a node is not below its parent", node.parent_level.into());
            return Err(self.pages.corrupt(node.pointer.block, what, limit, level.into()));
        }
        for index in (0..inner.count()).rev() {
            let pointer = inner.child(index).on_disk().expect("its parent is on the disk");
            let keys = inner.key(index)..std::mem::replace(&mut end, inner.key(index));
            stack.push(Node { pointer, keys, table: node.table, parent_level: level });
        }
        Ok(())
    }

    /// Returns the lowest key that a later leaf can have.
    fn records<E: From<Error>>(
        &self,
        at: Pointer,
        bytes: &[u8],
        visit: Visit<'_, E>,
    ) -> Result<Key, E> {
        let (leaf, mut last) = (LeafView::parse(bytes, at.block, &self.pages)?, Key::MIN);
        for index in 0..leaf.count() {
            let record = leaf.record(index, &self.pages)?;
            match self.value(record.value) {
                Ok(value) => visit(Salvaged::Record(record.key, record.head, &value))?,
                Err(error) => visit(lost(Place::Value(record.key, record.head.to_vec()), error)?)?,
            }
            last = record.key;
        }
        Ok(last.next().unwrap_or(last))
    }

    fn rows<E: From<Error>>(
        &self,
        table: Table,
        at: Pointer,
        bytes: &[u8],
        visit: Visit<'_, E>,
    ) -> Result<(), E> {
        let rows = RowsView::parse(bytes, at.block, &self.pages)?;
        (0..rows.count()).try_for_each(|index| {
            let (key, value) = rows.row(index, &self.pages)?;
            match self.value(value) {
                Ok(value) => visit(Salvaged::Row(table, key, &value)),
                Err(error) => visit(lost(Place::Rows(table, key), error)?),
            }
        })
    }

    fn value<'a>(&self, value: Value<'a>) -> Result<Cow<'a, [u8]>, Error> {
        match value {
            Value::Inline(bytes) => Ok(bytes.into()),
            Value::Memory(_) => unreachable!("the leaf is on the disk"),
            Value::Disk { pointer, len } => {
                let mut bytes = self.pages.load(pointer)?;
                bytes.truncate(len);
                Ok(bytes.into())
            }
        }
    }
}

fn read_run(pages: &Pages, run: Run) -> Option<Vec<u8>> {
    let is_in_file = u64::from(run.block) + u64::from(run.blocks) <= u64::from(pages.blocks());
    let mut bytes = is_in_file.then(|| vec![0; run.bytes() as usize])?;
    pages.file.read_exact_at(&mut bytes, run.offset()).ok().map(|()| bytes)
}

/// The commit record of a slot, if at most one of its bytes is wrong.
fn corrected_commit(pages: &Pages, slot: Slot) -> Option<Commit> {
    let decode = |bytes: &[u8]| Commit::decode(bytes).filter(|it| it.sequence == slot.sequence);
    let mut bytes = read_run(pages, slot.commit)?;
    correct_if(&mut bytes, slot.crc, |it| decode(it).is_some()).then(|| decode(&bytes))?
}

/// Searches the file for the commit record of a lost root slot. The vacant slot has its number.
fn commit_without_slot(pages: &Pages, owner: [u8; 16]) -> Option<Commit> {
    let read = |block, blocks| read_run(pages, Run { block, blocks });
    let slots = SLOT_BLOCKS.into_iter().filter_map(|block| Slot::decode(&read(block, 1)?));
    let [vacant] =
        Vec::from_iter(slots).try_into().ok().filter(|it: &[Slot; 1]| it[0].is_vacant())?;
    let start = [&COMMIT_MAGIC[..], &vacant.sequence.to_le_bytes(), &owner].concat();
    let is_start = |block: &u32| read(*block, 1).is_some_and(|it| it.starts_with(&start));
    let first = (FIRST_FREE_BLOCK..pages.blocks()).find(is_start)?;
    // Only the slot had the length. A record that is too short is rejected at its first fields.
    let mut bytes = Vec::new();
    (first..pages.blocks()).take(COMMIT_BLOCKS_MAX).map_while(|it| read(it, 1)).find_map(|block| {
        bytes.extend(block);
        Commit::decode(&bytes)
    })
}

fn lost(place: Place, error: Error) -> Result<Salvaged<'static>, Error> {
    match error.is_unreadable() {
        true => Ok(Salvaged::Lost(Damage { place, cause: error.to_string() })),
        false => Err(error),
    }
}
