//! Inner nodes of the B+trees. Each entry of an inner node has a separator key and a link to a
//! child.
//!
//! An entry's separator is at most the smallest key in its subtree, and greater than all keys in
//! the previous entry's subtree. If the child is an inner node, the separator equals that of the
//! child's first entry. So one descent from the root finds the previous or the next leaf.
//!
//! A key has the fields `main`, `sub` and `kind`. On disk, an inner node consists of:
//!
//! 1. a header: node type u8 (3), level u8, entry count u16, and 4 zero bytes;
//! 2. the `main` u64 of each separator;
//! 3. 20 more bytes for each entry: the separator's `sub` u64 and `kind` u8, a zero byte, and the
//!    child's block count u16, first block u32 and checksum u32.
//!
//! The `main` fields are stored together so that a search reads eight of them per cache line.

use std::hint::select_unpredictable;
use std::ops::Range;
use std::sync::Arc;

use crate::format::{Encode, Pointer, blocks_of, u16_at, u32_at, u64_at};
use crate::link::{Changes, DiskLocation, Link};
use crate::pages::{Pages, ReadScope};
use crate::{Error, Key};

/// The first byte of an inner node.
pub(crate) const INNER_KIND: u8 = 3;
const HEADER_BYTES: usize = 8;
const MAIN_BYTES: usize = 8;
/// The length of an entry without its `main`.
const REST_BYTES: usize = 20;
const ENTRY_BYTES: usize = MAIN_BYTES + REST_BYTES;
/// The number of entries that interpolation search compares around its estimate.
const INTERPOLATION_ENTRIES: usize = 8;

/// The maximum number of entries in a node of `bytes` bytes.
pub(crate) const fn capacity(bytes: usize) -> usize {
    (bytes - HEADER_BYTES) / ENTRY_BYTES
}

/// An inner node in memory.
#[derive(Clone, Debug)]
pub(crate) struct MemInner {
    pub(crate) location: DiskLocation,
    /// 1 if the children are leaves.
    pub(crate) level: u8,
    /// The entries in ascending order. There is at least one.
    pub(crate) entries: Vec<(Key, Link)>,
}

impl MemInner {
    pub(crate) fn new(level: u8, entries: Vec<(Key, Link)>) -> MemInner {
        MemInner { location: DiskLocation::default(), level, entries }
    }

    /// The separator of the first entry.
    pub(crate) fn first_key(&self) -> Key {
        self.entries.first().map_or(Key::MIN, |(key, _)| *key)
    }

    pub(crate) fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.entries.len() * ENTRY_BYTES
    }

    /// Appends the encoded node. All children must have been written before.
    pub(crate) fn encode(&self, out: &mut impl Encode) {
        out.bytes(&[INNER_KIND, self.level]);
        out.u16(self.entries.len() as u16);
        out.u32(0);
        self.entries.iter().for_each(|(key, _)| out.u64(key.main));
        for (key, link) in &self.entries {
            let child = link.pointer().expect("children are written before their parent");
            out.u64(key.sub);
            out.u8(key.kind);
            out.u8(0);
            out.u16(child.blocks);
            out.u32(child.block);
            out.u32(child.crc);
        }
    }
}

/// An inner node, in memory or on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InnerView<'a> {
    Memory(&'a MemInner),
    Disk(DiskInner<'a>),
}

/// An encoded inner node, searched in place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskInner<'a> {
    pub(crate) level: u8,
    mains: &'a [[u8; MAIN_BYTES]],
    rest: &'a [[u8; REST_BYTES]],
}

