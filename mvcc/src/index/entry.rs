//! The per-key index entry (etcd's `keyIndex`), stored compactly in a leaf. A *record* is one
//! version of a key. An entry takes 32 bytes, plus 12 bytes per older record if the key has few
//! older records.
//!
//! The newest record is stored in full, because nearly every request needs it. For older records
//! only the position (revision and sub-revision) is stored. A key with few older records keeps
//! their positions in a list shared by the whole leaf, so that cloning the leaf takes one `memcpy`.
//! A key with many has its own list; see [`older`](super::older).
//!
//! A generation of a key is the sequence of its records between two tombstones. It needs no
//! separate structure, because each record stores its create revision and version.

use std::num::NonZeroU8;
use std::sync::Arc;

use super::column::{Column, EntryMut, EntryRef, LEAF_MAX, Weight, insert_tight};
use super::load::NewRecord;
use super::older::{Generation, LongHistory, OlderRecords};
use super::position::{PackedPositions, RecordPos, WORDS};

/// The maximum number of older records that a key keeps inline in its leaf. If every key in a leaf
/// has that many, they take about 7 KB. The first write to a leaf after each publish copies it.
const INLINE_RECORDS_MAX: usize = 12;

/// A record in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) pos: RecordPos,
    /// Create revision and version; known only for the newest record.
    pub(crate) generation: Option<(u64, u64)>,
    /// False if the record is known to have no lease.
    pub(crate) may_be_leased: bool,
}

/// Whether a key still has records after compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrimResult {
    Kept,
    Removed,
}

/// The position and lease of a key's newest record. The fields are byte arrays, so that
/// [`KeyEntry`] has no padding.
#[derive(Clone, Copy, Debug)]
struct NewestRecord {
    main: [u8; 7],
    size: u8,
    sub_and_kind: [u8; 4],
    lease: [u8; 4],
}

impl NewestRecord {
    fn new(pos: RecordPos, lease: u32) -> Self {
        let (main, size) = (to_u56(pos.main), pos.size);
        Self {
            main,
            size,
            sub_and_kind: pos.sub_and_kind.to_le_bytes(),
            lease: lease.to_le_bytes(),
        }
    }

    fn pos(self) -> RecordPos {
        let sub_and_kind = u32::from_le_bytes(self.sub_and_kind);
        RecordPos { main: from_u56(self.main), sub_and_kind, size: self.size }
    }
}

/// A revision in seven bytes. All revisions are below [`RecordPos::MAIN_END`].
fn to_u56(revision: u64) -> [u8; 7] {
    let [bytes @ .., _zero] = revision.to_le_bytes();
    bytes
}

fn from_u56(bytes: [u8; 7]) -> u64 {
    let mut number = [0; 8];
    number[..7].copy_from_slice(&bytes);
    u64::from_le_bytes(number)
}

/// The index entry of one key. Create revision and version are zero if the newest record is a
/// tombstone.
#[derive(Clone, Debug)]
pub(crate) struct KeyEntry(Records);

#[derive(Clone, Debug)]
enum Records {
    /// The positions of the older records are in the leaf's shared list. `records` counts all,
    /// and its zero is the discriminant.
    Inline {
        newest: NewestRecord,
        create: [u8; 7],
        version: [u8; 8],
        records: NonZeroU8,
    },
    OutOfLine {
        newest: NewestRecord,
        history: Arc<LongHistory>,
    },
}

impl KeyEntry {
    /// Creates the entry of a key whose only record is at `pos`.
    pub(crate) fn new(pos: RecordPos, create: u64, version: u64, lease: u32) -> Self {
        Self::inline(NewestRecord::new(pos, lease), (create, version), 0)
    }

    fn inline(newest: NewestRecord, (create, version): Generation, older: usize) -> Self {
        let create = to_u56(create);
        let older = u8::try_from(older).expect("the inline record count is below 256");
        let records = NonZeroU8::MIN.saturating_add(older);
        Self(Records::Inline { newest, create, version: version.to_le_bytes(), records })
    }

