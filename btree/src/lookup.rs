//! Lookups in the usual case, in which all nodes on the path are on disk, cached and verified. They
//! take half the time of the general ones. `None` does not mean that a record is absent: the caller
//! must fall back to [`View::record`], which also reports corruption.

use std::ops::Range;

use crate::Key;
use crate::format::Pointer;
use crate::inner::DiskInner;
use crate::leaf::{self, DiskLeaf, RawRecord};
use crate::link::Link;
use crate::view::View;

/// This many lookups advance together, so that their misses of the CPU cache overlap.
pub(crate) const GROUP_LEN: usize = 16;

pub(crate) fn one(view: View<'_>, key: Key) -> Option<RawRecord<'_>> {
    let (bytes, block, keys) = find_leaf(view, &view.pages.verified(view.scope), key)?;
    match keys.start.main == keys.end.main {
        true => leaf::prefetch_record(bytes, key.sub, keys.start.sub..keys.end.sub),
        false => leaf::prefetch_record(bytes, key.main, keys.start.main..keys.end.main),
    }
    let leaf = DiskLeaf::parse(bytes, block)?;
    leaf.find_near(key, leaf.estimate(key, &keys)?)
}

/// Looks up at most [`GROUP_LEN`] keys.
pub(crate) fn group<'a>(
    view: View<'a>,
    keys: &[Key],
) -> impl Iterator<Item = Option<RawRecord<'a>>> {
    let verified = view.pages.verified(view.scope);
    let mut leaves = [const { None }; GROUP_LEN];
    for (key, leaf) in keys.iter().zip(&mut leaves) {
        *leaf = find_leaf(view, &verified, *key);
        leaf.iter().for_each(|(bytes, _, keys)| leaf::prefetch_slots(bytes, *key, keys));
    }
    let estimates: [_; GROUP_LEN] = std::array::from_fn(|at| {
        let (bytes, block, range) = leaves[at].as_ref()?;
        let leaf = DiskLeaf::parse(bytes, *block)?;
        let index = leaf.estimate(keys[at], range)?;
        leaf.prefetch_cell(index);
        Some((leaf, index))
    });
    keys.iter().zip(estimates).map(|(key, it)| it.and_then(|(leaf, at)| leaf.find_near(*key, at)))
}

/// The leaf for `key`, its block, and the separators around it. It does not access the leaf.
#[inline]
fn find_leaf<'a>(
    view: View<'a>,
    verified: &impl Fn(Pointer) -> Option<&'a [u8]>,
    key: Key,
) -> Option<(&'a [u8], u32, Range<Key>)> {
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
            return Some((bytes, child.block, low..high.unwrap_or(Key::MAX)));
        }
        // Levels strictly decrease, so this terminates even in a corrupt file.
        node = DiskInner::parse(bytes).filter(|below| below.level < node.level)?;
        mains = low.main..high.map_or_else(|| node.mains().end, |high| high.main);
    }
}
