//! Inserts and deletes rows in tables, which are ordinary copy-on-write B+trees.
//!
//! A node is copied before a change only if it is shared with readers or with a checkpoint.
//! Otherwise it is changed in place. So however many changes touch a node, the node is copied at
//! most once after each call of `publish`, which makes the changes visible to readers.

use std::sync::Arc;

use crate::format::{ROWS_BYTES, TABLE_INNER_BYTES};
use crate::inner::{Child, MemInner, Replacement, capacity, level_of, make_inner_mut};
use crate::link::{Changes, DiskLocation, Link};
use crate::pages::{Pages, ReadScope};
use crate::rows::{MemRows, RowValue, RowsView};
use crate::view::{Seek, descend};
use crate::{Error, Key};

/// The parts of the writer that a change of a table needs.
pub(crate) struct TableEdit<'t> {
    pub(crate) pages: &'t Pages,
    pub(crate) scope: ReadScope<'t>,
    pub(crate) changes: &'t mut Changes,
}

impl TableEdit<'_> {
    /// Sets a row. Returns true if the row is new.
    pub(crate) fn put(&mut self, root: &mut Link, key: Key, bytes: &[u8]) -> Result<bool, Error> {
        let value = RowValue::new(bytes);
        if let Link::Empty = root {
            self.changes.dirty_blocks += 1;
            *root = Link::Rows(Arc::new(MemRows {
                location: DiskLocation::default(),
                rows: vec![(key, value)],
            }));
            return Ok(true);
        }
        let level = level_of(root, self.pages, self.scope)?;
        let (added, split_off) = self.insert(root, level, key, value)?;
        if !split_off.is_empty() {
            self.changes.dirty_blocks += 1;
            let mut entries = vec![(first_key(root), std::mem::take(root))];
            entries.extend(split_off);
            *root = Link::Inner(Arc::new(MemInner::new(level + 1, entries)));
        }
        Ok(added)
    }

    /// Removes a row. Returns false if there is no such row.
    pub(crate) fn delete(&mut self, root: &mut Link, key: Key) -> Result<bool, Error> {
        if matches!(root, Link::Empty) {
            return Ok(false);
        }
        let level = level_of(root, self.pages, self.scope)?;
        if !self.contains(root, level, key)? {
            return Ok(false);
        }
        self.remove(root, level, key)?;
        while let Link::Inner(inner) = root
            && inner.entries.len() == 1
        {
            *root = inner.entries[0].1.clone();
        }
        if is_empty(root) {
            *root = Link::Empty;
        }
        Ok(true)
    }

    fn contains(&self, root: &Link, level: u8, key: Key) -> Result<bool, Error> {
        if level == 0 {
            return Ok(self.view(root)?.lower_bound(key, self.pages)?.1);
        }
        let found = descend(Child::Link(root), Seek::At(key), self.pages, self.scope)?;
        let Some(found) = found else { return Ok(false) };
        let leaf = found.child.to_link();
        Ok(self.view(&leaf)?.lower_bound(key, self.pages)?.1)
    }

    /// Sets a row below a node. Returns whether the row is new, and the nodes split off from this
    /// one.
    fn insert(
        &mut self,
        link: &mut Link,
        level: u8,
        key: Key,
        value: RowValue,
    ) -> Result<(bool, Replacement), Error> {
        if level == 0 {
            return self.insert_row(link, key, value);
        }
        let inner = make_inner_mut(link, Some(level), self.pages, self.scope, self.changes)?;
        let index = inner.entries.partition_point(|(first, _)| *first <= key).saturating_sub(1);
        let (separator, child) = &mut inner.entries[index];
        let (added, split_off) = self.insert(child, level - 1, key, value)?;
        *separator = (*separator).min(key);
        inner.entries.splice(index + 1..index + 1, split_off);
        if inner.entries.len() <= capacity(TABLE_INNER_BYTES) {
            return Ok((added, Vec::new()));
        }
        let right = MemInner::new(level, inner.entries.split_off(inner.entries.len() / 2));
        self.changes.dirty_blocks += 1;
        Ok((added, vec![(right.first_key(), Link::Inner(Arc::new(right)))]))
    }

    fn insert_row(
        &mut self,
        link: &mut Link,
        key: Key,
        value: RowValue,
    ) -> Result<(bool, Replacement), Error> {
        let leaf = self.make_rows_mut(link)?;
        let added = match leaf.rows.binary_search_by_key(&key, |(key, _)| *key) {
            Ok(index) => {
                let old = std::mem::replace(&mut leaf.rows[index].1, value);
                self.changes.retired.extend(old.run());
                false
            }
            Err(index) => {
                leaf.rows.insert(index, (key, value));
                true
            }
        };
        if leaf.encoded_len() <= ROWS_BYTES {
            return Ok((added, Vec::new()));
        }
        let rows = leaf.rows.split_off(split_point(&leaf.rows));
        self.changes.dirty_blocks += 1;
        let right = MemRows { location: DiskLocation::default(), rows };
        Ok((added, vec![(right.rows[0].0, Link::Rows(Arc::new(right)))]))
    }

    /// Removes an existing row.
    fn remove(&mut self, link: &mut Link, level: u8, key: Key) -> Result<(), Error> {
        if level == 0 {
            let leaf = self.make_rows_mut(link)?;
            if let Ok(index) = leaf.rows.binary_search_by_key(&key, |(key, _)| *key) {
                let (_, old) = leaf.rows.remove(index);
                self.changes.retired.extend(old.run());
            }
            return Ok(());
        }
        let inner = make_inner_mut(link, Some(level), self.pages, self.scope, self.changes)?;
        let index = inner.entries.partition_point(|(first, _)| *first <= key).saturating_sub(1);
        self.remove(&mut inner.entries[index].1, level - 1, key)?;
        if is_empty(&inner.entries[index].1) {
            inner.entries.remove(index);
            return Ok(());
        }
        inner.entries[index].0 = first_key(&inner.entries[index].1);
        self.merge(inner, index)
    }

    /// Merges the child at `index`, which is in memory, with a sibling if it is underfull.
    fn merge(&mut self, inner: &mut MemInner, index: usize) -> Result<(), Error> {
        let left = index.saturating_sub(1);
        // Merging is optional, so an unreadable sibling does not fail the deletion. A later read of
        // the sibling reports the error.
        if !matches!(self.is_mergeable(inner, index, left), Ok(true)) {
            return Ok(());
        }
        let level = inner.level - 1;
        let [(_, first), (_, second)] = &mut inner.entries[left..left + 2] else {
            unreachable!("a slice of length 2 matches a two-element pattern")
        };
        if level == 0 {
            let rows = std::mem::take(&mut self.make_rows_mut(second)?.rows);
            self.make_rows_mut(first)?.rows.extend(rows);
        } else {
            let second = make_inner_mut(second, Some(level), self.pages, self.scope, self.changes)?;
            let entries = std::mem::take(&mut second.entries);
            make_inner_mut(first, Some(level), self.pages, self.scope, self.changes)?
                .entries
                .extend(entries);
        }
        inner.entries.remove(left + 1);
        Ok(())
    }

    /// True if the child at `index` is small, and fits into one node together with its neighbour.
    fn is_mergeable(&self, inner: &MemInner, index: usize, left: usize) -> Result<bool, Error> {
        let level = inner.level - 1;
        let limit = if level == 0 { ROWS_BYTES } else { TABLE_INNER_BYTES };
        let small = self.node_bytes(&inner.entries[index].1, level)? < limit / 4;
        if !small || inner.entries.len() < 2 {
            return Ok(false);
        }
        let both = &inner.entries[left..left + 2];
        let node_bytes =
            self.node_bytes(&both[0].1, level)? + self.node_bytes(&both[1].1, level)?;
        Ok(node_bytes <= limit * 3 / 4)
    }

    /// The approximate length of a node in bytes.
    fn node_bytes(&self, link: &Link, level: u8) -> Result<usize, Error> {
        if level == 0 {
            return Ok(self.view(link)?.encoded_len());
        }
        let count = Child::Link(link).inner(Some(level), self.pages, self.scope)?.count();
        Ok(count * TABLE_INNER_BYTES / capacity(TABLE_INNER_BYTES))
    }

    fn view<'a>(&'a self, link: &'a Link) -> Result<RowsView<'a>, Error> {
        match link {
            Link::Rows(rows) => Ok(RowsView::Memory(rows)),
            Link::Disk(pointer) => {
                let bytes = self.pages.read(*pointer, self.scope)?;
                RowsView::parse(bytes, pointer.block, self.pages)
            }
            link => unreachable!("expected a link to a table leaf, found {link:?}"),
        }
    }

    /// Copy-on-write for a table leaf, as [`make_inner_mut`] is for an inner node.
    fn make_rows_mut<'l>(&mut self, link: &'l mut Link) -> Result<&'l mut MemRows, Error> {
        let is_dirty = matches!(link, Link::Rows(rows) if !rows.location.is_assigned());
        if !is_dirty {
            let memory = self.view(link)?.to_memory(self.pages)?;
            self.changes.dirty_blocks += 1;
            self.changes.retire(link);
            *link = Link::Rows(Arc::new(memory));
        }
        match link {
            Link::Rows(rows) => Ok(Arc::make_mut(rows)),
            _ => unreachable!("the code above has loaded this leaf into memory"),
        }
    }
}

/// True if a changed node has no entries left.
fn is_empty(link: &Link) -> bool {
    match link {
        Link::Empty => true,
        Link::Rows(rows) => rows.rows.is_empty(),
        Link::Inner(inner) => inner.entries.is_empty(),
        Link::Disk(_) | Link::Leaf(_) => false,
    }
}

/// The first key below a node that is in memory.
fn first_key(link: &Link) -> Key {
    match link {
        Link::Rows(rows) => rows.rows.first().map_or(Key::MIN, |(key, _)| *key),
        Link::Inner(inner) => inner.first_key(),
        link => unreachable!("expected a modified node in memory, found {link:?}"),
    }
}

/// The index at which to split rows into halves of about equal size in bytes.
fn split_point(rows: &[(Key, RowValue)]) -> usize {
    let total: usize = rows.iter().map(|(_, value)| crate::rows::row_len(value)).sum();
    let mut left = 0;
    for (index, (_, value)) in rows.iter().enumerate() {
        if left >= total / 2 {
            return index.max(1);
        }
        left += crate::rows::row_len(value);
    }
    rows.len() - 1
}