    fn newest(&self) -> NewestRecord {
        let (Records::Inline { newest, .. } | Records::OutOfLine { newest, .. }) = &self.0;
        *newest
    }

    fn generation(&self) -> Generation {
        match &self.0 {
            Records::Inline { create, version, .. } => {
                (from_u56(*create), u64::from_le_bytes(*version))
            }
            Records::OutOfLine { history, .. } => history.generation,
        }
    }

    /// The number of this key's older records in the leaf's shared list.
    fn older_in_leaf(&self) -> usize {
        match &self.0 {
            Records::Inline { records, .. } => usize::from(records.get() - 1),
            Records::OutOfLine { .. } => 0,
        }
    }
}

/// The index entries of a leaf.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    entries: Vec<KeyEntry>,
    /// The packed positions of older records, key by key, for all keys that keep them inline.
    older: Vec<u32>,
}

/// A reference to an index entry in its leaf.
pub(crate) type Entry<'a> = EntryRef<'a, Entries>;

impl Clone for Entries {
    /// Reserves capacity for one more entry or record, because most clones are made to add one.
    fn clone(&self) -> Self {
        let mut entries = Vec::with_capacity(self.entries.len() + 1);
        entries.extend_from_slice(&self.entries);
        let mut older = Vec::new();
        if !self.older.is_empty() {
            older.reserve_exact(self.older.len() + WORDS);
            older.extend_from_slice(&self.older);
        }
        Self { entries, older }
    }
}

impl Entries {
    /// The offset of an entry's older records in the shared list.
    fn begin(&self, at: usize) -> usize {
        WORDS * self.entries[..at].iter().map(KeyEntry::older_in_leaf).sum::<usize>()
    }

    pub(super) fn with_capacity(entries: usize) -> Self {
        Self { entries: Vec::with_capacity(entries), older: Vec::new() }
    }

    /// Appends the entry of a key that sorts after all existing ones.
    pub(super) fn push_last(&mut self, entry: KeyEntry) {
        self.entries.push(entry);
    }

    /// Replaces the whole entry of a key.
    fn set(&mut self, at: usize, newest: NewestRecord, generation: Generation, older: &[u32]) {
        let begin = self.begin(at);
        let end = begin + WORDS * self.entries[at].older_in_leaf();
        self.older.splice(begin..end, older.iter().copied());
        self.entries[at] = KeyEntry::inline(newest, generation, older.len() / WORDS);
        // Release excess capacity, which builds up as one key after another drops its records.
        let excess = self.older.capacity() - self.older.len();
        if excess > self.older.len() / 4 + INLINE_RECORDS_MAX * WORDS {
            self.older.shrink_to_fit();
        }
    }

    /// Adds a new newest record to a key whose older records are inline.
    fn push(&mut self, at: usize, newest: NewestRecord, generation: Generation) {
        let (before, older) = (self.entries[at].newest().pos(), self.entries[at].older_in_leaf());
        let end = self.begin(at) + WORDS * older;
        if self.older.capacity() - self.older.len() < WORDS {
            self.older.reserve_exact(4 * WORDS);
        }
        self.older.splice(end..end, before.pack());
        self.entries[at] = KeyEntry::inline(newest, generation, older + 1);
    }
}

impl Column for Entries {
    type Entry = KeyEntry;

    const LEN_MAX: usize = LEAF_MAX;

    fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    fn weight(&self, at: usize) -> Weight {
        let (older, version) = match &self.entries[at].0 {
            Records::Inline { records, version, .. } => (usize::from(records.get() - 1), *version),
            Records::OutOfLine { history, .. } => {
                (history.len(), history.generation.1.to_le_bytes())
            }
        };
        let is_live = version != [0; 8];
        Weight {
            live: u64::from(is_live),
            historical: older as u64 + u64::from(!is_live),
            newest: self.entries[at].newest().pos().main,
        }
    }

