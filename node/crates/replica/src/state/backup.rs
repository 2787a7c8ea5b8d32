//! Backups: a member's state as an etcd snapshot file (a bbolt database). `etcdctl snapshot save`
//! downloads it, and both etcd and revd can restore a new cluster from it.
//!
//! The file is streamed, but its first pages contain its length and page offsets, which depend on
//! all the data. So the state is read twice: first only the record sizes ([`Source::measure`]),
//! then the data.
//!
//! | bucket | content |
//! |---|---|
//! | `alarm` | active alarms, except NOSPACE: a restored cluster has different disks |
//! | `auth`, `authUsers`, `authRoles` | users and roles, if the auth state was ever changed |
//! | `meta` | the compacted revision |
//! | `revdV2` | the nodes of the v2 API, if there are any; etcd ignores this bucket |
//! | `revdLimits` | the quotas and limits, if there are any; etcd ignores this bucket too |
//! | `lease` | all leases |
//! | `key` | the key history |
//!
//! Members are omitted, since a restored cluster has its own. Token secrets are omitted too, so
//! users must log in again.

use std::sync::Arc;

use prost::Message;
use revd_api::etcdserverpb::AlarmMember;
use revd_bolt::{Layout, Writer};
use revd_mvcc::LeaseId;
use revd_mvcc::store::{Export, ExportError, Fatal, Key, Lease, Table, Version};

use crate::auth::{self, AUTH, Auth};
use crate::command::AlarmType;
use crate::migration::step::PARTS;
use crate::state::journal::JOURNAL;
use crate::state::members::{ALARMS, CLUSTER, MEMBERS};
use crate::tenancy::Current;
use crate::v2::{self, V2};

const LEASE_BUCKET: &[u8] = b"lease";
/// The bucket with the nodes of the v2 API. The keys are sequence numbers.
pub const V2_BUCKET: &str = "revdV2";
/// The bucket with the quotas and limits, in one record.
pub const LIMITS_BUCKET: &str = "revdLimits";
const KEY_BUCKET: &[u8] = b"key";

/// The maximum key length in the `key` bucket: a revision plus the tombstone marker.
const REVISION_KEY_BYTES_MAX: usize = 18;

/// The longest key that bbolt stores.
const BBOLT_KEY_BYTES_MAX: usize = 32_768;

/// The state to back up. Its blocks are not reused while it or its backup exists.
#[derive(Debug)]
#[must_use = "this value keeps disk space until it is dropped"]
pub struct Source {
    export: Export,
    limits: Option<Arc<Current>>,
    /// Shared with the state machine, which counts the backups in progress.
    counted: Arc<()>,
}

/// A small bucket with its records.
type Bucket = (&'static [u8], Vec<(Vec<u8>, Vec<u8>)>);

/// A record of etcd's `lease` bucket.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseRow {
    /// The lease id.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The granted TTL in seconds.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// The remaining TTL at the last lease checkpoint; 0 if there was none.
    #[prost(int64, tag = "3")]
    pub remaining: i64,
}

impl LeaseRow {
    fn new(id: LeaseId, lease: Lease) -> Self {
        // etcd would take a mark that is above the TTL for the TTL.
        let remaining = if lease.remaining > lease.ttl { 0 } else { lease.remaining };
        Self { id: id.0, ttl: lease.ttl, remaining }
    }
}

impl Source {
    pub(crate) fn new(export: Export, limits: Option<Arc<Current>>, counted: &Arc<()>) -> Self {
        Self { export, limits, counted: Arc::clone(counted) }
    }

    /// The revision of the state.
    pub fn revision(&self) -> i64 {
        self.export.revision().0
    }

    /// Produces the backup in revd's native format instead of etcd's.
    pub fn stream(self) -> Stream {
        Stream { export: self.export.with_row_editor(portable_row), _counted: self.counted }
    }

