//! Updates the inner nodes of the history, which is the append-only B+tree of records. This module
//! adds full leaves at the right end, and swaps in the new leaves that result from removing records
//! (a *sweep*). The code that appends single records is in [`tree`](crate::tree).

use std::sync::Arc;

use crate::format::HISTORY_INNER_BYTES;
use crate::inner::{
    Child, MemInner, Replacement, build_root, capacity, level_of, make_inner_mut, split_evenly,
};
use crate::link::{Changes, Link};
use crate::pages::{Pages, ReadScope};
use crate::view::{Seek, descend, descend_to_parent};
use crate::{Error, Key};

const CAPACITY: usize = capacity(HISTORY_INNER_BYTES);

/// The parts of the writer that a change of the history needs.
pub(crate) struct HistoryEdit<'t> {
    pub(crate) pages: &'t Pages,
    pub(crate) scope: ReadScope<'t>,
    pub(crate) changes: &'t mut Changes,
}

impl HistoryEdit<'_> {
    /// Adds a closed leaf after all others. Like leaves, inner nodes are filled completely.
    pub(crate) fn push(&mut self, base: &mut Link, first: Key, leaf: Link) -> Result<(), Error> {
        if matches!(base, Link::Empty) {
            *base = Link::Inner(Arc::new(MemInner::new(1, vec![(first, leaf)])));
            return Ok(());
        }
        let level = level_of(base, self.pages, self.scope)?;
        if let Some(split) = self.push_in_subtree(base, level, first, leaf)? {
            let Link::Inner(root) = &*base else {
                unreachable!("adding a leaf has loaded the root node into memory")
            };
            let entries = vec![(root.first_key(), std::mem::take(base)), split];
            *base = Link::Inner(Arc::new(MemInner::new(level + 1, entries)));
        }
        Ok(())
    }

    /// Appends a leaf to a subtree. Returns the new right sibling if the subtree's root has split.
    fn push_in_subtree(
        &mut self,
        link: &mut Link,
        level: u8,
        first: Key,
        leaf: Link,
    ) -> Result<Option<(Key, Link)>, Error> {
        let inner = make_inner_mut(link, Some(level), self.pages, self.scope, self.changes)?;
        if level == 1 {
            inner.entries.push((first, leaf));
        } else {
            let (_, last) = inner.entries.last_mut().expect("an inner node is never empty");
            let split = self.push_in_subtree(last, level - 1, first, leaf)?;
            inner.entries.extend(split);
        }
        if inner.entries.len() <= CAPACITY {
            return Ok(None);
        }
        let right = MemInner::new(level, inner.entries.split_off(CAPACITY));
        Ok(Some((right.first_key(), Link::Inner(Arc::new(right)))))
    }

    /// Replaces all leaves with separators in `[low, high)` by `new`. One of the old leaves has the
    /// separator `low`, and all separators of `new` are in the same range.
    pub(crate) fn replace(
        &mut self,
        base: &mut Link,
        low: Key,
        high: Option<Key>,
        mut new: Replacement,
    ) -> Result<(), Error> {
        if high.is_some_and(|high| high <= low) {
            return Err(self.pages.corrupt(0, "leaves are not in key order", low.main, 0));
        }
        let level = level_of(base, self.pages, self.scope)?;
        let nodes = self.replace_in_subtree(base, level, low, high, &mut new)?;
        if !new.is_empty() {
            return Err(self.pages.corrupt(
                0,
                "inner nodes have inconsistent separator keys",
                low.main,
                0,
            ));
        }
        *base = build_root(nodes, level, CAPACITY);
        while let Link::Inner(inner) = base
            && inner.level > 1
            && inner.entries.len() == 1
        {
            let only = inner.entries[0].1.clone();
            self.changes.retire(base);
            *base = only;
        }
        Ok(())
    }

    /// The recursive step of [`HistoryEdit::replace`]. Returns the nodes that replace `link`.
    fn replace_in_subtree(
        &mut self,
        link: &mut Link,
        level: u8,
        low: Key,
        high: Option<Key>,
        new: &mut Replacement,
    ) -> Result<Replacement, Error> {
        let inner = make_inner_mut(link, Some(level), self.pages, self.scope, self.changes)?;
        let start = inner.entries.partition_point(|(key, _)| *key <= low).saturating_sub(1);
        let end_of_old = high.map_or(inner.entries.len(), |high| {
            inner.entries.partition_point(|(key, _)| *key < high)
        });
        if level == 1 {
            inner.entries.splice(start..end_of_old, new.drain(..));
        } else {
            let mut nodes = Vec::new();
            for (_, child) in &mut inner.entries[start..end_of_old] {
                nodes.extend(self.replace_in_subtree(child, level - 1, low, high, new)?);
            }
            let end = start + nodes.len();
            inner.entries.splice(start..end_of_old, nodes);
            self.merge_underfull(inner, start, end);
        }
        let Link::Inner(inner) = std::mem::take(link) else {
            unreachable!("the node was loaded into memory above, to be modified")
        };
        Ok(split_evenly(inner, CAPACITY))
    }

    /// Merges each underfull child in `[start, end)` into its left sibling, so that the tree
    /// becomes shallower as it shrinks.
    fn merge_underfull(&mut self, inner: &mut MemInner, start: usize, end: usize) {
        let (mut right, mut end) = (start.max(1), end.min(inner.entries.len()));
        let level = inner.level - 1;
        while right < end {
            // Merging is optional, so an unreadable sibling is skipped. A later read reports the
            // error.
            if !matches!(self.is_mergeable(&inner.entries[right - 1..=right], level), Ok(true)) {
                right += 1;
                continue;
            }
            let [(_, first), (_, second)] = &mut inner.entries[right - 1..=right] else {
                unreachable!("a slice of length 2 matches a two-element pattern")
            };
            let Ok(second) =
                make_inner_mut(second, Some(level), self.pages, self.scope, self.changes)
            else {
                return;
            };
            let entries = std::mem::take(&mut second.entries);
            match make_inner_mut(first, Some(level), self.pages, self.scope, self.changes) {
                Ok(first) => first.entries.extend(entries),
                Err(_) => {
                    second.entries = entries;
                    return;
                }
            }
            inner.entries.remove(right);
            end -= 1;
        }
    }

    fn is_mergeable(&self, pair: &[(Key, Link)], level: u8) -> Result<bool, Error> {
        let mut counts = [0; 2];
        for (count, (_, link)) in counts.iter_mut().zip(pair) {
            *count = Child::Link(link).inner(Some(level), self.pages, self.scope)?.count();
        }
        let [first, second] = counts;
        Ok(first.min(second) < CAPACITY / 4 && first + second <= CAPACITY / 4 * 3)
    }

    /// Lists leaves with their separators, starting at the one that holds `from`, for as long as
    /// `more` returns true. Also returns the separator of the next leaf.
    pub(crate) fn leaves(
        &self,
        base: &Link,
        from: Key,
        mut more: impl FnMut(&Link) -> bool,
    ) -> Result<(Replacement, Option<Key>), Error> {
        let mut leaves = Vec::new();
        let mut next = Some(from);
        while let Some(at) = next {
            let seek = Seek::At(at);
            let Some(found) = descend(Child::Link(base), seek, self.pages, self.scope)? else {
                return Ok((leaves, None));
            };
            let link = found.child.to_link();
            if !more(&link) {
                return Ok((leaves, Some(found.low)));
            }
            leaves.push((found.low, link));
            next = found.high;
            if next.is_some_and(|next| next <= at) {
                return Err(self.pages.corrupt(
                    0,
                    "leaves are not in key order",
                    at.main,
                    found.low.main,
                ));
            }
        }
        Ok((leaves, None))
    }
}

/// Loads the inner nodes that the writer needs to apply a sweep that starts at `low`, and to plan
/// one that starts at `next`, so that the writer does not wait for the disk. Errors are ignored,
/// because the writer's own read reports them.
pub(crate) fn preload_inner_nodes(
    base: &Link,
    low: Key,
    next: Option<Key>,
    pages: &Pages,
    scope: ReadScope<'_>,
) {
    let parent = |seek| descend_to_parent(Child::Link(base), seek, pages, scope).ok().flatten();
    // An underfull node may be merged into its left sibling.
    if let Some(found) = parent(Seek::At(low)) {
        parent(Seek::Before(found.node.key(0)));
    }
    if let Some(after) = next.and_then(|next| parent(Seek::At(next))?.high) {
        parent(Seek::At(after));
    }
}