impl<'a> DiskInner<'a> {
    #[inline]
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let count = usize::from(u16_at(bytes, 2)?);
        let level = *bytes.get(1)?;
        let (mains, rest) = bytes.get(HEADER_BYTES..)?.split_at_checked(count * MAIN_BYTES)?;
        let (mains, _) = mains.as_chunks();
        let (rest, _) = rest.get(..count * REST_BYTES)?.as_chunks();
        let valid = bytes.first() == Some(&INNER_KIND) && level > 0 && count > 0;
        valid.then_some(DiskInner { level, mains, rest })
    }

    #[inline]
    fn main(self, index: usize) -> u64 {
        u64::from_le_bytes(self.mains[index])
    }

    #[inline]
    fn key(self, index: usize) -> Key {
        let (main, rest) = (self.main(index), &self.rest[index]);
        let sub = u64_at(rest, 0).expect("the field is within the fixed-size entry");
        Key { main, sub, kind: rest[8] }
    }

    #[inline]
    fn child(self, index: usize) -> Pointer {
        let rest = &self.rest[index];
        let blocks = u16_at(rest, 10).expect("the field is within the fixed-size entry");
        let block = u32_at(rest, 12).expect("the field is within the fixed-size entry");
        let crc = u32_at(rest, 16).expect("the field is within the fixed-size entry");
        Pointer { block, blocks, crc }
    }

    /// The `main` parts of the first and the last separator.
    pub(crate) fn mains(self) -> Range<u64> {
        self.main(0)..self.main(self.mains.len() - 1)
    }

    /// Returns the child for `key`, its separator, and the next one if this node has it.
    ///
    /// `mains` is the expected range of this node. It comes from the parent, so that the search
    /// need not wait for cache misses on this node's first and last entry.
    #[inline]
    pub(crate) fn find_child(
        self,
        key: Key,
        mains: Range<u64>,
    ) -> Option<(Pointer, Key, Option<Key>)> {
        self.child_from(key, self.lower_bound_main(key.main, mains))
    }

    /// For each key, the first entry of its node whose `main` is not lower. The binary searches
    /// take their steps in turn, so that none waits for the cache misses of another.
    #[inline]
    pub(crate) fn lower_bounds<const N: usize>(nodes: &[Self; N], keys: &[Key]) -> [usize; N] {
        let mut windows = nodes.map(|node| (0, node.mains.len()));
        let mut longest = windows.iter().map(|(_, len)| *len).max().unwrap_or(0);
        while longest > 1 {
            for ((low, len), (node, key)) in windows.iter_mut().zip(nodes.iter().zip(keys)) {
                let middle = *low + *len / 2;
                *low = select_unpredictable(node.main(middle) < key.main, middle, *low);
                *len = len.div_ceil(2);
            }
            longest = longest.div_ceil(2);
        }
        let mut firsts = [0; N];
        for (at, key) in keys.iter().enumerate() {
            let (node, (low, _)) = (nodes[at], windows[at]);
            firsts[at] = low + usize::from(node.main(low) < key.main);
            node.rest[low..].iter().step_by(3).take(2).for_each(revd_disk::internal::prefetch_line);
        }
        firsts
    }

    /// As [`DiskInner::find_child`], if `first` is the first entry whose `main` is not lower.
    #[inline]
    pub(crate) fn child_from(self, key: Key, first: usize) -> Option<(Pointer, Key, Option<Key>)> {
        let (len, mut count) = (self.mains.len(), 0);
        // A transaction may fill many leaves.
        while first + count < len && self.main(first + count) == key.main {
            count = (len - first).min(2 * count + 1);
        }
        let after = first + partition_point(count, |at| self.key(first + at) <= key);
        let index = after.checked_sub(1)?;
        Some((self.child(index), self.key(index), (after < len).then(|| self.key(after))))
    }

    /// The first entry whose `main` is at least `wanted`. Leaves are full, so separators are evenly
    /// spaced and interpolation search usually succeeds. Binary search is the fallback.
    #[inline]
    fn lower_bound_main(self, wanted: u64, mains: Range<u64>) -> usize {
        let near = self.interpolation_search(wanted, mains);
        near.unwrap_or_else(|| partition_point(self.mains.len(), |index| self.main(index) < wanted))
    }

    /// Estimates the position of `wanted` in `mains`. `None` if the entry is not near the estimate.
    #[inline]
    fn interpolation_search(self, wanted: u64, mains: Range<u64>) -> Option<usize> {
        let width = mains.end.saturating_sub(mains.start).max(1);
        let share = wanted.saturating_sub(mains.start) as f64 / width as f64;
        let guess = ((share * self.mains.len() as f64) as usize).min(self.mains.len() - 1);
        // Loads the rest of the expected entry into the cache during the search.
        revd_disk::internal::prefetch_line(&self.rest[guess]);
        let low = guess
            .saturating_sub(INTERPOLATION_ENTRIES / 2)
            .min(self.mains.len().checked_sub(INTERPOLATION_ENTRIES)?);
        let near: &[_; INTERPOLATION_ENTRIES] = self.mains[low..].first_chunk()?;
        // Counting needs no branches, and no comparison waits for another.
        let before = near.iter().filter(|main| u64::from_le_bytes(**main) < wanted).count();
        (before > 0 && before < INTERPOLATION_ENTRIES).then_some(low + before)
    }
}

/// The first of `count` indexes that does not satisfy `before`.
///
/// The CPU cannot predict the direction of a step, so the bounds are selected without branches.
fn partition_point(mut count: usize, before: impl Fn(usize) -> bool) -> usize {
    let mut low = 0;
    while count > 1 {
        let half = count / 2;
        low = select_unpredictable(before(low + half - 1), low + half, low);
        count -= half;
    }
    low + usize::from(count > 0 && before(low))
}

impl<'a> InnerView<'a> {
    /// Checks that a page is an inner node. `block` is its block, for errors.
    pub(crate) fn parse(bytes: &'a [u8], block: u32, pages: &Pages) -> Result<Self, Error> {
        let view = DiskInner::parse(bytes).map(InnerView::Disk);
        view.ok_or_else(|| {
            pages.corrupt(block, "the block is not a valid inner node", u64::from(INNER_KIND), 0)
        })
    }