    /// Measures all records to lay out the etcd snapshot file. This takes about 1 s per few million
    /// records.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn measure(self) -> Result<Backup, ExportError> {
        self.measure_with_progress(|_| {})
    }

    /// As [`Source::measure`], and calls `progress` with the size of each record of the history.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn measure_with_progress(
        self,
        mut progress: impl FnMut(usize),
    ) -> Result<Backup, ExportError> {
        let Self { export, limits, counted } = self;
        let (mut small, mut layout) = (small_buckets(&export)?, Layout::new());
        let record = limits.map(|it| (b"limits".to_vec(), it.limits.encode_to_vec()));
        small.extend(record.map(|record| (LIMITS_BUCKET.as_bytes(), vec![record])));
        for (name, records) in &small {
            layout.bucket(name);
            records.iter().for_each(|(key, value)| layout.record(key, value.len()));
        }
        layout.bucket(LEASE_BUCKET);
        export.leases(LeaseId(0), &mut |id, lease| {
            layout.record(&id.0.to_be_bytes(), LeaseRow::new(id, lease).encoded_len());
            true
        })?;
        layout.bucket(KEY_BUCKET);
        export.version_lengths(Key::MIN, &mut |version| {
            let (revision, len) = revision(version)?;
            let bytes = version.encoded_len()?;
            layout.record(&revision[..len], bytes);
            progress(bytes);
            Ok(true)
        })?;
        Ok(Backup {
            export,
            small,
            writer: layout.finish(),
            next: Cursor::Small,
            _counted: counted,
        })
    }
}

/// A backup in revd's native format: a Raft snapshot stream without the cluster-specific data. It
/// needs only one pass, and its length is not known in advance.
#[derive(Debug)]
#[must_use = "this value keeps disk space until it is dropped"]
pub struct Stream {
    export: Export,
    _counted: Arc<()>,
}

impl Stream {
    /// The next chunk, of about `budget` bytes, or one long record. `None` at the end.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn next_chunk(&mut self, budget: usize) -> Result<Option<Vec<u8>>, ExportError> {
        self.export.next_chunk(budget)
    }
}

/// Filters a row for a restored cluster: drops cluster-specific tables and token secrets.
fn portable_row(table: Table, key: Key, value: &[u8]) -> Option<Vec<u8>> {
    match table {
        MEMBERS | CLUSTER | ALARMS | PARTS | JOURNAL => None,
        AUTH => Some(auth::without_secret(key, value)),
        _ => Some(value.to_vec()),
    }
}

/// A record's key in the `key` bucket, and the key's length.
fn revision(version: &Version<'_>) -> Result<([u8; REVISION_KEY_BYTES_MAX], usize), Fatal> {
    let (main, sub) = version.revision();
    let mut key = [0; REVISION_KEY_BYTES_MAX];
    key[..8].copy_from_slice(&main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&sub.to_be_bytes());
    key[17] = b't';
    Ok((
        key,
        if version.is_deletion()? { REVISION_KEY_BYTES_MAX } else { REVISION_KEY_BYTES_MAX - 1 },
    ))
}

fn small_buckets(export: &Export) -> Result<Vec<Bucket>, ExportError> {
    let active = export.rows(ALARMS)?.into_iter().map(|(key, _)| key);
    let alarms = active.filter(|key| key.sub != u64::from(AlarmType::NoSpace.number()));
    let alarm = |key: Key| AlarmMember { member_id: key.main, alarm: key.sub as i32 };
    let mut meta = Vec::new();
    if export.compacted() > 0 {
        let revision = [&export.compacted().to_be_bytes()[..], b"_", &[0; 8]].concat();
        meta.push((b"finishedCompactRev".to_vec(), revision));
    }
    let mut alarms: Vec<_> = alarms.map(|key| (alarm(key).encode_to_vec(), Vec::new())).collect();
    // Member IDs are encoded as varints, which do not sort in numerical order.
    alarms.sort();
    alarms.dedup();
    let mut all: Vec<Bucket> = vec![(b"alarm", alarms), (b"meta", meta)];
    let rows = export.rows(AUTH)?;
    if !rows.is_empty() {
        all.extend(auth_buckets(&Auth::from_rows(rows)?));
    }
    let nodes = v2::encoded_nodes(export.rows(V2)?)?;
    if !nodes.is_empty() {
        let keys = (0_u64..).map(|number| number.to_be_bytes().to_vec());
        all.push((V2_BUCKET.as_bytes(), keys.zip(nodes).collect()));
    }
    // Such a record can only come from restoring a forged or corrupt file.
    let has_invalid_key = |(key, _): &(Vec<u8>, _)| !(1..=BBOLT_KEY_BYTES_MAX).contains(&key.len());
    if let Some((bucket, _)) = all.iter().find(|(_, records)| records.iter().any(has_invalid_key)) {
        let what = format!("a key for the bucket {} is empty or too long", bucket.escape_ascii());
        return Err(Fatal::corrupt_row(what).into());
    }
    Ok(all)
}

