//! Reads all that is intact in a damaged file, which no process may be writing.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;

use revd_disk::{Disk, Open};

use crate::correction::correct_if;
use crate::damage::{Damage, Place};
use crate::format::{COMMIT_MAGIC, Commit, FIRST_FREE_BLOCK, Pointer, Run};
use crate::inner::{DiskInner, InnerView};
use crate::leaf::{LeafView, Value};
use crate::open::{Slots, check_header, read_run, read_slots, recover};
use crate::pages::Pages;
use crate::rows::RowsView;
use crate::{Error, Key, OpenError, Options, Table, Tree};

/// Bounds the search for the end of a commit record whose root slot is lost.
const COMMIT_BYTES_MAX: usize = 64 << 20;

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
            Err(error) => damaged_commit(&pages, options.owner)?.ok_or(error)?,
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

/// `None` if the blocks are damaged. Other errors of the disk must not cost a checkpoint.
fn readable(pages: &Pages, run: Run) -> Result<Option<Vec<u8>>, Error> {
    match read_run(pages, run) {
        Err(error) if error.is_unreadable() => Ok(None),
        bytes => bytes.map(Some),
    }
}

/// Finds a commit record that [`recover`] has not accepted.
fn damaged_commit(pages: &Pages, owner: [u8; 16]) -> Result<Option<Commit>, Error> {
    let Slots { slots, vacant, .. } = read_slots(pages)?;
    for slot in &slots {
        // One wrong byte can be corrected.
        let Some(mut bytes) = readable(pages, slot.commit)? else { continue };
        let is_expected = |it: &Commit| it.sequence == slot.sequence && it.store_id == owner;
        let decode = |bytes: &[u8]| Commit::decode(bytes).filter(is_expected);
        if correct_if(&mut bytes, slot.crc, |it| decode(it).is_some())
            && let Some(commit) = decode(&bytes)
        {
            return Ok(Some(commit));
        }
    }
    // The vacant slot has the number of the checkpoint whose slot is lost.
    vacant.filter(|_| slots.is_empty()).map_or(Ok(None), |it| search_commit(pages, it, owner))
}

fn search_commit(pages: &Pages, sequence: u64, owner: [u8; 16]) -> Result<Option<Commit>, Error> {
    let start = [&COMMIT_MAGIC[..], &sequence.to_le_bytes(), &owner].concat();
    let mut record = Vec::new();
    for block in FIRST_FREE_BLOCK..pages.blocks() {
        let bytes = readable(pages, Run { block, blocks: 1 })?.unwrap_or_default();
        if record.is_empty() && !bytes.starts_with(&start) {
            continue;
        }
        // Only the slot had the length. A record that is too short is rejected at its first fields.
        record.extend(bytes);
        let commit = Commit::decode(&record);
        if commit.is_some() || record.len() >= COMMIT_BYTES_MAX {
            return Ok(commit);
        }
    }
    Ok(None)
}

fn lost(place: Place, error: Error) -> Result<Salvaged<'static>, Error> {
    match error.is_unreadable() {
        true => Ok(Salvaged::Lost(Damage { place, cause: error.to_string() })),
        false => Err(error),
    }
}
