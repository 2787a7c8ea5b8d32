//! Finds the garbage without reading the records, when a step has met an unreadable leaf.
//!
//! The index knows which records are needed. If none of them is in that leaf, the leaf is garbage.
//! It may have tombstones, so all compacted records before it must be removed first.

use std::ops::Range;

use revd_btree::Key;
use revd_btree::internal::{Place, find_damage};

use crate::record::tree_key;
use crate::view::View;

/// The keys that the first unreadable node in `within` may have, except for `known` garbage.
pub(super) fn next_leaf(
    view: &View,
    within: Range<Key>,
    known: &[Range<Key>],
) -> Option<Range<Key>> {
    let (pin, mut at) = (view.pin(), Some(Place::Records(within.clone()).position()));
    loop {
        let mut found = Vec::new();
        at = find_damage(&pin, at?, 0, &mut found).ok()?.next;
        if let Some(Place::Records(keys)) = found.pop().map(|it| it.place)
            && !known.iter().any(|it| it.start <= keys.start && keys.end <= it.end)
        {
            return (keys.start < within.end).then_some(keys);
        }
    }
}

/// All garbage up to the end of `leaf`. `None` if a read may need one of its records.
pub(super) fn garbage_through(view: &View, leaf: &Range<Key>) -> Option<Vec<Range<Key>>> {
    let state = view.snapshot();
    let floor = u64::try_from(state.compacted).ok()?;
    // One position has either a put or a tombstone.
    if (leaf.end.main, leaf.end.sub) > (floor + 1, 0) {
        return None;
    }
    let survivors = state.keys.range(b"", None).filter_map(|(_, entry)| entry.survivor(floor));
    let mut needed = Vec::from_iter(survivors.map(tree_key).filter(|key| *key < leaf.end));
    needed.sort_unstable();
    if needed.last().is_some_and(|key| *key >= leaf.start) {
        return None;
    }
    let starts = [Key::MIN].into_iter().chain(needed.iter().filter_map(|key| key.next()));
    let ends = needed.iter().copied().chain([leaf.end]);
    Some(starts.zip(ends).map(|(start, end)| start..end).filter(|it| !it.is_empty()).collect())
}
