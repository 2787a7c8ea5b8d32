//! The on-disk encoding of a key's versions (records) in the B+tree that holds the store's history.
//!
//! A record's B+tree key is (main, sub, kind): its revision, its sub-revision, and whether it is a
//! put or a tombstone. The record's *head* holds all other fields except the value. The B+tree
//! stores a large value apart from its head, so rebuilding the index, removing compacted records
//! and keys-only reads do not touch large values:
//!
//! ```text
//! head of a put       := flags:u8  age:varint  version:varint  lease:zigzag  key_field
//! head of a tombstone := flags:u8  key_field
//! key_field           := key                      if flags = 0
//!                      | key length:varint        if flags = 1
//! ```
//!
//! `age` is the difference between the record's revision and its create revision. If `flags` is 1,
//! the key is too long for the head, and is stored in front of the value instead.

use std::borrow::Cow;

use bytes::Bytes;
use revd_btree::internal::{GROUP_LEN, cached_records};
use revd_btree::{Key, Pin, Record};

use crate::encode::{put_varint, take_varint};
use crate::error::Fatal;
use crate::events::Change;
use crate::index::RecordPos;
use crate::key_value::KeyValueRef;
use crate::work;

/// The kind of a put's record.
pub(crate) const PUT: u8 = 0;
/// The kind of a tombstone.
pub(crate) const TOMBSTONE: u8 = 1;

/// Longer keys are stored in front of the value, not in the head. This is half of the head size
/// that the tree is guaranteed to accept.
const HEAD_KEY_MAX: usize = 8 * 1024;
/// The maximum size of a put's value, plus its key if that is longer than 8 KiB.
pub const RECORD_BYTES_MAX: usize = revd_btree::VALUE_BYTES_MAX;
const KEY_IN_HEAD: u8 = 0;
const KEY_IN_VALUE: u8 = 1;

/// The key of a record in the history tree.
pub(crate) fn tree_key(pos: RecordPos) -> Key {
    let kind = if pos.is_tombstone() { TOMBSTONE } else { PUT };
    Key { main: pos.main, sub: pos.sub(), kind }
}

/// Converts a history tree key into a record position.
pub(crate) fn pos(key: Key) -> Result<RecordPos, Fatal> {
    let bad = |reason| Fatal::BadRecord { main: key.main, sub: key.sub, reason };
    if key.kind > TOMBSTONE {
        return Err(bad("it is neither a put nor a tombstone"));
    }
    if key.main >= RecordPos::MAIN_END {
        return Err(bad("revision out of bounds"));
    }
    if key.sub >= RecordPos::SUB_END {
        return Err(bad("sub-revision out of bounds"));
    }
    Ok(RecordPos::new(key.main, key.sub, key.kind == TOMBSTONE))
}

/// A decoded head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head<'a> {
    pub(crate) key_location: KeyLocation<'a>,
    pub(crate) create: u64,
    pub(crate) version: u64,
    pub(crate) lease: i64,
}

/// Where the key of a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyLocation<'a> {
    InHead(&'a [u8]),
    /// The key is the first part of the value; this is its length.
    InValue(usize),
}

/// The length of everything that is stored outside the head. An error if it is too long.
pub(crate) fn check_len(key: &[u8], value: &[u8]) -> Result<usize, Fatal> {
    let bytes = value.len() + if key.len() > HEAD_KEY_MAX { key.len() } else { 0 };
    if bytes > RECORD_BYTES_MAX {
        let (what, limit) = ("a value (including its key, if over 8 KiB)", RECORD_BYTES_MAX);
        return Err(Fatal::TooLarge { what, bytes, limit });
    }
    Ok(bytes)
}

/// Encodes the head of `kv` into `head`, which is cleared first. Returns the bytes to store as the
/// tree's value: the value, preceded by the key if that is long.
pub(crate) fn encode<'a>(is_put: bool, kv: KeyValueRef<'a>, head: &mut Vec<u8>) -> Cow<'a, [u8]> {
    if encode_head(is_put, kv, head) { [kv.key, kv.value].concat().into() } else { kv.value.into() }
}

/// Writes the head of `kv` into `head`, which is cleared first. True if the key must be stored
/// before the value.
fn encode_head(is_put: bool, kv: KeyValueRef<'_>, head: &mut Vec<u8>) -> bool {
    head.clear();
    let is_long = kv.key.len() > HEAD_KEY_MAX;
    head.push(if is_long { KEY_IN_VALUE } else { KEY_IN_HEAD });
    if is_put {
        put_varint((kv.mod_revision - kv.create_revision) as u64, head);
        put_varint(kv.version as u64, head);
        put_varint((kv.lease << 1 ^ kv.lease >> 63) as u64, head);
    }
    if is_long {
        put_varint(kv.key.len() as u64, head);
    } else {
        head.extend_from_slice(kv.key);
    }
    is_long
}

