//! A backup: the state of a member as a file of etcd. `etcdctl snapshot save` gets it, and etcd or
//! revd can begin a new cluster with it.
//!
//! The file has its length and its own places at the front, so the state is read twice: first the
//! lengths alone ([`Source::measure`]), then everything.
//!
//! | bucket | content |
//! |---|---|
//! | `alarm` | standing alarms, but for NOSPACE: a new cluster has other disks |
//! | `auth`, `authUsers`, `authRoles` | users and roles, if there was ever a change of them |
//! | `meta` | the compacted revision |
//! | `lease` | all leases |
//! | `key` | the history |
//!
//! Members are left out, since a new cluster has others. So are the secrets for tokens: users log
//! in again.

use std::sync::Arc;

use prost::Message;
use revd_api::etcdserverpb::AlarmMember;
use revd_bolt::{Layout, Writer};
use revd_mvcc::{Export, ExportError, Fatal, Key, Lease, LeaseId, Table, Version};

use crate::auth::{self, AUTH, Auth};
use crate::command::AlarmType;
use crate::follow::PARTS;
use crate::members::{ALARMS, CLUSTER, MEMBERS};

const LEASE: &[u8] = b"lease";
const HISTORY: &[u8] = b"key";

/// The longest key in the bucket of the history: a revision, and the mark of a deletion.
const REVISION: usize = 18;

/// The longest key that bbolt stores.
const BBOLT_KEY_BYTES_MAX: usize = 32_768;

/// The state of which a backup is to be made. While it or the backup exists, compaction waits.
#[derive(Debug)]
#[must_use = "compaction waits as long as this exists"]
pub struct Source {
    export: Export,
    /// Shared with the machine, which counts the backups under way.
    counted: Arc<()>,
}

/// A small bucket with its records.
type Bucket = (&'static [u8], Vec<(Vec<u8>, Vec<u8>)>);

/// A lease as a record of etcd's bucket `lease`.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseRow {
    /// The number by which clients name the lease.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The seconds that were granted.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// The seconds that were left at the last checkpoint; 0 if there was none.
    #[prost(int64, tag = "3")]
    pub remaining: i64,
}

impl LeaseRow {
    fn new(id: LeaseId, lease: Lease) -> Self {
        Self { id: id.0, ttl: lease.ttl, remaining: lease.remaining }
    }
}

impl Source {
    pub(crate) fn new(export: Export, counted: &Arc<()>) -> Self {
        Self { export, counted: Arc::clone(counted) }
    }

    /// Goes on in revd's own form.
    pub fn stream(self) -> Stream {
        Stream { export: self.export.editing(for_others), _counted: self.counted }
    }

    /// Reads how long everything is. This takes about a second for each few million records.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn measure(self) -> Result<Backup, ExportError> {
        let Self { export, counted } = self;
        let (small, mut layout) = (small_buckets(&export)?, Layout::new());
        for (name, records) in &small {
            layout.bucket(name);
            records.iter().for_each(|(key, value)| layout.record(key, value.len()));
        }
        layout.bucket(LEASE);
        export.leases(LeaseId(0), &mut |id, lease| {
            layout.record(&id.0.to_be_bytes(), LeaseRow::new(id, lease).encoded_len());
            true
        })?;
        layout.bucket(HISTORY);
        export.versions(Key::MIN, &mut |version| {
            let (revision, len) = revision(version)?;
            layout.record(&revision[..len], version.encoded_len()?);
            Ok(true)
        })?;
        Ok(Backup { export, small, writer: layout.finish(), next: Next::Small, _counted: counted })
    }
}

/// The same state in revd's own form, which is a snapshot for other members without what belongs to
/// one cluster alone. It is read once, and has no length at its front.
#[derive(Debug)]
#[must_use = "compaction waits as long as this exists"]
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

/// What a new cluster gets of a row.
fn for_others(table: Table, key: Key, value: &[u8]) -> Option<Vec<u8>> {
    match table {
        MEMBERS | CLUSTER | ALARMS | PARTS => None,
        AUTH => Some(auth::without_secret(key, value)),
        _ => Some(value.to_vec()),
    }
}

