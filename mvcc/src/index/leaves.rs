//! Bulk loading of index leaves from sorted keys, and k-way merging of the resulting lists of
//! leaves.
//!
//! Leaves are filled sequentially, without searching, splitting or moving entries. The lists are
//! merged into one, and the inner nodes are then built on top. `floor` is the compacted revision,
//! or -1 if the store was never compacted.

use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::column::{Column, EntryMut};
use super::entry::{Entries, Entry, KeyEntry, TrimResult};
use super::keys::{Keys, common_len};
use super::load::{NewRecord, Omitted, word};
use super::map::{LEAF_BYTES_MAX, Leaf, Map};

/// Keys in ascending order, with their index entries.
#[derive(Debug, Default)]
pub(super) struct Leaves(Vec<Leaf<Entries>>);

impl Leaves {
    fn first_key(&self) -> Option<&[u8]> {
        Some(self.0.first()?.keys.get(0))
    }

    /// The last key.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        let leaf = self.0.last()?;
        Some(leaf.keys.get(leaf.keys.len().checked_sub(1)?))
    }

    /// Adds a record. Its key must not sort before the last key, and the record must be newer than
    /// the key's other records. A record at or below `floor` replaces the key's previous record,
    /// whose position is passed to `on_omitted`.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        written: NewRecord,
        floor: i64,
        on_omitted: Omitted<'_>,
    ) {
        let NewRecord { pos, create, version, lease } = written;
        if self.last_key() == Some(key) {
            if pos.main as i64 <= floor {
                on_omitted(self.last_entry().as_ref().pos());
            }
            self.last_entry().add(pos, create, version, lease, floor);
            return;
        }
        debug_assert!(
            self.last_key().is_none_or(|last| last < key),
            "keys must be added in ascending order"
        );
        let is_full = |leaf: &Leaf<Entries>| {
            let is_long = leaf.keys.bytes_len() + key.len() > LEAF_BYTES_MAX;
            leaf.entries.len() >= Entries::LEN_MAX || (is_long && leaf.entries.len() > 0)
        };
        if self.0.last().is_none_or(is_full) {
            self.close();
            // The next leaf will probably have about as many bytes.
            let bytes = self.0.last().map_or(0, |leaf| leaf.keys.bytes_len());
            let (keys, entries) =
                (Keys::with_capacity(bytes), Entries::with_capacity(Entries::LEN_MAX));
            self.0.push(Leaf { keys, entries });
        }
        let leaf = self.0.last_mut().expect("a leaf exists or was pushed above");
        leaf.keys.push(key);
        leaf.entries.push_last(KeyEntry::new(pos, create, version, lease));
    }

    /// Removes the last key's records that are compacted at `floor`, and the key itself if it has
    /// none left. This drops a compacted tombstone, which `add` keeps so that it can still replace
    /// a put from an older list.
    fn trim(&mut self, floor: u64) {
        if self.last_key().is_some() && self.last_entry().trim(floor) == TrimResult::Removed {
            let leaf = self.0.last_mut().expect("the list has a key, so it has a leaf");
            leaf.remove(leaf.keys.len() - 1);
        }
    }

    fn last_entry(&mut self) -> EntryMut<'_, Entries> {
        let leaf = self.0.last_mut().expect("the caller checked that the list is not empty");
        EntryMut { at: leaf.entries.len() - 1, column: &mut leaf.entries }
    }

    /// Finishes the last leaf.
    fn close(&mut self) {
        if let Some(leaf) = self.0.last_mut() {
            leaf.keys.shrink_to_fit();
            leaf.entries.shrink_to_fit();
        }
    }

    /// Makes a map of the leaves.
    pub(super) fn into_map(mut self) -> Map<Entries> {
        self.close();
        // `trim` may have removed the last leaf's only key.
        if self.0.last().is_some_and(|leaf| leaf.entries.len() == 0) {
            self.0.pop();
        }
        Map::from_sorted(self.0)
    }
}

/// Merges `lists`, which are ordered oldest first, and omits records that are compacted at `floor`.
/// The inputs are freed leaf by leaf, so that memory use does not double.
pub(super) fn merge(mut lists: Vec<Leaves>, floor: i64, on_omitted: Omitted<'_>) -> Leaves {
    if lists.len() == 1 && floor < 0 {
        return lists.remove(0);
    }
    // The lists are sorted, so the prefix that their ends share (`prefix_len` bytes) is common to
    // all keys, and comparisons can skip it.
    let ends = lists.iter().flat_map(|list| [list.first_key(), list.last_key()]);
    let prefix_len = common_prefix_len(ends.flatten());
    let heads = lists.into_iter().enumerate();
    let heads =
        heads.filter_map(|(list_index, list)| MergeCursor::new(list, list_index, prefix_len));
    let mut heads: BinaryHeap<Box<MergeCursor>> = heads.map(Box::new).collect();
    let mut merged = Leaves::default();
    while let Some(mut head) = heads.peek_mut() {
        let (key, entry) = head.get();
        // When a new key starts, the previous key has all its records and can be trimmed.
        if let Ok(floor) = u64::try_from(floor)
            && merged.last_key() != Some(key)
        {
            merged.trim(floor);
        }
        entry.for_each_record(|written| merged.add(key, written, floor, on_omitted));
        if !head.advance(prefix_len) {
            PeekMut::pop(head);
        }
    }
    if let Ok(floor) = u64::try_from(floor) {
        merged.trim(floor);
    }
    merged
}

/// The length of the prefix that all keys have in common.
fn common_prefix_len<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> usize {
    let Some(first) = keys.next() else { return 0 };
    keys.fold(first.len(), |common, key| common_len(&first[..common], key))
}

/// A cursor into one of the lists being merged. The ordering is reversed, so that the max-heap
/// yields the smallest key.
struct MergeCursor {
    /// The 16 bytes of the key after the common prefix, as a big-endian number. Whole keys are
    /// compared only if these are equal.
    word: u128,
    /// The index of the list. Lists with lower indexes have older records.
    list_index: usize,
    leaf: Leaf<Entries>,
    at: usize,
    others: std::vec::IntoIter<Leaf<Entries>>,
}

impl MergeCursor {
    fn new(list: Leaves, list_index: usize, prefix_len: usize) -> Option<Self> {
        let mut others = list.0.into_iter();
        let leaf = others.next()?;
        let mut head = Self { word: 0, list_index, leaf, at: 0, others };
        head.word = word(&head.get().0[prefix_len..]);
        Some(head)
    }

    fn get(&self) -> (&[u8], Entry<'_>) {
        (self.leaf.keys.get(self.at), Entry { column: &self.leaf.entries, at: self.at })
    }

    /// Moves to the next key. False if there is none.
    fn advance(&mut self, prefix_len: usize) -> bool {
        self.at += 1;
        if self.at == self.leaf.entries.len() {
            let Some(next) = self.others.next() else { return false };
            next.keys.prefetch();
            next.entries.prefetch();
            (self.leaf, self.at) = (next, 0);
        }
        self.word = word(&self.get().0[prefix_len..]);
        true
    }
}

impl Ord for MergeCursor {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let by_key = || other.get().0.cmp(self.get().0);
        other.word.cmp(&self.word).then_with(by_key).then(other.list_index.cmp(&self.list_index))
    }
}

impl PartialOrd for MergeCursor {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for MergeCursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for MergeCursor {}
