//! Lookups in the usual case, in which all nodes on the path are on disk, cached and verified. They
//! take half the time of the general ones. `None` does not mean that a record is absent: the caller
//! must fall back to [`View::record`], which also reports corruption.

use std::ops::Range;

use revd_disk::internal::prefetch_line;

use crate::inner::DiskInner;
use crate::leaf::{self, DiskLeaf, RawRecord};
use crate::link::Link;
use crate::view::View;
use crate::{Key, Pin, Record};

/// This many lookups advance together, so that their misses of the CPU cache overlap.
pub const GROUP_LEN: usize = 32;

pub(crate) fn one(view: View<'_>, key: Key) -> Option<RawRecord<'_>> {
    let Search { bytes, block, keys } = find_leaf(view, key)?;
    match keys.start.main == keys.end.main {
        true => leaf::prefetch_record(bytes, key.sub, keys.start.sub..keys.end.sub),
        false => leaf::prefetch_record(bytes, key.main, keys.start.main..keys.end.main),
    }
    let leaf = DiskLeaf::parse(bytes, block)?;
    leaf.find_near(key, leaf.estimate(key, &keys)?)
}

/// As [`Pin::cached_record`] for each of at most [`GROUP_LEN`] keys, but faster if the records are
/// scattered. It also returns `None` for the newest records, and for those with large values.
pub fn cached_records<'a>(
    pin: &'a Pin<'_>,
    keys: &[Key],
) -> impl Iterator<Item = Option<Record<'a>>> {
    let view = pin.view();
    let to_record = move |raw| Some(Record::new(raw, view)).filter(Record::is_inline);
    group(view, keys).map(move |found| found.and_then(to_record))
}

/// A lookup that has reached its leaf.
struct Search<'a> {
    bytes: &'a [u8],
    block: u32,
    /// The separators around the leaf. The second one may be too high.
    keys: Range<Key>,
}

/// Looks up at most [`GROUP_LEN`] keys, a level at a time. A miss of the TLB delays the
/// instructions that follow it, so each kind of access has a short loop of its own.
pub(crate) fn group<'a>(
    view: View<'a>,
    keys: &[Key],
) -> impl Iterator<Item = Option<RawRecord<'a>>> {
    let mut searches = [const { None }; GROUP_LEN];
    let searches = &mut searches[..keys.len()];
    find_leaves(view, keys, searches);
    for (key, search) in keys.iter().zip(&*searches) {
        search.iter().for_each(|it| leaf::prefetch_slots(it.bytes, *key, &it.keys));
    }
    let estimates: [_; GROUP_LEN] = std::array::from_fn(|at| {
        let search = searches.get(at)?.as_ref()?;
        let leaf = DiskLeaf::parse(search.bytes, search.block)?;
        Some((leaf, leaf.estimate(keys[at], &search.keys)?))
    });
    estimates.iter().flatten().for_each(|(leaf, index)| leaf.prefetch_cell(*index));
    keys.iter().zip(estimates).map(|(key, it)| it.and_then(|(leaf, at)| leaf.find_near(*key, at)))
}

/// As [`find_leaf`] for each key.
fn find_leaves<'a>(view: View<'a>, keys: &[Key], searches: &mut [Option<Search<'a>>]) {
    let verified = view.pages.verified(view.scope);
    let Link::Disk(pointer) = *view.base else { return };
    let Some(root) = verified(pointer).and_then(DiskInner::parse) else { return };
    let end = view.first_unindexed_key().unwrap_or(Key::MAX);
    // A lookup that has failed repeats the root, so that the loops need no branches for it.
    let (mut nodes, mut is_left) = ([root; GROUP_LEN], [false; GROUP_LEN]);
    keys.iter().zip(&mut is_left).for_each(|(key, is_left)| *is_left = *key < end);
    for level in (1..root.level).rev() {
        let (firsts, mut children) = (DiskInner::lower_bounds(&nodes, keys), [None; GROUP_LEN]);
        for (at, key) in keys.iter().enumerate() {
            children[at] = nodes[at].child_from(*key, firsts[at]).and_then(|it| verified(it.0));
            children[at].and_then(<[u8]>::first).into_iter().for_each(prefetch_line);
        }
        for at in 0..keys.len() {
            let child = children[at].and_then(DiskInner::parse).filter(|it| it.level == level);
            (nodes[at], is_left[at]) = (child.unwrap_or(root), is_left[at] && child.is_some());
        }
    }
    let firsts = DiskInner::lower_bounds(&nodes, keys);
    for (at, key) in keys.iter().enumerate().filter(|(at, _)| is_left[*at]) {
        if let Some((child, low, high)) = nodes[at].child_from(*key, firsts[at])
            && let Some(bytes) = verified(child)
        {
            searches[at] =
                Some(Search { bytes, block: child.block, keys: low..high.unwrap_or(end) });
        }
    }
}

/// The leaf for `key`. It does not access the leaf.
#[inline]
fn find_leaf(view: View<'_>, key: Key) -> Option<Search<'_>> {
    let verified = view.pages.verified(view.scope);
    let Link::Disk(root) = *view.base else { return None };
    if view.first_unindexed_key().is_some_and(|first| first <= key) {
        return None;
    }
    let mut node = DiskInner::parse(verified(root)?)?;
    let mut mains = node.mains();
    loop {
        let (child, low, high) = node.find_child(key, mains)?;
        let bytes = verified(child)?;
        if node.level == 1 {
            return Some(Search { bytes, block: child.block, keys: low..high.unwrap_or(Key::MAX) });
        }
        // Levels strictly decrease, so this terminates even in a corrupt file.
        node = DiskInner::parse(bytes).filter(|below| below.level < node.level)?;
        mains = low.main..high.map_or_else(|| node.mains().end, |high| high.main);
    }
}