    fn prefetch(&self) {
        // Two entries share a cache line.
        self.entries.iter().step_by(2).for_each(revd_disk::internal::prefetch_line);
        self.older.iter().step_by(16).take(8).for_each(revd_disk::internal::prefetch_line);
    }

    fn was_live(&self, at: usize, revision: u64) -> bool {
        Entry { column: self, at }.visible_at(revision).is_some()
    }

    fn insert(&mut self, at: usize, entry: KeyEntry) {
        insert_tight(&mut self.entries, at, entry);
    }

    fn replace(&mut self, at: usize, entry: KeyEntry) {
        self.set(at, entry.newest(), entry.generation(), &[]);
    }

    fn remove(&mut self, at: usize) {
        let begin = self.begin(at);
        let end = begin + WORDS * self.entries[at].older_in_leaf();
        self.older.drain(begin..end);
        self.entries.remove(at);
    }

    fn split_off(&mut self, at: usize) -> Self {
        let older = self.older.split_off(self.begin(at));
        Self { entries: self.entries.split_off(at), older }
    }

    fn shrink_to(&mut self, len: usize) {
        self.entries.shrink_to(len);
        self.older.shrink_to_fit();
    }

    fn append(&mut self, right: &Self) {
        self.entries.extend_from_slice(&right.entries);
        self.older.extend_from_slice(&right.older);
    }
}