    pub(crate) fn level(self) -> u8 {
        match self {
            InnerView::Memory(inner) => inner.level,
            InnerView::Disk(inner) => inner.level,
        }
    }

    pub(crate) fn count(self) -> usize {
        match self {
            InnerView::Memory(inner) => inner.entries.len(),
            InnerView::Disk(inner) => inner.mains.len(),
        }
    }

    /// The separator at `index`, which must be below the count.
    pub(crate) fn key(self, index: usize) -> Key {
        match self {
            InnerView::Memory(inner) => inner.entries[index].0,
            InnerView::Disk(inner) => inner.key(index),
        }
    }

    /// The child at `index`, which must be below the count.
    pub(crate) fn child(self, index: usize) -> Child<'a> {
        match self {
            InnerView::Memory(inner) => Child::Link(&inner.entries[index].1),
            InnerView::Disk(inner) => Child::Disk(inner.child(index)),
        }
    }

    /// The last entry whose separator is at most `key`, or else the first entry.
    pub(crate) fn position(self, key: Key) -> usize {
        self.partition_separators(key, |separator| separator <= key).saturating_sub(1)
    }

    /// The last entry whose separator is below `key`, if there is one.
    pub(crate) fn before(self, key: Key) -> Option<usize> {
        self.partition_separators(key, |separator| separator < key).checked_sub(1)
    }

    /// The first entry that does not satisfy `before`. All separators below `key` satisfy it, and
    /// none above `key` does.
    fn partition_separators(self, key: Key, before: impl Fn(Key) -> bool) -> usize {
        if let InnerView::Disk(inner) = self {
            let first = inner.lower_bound_main(key.main, inner.mains());
            if first == inner.mains.len() || inner.main(first) > key.main {
                return first;
            }
        }
        partition_point(self.count(), |index| before(self.key(index)))
    }

    /// A copy of the node in memory, for changes.
    pub(crate) fn to_memory(self) -> MemInner {
        let entries = (0..self.count()).map(|i| (self.key(i), self.child(i).to_link()));
        MemInner::new(self.level(), entries.collect())
    }
}

/// A child of an inner node, in memory or on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Child<'a> {
    Link(&'a Link),
    Disk(Pointer),
}

impl<'a> Child<'a> {
    pub(crate) fn to_link(self) -> Link {
        match self {
            Child::Link(link) => link.clone(),
            Child::Disk(pointer) => Link::Disk(pointer),
        }
    }

    /// The pointer to the child, unless the child is in memory.
    pub(crate) fn on_disk(self) -> Option<Pointer> {
        match self {
            Child::Link(Link::Disk(pointer)) => Some(*pointer),
            Child::Link(_) => None,
            Child::Disk(pointer) => Some(pointer),
        }
    }

    /// The inner node that this link points to. If `level` is given, the node must have that level,
    /// so that every descent terminates, even in a corrupt file.
    pub(crate) fn inner(
        self,
        level: Option<u8>,
        pages: &'a Pages,
        scope: ReadScope<'a>,
    ) -> Result<InnerView<'a>, Error> {
        let (view, block) = match (self, self.on_disk()) {
            (Child::Link(Link::Inner(inner)), _) => (InnerView::Memory(inner), 0),
            (_, Some(pointer)) => {
                let bytes = pages.read(pointer, scope)?;
                (InnerView::parse(bytes, pointer.block, pages)?, pointer.block)
            }
            (other, None) => unreachable!("expected a link to an inner node, found {other:?}"),
        };
        if level.is_some_and(|level| level != view.level()) {
            let (expected, found) = (level.map_or(0, u64::from), u64::from(view.level()));
            return Err(pages.corrupt(block, "an inner node has the wrong level", expected, found));
        }
        Ok(view)
    }
}

/// Copy-on-write for an inner node. Copies it if a checkpoint or a reader shares it, and retires
/// the blocks of the original.
pub(crate) fn make_inner_mut<'t>(
    link: &'t mut Link,
    level: Option<u8>,
    pages: &Pages,
    scope: ReadScope<'_>,
    changes: &mut Changes,
) -> Result<&'t mut MemInner, Error> {
    let is_dirty = matches!(link, Link::Inner(inner) if !inner.location.is_assigned());
    if !is_dirty {
        let view = Child::Link(link).inner(level, pages, scope)?;
        let memory = view.to_memory();
        // Changes rely on the order of the entries.
        if !memory.entries.is_sorted_by(|(a, _), (b, _)| a < b) {
            let block = link.run().map_or(0, |run| run.block);
            return Err(pages.corrupt(block, "separator keys are out of order", 0, 0));
        }
        changes.dirty_blocks += u64::from(blocks_of(memory.encoded_len()));
        changes.retire(link);
        *link = Link::Inner(Arc::new(memory));
    }
    match link {
        Link::Inner(inner) => Ok(Arc::make_mut(inner)),
        _ => unreachable!("the code above has loaded this inner node into memory"),
    }
}

