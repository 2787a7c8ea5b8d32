//! etcd-compatible `HashKV`: a checksum over the records, encoded as etcd would store them.

use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::View;
use crate::encode::crc_of_key_value;
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::{Entries, Entry, Map, RecordPos};
use crate::key_value::KeyValueRef;
use crate::record;

/// The number of most recent compaction hashes that are kept.
const COMPACTION_HASHES_MAX: usize = 10;

/// The result of [`View::hash_kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashed {
    /// CRC-32C over the hashed records.
    pub hash: u32,
    /// The compaction floor at the time of the hash; -1 if the store was never compacted.
    pub compact_revision: i64,
    /// The hashed revision.
    pub hash_revision: i64,
}

impl View {
    /// Hashes the history up to `revision`. 0 means the newest, and a negative revision hashes no
    /// records. Equal data, revision and `compact_revision` give equal hashes on every replica,
    /// regardless of sweep progress.
    ///
    /// The hashes of the last 10 compactions that this process has finished are cached. They cover
    /// the records as they were before the compaction, and report the previous floor as
    /// `compact_revision`. For any other revision the call reads the whole history, and pins its
    /// pages until it returns.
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
        let mut hashing = HashState::new(snapshot.keys.clone(), snapshot.compacted, revision);
        hashing.is_filtered = Some(is_filtered);
        hashing.step(&pin, HashBound { bytes: usize::MAX, revisions: u64::MAX })?;
        Ok(hashing.hashed())
    }

    /// Computes the `HashKV` of an etcd with the same history, whose revision was last raised to
    /// `bumped` by `etcdutl snapshot restore --bump-revision`. That leaves an empty record at this
    /// revision, which no compaction removes and which etcd's hash includes.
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
        let mut hashing = HashState::new(snapshot.keys.clone(), snapshot.compacted, revision);
        // etcd treats the empty record as a live key.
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
pub(crate) struct HashState {
    /// The index before the compaction has removed anything.
    keys: Map<Entries>,
    /// The compaction floor.
    compacted: i64,
    revision: i64,
    /// Whether compaction to `revision` would keep any record. If so, only those records are hashed
    /// at or below the floor. `None` until the first step computes it.
    is_filtered: Option<bool>,
    /// The next record to hash, or one before it.
    next: Key,
    crc: u32,
}

impl HashState {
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
        // If compaction to `revision` would keep nothing, hash the records visible at the floor.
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
            let pos = record::pos(stored.key)?;
            if self.counts(pos, visible, || record::user_key(&stored))? {
                let kv = record::key_value(&stored)?;
                self.crc = append(self.crc, pos, kv, &mut scratch);
            }
        }
        Ok(true)
    }

    /// The result.
    pub(crate) fn hashed(&self) -> Hashed {
        let (compact_revision, hash_revision) = (self.compacted, self.revision);
        Hashed { hash: self.crc, compact_revision, hash_revision }
    }

    /// Whether etcd hashes a record: everything above the floor, and at or below it only puts that
    /// are visible at revision `visible`.
    fn counts<'k>(
        &self,
        pos: RecordPos,
        visible: u64,
        key: impl FnOnce() -> Result<&'k [u8], Fatal>,
    ) -> Result<bool, Fatal> {
        if pos.main as i64 > self.compacted {
            return Ok(true);
        }
        if pos.is_tombstone() {
            return Ok(false);
        }
        let Some(entry) = self.keys.get(key()?) else { return Ok(false) };
        Ok(entry.visible_at(visible).is_some_and(|version| version.pos == pos))
    }
}

/// Adds the hash of a new compaction, and drops the oldest.
pub(crate) fn remember(hashes: &mut Arc<[Hashed]>, hashed: Hashed) {
    let dropped = (hashes.len() + 1).saturating_sub(COMPACTION_HASHES_MAX);
    *hashes = hashes[dropped..].iter().copied().chain([hashed]).collect();
}

/// Extends the hash with the key and value under which etcd stores a record.
fn append(crc: u32, pos: RecordPos, kv: KeyValueRef<'_>, scratch: &mut Vec<u8>) -> u32 {
    let mut stored_key = [0u8; 18];
    stored_key[..8].copy_from_slice(&pos.main.to_be_bytes());
    stored_key[8] = b'_';
    stored_key[9..17].copy_from_slice(&pos.sub().to_be_bytes());
    stored_key[17] = b't';
    let len = if pos.is_tombstone() { 18 } else { 17 };
    let crc = crc32c::crc32c_append(crc, &stored_key[..len]);
    // etcd stores only the key in a tombstone's record.
    let kv =
        if pos.is_tombstone() { KeyValueRef { key: kv.key, ..KeyValueRef::default() } } else { kv };
    crc_of_key_value(crc, kv, scratch)
}