/// The key of a record in the bucket of the history, and its length.
fn revision(version: &Version<'_>) -> Result<([u8; REVISION], usize), Fatal> {
    let (main, sub) = version.revision();
    let mut key = [0; REVISION];
    key[..8].copy_from_slice(&main.to_be_bytes());
    key[8] = b'_';
    key[9..17].copy_from_slice(&sub.to_be_bytes());
    key[17] = b't';
    Ok((key, if version.is_deletion()? { REVISION } else { REVISION - 1 }))
}

fn small_buckets(export: &Export) -> Result<Vec<Bucket>, ExportError> {
    let standing = export.rows(ALARMS)?.into_iter().map(|(key, _)| key);
    let alarms = standing.filter(|key| key.sub != u64::from(AlarmType::NoSpace.number()));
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
    // Only a restore from a forged or corrupt file can bring such a record.
    let has_invalid_key = |(key, _): &(Vec<u8>, _)| !(1..=BBOLT_KEY_BYTES_MAX).contains(&key.len());
    if let Some((bucket, _)) = all.iter().find(|(_, records)| records.iter().any(has_invalid_key)) {
        let what = format!("a key for the bucket {} is empty or too long", bucket.escape_ascii());
        return Err(Fatal::damaged(what).into());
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

/// What comes next into the file.
#[derive(Clone, Copy, Debug)]
enum Next {
    Small,
    /// The leases from this one on.
    Lease(LeaseId),
    /// The records of the history from this one on.
    Version(Key),
    Nothing,
}

/// A backup that is being written. It may be used on any thread, while the member goes on.
#[derive(Debug)]
#[must_use = "compaction waits as long as this exists"]
pub struct Backup {
    export: Export,
    small: Vec<Bucket>,
    writer: Writer,
    next: Next,
    _counted: Arc<()>,
}

impl Backup {
    /// The length of the file, with the hash at its end.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "no backup is empty")]
    pub const fn len(&self) -> u64 {
        self.writer.len()
    }

    /// The next part of the file, of about `budget` bytes, or one long record. `None` at the end.
    /// After an error, the backup is of no use.
    ///
    /// # Errors
    /// [`ExportError`]
    pub fn next_chunk(&mut self, budget: usize) -> Result<Option<Vec<u8>>, ExportError> {
        while self.writer.ready() < budget && !matches!(self.next, Next::Nothing) {
            self.next = self.write(budget)?;
        }
        let chunk = self.writer.take();
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Writes on, until there are so many bytes. Returns what comes next.
    fn write(&mut self, budget: usize) -> Result<Next, ExportError> {
        let Self { export, small, writer, next, .. } = self;
        let mut value = Vec::new();
        Ok(match *next {
            Next::Small => {
                for (name, records) in std::mem::take(small) {
                    writer.bucket(name);
                    records.iter().for_each(|(key, value)| writer.record(key, value));
                }
                writer.bucket(LEASE);
                Next::Lease(LeaseId(0))
            }
            Next::Lease(from) => {
                let refused = export.leases(from, &mut |id, lease| {
                    let has_room = writer.ready() < budget;
                    if has_room {
                        let row = LeaseRow::new(id, lease).encode_to_vec();
                        writer.record(&id.0.to_be_bytes(), &row);
                    }
                    has_room
                })?;
                if refused.is_none() {
                    export.drop_tables();
                    writer.bucket(HISTORY);
                }
                refused.map_or(Next::Version(Key::MIN), Next::Lease)
            }
            Next::Version(from) => {
                let refused = export.versions(from, &mut |version| {
                    let has_room = writer.ready() < budget;
                    if has_room {
                        value.clear();
                        version.encode(&mut value)?;
                        let (revision, len) = revision(version)?;
                        writer.record(&revision[..len], &value);
                    }
                    Ok(has_room)
                })?;
                if refused.is_none() {
                    writer.finish();
                }
                refused.map_or(Next::Nothing, Next::Version)
            }
            Next::Nothing => Next::Nothing,
        })
    }
}
