//! `HashKV`: a checksum over the records in the form in which etcd stores them. This store has
//! another form.

use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::View;
use crate::encode::crc_of_key_value;
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::{Entries, Entry, Map, Place};
use crate::key_value::KeyValueRef;
use crate::record;

/// How many hashes of compactions are remembered. They are the newest.
const REMEMBERED: usize = 10;

/// The result of [`View::hash_kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashed {
    /// CRC-32C over all records that count.
    pub hash: u32,
    /// The compaction floor at the time of the hash; -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The hashed revision.
    pub hash_revision: i64,
}

impl View {
    /// Hashes the history up to `revision`, where 0 means the newest, and below 0 there is nothing
    /// to hash (rules 7.15 to 7.19). Equal data, revision and `compact_revision` give equal hashes
    /// on every replica, however far sweeps have come.
    ///
    /// The hashes of the last ten compactions that this process has finished are in memory. They
    /// cover the records before the compaction, and have the floor before it as `compact_revision`.
    /// For any other revision the call reads the whole history. The pages that it may read are
    /// pinned until it returns.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`] or [`Rejected::Compacted`]; [`Fatal`] if storage fails.
    pub fn hash_kv(&self, revision: i64) -> Result<Hashed, ReadError> {
        let (snapshot, pin) = self.pinned();
        if let Some(known) = snapshot.hashes.iter().find(|known| known.hash_revision == revision) {
            return Ok(*known);
        }
        let revision = if revision == 0 { snapshot.revision } else { revision };
        if revision > 0 && revision < snapshot.compacted {
            return Err(Rejected::Compacted.into());
        }
        if revision > snapshot.revision {
            return Err(Rejected::FutureRevision.into());
        }
        let at = u64::try_from(revision).unwrap_or(0);
        let counts_live = |entry: Entry<'_>| entry.visible_at(at).is_some();
        let is_filtered = if revision == snapshot.revision {
            snapshot.keys.weight().live > 0
        } else {
            snapshot.keys.range(b"", None).any(|(_, entry)| counts_live(entry))
        };
        let mut hashing = Hashing::new(snapshot.keys.clone(), snapshot.compacted, revision);
        hashing.is_filtered = Some(is_filtered);
        hashing.step(&pin, HashBound { bytes: usize::MAX, revisions: u64::MAX })?;
        Ok(hashing.hashed())
    }

    /// What [`View::hash_kv`] returns at an etcd with the same history, whose revision was last
    /// raised to `bumped` by `etcdutl snapshot restore --bump-revision`. That leaves an empty
    /// record at this revision, which no compaction removes and which etcd's hash includes.
    ///
    /// # Errors
    /// As [`View::hash_kv`].
    pub fn hash_kv_after_bump(&self, revision: i64, bumped: u64) -> Result<Hashed, ReadError> {
        let (snapshot, pin) = self.pinned();
        let revision = if revision == 0 { snapshot.revision } else { revision };
        if revision < snapshot.compacted {
            return Err(Rejected::Compacted.into());
        }
        if revision > snapshot.revision {
            return Err(Rejected::FutureRevision.into());
        }
        let mut hashing = Hashing::new(snapshot.keys.clone(), snapshot.compacted, revision);
        // etcd takes the empty record for a live key.
        hashing.is_filtered = Some(true);
        let is_done = hashing.step(&pin, HashBound { bytes: usize::MAX, revisions: bumped })?;
        let stored_key = [&bumped.to_be_bytes()[..], b"_", &[0; 8]].concat();
        hashing.crc = crc32c::crc32c_append(hashing.crc, &stored_key);
        if !is_done {
            hashing.step(&pin, HashBound { bytes: usize::MAX, revisions: u64::MAX })?;
        }
        Ok(hashing.hashed())
    }
}

/// How much one step of a hash covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashBound {
    /// About this many bytes.
    pub(crate) bytes: usize,
    /// At most this many revisions.
    pub(crate) revisions: u64,
}

