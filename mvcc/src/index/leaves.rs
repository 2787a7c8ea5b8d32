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

/// A leaf is filled to this length, so that the first insertions neither allocate nor split it.
const LOADED_LEN: usize = Entries::LEN_MAX - 5;

/// The capacity for this much of a filled leaf. A leaf splits after it has exceeded its limit.
fn with_room(len: usize) -> usize {
    (len * (Entries::LEN_MAX + 1)).div_ceil(LOADED_LEN)
}

/// Keys in ascending order, with their index entries.
#[derive(Debug, Default)]
pub(super) struct Leaves {
    closed: Vec<Leaf<Entries>>,
    /// The keys of the leaf that is being filled, the offsets at which they end, and their entries.
    bytes: Vec<u8>,
    ends: Vec<u32>,
    entries: Entries,
}

impl Leaves {
    /// The last key, unless it was trimmed.
    pub(super) fn last_key(&self) -> Option<&[u8]> {
        let (_, before) = self.ends.split_last()?;
        Some(&self.bytes[before.last().map_or(0, |end| *end as usize)..])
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
        if self.last_key() != Some(key) {
            return self.add_key(key, written);
        }
        if pos.main as i64 <= floor {
            on_omitted(self.last_entry().as_ref().pos());
        }
        self.last_entry().add(pos, create, version, lease, floor);
    }

    /// Adds the first record of a key.
    #[inline]
    pub(super) fn add_key(&mut self, key: &[u8], written: NewRecord) {
        let NewRecord { pos, create, version, lease } = written;
        debug_assert!(
            self.last_key().is_none_or(|last| last < key),
            "keys must be added in ascending order"
        );
        if self.ends.len() == LOADED_LEN || with_room(self.bytes.len() + key.len()) > LEAF_BYTES_MAX
        {
            self.close();
        }
        if self.ends.is_empty() {
            self.entries = Entries::with_capacity(with_room(LOADED_LEN));
        }
        self.bytes.extend_from_slice(key);
        self.ends.push(u32::try_from(self.bytes.len()).expect("a key's length fits in a u32"));
        self.entries.push_last(KeyEntry::new(pos, create, version, lease));
    }

    /// Removes the last key's records that are compacted at `floor`, and the key itself if it has
    /// none left. This drops a compacted tombstone, which `add` keeps so that it can still replace
    /// a put from an older list.
    fn trim(&mut self, floor: u64) {
        if !self.ends.is_empty() && self.last_entry().trim(floor) == TrimResult::Removed {
            self.ends.pop();
            self.bytes.truncate(self.ends.last().map_or(0, |end| *end as usize));
            self.entries.remove(self.ends.len());
        }
    }

    pub(super) fn last_entry(&mut self) -> EntryMut<'_, Entries> {
        EntryMut { at: self.entries.len() - 1, column: &mut self.entries }
    }

    /// Finishes the last leaf.
    fn close(&mut self) {
        if self.ends.is_empty() {
            return;
        }
        let (bytes, len) = (self.bytes.len(), with_room(self.ends.len()));
        let capacity = with_room(bytes).min(LEAF_BYTES_MAX).max(bytes);
        let keys = Keys::from_parts(&self.bytes, &self.ends, (capacity, len));
        let mut entries = std::mem::take(&mut self.entries);
        entries.shrink_to(len);
        self.closed.push(Leaf { keys, entries, is_loaded: true });
        self.bytes.clear();
        self.ends.clear();
    }

    fn finish(mut self) -> Vec<Leaf<Entries>> {
        self.close();
        self.closed
    }

    /// Makes a map of the leaves.
    pub(super) fn into_map(self) -> Map<Entries> {
        Map::from_sorted(self.finish())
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
    let lists = Vec::from_iter(lists.into_iter().map(Leaves::finish));
    let ends = lists.iter().filter_map(|list| list.first().zip(list.last()));
    let ends = ends.flat_map(|(first, last)| [first.keys.get(0), last.last_key()]);
    let prefix_len = common_prefix_len(ends);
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
    fn new(list: Vec<Leaf<Entries>>, list_index: usize, prefix_len: usize) -> Option<Self> {
        let mut others = list.into_iter();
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