/// Decodes a head.
#[inline]
pub(crate) fn decode_head(pos: RecordPos, head: &[u8]) -> Result<Head<'_>, Fatal> {
    try_decode_head(pos, head).ok_or(Fatal::BadRecord {
        main: pos.main,
        sub: pos.sub(),
        reason: "its metadata cannot be decoded",
    })
}

#[inline]
fn try_decode_head(pos: RecordPos, head: &[u8]) -> Option<Head<'_>> {
    let (&flags, mut rest) = head.split_first()?;
    let (mut create, mut version, mut lease) = (0, 0, 0);
    if !pos.is_tombstone() {
        create = pos.main.checked_sub(take_varint(&mut rest)?)?;
        version = take_varint(&mut rest)?;
        let zigzag = take_varint(&mut rest)?;
        lease = (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64);
        if version == 0 || i64::try_from(version).is_err() {
            return None;
        }
    }
    let key_location = match flags {
        KEY_IN_HEAD => KeyLocation::InHead(rest),
        KEY_IN_VALUE => KeyLocation::InValue(usize::try_from(take_varint(&mut rest)?).ok()?),
        _ => return None,
    };
    Some(Head { key_location, create, version, lease })
}

/// The key and the value of a record.
#[inline]
pub(crate) fn key_and_value<'a>(
    record: &Record<'a>,
    key_location: KeyLocation<'a>,
) -> Result<(&'a [u8], &'a [u8]), Fatal> {
    let value = record.value()?;
    match key_location {
        KeyLocation::InHead(key) => Ok((key, value)),
        KeyLocation::InValue(len) => value.split_at_checked(len).ok_or(Fatal::BadRecord {
            main: record.key.main,
            sub: record.key.sub,
            reason: "its key length exceeds the stored data",
        }),
    }
}

/// A record as clients see it.
#[inline]
pub(crate) fn key_value<'a>(record: &Record<'a>) -> Result<KeyValueRef<'a>, Fatal> {
    let pos = pos(record.key)?;
    let head = decode_head(pos, record.head)?;
    let (key, value) = key_and_value(record, head.key_location)?;
    Ok(KeyValueRef {
        key,
        create_revision: head.create as i64,
        mod_revision: pos.main as i64,
        version: head.version as i64,
        value,
        lease: head.lease,
    })
}

/// The key of a record. Only a very long key needs the value.
pub(crate) fn user_key<'a>(record: &Record<'a>) -> Result<&'a [u8], Fatal> {
    match decode_head(pos(record.key)?, record.head)?.key_location {
        KeyLocation::InHead(key) => Ok(key),
        key_location @ KeyLocation::InValue(_) => Ok(key_and_value(record, key_location)?.0),
    }
}

/// The size of a record's key and value, if `key` is its key.
pub(crate) fn len(record: &Record<'_>, key: &[u8]) -> usize {
    record.value_len() + if key.len() > HEAD_KEY_MAX { 0 } else { key.len() }
}

/// The key of a record whose value cannot be read, unless it was stored with that.
pub(crate) fn key_in_head(at: Key, head: &[u8]) -> Option<&[u8]> {
    match try_decode_head(pos(at).ok()?, head)?.key_location {
        KeyLocation::InHead(key) => Some(key),
        KeyLocation::InValue(_) => None,
    }
}

/// Checks that a version from another store, with sub-revision `sub`, is valid and comes after the
/// record `last`. Returns its (main, sub), or the reason why it is invalid.
pub(crate) fn check_external(
    last: (u64, u64),
    is_put: bool,
    sub: u64,
    kv: KeyValueRef<'_>,
) -> Result<(u64, u64), &'static str> {
    let KeyValueRef { key, create_revision, mod_revision, version, value, .. } = kv;
    let main = u64::try_from(mod_revision).map_err(|_| "its revision is negative")?;
    if (main, sub) <= last {
        return Err("it is not newer than the previous record");
    }
    if main >= RecordPos::MAIN_END || sub >= RecordPos::SUB_END {
        return Err("its revision is out of bounds");
    }
    if is_put && (create_revision < 1 || create_revision > mod_revision || version < 1) {
        return Err("its version or create revision is out of range");
    }
    if key.is_empty() {
        return Err("its key is empty");
    }
    check_len(key, value).map_err(|_| "it is too long")?;
    Ok((main, sub))
}

