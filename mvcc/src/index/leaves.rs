//! Bulk loading of the index from sorted keys, and k-way merging of the resulting lists of leaves.
//!
//! Leaves are filled sequentially, without searching, splitting or moving entries. The lists are
//! merged into one, and the inner nodes and the queue are then built. `floor` is the compacted
//! revision, or -1 if the store was never compacted.

use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use revd_disk::internal::prefetch_lines;

use super::entry::{KeyEntry, NewRecord};
use super::key_index::KeyIndex;
use super::keys::{Keys, common_len};
use super::load::{Omitted, word};
use super::map::{LEAF_BYTES_MAX, Leaf, Map};
use super::position::{PackedPos, RecordPos};
use super::queue::{Link, Queue};
use super::weight::LEAF_MAX;

/// A leaf is filled to this length, so that the first insertions neither allocate nor split it.
const LOADED_LEN: usize = LEAF_MAX - 5;

/// The capacity for this much of a filled leaf. A leaf splits after it has exceeded its limit.
fn with_room(len: usize) -> usize {
    (len * (LEAF_MAX + 1)).div_ceil(LOADED_LEN)
}

/// Keys in ascending order, with their records.
#[derive(Debug, Default)]
pub(super) struct Leaves {
    closed: Vec<Leaf<KeyEntry>>,
    /// The keys of the leaf that is being filled, the offsets at which they end, and their entries.
    bytes: Vec<u8>,
    ends: Vec<u32>,
    entries: Vec<KeyEntry>,
    /// The older records of the entries that have a link, key by key, each with the next one.
    replaced: Vec<[PackedPos; 2]>,
}

impl Leaves {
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
        if self.last_key() != Some(key) {
            self.add_key(key, written);
        } else if written.pos.main as i64 <= floor {
            on_omitted(self.replace_last(written, Link::NONE));
        } else {
            self.add_record(written);
        }
    }

    /// Adds the first record of a key.
    #[inline]
    pub(super) fn add_key(&mut self, key: &[u8], written: NewRecord) {
        debug_assert!(
            self.last_key().is_none_or(|last| last < key),
            "keys must be added in ascending order"
        );
        if self.ends.len() == LOADED_LEN || with_room(self.bytes.len() + key.len()) > LEAF_BYTES_MAX
        {
            self.close();
        }
        if self.ends.is_empty() {
            self.entries = Vec::with_capacity(with_room(LOADED_LEN));
        }
        self.bytes.extend_from_slice(key);
        self.ends.push(u32::try_from(self.bytes.len()).expect("a key's length fits in a u32"));
        self.entries.push(KeyEntry::new(written, Link::NONE));
    }

    /// Adds a further record to the last key.
    pub(super) fn add_record(&mut self, written: NewRecord) {
        let replaced = self.replace_last(written, Link::PENDING);
        self.replaced.push([replaced.pack(), written.pos.pack()]);
    }

    fn replace_last(&mut self, written: NewRecord, link: Link) -> RecordPos {
        let last = self.entries.last_mut().expect("a key was added");
        std::mem::replace(last, KeyEntry::new(written, link)).pos()
    }

    /// Finishes the last leaf.
    fn close(&mut self) {
        if self.ends.is_empty() {
            return;
        }
        let (bytes, len) = (self.bytes.len(), with_room(self.ends.len()));
        let capacity = with_room(bytes).min(LEAF_BYTES_MAX).max(bytes);
        let keys = Keys::from_parts(&self.bytes, &self.ends, (capacity, len)).into();
        let mut entries = std::mem::take(&mut self.entries);
        entries.shrink_to(len);
        self.closed.push(Leaf { keys, entries, is_loaded: true });
        self.bytes.clear();
        self.ends.clear();
    }

    pub(super) fn into_index(mut self) -> KeyIndex {
        self.close();
        let (mut leaves, (older, links)) = (self.closed, Queue::of_keys(self.replaced));
        let entries = leaves.iter_mut().flat_map(|leaf| &mut leaf.entries);
        for (link, entry) in links.into_iter().zip(entries.filter(|it| it.link != Link::NONE)) {
            entry.link = link;
        }
        KeyIndex { map: Map::from_sorted(leaves), older: Arc::new(older) }
    }
}

/// Merges `lists`, which are ordered oldest first, and omits records that are replaced at `floor`.
/// The inputs are freed leaf by leaf, so that memory use does not double.
pub(super) fn merge(mut lists: Vec<Leaves>, floor: i64, on_omitted: Omitted<'_>) -> Leaves {
    if lists.len() == 1 {
        return lists.remove(0);
    }
    // The lists are sorted, so the prefix that their ends share (`prefix_len` bytes) is common to
    // all keys, and comparisons can skip it.
    lists.iter_mut().for_each(Leaves::close);
    let ends = lists.iter().filter_map(|list| list.closed.first().zip(list.closed.last()));
    let ends = ends.flat_map(|(first, last)| [first.keys.get(0), last.last_key()]);
    let prefix_len = common_prefix_len(ends);
    let heads = lists.into_iter().enumerate();
    let heads =
        heads.filter_map(|(list_index, list)| MergeCursor::new(list, list_index, prefix_len));
    let mut heads: BinaryHeap<Box<MergeCursor>> = heads.map(Box::new).collect();
    let mut merged = Leaves::default();
    while let Some(mut head) = heads.peek_mut() {
        let MergeCursor { leaf, at, replaced, .. } = &mut **head;
        let (key, entry) = (leaf.keys.get(*at), &leaf.entries[*at]);
        let mut has_older = entry.link != Link::NONE;
        while has_older && let Some([pos, by]) = replaced.next() {
            merged.add(key, NewRecord::at(RecordPos::unpack(pos)), floor, on_omitted);
            has_older = by != entry.pos().pack();
        }
        merged.add(key, entry.record(), floor, on_omitted);
        if !head.advance(prefix_len) {
            PeekMut::pop(head);
        }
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
    leaf: Leaf<KeyEntry>,
    at: usize,
    others: std::vec::IntoIter<Leaf<KeyEntry>>,
    replaced: std::vec::IntoIter<[PackedPos; 2]>,
}

impl MergeCursor {
    fn new(list: Leaves, list_index: usize, prefix_len: usize) -> Option<Self> {
        let (mut others, replaced) = (list.closed.into_iter(), list.replaced.into_iter());
        let leaf = others.next()?;
        let mut head = Self { word: 0, list_index, leaf, at: 0, others, replaced };
        head.word = word(&head.key()[prefix_len..]);
        Some(head)
    }

    fn key(&self) -> &[u8] {
        self.leaf.keys.get(self.at)
    }

    /// Moves to the next key. False if there is none.
    fn advance(&mut self, prefix_len: usize) -> bool {
        self.at += 1;
        if self.at == self.leaf.entries.len() {
            let Some(next) = self.others.next() else { return false };
            next.keys.prefetch(0..next.entries.len());
            prefetch_lines(&*next.entries);
            (self.leaf, self.at) = (next, 0);
        }
        self.word = word(&self.key()[prefix_len..]);
        true
    }
}

impl Ord for MergeCursor {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let by_key = || other.key().cmp(self.key());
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