impl<'a> EntryRef<'a, Entries> {
    fn key_entry(self) -> &'a KeyEntry {
        &self.column.entries[self.at]
    }

    fn older(self) -> OlderRecords<'a> {
        match &self.key_entry().0 {
            Records::Inline { records: NonZeroU8::MIN, .. } => OlderRecords::default(),
            Records::Inline { .. } => {
                let begin = self.column.begin(self.at);
                let words = &self.column.older[begin..][..WORDS * self.key_entry().older_in_leaf()];
                OlderRecords::inline(PackedPositions(words))
            }
            Records::OutOfLine { history, .. } => history.older(),
        }
    }

    /// The number of records before the newest.
    pub(super) fn older_len(self) -> usize {
        match &self.key_entry().0 {
            Records::Inline { .. } => self.key_entry().older_in_leaf(),
            Records::OutOfLine { history, .. } => history.len(),
        }
    }

    /// The position of the newest record.
    pub(crate) fn pos(self) -> RecordPos {
        self.key_entry().newest().pos()
    }

    /// The 32-bit number that stands for the key's lease (see `LeaseNumbers`); 0 for none.
    pub(crate) fn lease(self) -> u32 {
        u32::from_le_bytes(self.key_entry().newest().lease)
    }

    /// True if the newest record is not a tombstone.
    pub(crate) fn is_live(self) -> bool {
        !self.pos().is_tombstone()
    }

    /// Create revision and version of the newest record; zeros for a tombstone.
    pub(crate) fn generation(self) -> Generation {
        self.key_entry().generation()
    }

    /// The newest record up to `revision`, which may be a tombstone.
    pub(crate) fn at(self, revision: u64) -> Option<Version> {
        let pos = self.pos();
        if pos.main <= revision {
            let (generation, may_be_leased) = (Some(self.generation()), self.lease() != 0);
            return Some(Version { pos, generation, may_be_leased });
        }
        let pos = self.older().at(revision)?;
        Some(Version { pos, generation: None, may_be_leased: true })
    }

    /// The record that is visible at `revision`: the newest one up to there, unless it is a
    /// tombstone.
    pub(crate) fn visible_at(self, revision: u64) -> Option<Version> {
        self.at(revision).filter(|version| !version.pos.is_tombstone())
    }

    /// The record that is visible after the first `sub_end` changes of `revision`.
    pub(crate) fn visible_within(self, revision: u64, sub_end: u64) -> Option<Version> {
        let is_before = |pos: &RecordPos| pos.main == revision && pos.sub() < sub_end;
        match self.since(revision).take_while(is_before).last() {
            None => self.visible_at(revision - 1),
            Some(pos) if pos.is_tombstone() => None,
            Some(pos) => Some(Version { pos, generation: None, may_be_leased: true }),
        }
    }

    /// The positions of all records from `revision` on, in ascending order.
    pub(crate) fn since(self, revision: u64) -> impl Iterator<Item = RecordPos> + use<'a> {
        let newest = self.pos();
        self.older().since(revision).chain((newest.main >= revision).then_some(newest))
    }

    /// Visits all records in the order in which they were written. Create revision, version and
    /// lease are known only for the newest.
    #[inline(always)]
    pub(crate) fn for_each_record(self, mut visit: impl FnMut(NewRecord)) {
        // Most keys have one record, and the iterator takes longer to set up than that visit.
        if !matches!(self.key_entry().0, Records::Inline { records: NonZeroU8::MIN, .. }) {
            let older = |pos| NewRecord { pos, create: 0, version: 0, lease: 0 };
            self.older().iter().map(older).for_each(&mut visit);
        }
        let (create, version) = self.generation();
        visit(NewRecord { pos: self.pos(), create, version, lease: self.lease() });
    }

    /// The one record at or below `floor` that compaction at `floor` keeps: the newest, unless it
    /// is a tombstone from an earlier revision.
    pub(crate) fn survivor(self, floor: u64) -> Option<RecordPos> {
        let newest = self.at(floor)?.pos;
        (!newest.is_tombstone() || newest.main == floor).then_some(newest)
    }

    /// The records that compaction at `floor` removes, in ascending order.
    pub(crate) fn compacted(self, floor: u64) -> impl Iterator<Item = RecordPos> + use<'a> {
        let (older, newest, mut at) = (self.older(), self.pos(), 0);
        let nth = move |at: usize| older.get(at).or_else(|| (at == older.len()).then_some(newest));
        std::iter::from_fn(move || {
            let pos = nth(at)?;
            at += 1;
            let is_replaced = nth(at).is_some_and(|next| next.main <= floor);
            (is_replaced || (pos.is_tombstone() && pos.main < floor)).then_some(pos)
        })
    }

    /// True if [`EntryMut::trim`] would remove a record.
    pub(crate) fn has_droppable(self, floor: u64) -> bool {
        self.compacted(floor).next().is_some()
    }
}

