//! [`View`]: read access to one version of all B+trees in the file. Every read goes through it,
//! whether the nodes are in memory or on disk.
//!
//! The history (the append-only B+tree of records) has four parts, in ascending key order:
//!
//! 1. `base`: the leaves that are reachable through inner nodes;
//! 2. `recent`: closed leaves that have not been added to an inner node yet;
//! 3. the *open* leaf, to which records are being appended;
//! 4. the records that the writer has appended but not yet made visible to readers.

use crate::append_only_vec::AppendOnlyVec;
use crate::format::ROW_BYTES_MAX;
use crate::inner::{Child, InnerView, level_of};
use crate::leaf::{self, LeafPart, LeafView, MemLeaf, RawRecord, Value};
use crate::link::Link;
use crate::pages::{Pages, ReadScope};
use crate::rows::RowsView;
use crate::{Error, Key, Table, lookup};

/// A closed leaf that no inner node lists.
#[derive(Clone, Debug)]
pub(crate) struct RecentLeaf {
    /// The first key of the leaf.
    pub(crate) first: Key,
    /// [`Link::Leaf`] or [`Link::Disk`].
    pub(crate) link: Link,
}

/// The closed leaves that no inner node lists.
pub(crate) type RecentLeaves = AppendOnlyVec<RecentLeaf, 20>;

/// The roots of all tables.
pub(crate) type TableRoots = [Link; Table::COUNT as usize];

/// One state of all trees, borrowed from the writer or from a pin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) pages: &'a Pages,
    pub(crate) scope: ReadScope<'a>,
    pub(crate) base: &'a Link,
    pub(crate) recent: &'a RecentLeaves,
    pub(crate) recent_len: usize,
    /// The open leaf, and the number of its parts that belong to this state.
    pub(crate) open: Option<(&'a MemLeaf, usize)>,
    /// The unpublished records. Only the writer's own reads see them.
    pub(crate) pending: Option<&'a LeafPart>,
    pub(crate) tables: &'a TableRoots,
}

/// A leaf of the history, with the separators around it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundedLeaf<'a> {
    pub(crate) leaf: LeafView<'a>,
    /// The separator of this leaf. All keys in the leaf are at least this.
    pub(crate) low: Key,
    /// The separator of the next leaf, if there is one.
    pub(crate) high: Option<Key>,
}

/// How to choose a child by its separator.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seek {
    /// The last child whose separator is at most this key, or the first child.
    At(Key),
    /// The last child whose separator is below this key.
    Before(Key),
}

/// A child of a tree, with the separators around it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BoundedChild<'a> {
    pub(crate) child: Child<'a>,
    pub(crate) low: Key,
    pub(crate) high: Option<Key>,
}

impl<'a> View<'a> {
    /// A record of the history.
    pub(crate) fn record(self, key: Key) -> Result<Option<RawRecord<'a>>, Error> {
        if let Some(pending) = self.pending {
            let index = pending.lower_bound(key);
            if index < pending.len() && pending.record(index).key == key {
                return Ok(Some(pending.record(index)));
            }
        }
        if let Some(record) = lookup::one(self, key) {
            return Ok(Some(record));
        }
        let Some(bounded) = self.leaf(Seek::At(key))? else { return Ok(None) };
        let index = bounded.leaf.lower_bound(key, self.pages)?;
        if index == bounded.leaf.count() {
            return Ok(None);
        }
        let record = bounded.leaf.record(index, self.pages)?;
        Ok((record.key == key).then_some(record))
    }

    /// The first key of the recent and open leaves, which the inner nodes do not list.
    pub(crate) fn first_unindexed_key(self) -> Option<Key> {
        let recent = self.recent.iter(self.recent_len.min(1)).next().map(|recent| recent.first);
        recent.or_else(|| self.open.filter(|(_, parts)| *parts > 0).map(|(leaf, _)| leaf.first))
    }

    /// Finds a leaf of the history by its separator. `None` if there is none.
    pub(crate) fn leaf(self, seek: Seek) -> Result<Option<BoundedLeaf<'a>>, Error> {
        let open = self.open.filter(|(_, parts)| *parts > 0);
        let open_first = open.map(|(leaf, _)| leaf.first);
        let is_at = |first: Key| match seek {
            Seek::At(key) => first <= key,
            Seek::Before(key) => first < key,
        };
        if let Some((leaf, parts)) = open
            && is_at(leaf.first)
        {
            let bounded = BoundedLeaf { leaf: leaf.view_of(parts), low: leaf.first, high: None };
            return Ok(Some(bounded));
        }
        let recent_first = self.recent.iter(self.recent_len.min(1)).next().map(|r| r.first);
        if recent_first.is_some_and(is_at) {
            let after = self.recent.partition_point(self.recent_len, |recent| is_at(recent.first));
            return self.recent_leaf(after - 1, open_first).map(Some);
        }
        let next = recent_first.or(open_first);
        if let Some(found) = descend(Child::Link(self.base), seek, self.pages, self.scope)? {
            if let (Seek::At(key), Some(pointer)) = (seek, found.child.on_disk()) {
                let high = found.high.map_or(u64::MAX, |high| high.main);
                let bytes = self.pages.read(pointer, self.scope)?;
                leaf::prefetch_record(bytes, key.main, found.low.main..high);
            }
            let leaf = self.leaf_of(found.child)?;
            return Ok(Some(BoundedLeaf { leaf, low: found.low, high: found.high.or(next) }));
        }
        match seek {
            Seek::Before(_) => Ok(None),
            Seek::At(_) if recent_first.is_some() => self.recent_leaf(0, open_first).map(Some),
            Seek::At(_) => Ok(open.map(|(leaf, parts)| BoundedLeaf {
                leaf: leaf.view_of(parts),
                low: leaf.first,
                high: None,
            })),
        }
    }

    fn recent_leaf(self, index: usize, open: Option<Key>) -> Result<BoundedLeaf<'a>, Error> {
        let get = |index| if index < self.recent_len { self.recent.get(index) } else { None };
        let recent: &RecentLeaf = get(index).expect("the index from the search is in bounds");
        let leaf = self.leaf_of(Child::Link(&recent.link))?;
        let high = get(index + 1).map(|next| next.first).or(open);
        Ok(BoundedLeaf { leaf, low: recent.first, high })
    }

    /// The history leaf that a link points to.
    pub(crate) fn leaf_of(self, child: Child<'a>) -> Result<LeafView<'a>, Error> {
        match (child, child.on_disk()) {
            (Child::Link(Link::Leaf(leaf)), _) => Ok(leaf.view()),
            (_, Some(pointer)) => {
                let bytes = self.pages.read(pointer, self.scope)?;
                LeafView::parse(bytes, pointer.block, self.pages)
            }
            (other, None) => {
                unreachable!("expected a link to a leaf with records, found {other:?}")
            }
        }
    }

    /// The table leaf for `key`, and the separator of the next leaf.
    pub(crate) fn rows(
        self,
        table: Table,
        key: Key,
    ) -> Result<Option<(RowsView<'a>, Option<Key>)>, Error> {
        let root = &self.tables[table.index()];
        let level = level_of(root, self.pages, self.scope)?;
        let found = if level > 0 {
            descend(Child::Link(root), Seek::At(key), self.pages, self.scope)?
        } else {
            Some(BoundedChild { child: Child::Link(root), low: Key::MIN, high: None })
        };
        let Some(found) = found else { return Ok(None) };
        let rows = match (found.child, found.child.on_disk()) {
            (Child::Link(Link::Empty), _) => return Ok(None),
            (Child::Link(Link::Rows(rows)), _) => RowsView::Memory(rows),
            (_, Some(pointer)) => {
                let bytes = self.pages.read(pointer, self.scope)?;
                RowsView::parse(bytes, pointer.block, self.pages)?
            }
            (other, None) => unreachable!("expected a link to a table leaf, found {other:?}"),
        };
        Ok(Some((rows, found.high)))
    }

    /// A row of a table.
    pub(crate) fn row(self, table: Table, key: Key) -> Result<Option<Value<'a>>, Error> {
        let Some((rows, _)) = self.rows(table, key)? else { return Ok(None) };
        let (index, found) = rows.lower_bound(key, self.pages)?;
        if !found {
            return Ok(None);
        }
        Ok(Some(rows.row(index, self.pages)?.1))
    }

    /// The bytes of a value.
    pub(crate) fn value(self, value: Value<'a>) -> Result<&'a [u8], Error> {
        value_bytes(value, self.pages, self.scope)
    }
}

