//! Updates the inner nodes of the history, which is the append-only B+tree of records. This module
//! adds full leaves at the right end, and swaps in the new leaves that result from removing records
//! (a *sweep*). The code that appends single records is in [`tree`](crate::tree).

use std::sync::Arc;

use crate::format::HISTORY_INNER_BYTES;
use crate::inner::{Child, MemInner, Replacement, capacity, divide, level_of, own, root_of};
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
        if let Some(split) = self.push_below(base, level, first, leaf)? {
            let Link::Inner(root) = &*base else {
                unreachable!("adding a leaf has loaded the root node into memory")
            };
            let entries = vec![(root.first_key(), std::mem::take(base)), split];
            *base = Link::Inner(Arc::new(MemInner::new(level + 1, entries)));
        }
        Ok(())
    }

    fn push_below(
        &mut self,
        link: &mut Link,
        level: u8,
        first: Key,
        leaf: Link,
    ) -> Result<Option<(Key, Link)>, Error> {
        let inner = own(link, Some(level), self.pages, self.scope, self.changes)?;
        if level == 1 {
            inner.entries.push((first, leaf));
        } else {
            let (_, last) = inner.entries.last_mut().expect("an inner node is never empty");
            let split = self.push_below(last, level - 1, first, leaf)?;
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
        let nodes = self.replace_below(base, level, low, high, &mut new)?;
        if !new.is_empty() {
            return Err(self.pages.corrupt(
                0,
                "inner nodes have inconsistent separator keys",
                low.main,
                0,
            ));
        }
        *base = root_of(nodes, level, CAPACITY);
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

    fn replace_below(
        &mut self,
        link: &mut Link,
        level: u8,
        low: Key,
        high: Option<Key>,
        new: &mut Replacement,
    ) -> Result<Replacement, Error> {
        let inner = own(link, Some(level), self.pages, self.scope, self.changes)?;
        let start = inner.entries.partition_point(|(key, _)| *key <= low).saturating_sub(1);
        let end_of_old = high.map_or(inner.entries.len(), |high| {
            inner.entries.partition_point(|(key, _)| *key < high)
        });
        if level == 1 {
            inner.entries.splice(start..end_of_old, new.drain(..));
        } else {
            let mut nodes = Vec::new();
            for (_, child) in &mut inner.entries[start..end_of_old] {
                nodes.extend(self.replace_below(child, level - 1, low, high, new)?);
            }
            let end = start + nodes.len();
            inner.entries.splice(start..end_of_old, nodes);
            self.join_thin(inner, start, end);
        }
        let Link::Inner(inner) = std::mem::take(link) else {
            unreachable!("the node was loaded into memory above, to be modified")
        };
        Ok(divide(inner, CAPACITY))
    }

    /// Joins children in `[start, end)` that have few entries left with the child before them, so
    /// that the tree does not stay higher and emptier than its size requires.
    fn join_thin(&mut self, inner: &mut MemInner, start: usize, end: usize) {
        let (mut right, mut end) = (start.max(1), end.min(inner.entries.len()));
        let level = inner.level - 1;
        while right < end {
            // If the neighbour cannot be read, the two are not joined. A later read reports the
            // error.
            if !matches!(self.is_joinable(&inner.entries[right - 1..=right], level), Ok(true)) {
                right += 1;
                continue;
            }
            let [(_, first), (_, second)] = &mut inner.entries[right - 1..=right] else {
                unreachable!("a slice of length 2 matches a two-element pattern")
            };
            let Ok(second) = own(second, Some(level), self.pages, self.scope, self.changes) else {
                return;
            };
            let entries = std::mem::take(&mut second.entries);
            match own(first, Some(level), self.pages, self.scope, self.changes) {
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

    fn is_joinable(&self, pair: &[(Key, Link)], level: u8) -> Result<bool, Error> {
        let mut counts = [0; 2];
        for (count, (_, link)) in counts.iter_mut().zip(pair) {
            *count = Child::Link(link).inner(Some(level), self.pages, self.scope)?.count();
        }
        let [first, second] = counts;
        Ok(first.min(second) < CAPACITY / 4 && first + second <= CAPACITY / 4 * 3)
    }

    /// The leaves from the one that holds `from` on, with their separators, while `more` returns
    /// true. Also returns the separator of the leaf after them.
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

/// Reads the inner nodes that the writer needs to adopt a sweep of the leaves from `low` on, and to
/// plan the next sweep from `next` on. The writer then finds them in memory. Errors are ignored,
/// because the writer's own read reports them.
pub(crate) fn warm(base: &Link, low: Key, next: Option<Key>, pages: &Pages, scope: ReadScope<'_>) {
    let parent = |seek| descend_to_parent(Child::Link(base), seek, pages, scope).ok().flatten();
    // A node with few entries left may be joined with the one before it.
    if let Some(found) = parent(Seek::At(low)) {
        parent(Seek::Before(found.node.key(0)));
    }
    if let Some(behind) = next.and_then(|next| parent(Seek::At(next))?.high) {
        parent(Seek::At(behind));
    }
}