impl EntryMut<'_, Entries> {
    /// The lease number and position of the newest record.
    pub(crate) fn attachment(&self) -> (u32, RecordPos) {
        (self.as_ref().lease(), self.as_ref().pos())
    }

    /// Adds a put, and returns its create revision and version.
    pub(crate) fn put(&mut self, pos: RecordPos, lease: u32, floor: i64) -> (u64, u64) {
        let (create, version) = match self.as_ref().generation() {
            (_, 0) => (pos.main, 1),
            (create, version) => (create, version + 1),
        };
        self.add(pos, create, version, lease, floor);
        (create, version)
    }

    /// Adds a tombstone.
    pub(crate) fn delete(&mut self, pos: RecordPos, floor: i64) {
        self.add(pos, 0, 0, 0, floor);
    }

    /// Adds a record. Also drops records that are compacted at `floor`, where that needs no extra
    /// work.
    pub(crate) fn add(
        &mut self,
        pos: RecordPos,
        create: u64,
        version: u64,
        lease: u32,
        floor: i64,
    ) {
        let before = self.as_ref().pos();
        assert!(before < pos, "record {pos:?} is not newer than {before:?}");
        let (newest, generation) = (NewestRecord::new(pos, lease), (create, version));
        if is_at_most(pos.main, floor) {
            self.column.set(self.at, newest, generation, &[]);
            return;
        }
        if is_at_most(before.main, floor) {
            self.column.set(self.at, newest, generation, &before.pack());
            return;
        }
        let older = match &mut self.column.entries[self.at].0 {
            Records::OutOfLine { newest: present, history } => {
                let history = Arc::make_mut(history);
                history.push(before);
                history.generation = generation;
                *present = newest;
                return;
            }
            Records::Inline { records, .. } => usize::from(records.get() - 1),
        };
        if older < INLINE_RECORDS_MAX {
            self.column.push(self.at, newest, generation);
        } else {
            let positions = self.as_ref().older().iter().chain([before]);
            let history = Arc::new(LongHistory::new(generation, positions));
            self.column.set(self.at, newest, generation, &[]);
            self.column.entries[self.at] = KeyEntry(Records::OutOfLine { newest, history });
        }
    }

    /// Removes the records that are compacted at `floor`. Returns whether any record is left.
    pub(crate) fn trim(&mut self, floor: u64) -> TrimResult {
        let entry = self.as_ref();
        let Some(base) = entry.at(floor).map(|version| version.pos) else {
            return TrimResult::Kept;
        };
        self.remove_up_to(base, entry.survivor(floor).is_some())
    }

    /// Removes the records before `base`, and `base` itself unless `keep_base` is true.
    pub(crate) fn remove_up_to(&mut self, base: RecordPos, keep_base: bool) -> TrimResult {
        let entry = self.as_ref();
        let (newest, generation) = (entry.key_entry().newest(), entry.generation());
        if base == entry.pos() {
            self.column.set(self.at, newest, generation, &[]);
            return if keep_base { TrimResult::Kept } else { TrimResult::Removed };
        }
        if let Records::OutOfLine { history, .. } = &entry.key_entry().0 {
            let history = history.after(base, keep_base);
            if history.len() > INLINE_RECORDS_MAX {
                let history = Arc::new(history);
                self.column.entries[self.at] = KeyEntry(Records::OutOfLine { newest, history });
                return TrimResult::Kept;
            }
        }
        let is_kept = |pos: &RecordPos| *pos > base || (*pos == base && keep_base);
        let (mut kept, mut len) = ([[0; WORDS]; INLINE_RECORDS_MAX], 0);
        for pos in entry.older().since(base.main).filter(is_kept) {
            kept[len] = pos.pack();
            len += 1;
        }
        self.column.set(self.at, newest, generation, kept[..len].as_flattened());
        TrimResult::Kept
    }
}