/// Checks that a record from another replica can be decoded, and returns the reason if not.
pub(crate) fn check(key: Key, head: &[u8], value: &[u8]) -> Result<(), &'static str> {
    let reason = |fatal| match fatal {
        Fatal::BadRecord { reason, .. } => reason,
        _ => "it cannot be read",
    };
    let head = pos(key).and_then(|pos| decode_head(pos, head)).map_err(reason)?;
    match head.key_location {
        KeyLocation::InHead([]) => Err("its key is empty"),
        KeyLocation::InValue(0) => Err("its key is empty"),
        KeyLocation::InValue(len) if len > value.len() => {
            Err("its key length exceeds the stored data")
        }
        KeyLocation::InHead(_) | KeyLocation::InValue(_) => Ok(()),
    }
}

/// Fewer records are looked up one by one.
pub(crate) const GROUP_LEN_MIN: usize = 4;

/// Loads records from the published tree and from the writer's unpublished changes.
#[derive(Clone)]
pub(crate) struct Records<'a> {
    pin: Pin<'a>,
    pending: &'a [Change],
}

impl<'a> Records<'a> {
    pub(crate) fn new(pin: Pin<'a>, pending: &'a [Change]) -> Self {
        Self { pin, pending }
    }

    /// A copy whose reads fail instead of waiting for the disk.
    pub(crate) fn cached_only(&self) -> Self {
        Self { pin: self.pin.clone().may_wait(false), pending: self.pending }
    }

    /// The state of the tree that is read.
    pub(crate) fn pin(&self) -> &Pin<'a> {
        &self.pin
    }

    /// The record at `pos`, with its value. `key` is the key under which the index lists it.
    pub(crate) fn load(&self, key: &[u8], pos: RecordPos) -> Result<KeyValueRef<'_>, Fatal> {
        if let Some(change) = self.pending(pos) {
            return Ok(change.kv.as_ref());
        }
        let record = self.record(key, pos)?;
        let kv = key_value(&record)?;
        check_key(pos, kv.key == key)?;
        work::add(kv.value.len() / work::UNIT_BYTES);
        Ok(kv)
    }

    /// As [`Records::load`] for each, until their values reach `bytes_max`.
    #[cfg(feature = "db")]
    pub(crate) fn load_all(
        &self,
        wanted: &[(&[u8], RecordPos)],
        bytes_max: usize,
    ) -> Result<Vec<KeyValueRef<'_>>, Fatal> {
        let (mut loaded, mut bytes) = (Vec::with_capacity(wanted.len()), 0);
        for group in wanted.chunks(GROUP_LEN) {
            let found =
                (group.len() >= GROUP_LEN_MIN).then(|| self.load_group(group.iter().copied()));
            for (at, &(key, pos)) in group.iter().enumerate() {
                let kv =
                    found.as_ref().and_then(|it| it[at]).map_or_else(|| self.load(key, pos), Ok)?;
                loaded.push(kv);
                bytes += key.len() + kv.value.len();
                if bytes >= bytes_max {
                    return Ok(loaded);
                }
            }
        }
        Ok(loaded)
    }

    /// The record at `pos`, which must be in the index. With `keys_only` its value is empty.
    pub(crate) fn load_at(
        &self,
        pos: RecordPos,
        keys_only: bool,
    ) -> Result<KeyValueRef<'_>, Fatal> {
        if let Some(change) = self.pending(pos) {
            let kv = change.kv.as_ref();
            return Ok(if keys_only { KeyValueRef { value: &[], ..kv } } else { kv });
        }
        let record = self.record(b"", pos)?;
        if !keys_only {
            return key_value(&record);
        }
        let head = decode_head(pos, record.head)?;
        Ok(KeyValueRef {
            key: user_key(&record)?,
            create_revision: head.create as i64,
            mod_revision: pos.main as i64,
            version: head.version as i64,
            value: &[],
            lease: head.lease,
        })
    }

    /// The record at `pos`, without its value.
    pub(crate) fn load_head(&self, key: &[u8], pos: RecordPos) -> Result<Meta, Fatal> {
        if let Some(change) = self.pending(pos) {
            let kv = &change.kv;
            let (create, version) = (kv.create_revision as u64, kv.version as u64);
            return Ok(Meta { create, version, lease: kv.lease });
        }
        let record = self.record(key, pos)?;
        let head = decode_head(pos, record.head)?;
        if let KeyLocation::InHead(stored_key) = head.key_location {
            check_key(pos, stored_key == key)?;
        }
        Ok(Meta { create: head.create, version: head.version, lease: head.lease })
    }

    /// As [`Records::load`], but returns `None` unless the record is in memory and intact.
    pub(crate) fn load_cached(&self, key: &[u8], pos: RecordPos) -> Option<KeyValueRef<'_>> {
        match self.pending(pos) {
            Some(change) => Some(change.kv.as_ref()),
            None => {
                let kv = key_value(&self.pin.cached_record(tree_key(pos))?).ok()?;
                work::add(1 + kv.value.len() / work::UNIT_BYTES);
                (kv.key == key).then_some(kv)
            }
        }
    }

    /// As [`Records::load_cached`] for each of at most [`GROUP_LEN`] records, but faster. It finds
    /// fewer of them.
    pub(crate) fn load_group<'k>(
        &self,
        wanted: impl Iterator<Item = (&'k [u8], RecordPos)> + Clone,
    ) -> [Option<KeyValueRef<'_>>; GROUP_LEN] {
        let (mut keys, mut loaded) = ([Key::MIN; GROUP_LEN], [None; GROUP_LEN]);
        let len =
            keys.iter_mut().zip(wanted.clone()).map(|(key, it)| *key = tree_key(it.1)).count();
        let records = cached_records(&self.pin, &keys[..len]);
        for (loaded, (record, (key, _))) in loaded.iter_mut().zip(records.zip(wanted)) {
            *loaded = record.and_then(|it| key_value(&it).ok()).filter(|kv| kv.key == key);
        }
        loaded
    }

    fn pending(&self, pos: RecordPos) -> Option<&'a Change> {
        let first = self.pending.first()?;
        if (pos.main as i64) < first.kv.mod_revision {
            return None;
        }
        let wanted = (pos.main as i64, pos.sub());
        let at = self.pending.binary_search_by_key(&wanted, |c| (c.kv.mod_revision, c.sub)).ok()?;
        Some(&self.pending[at])
    }

    fn record(&self, key: &[u8], pos: RecordPos) -> Result<Record<'_>, Fatal> {
        work::add(1);
        self.pin.record(tree_key(pos))?.ok_or_else(|| missing(key, pos))
    }
}

