//! Builds the index at startup from all records, which arrive in revision order.
//!
//! If keys were written in random order, inserting them one by one would access the index randomly,
//! and a large index does not fit in the CPU cache. So the records are collected in batches. Each
//! batch is sorted by key and becomes a list of leaves. The lists are merged at the end.

use revd_disk::internal::prefetch_line;

use super::entry::NewRecord;
use super::key_index::KeyIndex;
use super::keys::common_len;
use super::leaves::{Leaves, merge};
use super::position::RecordPos;

/// The maximum number of records per batch. Tests use fewer, to get several batches.
const BATCH_RECORDS_MAX: usize = if cfg!(test) { 10_000 } else { 128 * 1024 };
/// Adding this many records takes longer than a miss of the CPU cache.
const PREFETCH_RECORDS: usize = 8;
/// A batch is flushed when its keys reach this size.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Receives each compacted record that is left out of the index.
pub(super) type Omitted<'a> = &'a mut dyn FnMut(RecordPos);

/// An index that is being built.
#[derive(Debug)]
pub(crate) struct IndexBuilder {
    /// The compacted revision; -1 if the store was never compacted.
    floor: i64,
    batch: Batch,
    /// The earlier batches, oldest first.
    lists: Vec<Leaves>,
}

impl IndexBuilder {
    /// Starts an index that omits the records compacted at `floor`.
    pub(crate) fn new(floor: i64) -> Self {
        Self { floor, batch: Batch::default(), lists: Vec::new() }
    }

    /// Adds a record, which must be newer than all previous ones.
    pub(crate) fn add(&mut self, key: &[u8], written: NewRecord, omitted: Omitted<'_>) {
        self.batch.push(key, written);
        if self.batch.records.len() >= BATCH_RECORDS_MAX
            || self.batch.key_bytes.len() >= BATCH_BYTES_MAX
        {
            self.flush_batch(omitted);
        }
    }

    /// The index with all added records.
    pub(crate) fn finish(mut self, omitted: Omitted<'_>) -> KeyIndex {
        self.flush_batch(omitted);
        drop(self.batch);
        let mut index = merge(self.lists, self.floor, omitted).into_index();
        if let Ok(floor) = u64::try_from(self.floor) {
            index.trim(floor).into_iter().for_each(omitted);
        }
        index
    }

    fn flush_batch(&mut self, omitted: Omitted<'_>) {
        let sorted = self.batch.sorted();
        let Some(first) = sorted.first() else { return };
        let first = self.batch.key(first.at());
        // If the keys were written in order, all batches share one list.
        if self.lists.last().is_none_or(|list| list.last_key().is_some_and(|last| first < last)) {
            self.lists.push(Leaves::default());
        }
        let list = self.lists.last_mut().expect("a list exists or was pushed above");
        let Batch { records, key_bytes } = &self.batch;
        // The sorted records are scattered across the batch.
        let ahead = |nth: usize| &records[sorted[nth.min(sorted.len() - 1)].at()];
        for (nth, slot) in sorted.iter().enumerate() {
            prefetch_line(ahead(nth + 2 * PREFETCH_RECORDS));
            key_bytes
                .get(ahead(nth + PREFETCH_RECORDS).begin as usize)
                .into_iter()
                .for_each(prefetch_line);
            list.add(self.batch.key(slot.at()), records[slot.at()].written, self.floor, omitted);
        }
        self.batch.clear();
    }
}

/// The records of a batch, in the order in which they were written.
#[derive(Debug, Default)]
struct Batch {
    key_bytes: Vec<u8>,
    records: Vec<BatchRecord>,
}

/// A record in a batch.
#[derive(Clone, Copy, Debug)]
struct BatchRecord {
    written: NewRecord,
    /// The offset of its key in `key_bytes`.
    begin: u32,
    len: u32,
}

/// A record of a batch during sorting: the [`SLOT_KEY_BYTES`] of its key that are being compared,
/// and then its index. One comparison of numbers thus orders two records.
#[derive(Clone, Copy)]
struct Slot(u128);