fn auth_buckets(auth: &Auth) -> [Bucket; 3] {
    let state = vec![
        (b"authEnabled".to_vec(), vec![u8::from(auth.is_enabled())]),
        (b"authRevision".to_vec(), auth.revision().to_be_bytes().to_vec()),
    ];
    let users = auth.users().filter_map(|name| {
        Some((name.as_bytes().to_vec(), auth.user(name)?.message(name).encode_to_vec()))
    });
    let roles = auth.roles().filter_map(|name| {
        Some((name.as_bytes().to_vec(), auth.role(name)?.message(name).encode_to_vec()))
    });
    [(b"auth", state), (b"authUsers", users.collect()), (b"authRoles", roles.collect())]
}

/// The next part of the file to write.
#[derive(Clone, Copy, Debug)]
enum Cursor {
    Small,
    /// The leases, starting at this one.
    Lease(LeaseId),
    /// The key history, starting at this record.
    Version(Key),
    Done,
}

/// A backup being written. It may be used on any thread while the member keeps running.
#[derive(Debug)]
#[must_use = "this value keeps disk space until it is dropped"]
pub struct Backup {
    export: Export,
    small: Vec<Bucket>,
    writer: Writer,
    next: Cursor,
    _counted: Arc<()>,
}

impl Backup {
    /// The length of the file, including the trailing hash.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a backup is never empty")]
    pub const fn len(&self) -> u64 {
        self.writer.len()
    }

    /// The next chunk of the file, of about `budget` bytes, or one long record. `None` at the end.
    /// After an error, the backup is unusable.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn next_chunk(&mut self, budget: usize) -> Result<Option<Vec<u8>>, ExportError> {
        while self.writer.ready() < budget && !matches!(self.next, Cursor::Done) {
            self.next = self.write(budget)?;
        }
        let chunk = self.writer.take();
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Writes records until `budget` bytes are buffered or the part ends. Returns the new cursor.
    fn write(&mut self, budget: usize) -> Result<Cursor, ExportError> {
        let Self { export, small, writer, next, .. } = self;
        let mut value = Vec::new();
        Ok(match *next {
            Cursor::Small => {
                for (name, records) in std::mem::take(small) {
                    writer.bucket(name);
                    records.iter().for_each(|(key, value)| writer.record(key, value));
                }
                writer.bucket(LEASE_BUCKET);
                Cursor::Lease(LeaseId(0))
            }
            Cursor::Lease(from) => {
                let resume_at = export.leases(from, &mut |id, lease| {
                    let within_budget = writer.ready() < budget;
                    if within_budget {
                        let row = LeaseRow::new(id, lease).encode_to_vec();
                        writer.record(&id.0.to_be_bytes(), &row);
                    }
                    within_budget
                })?;
                if resume_at.is_none() {
                    writer.bucket(KEY_BUCKET);
                }
                resume_at.map_or(Cursor::Version(Key::MIN), Cursor::Lease)
            }
            Cursor::Version(from) => {
                let resume_at = export.versions(from, &mut |version| {
                    let within_budget = writer.ready() < budget;
                    if within_budget {
                        value.clear();
                        version.encode(&mut value)?;
                        let (revision, len) = revision(version)?;
                        writer.record(&revision[..len], &value);
                    }
                    Ok(within_budget)
                })?;
                if resume_at.is_none() {
                    writer.finish();
                }
                resume_at.map_or(Cursor::Done, Cursor::Version)
            }
            Cursor::Done => Cursor::Done,
        })
    }
}
