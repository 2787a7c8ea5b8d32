//! The state hash: a rolling hash that shows whether two members have made the same changes.
//!
//! The hash after entry n is H(n) = hash(H(n - 1), n, effects of entry n). Two members that differ
//! at one index differ at all later ones, so a single comparison at a later index finds the
//! divergence. The state hash detects bugs and faulty memory; disk corruption is detected by the
//! checksums of the WAL and the database file. It does not protect against deliberate collisions.
//!
//! For each entry, one block is hashed (XXH3, 64 bits). It consists of 8-byte little-endian numbers
//! and byte strings:
//!
//! | field | holds |
//! |---|---|
//! | H(n - 1) | 0 before the first entry |
//! | index | n |
//! | outcome | bits 0–7: entry kind; bits 8–15: rejection code, or 0 |
//! | | bits 32–63: the number of leases granted, revoked or changed |
//! | counts | low half: the number of members; high half: of alarms, after the entry |
//! | revision | the key space revision after the entry |
//! | changes | the number of changed keys |
//! | length, bytes | the entry itself; length 0 if the entry changes only keys |
//! | each change | twice its sub-revision, plus 1 if it is a put; |
//! | | create revision; version; lease; |
//! | | low half: key length; high half: value length; key; value |
//! | v2 | only after a change to the v2 store: a hash of the rows that it wrote |
//!
//! A byte string of more than 512 bytes (`INLINE_BYTES_MAX`) is not copied into the block. Instead,
//! the block so far and the string are hashed separately, and both hashes start the next block. If
//! the block has more than 4,096 bytes (`BLOCK_BYTES_MAX`) before a change, its hash starts the
//! next block.
//!
//! The hash covers changes as they were *applied*, not as they were requested, so it detects a
//! cached command that differs from the one in the log. It omits:
//!
//! * The resulting leases, members, alarms and version. The entry describes them in full, and the
//!   `outcome` and `counts` fields show whether it took effect. If members disagree about a lease
//!   or an alarm, the next entry that depends on it gives different hashes.
//! * Compaction. The compacted revision follows from the entry and its outcome. How much history is
//!   already removed, and where records are stored, may differ between members.
//! * Responses, such as a transaction's reads, which change nothing.
//! * How entries were batched, checkpointed or decoded.
//!
//! Checkpoints and snapshots store the algorithm's number with the hash. If the stored algorithm is
//! a different one, the hash is unknown from then on and is not compared.
//!
//! Members that each imported their own etcd data directory have no common starting point. Their
//! hash starts at 0 with the first committed entry of a leader elected after the import. Their
//! databases may already contain different numbers of the earlier entries, but all of them apply
//! this one. Until then, their checkpoint metadata stores the special algorithm number 128.

use revd_mvcc::store::Change;
use revd_raft::{EntryKind, Index};
use xxhash_rust::xxh3::xxh3_64;

use crate::command::Rejected;
use crate::raft_log::store::kind_number;

/// The number of this release's hash algorithm.
pub const ALGORITHM: u8 = 1;

/// Stored instead of an algorithm if the hash starts with the next term.
const AWAITS_TERM: u8 = 128;

/// Byte strings longer than this are hashed without copying them.
const INLINE_BYTES_MAX: usize = 512;

/// A block longer than this is hashed before the next change is added.
const BLOCK_BYTES_MAX: usize = 4_096;

/// The effects of an entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effects<'a> {
    pub(crate) index: Index,
    pub(crate) kind: EntryKind,
    pub(crate) outcome: Result<(), Rejected>,
    /// The number of leases granted, revoked or changed.
    pub(crate) leases: usize,
    /// The number of members after the entry.
    pub(crate) members: usize,
    pub(crate) alarms: usize,
    /// The revision of the key space after the entry.
    pub(crate) revision: i64,
    pub(crate) changes: &'a [Change],
    /// The encoded entry; empty if it changes only keys.
    pub(crate) entry: &'a [u8],
    /// The hash of a change to the v2 store.
    pub(crate) v2: Option<u64>,
}

/// The hash of the state after the last entry.
#[derive(Debug)]
pub(crate) struct StateHash {
    value: Option<u64>,
    /// Whether the hash starts with the next term.
    awaits_term: bool,
    /// A reusable buffer for the block.
    block: Vec<u8>,
}

impl StateHash {
    /// The hash before the first entry.
    pub(crate) fn new() -> Self {
        Self { value: Some(0), awaits_term: false, block: Vec::new() }
    }

    /// A hash that starts with the next term.
    pub(crate) fn at_next_term() -> Self {
        Self::from_meta(AWAITS_TERM, 0)
    }

    /// Restores the hash from checkpoint metadata. It is unknown if the algorithm differs.
    pub(crate) fn from_meta(algorithm: u8, value: u64) -> Self {
        let value = (algorithm == ALGORITHM).then_some(value);
        Self { value, awaits_term: algorithm == AWAITS_TERM, block: Vec::new() }
    }

    /// The algorithm and the hash, for checkpoint metadata.
    pub(crate) fn to_meta(&self) -> (u8, u64) {
        let unknown = if self.awaits_term { AWAITS_TERM } else { 0 };
        self.value.map_or((unknown, 0), |value| (ALGORITHM, value))
    }

    /// The hash; `None` if it is unknown.
    pub(crate) fn value(&self) -> Option<u64> {
        self.value
    }

