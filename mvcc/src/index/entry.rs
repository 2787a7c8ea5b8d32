//! The index entry of a key (etcd's `keyIndex`). A *record* is one version of a key.
//!
//! An entry has the newest record in full, because nearly every request needs it. Of older records
//! only the positions are known, which are in the [queue](super::queue).
//!
//! A generation of a key is the sequence of its records between two tombstones. It needs no
//! separate structure, because each record stores its create revision and version.

use std::ops::Deref;

use super::position::RecordPos;
use super::queue::{Link, Queue};
use super::weight::{Weight, Weighted};

/// A record that is added to the index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewRecord {
    pub(crate) pos: RecordPos,
    /// The create revision. It and the version are zero in a tombstone.
    pub(crate) create: u64,
    pub(crate) version: u64,
    /// The 32-bit number that stands for the lease's id (see `LeaseNumbers`); 0 for none.
    pub(crate) lease: u32,
}

impl NewRecord {
    /// A tombstone, or a record of which only the position matters.
    pub(crate) fn at(pos: RecordPos) -> Self {
        Self { pos, create: 0, version: 0, lease: 0 }
    }

    /// The put at `pos` that follows the key's newest record, if there is one.
    pub(crate) fn put(pos: RecordPos, lease: u32, before: Option<&KeyEntry>) -> Self {
        let generation = before.filter(|it| it.is_live()).map(KeyEntry::generation);
        let (create, version) = generation.unwrap_or((pos.main, 0));
        Self { pos, create, version: version + 1, lease }
    }
}

/// A record in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) pos: RecordPos,
    /// Create revision and version; known only for the newest record.
    pub(crate) generation: Option<(u64, u64)>,
    /// False if the record is known to have no lease.
    pub(crate) may_be_leased: bool,
}

/// The newest record of a key, in 32 bytes. Revisions are below [`RecordPos::MAIN_END`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyEntry {
    main: [u8; 7],
    size: u8,
    sub_and_kind: u32,
    lease: u32,
    version: u64,
    create: [u8; 7],
    pub(super) link: Link,
}

fn to_u56(revision: u64) -> [u8; 7] {
    let [bytes @ .., _zero] = revision.to_le_bytes();
    bytes
}

fn from_u56(bytes: [u8; 7]) -> u64 {
    let mut number = [0; 8];
    number[..7].copy_from_slice(&bytes);
    u64::from_le_bytes(number)
}

impl KeyEntry {
    pub(super) fn new(NewRecord { pos, create, version, lease }: NewRecord, link: Link) -> Self {
        let RecordPos { main, sub_and_kind, size } = pos;
        let (main, create) = (to_u56(main), to_u56(create));
        Self { main, size, sub_and_kind, lease, version, create, link }
    }

    pub(super) fn record(&self) -> NewRecord {
        let (create, version) = self.generation();
        NewRecord { pos: self.pos(), create, version, lease: self.lease }
    }

    pub(crate) fn pos(&self) -> RecordPos {
        RecordPos { main: from_u56(self.main), sub_and_kind: self.sub_and_kind, size: self.size }
    }

    /// The 32-bit number that stands for the key's lease (see `LeaseNumbers`); 0 for none.
    pub(crate) fn lease(&self) -> u32 {
        self.lease
    }

    /// True if the record is not a tombstone.
    pub(crate) fn is_live(&self) -> bool {
        !self.pos().is_tombstone()
    }

    /// Create revision and version; zeros for a tombstone.
    pub(crate) fn generation(&self) -> (u64, u64) {
        (from_u56(self.create), self.version)
    }
}

impl Weighted for KeyEntry {
    #[inline]
    fn weight(&self) -> Weight {
        let live = u64::from(self.is_live());
        Weight { live, deleted: 1 - live, newest: self.pos().main }
    }
}

/// All records of a key. It dereferences to the newest one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(super) newest: &'a KeyEntry,
    pub(super) older: &'a Queue,
}

impl Deref for Entry<'_> {
    type Target = KeyEntry;

    fn deref(&self) -> &KeyEntry {
        self.newest
    }
}

impl<'a> Entry<'a> {
    /// The newest record up to `revision`, which may be a tombstone.
    #[inline]
    pub(crate) fn at(self, revision: u64) -> Option<Version> {
        let pos = self.pos();
        if pos.main <= revision {
            let (generation, may_be_leased) = (Some(self.generation()), self.lease() != 0);
            return Some(Version { pos, generation, may_be_leased });
        }
        let pos = self.older.at((pos, self.link), revision)?;
        Some(Version { pos, generation: None, may_be_leased: true })
    }

    /// The record that is visible at `revision`: the newest one up to there, unless it is a
    /// tombstone.
    #[inline]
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
        let newest = Some(self.pos()).filter(|newest| newest.main >= revision);
        let link = newest.map_or(Link::NONE, |_| self.link);
        self.older.since((self.pos(), link), revision).chain(newest)
    }

    /// The positions of all records, in descending order.
    pub(super) fn newest_first(self) -> impl Iterator<Item = RecordPos> + use<'a> {
        std::iter::once(self.pos()).chain(self.older.before((self.pos(), self.link)))
    }

    /// The one record at or below `floor` that compaction at `floor` keeps: the newest, unless it
    /// is a tombstone from an earlier revision.
    pub(crate) fn survivor(self, floor: u64) -> Option<RecordPos> {
        let newest = self.at(floor)?.pos;
        (!newest.is_tombstone() || newest.main == floor).then_some(newest)
    }
}