/// Adjacent nodes with their separator keys: those that replace a changed node (none, one or
/// several), or the leaves that a sweep reads.
pub(crate) type Replacement = Vec<(Key, Link)>;

/// Splits the entries of a changed node into as many nodes as necessary, of about equal size.
pub(crate) fn split_evenly(mut inner: Arc<MemInner>, capacity: usize) -> Replacement {
    if inner.entries.is_empty() {
        return Vec::new();
    }
    if inner.entries.len() <= capacity {
        return vec![(inner.first_key(), Link::Inner(inner))];
    }
    let inner = Arc::make_mut(&mut inner);
    let nodes = inner.entries.len().div_ceil(capacity);
    let share = inner.entries.len().div_ceil(nodes);
    let mut entries = std::mem::take(&mut inner.entries).into_iter();
    let mut nodes = Vec::new();
    loop {
        let part: Vec<_> = entries.by_ref().take(share).collect();
        let Some((key, _)) = part.first() else { return nodes };
        nodes.push((*key, Link::Inner(Arc::new(MemInner::new(inner.level, part)))));
    }
}

/// The new root above the nodes that replace the old root. `level` is the level of the old root, 0
/// for a leaf.
pub(crate) fn build_root(mut nodes: Replacement, mut level: u8, capacity: usize) -> Link {
    while nodes.len() > 1 {
        level += 1;
        nodes = split_evenly(Arc::new(MemInner::new(level, nodes)), capacity);
    }
    nodes.pop().map_or(Link::Empty, |(_, link)| link)
}

/// The number of inner levels of a tree; 0 if the root is a leaf or the tree is empty.
pub(crate) fn level_of(root: &Link, pages: &Pages, scope: ReadScope<'_>) -> Result<u8, Error> {
    match root {
        Link::Empty | Link::Leaf(_) | Link::Rows(_) => Ok(0),
        Link::Inner(inner) => Ok(inner.level),
        Link::Disk(pointer) => match pages.read(*pointer, scope)?.first() {
            Some(&INNER_KIND) => Ok(Child::Link(root).inner(None, pages, scope)?.level()),
            _ => Ok(0),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searching_an_encoded_node_matches_a_linear_search() {
        let even: Vec<u64> = (0..500).map(|i| 7 + i * 60).collect();
        let skewed: Vec<u64> = (0..200).map(|i| 10 + i * i * i / 7).collect();
        let equal = vec![7; 50];
        let last_far = [&even[..], &[u64::MAX]].concat();
        for mains in [even, skewed, equal, vec![3], vec![3, 1_000_000], last_far] {
            let keys: Vec<Key> =
                mains.iter().zip(0..).map(|(&main, sub)| Key::new(main, sub, 1)).collect();
            let link = |block| Link::Disk(Pointer { block, blocks: 4, crc: !block });
            let entries = keys.iter().zip(0..).map(|(key, block)| (*key, link(block))).collect();
            let mut bytes = Vec::new();
            MemInner::new(1, entries).encode(&mut bytes);
            let page = DiskInner::parse(&bytes).unwrap();
            let node = InnerView::Disk(page);
            assert_eq!((node.level(), node.count()), (1, keys.len()));
            for (index, key) in keys.iter().enumerate() {
                assert_eq!(node.key(index), *key);
                let block = index as u32;
                let pointer = Pointer { block, blocks: 4, crc: !block };
                assert_eq!(node.child(index).on_disk(), Some(pointer));
            }
            let near = |&main: &u64| [main.saturating_sub(1), main, main.saturating_add(1)];
            for main in (0..500).chain(mains.iter().flat_map(near)) {
                for sub in [0, 1, 25, 49, u64::MAX] {
                    let key = Key::new(main, sub, 1);
                    let below = keys.iter().filter(|at| **at < key).count();
                    let not_above = keys.iter().filter(|at| **at <= key).count();
                    assert_eq!(node.before(key), below.checked_sub(1), "{key}");
                    assert_eq!(node.position(key), not_above.saturating_sub(1), "{key}");
                    // An expected range that is wrong costs time, but leads to no other child.
                    for expected in [page.mains(), 0..0, 0..u64::MAX, main..main] {
                        let found = page.find_child(key, expected);
                        let found = found.map(|(it, low, high)| (it.block as usize, low, high));
                        let child = |at| (at, keys[at], keys.get(at + 1).copied());
                        assert_eq!(found, not_above.checked_sub(1).map(child), "{key}");
                    }
                }
            }
        }
    }
}