/// The bytes of a value.
pub(crate) fn value_bytes<'a>(
    value: Value<'a>,
    pages: &'a Pages,
    scope: ReadScope<'a>,
) -> Result<&'a [u8], Error> {
    match value {
        Value::Inline(bytes) => Ok(bytes),
        Value::Memory(extent) => Ok(&extent.bytes),
        Value::Disk { pointer, len } => {
            let bytes = pages.read(pointer, scope)?;
            bytes.get(..len).ok_or_else(|| {
                let what = "a large value is longer than the blocks that store it";
                pages.corrupt(pointer.block, what, bytes.len() as u64, len as u64)
            })
        }
    }
}

/// Descends from a root to a child of an inner node of level 1. `None` if there is no such child.
/// The root must be an inner node or empty.
pub(crate) fn descend<'a>(
    root: Child<'a>,
    seek: Seek,
    pages: &'a Pages,
    scope: ReadScope<'a>,
) -> Result<Option<BoundedChild<'a>>, Error> {
    let Some(Parent { node, index, high }) = descend_to_parent(root, seek, pages, scope)? else {
        return Ok(None);
    };
    let high = if index + 1 < node.count() { Some(node.key(index + 1)) } else { high };
    Ok(Some(BoundedChild { child: node.child(index), low: node.key(index), high }))
}

/// An inner node of level 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parent<'a> {
    pub(crate) node: InnerView<'a>,
    /// The index of the child.
    pub(crate) index: usize,
    /// The separator of the next inner node, if there is one.
    pub(crate) high: Option<Key>,
}

/// As [`descend`], but returns the node that has the child.
pub(crate) fn descend_to_parent<'a>(
    root: Child<'a>,
    seek: Seek,
    pages: &'a Pages,
    scope: ReadScope<'a>,
) -> Result<Option<Parent<'a>>, Error> {
    if matches!(root, Child::Link(Link::Empty)) {
        return Ok(None);
    }
    let mut node = root.inner(None, pages, scope)?;
    let mut high = None;
    loop {
        let Some(index) = child_index(node, seek) else { return Ok(None) };
        if node.level() == 1 {
            return Ok(Some(Parent { node, index, high }));
        }
        if index + 1 < node.count() {
            high = Some(node.key(index + 1));
        }
        node = node.child(index).inner(Some(node.level() - 1), pages, scope)?;
    }
}

/// The child to which to descend. With `Before`, `None` is possible only in the root, because the
/// separator of a lower node equals that of its first child.
fn child_index(node: InnerView<'_>, seek: Seek) -> Option<usize> {
    match seek {
        Seek::At(key) => Some(node.position(key)),
        Seek::Before(key) => node.before(key),
    }
}

const _: () = assert!(ROW_BYTES_MAX <= crate::format::VALUE_BYTES_MAX);
