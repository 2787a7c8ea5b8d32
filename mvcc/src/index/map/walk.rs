//! Reads ranges of a [`Map`]. The weights of subtrees let most reads skip what they do not need.

use std::ops::Range;

use revd_disk::internal::prefetch_line;

use super::super::weight::{Weight, Weighted};
use super::{Inner, Leaf, Map, Node};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::work::{self, WorkLimit};

/// A look at the revisions of this many entries or children counts as one unit of work.
const UNIT_ENTRIES: usize = 16;

/// The keys from the first bound on, and below the second one if there is one.
pub(crate) type Bounds<'a> = (&'a [u8], Option<&'a [u8]>);

/// Gets entries, until it returns false.
type Visitor<'v, 'a, E> = &'v mut dyn FnMut(&'a [u8], &'a E) -> bool;

impl<E: Weighted> Map<E> {
    /// The number of entries that were live at `revision`. It takes logarithmic time, plus a visit
    /// to each leaf that has changed since.
    pub(crate) fn count(
        &self,
        bounds: Bounds<'_>,
        revision: u64,
        limit: WorkLimit,
        was_live: &impl Fn(&E, u64) -> bool,
    ) -> Result<u64, Fatal> {
        let revision = if planted(Bug::CountUnpublished) { u64::MAX } else { revision };
        self.root.count(bounds, revision, limit, was_live)
    }

    /// All entries in `[start, end)` in ascending order; without `end`, up to the last key.
    pub(crate) fn range<'a>(&'a self, start: &[u8], end: Option<&'a [u8]>) -> Cursor<'a, E> {
        Cursor::new(&self.root, start, end)
    }

    /// Visits all entries in ascending order, several times as fast as [`Map::range`].
    #[inline]
    pub(crate) fn for_each<'a>(&'a self, mut visit: impl FnMut(&'a [u8], &'a E)) {
        let mut cursor = self.range(b"", None);
        let first = cursor.leaf.map(|(leaf, _)| leaf);
        for leaf in first.into_iter().chain(std::iter::from_fn(|| cursor.next_leaf())) {
            for at in 0..leaf.entries.len() {
                visit(leaf.keys.get(at), &leaf.entries[at]);
            }
        }
    }

    /// The first deleted key from `start` on.
    pub(super) fn first_deleted(&self, start: &[u8]) -> Option<&[u8]> {
        let mut first = None;
        self.root.visit((start, None), false, &|weight| weight.deleted > 0, &mut |key, entry| {
            first = (entry.weight().deleted > 0).then_some(key);
            first.is_none()
        });
        first
    }

    /// Visits entries, ascending or descending, and returns whether it has reached the end. Skips
    /// subtrees whose keys were all deleted by `revision`.
    pub(crate) fn visit<'a>(
        &'a self,
        bounds: Bounds<'_>,
        is_reverse: bool,
        revision: u64,
        visit: &mut impl FnMut(&'a [u8], &'a E) -> bool,
    ) -> bool {
        let revision = if planted(Bug::SkipLaterDeletions) { u64::MAX } else { revision };
        self.root.visit(bounds, is_reverse, &|it| it.live > 0 || it.newest > revision, visit)
    }

    /// Visits the entries that have a record from `revision` on, in ascending order, and returns
    /// whether it has reached the end. Skips subtrees that have not changed since.
    pub(crate) fn visit_changed<'a>(
        &'a self,
        bounds: Bounds<'_>,
        revision: u64,
        visit: Visitor<'_, 'a, E>,
    ) -> bool {
        self.root.visit_changed(bounds, revision, visit)
    }
}

impl<E: Weighted> Node<E> {
    /// The indexes of the entries or children within the bounds.
    fn within(&self, (start, end): Bounds<'_>) -> Range<usize> {
        let first = match self {
            _ if start.is_empty() => 0,
            Self::Leaf(leaf) => leaf.keys.below(start),
            Self::Inner(inner) => inner.separators.not_above(start),
        };
        match (self, end) {
            (_, None) => first..self.len(),
            (Self::Leaf(leaf), Some(end)) => first..leaf.keys.below(end),
            (Self::Inner(inner), Some(end)) => first..inner.separators.below(end) + 1,
        }
    }

    fn count(
        &self,
        bounds: Bounds<'_>,
        revision: u64,
        limit: WorkLimit,
        was_live: &impl Fn(&E, u64) -> bool,
    ) -> Result<u64, Fatal> {
        let all = self.within(bounds);
        work::add(1 + all.len() / UNIT_ENTRIES);
        limit.check(0)?;
        let each = |at| match self {
            Self::Leaf(leaf) => Ok(u64::from(was_live(&leaf.entries[at], revision))),
            Self::Inner(inner) => match (&inner.children[at], of_child(bounds, &all, at)) {
                (child, ([], None)) if child.weight.newest <= revision => Ok(child.weight.live),
                (child, bounds) => child.node.count(bounds, revision, limit, was_live),
            },
        };
        all.clone().map(each).sum()
    }