const SLOT_KEY_BYTES: usize = 12;

impl Slot {
    fn new(key_part: &[u8], at: usize) -> Self {
        Self(word(key_part) >> u32::BITS << u32::BITS | at as u128)
    }

    fn key_part(self) -> u128 {
        self.0 >> u32::BITS
    }

    fn at(self) -> usize {
        self.0 as u32 as usize
    }
}

impl Batch {
    fn push(&mut self, key: &[u8], written: NewRecord) {
        // A batch ends at `BATCH_BYTES_MAX`, and no key is that long, so the casts are safe.
        let (begin, len) = (self.key_bytes.len() as u32, key.len() as u32);
        self.key_bytes.extend_from_slice(key);
        self.records.push(BatchRecord { written, begin, len });
    }

    fn clear(&mut self) {
        self.key_bytes.clear();
        self.records.clear();
    }

    fn key(&self, at: usize) -> &[u8] {
        let BatchRecord { begin, len, .. } = self.records[at];
        &self.key_bytes[begin as usize..][..len as usize]
    }

    /// The part of a key after its first `depth` bytes.
    fn rest(&self, slot: Slot, depth: usize) -> &[u8] {
        self.key(slot.at()).get(depth..).unwrap_or_default()
    }

    /// All records sorted by key. Records of the same key keep their order.
    fn sorted(&self) -> Vec<Slot> {
        let mut slots: Vec<_> = (0..self.records.len()).map(|at| Slot::new(&[], at)).collect();
        let Some(first) = slots.first() else { return slots };
        let first = self.rest(*first, 0);
        let common = slots
            .iter()
            .fold(first.len(), |common, slot| common_len(&first[..common], self.rest(*slot, 0)));
        self.sort(&mut slots, common, ROUNDS_MAX);
        slots
    }

    /// Sorts keys that share their first `depth` bytes: sorts by the next bytes, then recurses
    /// into groups that share those too.
    fn sort(&self, slots: &mut [Slot], depth: usize, rounds: usize) {
        if slots.len() < SMALL_GROUP_LEN || rounds == 0 {
            // Compare whole keys, because zero-padded words do not show which key is shorter.
            let key = |slot: &Slot| self.key(slot.at());
            slots.sort_unstable_by(|a, b| key(a).cmp(key(b)).then(a.at().cmp(&b.at())));
            return;
        }
        for slot in &mut *slots {
            *slot = Slot::new(self.rest(*slot, depth), slot.at());
        }
        slots.sort_unstable_by_key(|slot| slot.0);
        for equal in slots.chunk_by_mut(|a, b| a.key_part() == b.key_part()) {
            let ends_in_word = |slot: &Slot| self.rest(*slot, depth).len() <= SLOT_KEY_BYTES;
            if equal.len() > 1 {
                // Trailing zeros in a key are indistinguishable from padding.
                let rounds = if equal.iter().all(ends_in_word) { 0 } else { rounds - 1 };
                let depth = if rounds == 0 { depth } else { depth + SLOT_KEY_BYTES };
                self.sort(equal, depth, rounds);
            }
        }
    }
}

/// Groups smaller than this are sorted by comparing whole keys.
const SMALL_GROUP_LEN: usize = 16;
/// The maximum recursion depth, after which whole keys are compared.
const ROUNDS_MAX: usize = 11;