/// The error for a record that the index lists under `key`, but that the tree lacks.
pub(crate) fn missing(key: &[u8], pos: RecordPos) -> Fatal {
    Fatal::MissingRecord { key: Bytes::copy_from_slice(key), main: pos.main, sub: pos.sub() }
}

/// The contents of a head, without the key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Meta {
    pub(crate) create: u64,
    pub(crate) version: u64,
    pub(crate) lease: i64,
}

fn check_key(pos: RecordPos, is_same: bool) -> Result<(), Fatal> {
    let reason = "its key differs from the one in the index";
    let bad = Fatal::BadRecord { main: pos.main, sub: pos.sub(), reason };
    if is_same { Ok(()) } else { Err(bad) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_round_trip() {
        for key in [vec![b'k'; 1], vec![b'k'; HEAD_KEY_MAX], vec![b'k'; HEAD_KEY_MAX + 1]] {
            for lease in [0, 1, -1, i64::MAX, i64::MIN] {
                let kv = KeyValueRef {
                    key: &key,
                    create_revision: 5,
                    mod_revision: 900,
                    version: 77,
                    value: b"v",
                    lease,
                };
                let mut bytes = Vec::new();
                let is_long = encode_head(true, kv, &mut bytes);
                let head = decode_head(RecordPos::new(900, 3, false), &bytes).unwrap();
                let key_location = if is_long {
                    KeyLocation::InValue(key.len())
                } else {
                    KeyLocation::InHead(&key)
                };
                assert_eq!(is_long, key.len() > HEAD_KEY_MAX);
                assert_eq!(head, Head { key_location, create: 5, version: 77, lease });
                encode_head(false, kv, &mut bytes);
                let head = decode_head(RecordPos::new(900, 3, true), &bytes).unwrap();
                assert_eq!(head, Head { key_location, create: 0, version: 0, lease: 0 });
            }
        }
    }

    #[test]
    fn corrupt_heads_are_errors() {
        for head in [&b""[..], b"\0", b"\0\x80", b"\0\x05\x00\x00k", b"\x02\0\x01\0k"] {
            assert!(decode_head(RecordPos::new(9, 0, false), head).is_err(), "{head:?}");
        }
        assert!(pos(Key { main: 1, sub: 0, kind: 7 }).is_err());
        assert!(pos(Key { main: 1, sub: 1 << 31, kind: 0 }).is_err());
        assert!(pos(Key { main: 1 << 56, sub: 0, kind: 0 }).is_err());
        assert!(
            decode_head(RecordPos::new(9, 0, false), b"\0\x0a\x01\0k").is_err(),
            "age over main"
        );
    }
}