    fn visit_changed<'a>(
        &'a self,
        bounds: Bounds<'_>,
        revision: u64,
        visit: Visitor<'_, 'a, E>,
    ) -> bool {
        let all = self.within(bounds);
        work::add(1 + all.len() / UNIT_ENTRIES);
        all.clone().all(|at| match self {
            Self::Leaf(leaf) => {
                leaf.entries[at].weight().newest < revision
                    || visit(leaf.keys.get(at), &leaf.entries[at])
            }
            Self::Inner(inner) => {
                let (child, bounds) = (&inner.children[at], of_child(bounds, &all, at));
                child.weight.newest < revision + u64::from(planted(Bug::SkipFirstChanges))
                    || child.node.visit_changed(bounds, revision, visit)
            }
        })
    }

    fn visit<'a>(
        &'a self,
        bounds: Bounds<'_>,
        is_reverse: bool,
        is_wanted: &dyn Fn(Weight) -> bool,
        visit: &mut impl FnMut(&'a [u8], &'a E) -> bool,
    ) -> bool {
        let all = self.within(bounds);
        work::add(1);
        if let Self::Leaf(leaf) = self {
            leaf.prefetch(all.start..all.end.max(all.start));
        }
        let each = |at| match self {
            Self::Leaf(leaf) => {
                work::add(1);
                visit(leaf.keys.get(at), &leaf.entries[at])
            }
            Self::Inner(inner) => {
                let (child, bounds) = (&inner.children[at], of_child(bounds, &all, at));
                let next = inner.children.get(if is_reverse { at.wrapping_sub(1) } else { at + 1 });
                next.into_iter().for_each(|next| prefetch_line(&*next.node));
                !is_wanted(child.weight) || child.node.visit(bounds, is_reverse, is_wanted, visit)
            }
        };
        if is_reverse { all.clone().rev().all(each) } else { all.clone().all(each) }
    }
}

/// Only the first and the last of the children `all` have keys outside of the bounds.
fn of_child<'a>((start, end): Bounds<'a>, all: &Range<usize>, at: usize) -> Bounds<'a> {
    (if at == all.start { start } else { &[] }, end.filter(|_| at + 1 == all.end))
}

/// An iterator over a [`Map`] in ascending order.
pub(crate) struct Cursor<'a, E> {
    /// The ancestors of the leaf, each with the index of its next child.
    above: Vec<(&'a Inner<E>, usize)>,
    leaf: Option<(&'a Leaf<E>, usize)>,
    end: Option<&'a [u8]>,
}

impl<'a, E: Weighted> Cursor<'a, E> {
    fn new(mut node: &'a Node<E>, start: &[u8], end: Option<&'a [u8]>) -> Self {
        let mut above = Vec::new();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let leaf = Some((leaf, leaf.keys.below(start)));
                    return Self { above, leaf, end };
                }
                Node::Inner(inner) => {
                    let at = inner.separators.not_above(start);
                    above.push((inner, at + 1));
                    node = &inner.children[at].node;
                }
            }
        }
    }

    pub(super) fn next_leaf(&mut self) -> Option<&'a Leaf<E>> {
        while let Some((inner, next)) = self.above.last_mut() {
            // The rest of this node is past the end of the range.
            if let Some(end) = self.end
                && next.checked_sub(1).is_some_and(|at| {
                    at < inner.separators.len() && inner.separators.get(at) >= end
                })
            {
                return None;
            }
            let at = *next;
            let Some(child) = inner.children.get(at) else {
                self.above.pop();
                continue;
            };
            *next += 1;
            match &*child.node {
                Node::Leaf(leaf) => return Some(leaf),
                Node::Inner(inner) => self.above.push((inner, 0)),
            }
        }
        None
    }
}

impl<'a, E: Weighted> Iterator for Cursor<'a, E> {
    type Item = (&'a [u8], &'a E);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (leaf, at) = self.leaf?;
            if at < leaf.entries.len() {
                let key = leaf.keys.get(at);
                if self.end.is_some_and(|end| key >= end) {
                    self.leaf = None;
                    return None;
                }
                self.leaf = Some((leaf, at + 1));
                work::add(1);
                return Some((key, &leaf.entries[at]));
            }
            self.leaf = self.next_leaf().map(|leaf| (leaf, 0));
        }
    }
}