/// Whether a revision is at most `floor`, which is -1 if the store was never compacted.
fn is_at_most(main: u64, floor: i64) -> bool {
    u64::try_from(floor).is_ok_and(|floor| main <= floor)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leaf with three keys. The tests change the middle one, and its neighbours must not change.
    #[derive(Clone)]
    struct Leaf(Entries);

    impl Leaf {
        fn new(pos: RecordPos) -> Self {
            let mut entries = Entries::default();
            for at in 0..3 {
                entries.insert(at, KeyEntry::new(pos, pos.main, 1, 0));
            }
            let mut leaf = Self(entries);
            for at in [0, 2] {
                for main in 1_000_000..1_000_003 {
                    EntryMut { column: &mut leaf.0, at }.put(put(main), 0, -1);
                }
            }
            leaf
        }

        fn entry(&self) -> Entry<'_> {
            for at in [0, 2] {
                let mains = EntryRef { column: &self.0, at }.since(1_000_000).map(|pos| pos.main);
                assert!(mains.eq(1_000_000..1_000_003), "a neighbour has changed");
            }
            EntryRef { column: &self.0, at: 1 }
        }

        fn change(&mut self) -> EntryMut<'_, Entries> {
            EntryMut { column: &mut self.0, at: 1 }
        }

        fn weight(&self) -> Weight {
            self.0.weight(1)
        }
    }

    fn put(main: u64) -> RecordPos {
        RecordPos::new(main, 0, false)
    }

    fn tombstone(main: u64) -> RecordPos {
        RecordPos::new(main, 0, true)
    }

    #[test]
    fn an_entry_takes_few_bytes() {
        assert_eq!(size_of::<KeyEntry>(), 32);
    }

    #[test]
    fn rule_1_8_a_key_is_visible_until_its_tombstone() {
        let mut leaf = Leaf::new(put(4));
        leaf.change().delete(tombstone(8), -1);
        let entry = leaf.entry();
        assert!(entry.visible_at(3).is_none() && entry.visible_at(4).is_some());
        assert!(entry.visible_at(7).is_some() && entry.visible_at(8).is_none());
        assert_eq!(leaf.change().put(put(9), 0, -1), (9, 1));
        assert_eq!(leaf.change().put(put(11), 0, -1), (9, 2));
        assert_eq!(leaf.entry().at(10).unwrap().pos, put(9));
    }

    #[test]
    fn a_long_history_matches_a_plain_list() {
        let mut leaf = Leaf::new(put(10));
        let mains: Vec<u64> = (10..3_000).step_by(3).collect();
        for &main in &mains[1..] {
            leaf.change().put(put(main), 0, -1);
        }
        let entry = leaf.entry();
        for revision in 0..3_005 {
            let expected = mains.iter().rev().find(|&&main| main <= revision).copied();
            assert_eq!(entry.at(revision).map(|v| v.pos.main), expected, "at {revision}");
        }
        for revision in [0, 11, 1_500, 2_997, 5_000] {
            let expected: Vec<_> = mains.iter().filter(|&&main| main >= revision).collect();
            let found: Vec<_> = entry.since(revision).map(|pos| pos.main).collect();
            assert_eq!(found.iter().collect::<Vec<_>>(), expected);
        }
        let Records::OutOfLine { history, .. } = &entry.key_entry().0 else { panic!("{entry:?}") };
        assert!(history.runs() < 10, "{} runs", history.runs());
        assert_eq!(
            leaf.weight(),
            Weight { live: 1, historical: mains.len() as u64 - 1, newest: 2_998 }
        );
    }

    #[test]
    fn rule_7_5_compaction_keeps_the_newest_up_to_its_revision() {
        let mut whole = Leaf::new(put(2));
        for main in 3..60 {
            if main % 10 == 0 {
                whole.change().delete(tombstone(main), -1);
            } else {
                whole.change().put(put(main), 0, -1);
            }
        }
        for floor in 0..62 {
            let mut leaf = whole.clone();
            let droppable = leaf.entry().has_droppable(floor);
            let before = leaf.weight();
            let outcome = leaf.change().trim(floor);
            assert_eq!(outcome, TrimResult::Kept, "floor {floor}: the newest is a put");
            assert_eq!(droppable, before != leaf.weight(), "floor {floor}");
            assert!(!leaf.entry().has_droppable(floor), "floor {floor}");
            for revision in floor..62 {
                let visible = |leaf: &Leaf| leaf.entry().visible_at(revision).map(|v| v.pos);
                assert_eq!(visible(&leaf), visible(&whole), "floor {floor} at {revision}");
            }
            let kept_tombstone = leaf.entry().since(0).find(|pos| pos.is_tombstone());
            assert!(kept_tombstone.is_none_or(|pos| pos.main >= floor));
        }
    }

    #[test]
    fn rule_7_5_a_key_with_only_a_tombstone_disappears() {
        let mut leaf = Leaf::new(put(2));
        leaf.change().delete(tombstone(5), -1);
        let mut at = leaf.clone();
        assert_eq!(at.change().trim(5), TrimResult::Kept);
        assert_eq!(at.entry().since(0).collect::<Vec<_>>(), [tombstone(5)]);
        assert!(at.entry().has_droppable(6));
        assert_eq!(at.change().trim(6), TrimResult::Removed);
        assert_eq!(leaf.change().trim(6), TrimResult::Removed);
    }
}