    /// Adds the effects of the next entry.
    pub(crate) fn add(&mut self, effects: Effects<'_>) {
        if self.awaits_term && effects.kind == EntryKind::Empty {
            (self.value, self.awaits_term) = (Some(0), false);
        }
        let Some(before) = self.value else { return };
        let Effects { index, kind, outcome, leases, members, alarms, revision, .. } = effects;
        let rejected = outcome.err().map_or(0, Rejected::number);
        let outcome = u64::from(kind_number(kind)) | u64::from(rejected) << 8;
        self.block.clear();
        self.numbers([
            before,
            index.0,
            outcome | (leases as u64) << 32,
            members as u64 | (alarms as u64) << 32,
            revision as u64,
            effects.changes.len() as u64,
            effects.entry.len() as u64,
        ]);
        self.bytes(effects.entry);
        for Change { is_put, sub, kv } in effects.changes {
            if self.block.len() > BLOCK_BYTES_MAX {
                let hash = xxh3_64(&self.block);
                self.block.clear();
                self.numbers([hash]);
            }
            self.numbers([
                sub << 1 | u64::from(*is_put),
                kv.create_revision as u64,
                kv.version as u64,
                kv.lease as u64,
                kv.key.len() as u64 | (kv.value.len() as u64) << 32,
            ]);
            self.bytes(&kv.key);
            self.bytes(&kv.value);
        }
        if let Some(effect) = effects.v2 {
            self.numbers([effect]);
        }
        self.value = Some(xxh3_64(&self.block));
    }

    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        self.block.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        if bytes.len() <= INLINE_BYTES_MAX {
            self.block.extend_from_slice(bytes);
        } else {
            let hashes = [xxh3_64(&self.block), xxh3_64(bytes)];
            self.block.clear();
            self.numbers(hashes);
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_mvcc::KeyValue;
    use revd_mvcc::store::Rejected as KeySpaceRejected;

    use super::*;

    fn put(key: &str, value: &[u8]) -> Change {
        let kv = KeyValue {
            key: key.to_owned().into(),
            value: value.to_vec().into(),
            create_revision: 5,
            mod_revision: 7,
            version: 2,
            lease: 9,
        };
        Change { is_put: true, sub: 0, kv }
    }

    fn effects<'a>(changes: &'a [Change], entry: &'a [u8]) -> Effects<'a> {
        Effects {
            index: Index(3),
            kind: EntryKind::Normal,
            outcome: Ok(()),
            leases: 1,
            members: 3,
            alarms: 0,
            revision: 7,
            changes,
            entry,
            v2: None,
        }
    }

    fn hash(effects: Effects<'_>) -> u64 {
        let mut hash = StateHash::new();
        hash.add(effects);
        hash.value().unwrap()
    }

    #[test]
    fn the_hash_of_known_entries_never_changes() {
        let changes = [put("key", b"value"), put("large", &[7; INLINE_BYTES_MAX + 1])];
        assert_eq!(hash(effects(&changes, b"entry")), GOLDEN);
    }

    const GOLDEN: u64 = 0xfee1_1d84_b3de_23ed;

    #[test]
    fn every_effect_of_an_entry_changes_the_hash() {
        let changes = [put("key", b"value")];
        let all = effects(&changes, b"");
        let edit = |edit: fn(&mut Change)| {
            let mut change = put("key", b"value");
            edit(&mut change);
            hash(effects(&[change], b""))
        };
        let mut hashes = vec![
            hash(all),
            hash(Effects { index: Index(4), ..all }),
            hash(Effects { kind: EntryKind::Configuration, ..all }),
            hash(Effects { outcome: Err(Rejected::NoSpace), ..all }),
            hash(Effects { outcome: Err(KeySpaceRejected::Compacted.into()), ..all }),
            hash(Effects { leases: 0, ..all }),
            hash(Effects { members: 2, ..all }),
            hash(Effects { alarms: 1, ..all }),
            hash(Effects { revision: 8, ..all }),
            hash(Effects { changes: &[], ..all }),
            hash(Effects { entry: b"e", ..all }),
            hash(Effects { v2: Some(0), ..all }),
            hash(Effects { v2: Some(1), ..all }),
            edit(|change| change.is_put = false),
            edit(|change| change.sub = 1),
            edit(|change| change.kv.create_revision = 7),
            edit(|change| change.kv.version = 1),
            edit(|change| change.kv.lease = 0),
            edit(|change| change.kv.key = "kev".into()),
            edit(|change| change.kv.value = "Value".into()),
            edit(|change| change.kv.value = vec![1; INLINE_BYTES_MAX + 1].into()),
            edit(|change| change.kv.value = vec![2; INLINE_BYTES_MAX + 1].into()),
        ];
        let count = hashes.len();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), count);
    }

    #[test]
    fn each_of_many_changes_changes_the_hash() {
        let mut changes: Vec<Change> = (0..200).map(|n| put(&format!("{n}"), b"value")).collect();
        let before = hash(effects(&changes, b""));
        for n in [0, 100, 199] {
            let kept = std::mem::replace(&mut changes[n], put("other", b"value"));
            assert_ne!(hash(effects(&changes, b"")), before, "change {n}");
            changes[n] = kept;
        }
    }

    #[test]
    fn an_entry_changes_all_later_hashes() {
        let hash = |first: &[u8]| {
            let mut hash = StateHash::new();
            hash.add(effects(&[], first));
            hash.add(effects(&[], b"second"));
            hash.value()
        };
        assert_ne!(hash(b"one"), hash(b"other"));
        assert_eq!(hash(b"one"), hash(b"one"));
    }

    #[test]
    fn a_missing_or_foreign_hash_stays_unknown() {
        for algorithm in [0, ALGORITHM + 1] {
            let mut hash = StateHash::from_meta(algorithm, 5);
            hash.add(effects(&[], b""));
            assert_eq!((hash.value(), hash.to_meta()), (None, (0, 0)));
        }
        let (algorithm, value) = StateHash::new().to_meta();
        assert_eq!(StateHash::from_meta(algorithm, value).value(), Some(0));
    }
}