/// The first 16 bytes as a big-endian number, padded with zeros.
pub(super) fn word(bytes: &[u8]) -> u128 {
    if let Some(first) = bytes.first_chunk() {
        return u128::from_be_bytes(*first);
    }
    let mut word = [0; size_of::<u128>()];
    word[..bytes.len()].copy_from_slice(bytes);
    u128::from_be_bytes(word)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::index::{Entry, KeyEntry};

    fn written(main: u64) -> NewRecord {
        NewRecord { pos: RecordPos::new(main, 0, false), create: main, version: 1, lease: 0 }
    }

    fn assert_sorts(keys: &[Vec<u8>]) {
        let mut batch = Batch::default();
        for (at, key) in keys.iter().enumerate() {
            batch.push(key, written(at as u64));
        }
        let found: Vec<usize> = batch.sorted().iter().map(|slot| slot.at()).collect();
        let mut expected: Vec<usize> = (0..keys.len()).collect();
        expected.sort_by(|a, b| keys[*a].cmp(&keys[*b]));
        assert!(found == expected, "{} keys, another order", keys.len());
    }

    #[test]
    fn a_batch_is_sorted_like_a_plain_list() {
        assert_sorts(&[]);
        assert_sorts(&[vec![]]);
        let mut state = 1_u64;
        let mut random = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % bound
        };
        for (letters, length) in [(1, 40), (2, 20), (3, 90), (256, 5), (256, 30)] {
            let mut keys: Vec<Vec<u8>> = Vec::new();
            for _ in 0..3_000 {
                // Some keys have zeros, which look like the end of a key.
                let mut key = b"prefix".to_vec();
                key.extend((0..random(length)).map(|_| random(letters) as u8));
                keys.push(key);
            }
            assert_sorts(&keys);
        }
        assert_sorts(&(0..1_000).map(|_| vec![b'k'; 100]).collect::<Vec<_>>());
    }

    /// The key of a record, and whether the record is a tombstone.
    type Record = (Vec<u8>, bool);

    /// The expected result of [`IndexBuilder`]: each record is added to a map, which is then
    /// trimmed.
    fn one_by_one(records: &[Record], floor: i64) -> KeyIndex {
        let mut index = KeyIndex::default();
        for (main, (key, is_tombstone)) in (2..).zip(records) {
            let pos = RecordPos::new(main, 0, *is_tombstone);
            let put = |before: Option<&KeyEntry>| NewRecord::put(pos, 0, before);
            index.write(key, -1, |it| {
                Some(if *is_tombstone { NewRecord::at(pos) } else { put(it) })
            });
        }
        u64::try_from(floor).into_iter().for_each(|floor| drop(index.trim(floor)));
        index
    }

    fn assert_loads(records: &[Record], floor: i64) {
        let expected = one_by_one(records, floor);
        let mut builder = IndexBuilder::new(floor);
        let mut generations = BTreeMap::new();
        for (main, (key, is_tombstone)) in (2..).zip(records) {
            let pos = RecordPos::new(main, 0, *is_tombstone);
            let (create, version) = match generations.get(key) {
                _ if *is_tombstone => (0, 0),
                None | Some((_, 0)) => (main, 1),
                Some((create, version)) => (*create, version + 1),
            };
            generations.insert(key, (create, version));
            builder.add(key, NewRecord { pos, create, version, lease: 0 }, &mut drop);
        }
        let built = builder.finish(&mut drop);
        built.assert_invariants();
        let entries = |map: &KeyIndex| {
            let of = |(key, entry): (&[u8], Entry<'_>)| {
                (key.to_vec(), entry.since(0).collect::<Vec<_>>(), entry.generation())
            };
            map.range(b"", None).map(of).collect::<Vec<_>>()
        };
        assert!(entries(&built) == entries(&expected), "a different index with floor {floor}");
        assert!(expected.weight().describes(built.weight()));
    }

    #[test]
    fn batches_build_the_same_index_as_single_records() {
        let count = BATCH_RECORDS_MAX as u64 * 5 / 2;
        let mixed = |main: u64| main.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        // Many keys that occur once or twice; few keys that occur often; keys in order.
        for (keys, is_ordered) in [(u64::MAX, false), (1_000, false), (u64::MAX, true)] {
            let record = |main: u64| {
                let number = if is_ordered { main } else { mixed(main) % keys };
                (format!("{number:08}").into_bytes(), mixed(main) % 7 == 0)
            };
            let records: Vec<_> = (0..count).map(record).collect();
            for floor in [-1, 3, count as i64 / 2, count as i64 * 2] {
                assert_loads(&records, floor);
            }
        }
        assert_loads(&[], -1);
        assert_loads(&[(b"k".to_vec(), true)], 9);
    }
}
