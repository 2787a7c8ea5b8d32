//! Readahead for scans and for batches of lookups.
//!
//! The kernel's readahead follows the file's layout. In a fragmented file that is not the order of
//! the keys, and a point read does not need it. So the tree requests exactly the blocks that it
//! needs.

use std::ops::Range;

use crate::format::Pointer;
use crate::inner::Child;
use crate::leaf::{LeafView, Value};
use crate::view::{Parent, Seek, View, descend, descend_to_parent};
use crate::{Key, Pin};

/// The maximum number of leaves that a scan requests at once. Readahead stays within twice as many
/// leaves (4 MiB) of the scan.
const WINDOW_LEAVES_MAX: usize = 128;

/// No further large value is requested after this many bytes.
const VALUE_BYTES_MAX: u64 = 2 << 20;

/// The state of one scan. The window grows with the leaves passed, so a short scan wastes little.
#[derive(Debug, Default)]
pub(crate) struct Readahead {
    passed: usize,
    /// The requested leaves that the scan has not reached.
    ahead: usize,
    /// The separator of the first leaf that was not requested.
    next: Option<Key>,
    /// The first and the last key whose large value is still to be requested.
    pub(crate) values: Option<(Key, Key)>,
}

impl Readahead {
    /// Called before a scan moves on to the leaf whose separator is `low`.
    pub(crate) fn before_leaf(&mut self, view: View<'_>, low: Key) {
        self.passed += 1;
        let window = self.passed.min(WINDOW_LEAVES_MAX);
        if view.scope.may_wait && self.ahead < window {
            let mut next = if self.ahead == 0 { Some(low) } else { self.next };
            let leaves = std::iter::from_fn(|| {
                let pointer;
                (pointer, next) = locate(view, next.take()?)?;
                Some(pointer)
            });
            view.pages.prefetch(leaves.take(window).flatten(), view.scope);
            (self.next, self.ahead) = (next, self.ahead + window);
        }
        self.ahead = self.ahead.saturating_sub(1);
    }

    /// Called before a scan returns a record whose value is in an extent.
    pub(crate) fn before_value(&mut self, view: View<'_>, leaf: LeafView<'_>, index: usize) {
        let Some((first, last)) = &mut self.values else { return };
        let mut records =
            (index..leaf.count()).map_while(|index| leaf.record(index, view.pages).ok()).peekable();
        if records.peek().is_some_and(|record| record.key >= *first) {
            let values = records.take_while(|record| record.key <= *last).map(|record| {
                *first = record.key;
                record.value
            });
            view.pages.prefetch(extents(values), view.scope);
        }
    }
}

/// Loads the records with these keys: first all leaves together, and then the large values.
pub(crate) fn records(view: View<'_>, keys: &[Key]) {
    let mut leaves: Vec<_> = keys.iter().filter_map(|key| locate(view, *key)?.0).collect();
    leaves.sort_unstable_by_key(|leaf| leaf.block);
    leaves.dedup();
    view.pages.prefetch(leaves.into_iter(), view.scope);
    let values = keys.iter().filter_map(|key| Some(view.record(*key).ok()??.value));
    let extents: Vec<_> = extents(values).collect();
    view.pages.prefetch(extents.iter().copied(), view.scope);
    for pointer in extents {
        // The caller's own read reports an error.
        let _ = view.pages.read(pointer, view.scope);
    }
}

/// Lists the leaves from `from` on without reading them: the keys that each is for, and its first
/// block and checksum if it is on disk. The list lacks the newest leaves, and ends at an error.
pub fn leaves(pin: &Pin<'_>, from: Key) -> impl Iterator<Item = (Range<Key>, Option<[u32; 2]>)> {
    let (view, mut at, mut siblings) = (pin.view(), from, Vec::new());
    std::iter::from_fn(move || {
        // One descent yields all leaves of a node but the last, whose end is in another node.
        if siblings.is_empty()
            && view.first_unindexed_key().is_none_or(|first| at < first)
            && let Ok(Some(Parent { node, index, .. })) =
                descend_to_parent(Child::Link(view.base), Seek::At(at), view.pages, view.scope)
        {
            let leaf = |index| (node.child(index).on_disk(), Some(node.key(index + 1)));
            siblings.extend((index..node.count() - 1).rev().map(leaf));
        }
        let (pointer, next) = siblings.pop().or_else(|| locate(view, at))?;
        let keys = at..next.filter(|next| *next > at)?;
        at = keys.end;
        Some((keys, pointer.map(|it| [it.block, it.crc])))
    })
}

/// The blocks of the leaf for `key`, if it is on disk, and the separator of the next leaf.
fn locate(view: View<'_>, key: Key) -> Option<(Option<Pointer>, Option<Key>)> {
    let recent = |index| view.recent.get(index).filter(|_| index < view.recent_len);
    let after = view.recent.partition_point(view.recent_len, |leaf| leaf.first <= key);
    let next = recent(after).map(|leaf| leaf.first);
    if let Some(index) = after.checked_sub(1) {
        return Some((Child::Link(&recent(index)?.link).on_disk(), next));
    }
    let found = descend(Child::Link(view.base), Seek::At(key), view.pages, view.scope).ok()??;
    Some((found.child.on_disk(), found.high.or(next)))
}

/// The extents of the first values, up to [`VALUE_BYTES_MAX`].
fn extents<'a>(values: impl Iterator<Item = Value<'a>>) -> impl Iterator<Item = Pointer> {
    let mut bytes = 0;
    let pointers = values.filter_map(|value| match value {
        Value::Disk { pointer, .. } => Some(pointer),
        Value::Inline(_) | Value::Memory(_) => None,
    });
    pointers.take_while(move |pointer| {
        let fits = bytes < VALUE_BYTES_MAX;
        bytes += pointer.run().bytes();
        fits
    })
}