/// An unfinished hash of the history up to a revision.
#[derive(Clone, Debug)]
pub(crate) struct Hashing {
    /// The index before the compaction has removed anything.
    keys: Map<Entries>,
    /// The compaction floor.
    compacted: i64,
    revision: i64,
    /// True if compaction to the revision keeps any record. Then only those records count up to the
    /// floor. `None` before the first step, which finds it out.
    is_filtered: Option<bool>,
    /// The next record to hash, or one before it.
    next: Key,
    crc: u32,
}

impl Hashing {
    /// Starts the hash for a store with this index and floor. `revision` must not be below the
    /// floor.
    pub(crate) fn new(keys: Map<Entries>, compacted: i64, revision: i64) -> Self {
        let (next, crc) = (Key::MIN, crc32c::crc32c(b"key"));
        Self { keys, compacted, revision, is_filtered: None, next, crc }
    }

    /// Hashes records up to the bound. True when all records are hashed.
    pub(crate) fn step(&mut self, pin: &Pin<'_>, bound: HashBound) -> Result<bool, Fatal> {
        let revision = u64::try_from(self.revision).unwrap_or(0);
        let is_left = |(_, entry): (&[u8], Entry<'_>)| entry.survivor(revision).is_some();
        let is_filtered =
            *self.is_filtered.get_or_insert_with(|| self.keys.range(b"", None).any(is_left));
        // If compaction to the revision would keep nothing, the records at the floor count.
        let visible = if is_filtered { revision } else { self.compacted.max(0) as u64 };
        let end = self.next.main.saturating_add(bound.revisions);
        let (mut bytes, mut scratch) = (0, Vec::new());
        for stored in pin.history(self.next) {
            let stored = stored?;
            if stored.key.main as i64 > self.revision {
                break;
            }
            if bytes >= bound.bytes || stored.key.main >= end {
                self.next = stored.key;
                return Ok(false);
            }
            bytes += stored.head.len() + stored.value_len();
            let place = record::place(stored.key)?;
            if self.counts(place, visible, || record::user_key(&stored))? {
                let kv = record::key_value(&stored)?;
                self.crc = append(self.crc, place, kv, &mut scratch);
            }
        }
        Ok(true)
    }

    /// The result.
    pub(crate) fn hashed(&self) -> Hashed {
        let (compact_revision, hash_revision) = (self.compacted, self.revision);
        Hashed { hash: self.crc, compact_revision, hash_revision }
    }

    /// Rule 7.15: everything above the floor counts. Up to the floor, only records that are visible
    /// at one revision count, and no tombstones.
    fn counts<'k>(
        &self,
        place: Place,
        visible: u64,
        key: impl FnOnce() -> Result<&'k [u8], Fatal>,
    ) -> Result<bool, Fatal> {
        if place.main as i64 > self.compacted {
            return Ok(true);
        }
        if place.is_tombstone() {
            return Ok(false);
        }
        let Some(entry) = self.keys.get(key()?) else { return Ok(false) };
        Ok(entry.visible_at(visible).is_some_and(|version| version.place == place))
    }
}

/// Adds the hash of a new compaction, and drops the oldest.
pub(crate) fn remember(hashes: &mut Arc<[Hashed]>, hashed: Hashed) {
    let dropped = (hashes.len() + 1).saturating_sub(REMEMBERED);
    *hashes = hashes[dropped..].iter().copied().chain([hashed]).collect();
}

/// Continues the hash with the key and the value under which etcd stores a record.
fn append(crc: u32, place: Place, kv: KeyValueRef<'_>, scratch: &mut Vec<u8>) -> u32 {
    let mut stored_key = [0u8; 18];
    stored_key[..8].copy_from_slice(&place.main.to_be_bytes());
    stored_key[8] = b'_';
    stored_key[9..17].copy_from_slice(&place.sub().to_be_bytes());
    stored_key[17] = b't';
    let len = if place.is_tombstone() { 18 } else { 17 };
    let crc = crc32c::crc32c_append(crc, &stored_key[..len]);
    // In etcd, the stored record of a tombstone has only the key (rule 1.7).
    let kv = if place.is_tombstone() {
        KeyValueRef { key: kv.key, ..KeyValueRef::default() }
    } else {
        kv
    };
    crc_of_key_value(crc, kv, scratch)
}
