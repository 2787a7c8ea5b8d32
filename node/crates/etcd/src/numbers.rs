//! Computes etcdutl's numbers from a database in etcd's format. Each function fails if what it
//! reads is corrupt.

#![allow(clippy::missing_errors_doc, reason = "the module's header covers all functions")]

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use crc32c::crc32c_append;
use prost::Message;
use revd_api::mvccpb::KeyValue;
use revd_bolt::{Database, Record};

type Work<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const KEY_BUCKET: &str = "key";

/// The length of a key in the `key` bucket. A tombstone's has one more byte.
const REVISION_BYTES: usize = 17;

/// The result of `snapshot status`.
#[derive(Debug, Default)]
pub struct Status {
    /// The CRC-32C of all bucket names, keys and values.
    pub hash: u32,
    /// The revision of the last record; 0 if there is none.
    pub revision: i64,
    /// The number of keys that exist.
    pub live_keys: usize,
    /// The number of records in the key history.
    pub records: u64,
}

/// The result of [`hash_keys`].
#[derive(Clone, Copy, Debug)]
pub struct KeyHash {
    /// The CRC-32C of the history.
    pub hash: u32,
    /// The last revision that it covers.
    pub revision: i64,
    /// The compacted revision.
    pub compacted: i64,
}

/// The position of a record in the key history.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Revision {
    main: i64,
    sub: i64,
    is_tombstone: bool,
}

impl Revision {
    fn parse(bytes: &[u8]) -> Work<Self> {
        let number = |at: usize| Some(i64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        match (number(0), bytes.get(8), number(9)) {
            (Some(main @ 0..), Some(b'_'), Some(sub @ 0..)) => {
                Ok(Self { main, sub, is_tombstone: bytes[REVISION_BYTES..] == *b"t" })
            }
            _ => Err(corrupt(bytes, &"it is not a revision").into()),
        }
    }
}

fn corrupt(revision: &[u8], why: &dyn std::fmt::Display) -> String {
    format!("record {} is corrupt ({why}); use another copy", revision.escape_ascii())
}

/// The key that a record of the history changes. It is a copy, so it does not retain the page.
fn key_of(record: &Record) -> Work<Box<[u8]>> {
    let kv = KeyValue::decode(record.value.clone()).map_err(|why| corrupt(&record.key, &why))?;
    Ok(kv.key[..].into())
}

/// The records of a bucket. A missing bucket counts as empty.
pub fn records(
    database: &Database,
    bucket: &str,
) -> Work<impl Iterator<Item = Result<Record, revd_bolt::Error>> + use<>> {
    Ok(database.bucket(bucket.as_bytes())?.into_iter().flat_map(|bucket| bucket.records()))
}

/// The key history, oldest first. A deletion has only its key and mod revision.
pub fn versions(database: &Database) -> Work<impl Iterator<Item = Work<KeyValue>> + use<>> {
    Ok(records(database, KEY_BUCKET)?.map(|record| -> Work<KeyValue> {
        let Record { key, value } = record?;
        let kv = KeyValue::decode(value).map_err(|why| corrupt(&key, &why))?;
        Ok(KeyValue { mod_revision: Revision::parse(&key)?.main, ..kv })
    }))
}

/// A value in the `meta` bucket.
pub fn meta(database: &Database, name: &str) -> Work<Option<Bytes>> {
    for record in records(database, "meta")? {
        let Record { key, value } = record?;
        if key == name {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// The storage version, such as `3.6.0`. It is empty before etcd 3.6, and in revd's snapshots.
pub fn storage_version(database: &Database) -> Work<String> {
    Ok(String::from_utf8_lossy(&meta(database, "storageVersion")?.unwrap_or_default()).into_owned())
}

/// The revision of the last compaction, finished or not; -1 if there was none.
pub fn compacted(database: &Database) -> Work<i64> {
    let mut compacted = -1;
    for name in ["finishedCompactRev", "scheduledCompactRev"] {
        if let Some(revision) = meta(database, name)? {
            compacted = compacted.max(Revision::parse(&revision)?.main);
        }
    }
    Ok(compacted)
}

/// Reads every page that is in use, and thereby checks the structure of the database.
pub fn status(database: &Database) -> Work<Status> {
    let (mut status, mut live) = (Status::default(), HashSet::new());
    for bucket in database.buckets()? {
        status.hash = crc32c_append(status.hash, bucket.name());
        for record in bucket.records() {
            let record = record?;
            status.hash = crc32c_append(crc32c_append(status.hash, &record.key), &record.value);
            if bucket.name() == KEY_BUCKET {
                let (revision, key) = (Revision::parse(&record.key)?, key_of(&record)?);
                (status.revision, status.records) = (revision.main, status.records + 1);
                if revision.is_tombstone {
                    live.remove(&key)
                } else {
                    live.insert(key)
                };
            }
        }
    }
    Ok(Status { live_keys: live.len(), ..status })
}

/// etcd's `HashKV` of the history up to revision `requested`, or of all of it for 0.
pub fn hash_keys(database: &Database, requested: i64) -> Work<KeyHash> {
    let compacted = compacted(database)?;
    let (mut current, mut live) = (compacted.max(1), HashMap::new());
    for record in records(database, KEY_BUCKET)? {
        let record = record?;
        let (revision, key) = (Revision::parse(&record.key)?, key_of(&record)?);
        current = current.max(revision.main);
        if requested == 0 || revision.main <= requested {
            if revision.is_tombstone {
                live.remove(&key)
            } else {
                live.insert(key, revision)
            };
        }
    }
    let last = if requested == 0 { current } else { requested };
    if last > current || (1..compacted).contains(&last) {
        let first = compacted.max(1);
        return Err(format!("it has no revision {last}; set --rev to {first} to {current}").into());
    }
    // Of the compacted records, etcd hashes those that are still live, or all if no key is live.
    let live: HashSet<Revision> = live.into_values().collect();
    let mut hash = crc32c::crc32c(KEY_BUCKET.as_bytes());
    for record in records(database, KEY_BUCKET)? {
        let Record { key, value } = record?;
        let revision = Revision::parse(&key)?;
        if revision.main > last {
            break;
        }
        let is_kept = revision.main > compacted || live.is_empty() || live.contains(&revision);
        if is_kept && !(revision.is_tombstone && revision.main == compacted) {
            hash = crc32c_append(crc32c_append(hash, &key), &value);
        }
    }
    Ok(KeyHash { hash, revision: last, compacted })
}
