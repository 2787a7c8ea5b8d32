//! etcd-compatible `HashKV`: a checksum over the records, encoded as etcd would store them.

use std::ops::Range;
use std::sync::Arc;

use revd_btree::{Key, Pin};

use super::View;
use crate::encode::{crc_of_key_value, encode_key_value, key_value_len};
use crate::error::{ReadError, Rejected};
use crate::index::{Entry, KeyIndex, RecordPos};
use crate::key_value::KeyValueRef;
use crate::record;

/// The number of most recent compaction hashes that are kept.
pub(crate) const COMPACTION_HASHES_MAX: usize = 10;

/// Small records are hashed in batches of this size, because a short checksum is slow per byte.
const BATCH_BYTES: usize = 32 << 10;

/// The result of [`View::hash_kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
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
    /// pages until it returns. The same holds for the first compactions after opening a store with
    /// more than 32 MiB of large values; the README has the reason.
    ///
    /// # Errors
    /// [`Rejected::FutureRevision`] or [`Rejected::Compacted`]; [`ReadError::Fatal`] if storage
    /// fails; [`ReadError::Abandoned`] for a handle of [`View::cancellable`].
    pub fn hash_kv(&self, revision: i64) -> Result<KvHash, ReadError> {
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
        let has_live_keys = if revision == snapshot.revision {
            snapshot.key_count > 0
        } else {
            snapshot.keys.range(b"", None).any(|(_, entry)| counts_live(entry))
        };
        let mut hashing = HashState::new(snapshot.compacted, revision, has_live_keys);
        hashing.read(self, &snapshot.keys, &pin, 0..u64::MAX)?;
        Ok(hashing.hashed())
    }

    /// Computes the `HashKV` of an etcd with the same history, whose revision was last raised to
    /// `bumped` by `etcdutl snapshot restore --bump-revision`. That leaves an empty record at this
    /// revision, which no compaction removes and which etcd's hash includes.
    ///
    /// # Errors
    /// As [`View::hash_kv`].
    pub fn hash_kv_after_bump(&self, revision: i64, bumped: u64) -> Result<KvHash, ReadError> {
        let (snapshot, pin) = self.pinned();
        let revision = if revision == 0 { snapshot.revision } else { revision };
        if revision < snapshot.compacted {
            return Err(Rejected::Compacted.into());
        }
        if revision > snapshot.revision {
            return Err(Rejected::FutureRevision.into());
        }
        // etcd treats the empty record as a live key.
        let mut hashing = HashState::new(snapshot.compacted, revision, true);
        hashing.read(self, &snapshot.keys, &pin, 0..bumped)?;
        let stored_key = [&bumped.to_be_bytes()[..], b"_", &[0; 8]].concat();
        hashing.crc = crc32c::crc32c_append(hashing.crc, &stored_key);
        hashing.read(self, &snapshot.keys, &pin, bumped..u64::MAX)?;
        Ok(hashing.hashed())
    }
}

/// An unfinished hash of the history up to a revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashState {
    /// The compaction floor.
    compacted: i64,
    revision: i64,
    /// At or below the floor, etcd hashes only the puts that are visible at this revision.
    visible: u64,
    pub(crate) crc: u32,
}

impl HashState {
    /// Starts a hash. `has_live_keys` says whether compaction to `revision` would keep any record.
    pub(crate) fn new(compacted: i64, revision: i64, has_live_keys: bool) -> Self {
        let visible = if has_live_keys { revision } else { compacted }.max(0) as u64;
        Self { compacted, revision, visible, crc: crc32c::crc32c(b"key") }
    }

    /// Hashes the records of these revisions.
    fn read(
        &mut self,
        view: &View,
        keys: &KeyIndex,
        pin: &Pin<'_>,
        mains: Range<u64>,
    ) -> Result<(), ReadError> {
        let mut batch = Vec::with_capacity(2 * BATCH_BYTES);
        for stored in
            pin.history(Key::new(mains.start, 0, 0)).with_values(Key::new(mains.end, 0, 0))
        {
            let stored = view.unless_cancelled(stored.map_err(ReadError::from))?;
            if stored.key.main as i64 > self.revision || stored.key.main >= mains.end {
                break;
            }
            crate::work::add(1);
            let (pos, key) = (record::pos(stored.key)?, record::user_key(&stored)?);
            if self.covers(pos, || keys.get(key)) {
                let (len, kv) = as_in_etcd(pos, record::key_value(&stored)?);
                batch.extend_from_slice(&stored_key(pos)[..len]);
                encode_key_value(kv, &mut batch);
            }
            if batch.len() >= BATCH_BYTES {
                self.crc = crc32c::crc32c_append(self.crc, &batch);
                batch.clear();
            }
        }
        self.crc = crc32c::crc32c_append(self.crc, &batch);
        Ok(())
    }

    /// The result.
    pub(crate) fn hashed(&self) -> KvHash {
        let (compact_revision, hash_revision) = (self.compacted, self.revision);
        KvHash { hash: self.crc, compact_revision, hash_revision }
    }

    /// Whether etcd hashes a record, given the index entry of its key.
    pub(crate) fn covers<'k>(&self, pos: RecordPos, entry: impl Fn() -> Option<Entry<'k>>) -> bool {
        if pos.main as i64 > self.compacted {
            return pos.main as i64 <= self.revision;
        }
        entry().and_then(|entry| entry.visible_at(self.visible)).is_some_and(|it| it.pos == pos)
    }
}

/// Adds the hash of a new compaction, and drops the oldest.
pub(crate) fn push_compaction_hash(hashes: &mut Arc<[KvHash]>, hashed: KvHash) {
    let dropped = (hashes.len() + 1).saturating_sub(COMPACTION_HASHES_MAX);
    *hashes = hashes[dropped..].iter().copied().chain([hashed]).collect();
}

/// Extends the hash with the key and value under which etcd stores a record.
pub(crate) fn hash_record(
    crc: u32,
    pos: RecordPos,
    kv: KeyValueRef<'_>,
    scratch: &mut Vec<u8>,
) -> u32 {
    let (len, kv) = as_in_etcd(pos, kv);
    crc_of_key_value(crc32c::crc32c_append(crc, &stored_key(pos)[..len]), kv, scratch)
}

/// The key under which etcd stores a tombstone. That of a put lacks the last byte.
fn stored_key(pos: RecordPos) -> [u8; 18] {
    let mut key = [0u8; 18];
    key[..8].copy_from_slice(&pos.main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&pos.sub().to_be_bytes());
    key[17] = b't';
    key
}

/// The number of bytes that [`hash_record`] hashes.
pub(crate) fn hashed_len(pos: RecordPos, kv: KeyValueRef<'_>) -> u32 {
    let (len, kv) = as_in_etcd(pos, kv);
    (len + key_value_len(kv)) as u32
}

/// The length of the key under which etcd stores a record, and the fields that it stores.
fn as_in_etcd(pos: RecordPos, kv: KeyValueRef<'_>) -> (usize, KeyValueRef<'_>) {
    match pos.is_tombstone() {
        true => (18, KeyValueRef { key: kv.key, ..KeyValueRef::default() }),
        false => (17, kv),
    }
}
