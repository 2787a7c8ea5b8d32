//! Reads etcd's bbolt database, from a data directory or a snapshot, and copies it into a new revd
//! database file (the *tree*).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use revd_api::authpb;
use revd_api::etcdserverpb::AlarmMember;
use revd_api::mvccpb::KeyValue;
use revd_bolt::{Database, Record};
use revd_disk::{Disk, Open};
use revd_mvcc::LeaseId;
use revd_mvcc::store::{BulkLoader, Change, CompactionProgress, Lease};
use revd_replica::auth::Accounts;
use revd_replica::backup::{LIMITS_BUCKET, LeaseRow, V2_BUCKET};
use revd_replica::command::{Alarm, AlarmType};
use revd_replica::tenancy::{self, Limits};
use revd_replica::v2::V2Import;

use crate::members::Roster;
use crate::numbers::{self, KeyHash};
use crate::replay::Version;
use crate::{Error, INDEX_MAX, Progress, RestoreHandle, follow};

/// Progress is reported after this many records.
const PROGRESS_INTERVAL_RECORDS: u64 = 1 << 16;

/// The length of a revision key in the `key` bucket. A tombstone's key has one more byte.
const REVISION_KEY_BYTES: usize = 17;

/// An etcd database.
#[derive(Debug)]
pub(crate) struct EtcdDatabase {
    path: PathBuf,
    /// `None` for an empty database.
    database: Option<Database>,
    pub(crate) meta: Meta,
}

/// The contents of the `meta` bucket, and the cluster version.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meta {
    /// The last entry whose effects are in the database, and its term; 0 if unknown.
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// Whether the member list in the database is authoritative, as it is from etcd 3.6 on.
    pub(crate) has_members: bool,
    pub(crate) version: Version,
    pub(crate) compactions: CompactionProgress,
}

impl EtcdDatabase {
    pub(crate) fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Error> {
        let file = disk.open(path, Open::read())?;
        let wrap = |error| Error::Database { path: path.to_owned(), error };
        let (path, database) = (path.to_owned(), Some(Database::open(file).map_err(wrap)?));
        let mut source = Self { path, database, meta: Meta::default() };
        source.meta = source.read_meta()?;
        Ok(source)
    }

    /// The database that etcd creates if the file is missing or empty.
    pub(crate) fn empty(path: &Path) -> Self {
        Self { path: path.to_owned(), database: None, meta: Meta::default() }
    }

    /// Verifies a snapshot against its trailing SHA-256 hash.
    pub(crate) fn verify(&self) -> Result<(), Error> {
        self.database.iter().try_for_each(Database::verify).map_err(|error| self.wrap(error))
    }

    /// etcd's `HashKV` of the whole history.
    pub(crate) fn hash_keys(&self) -> Result<KeyHash, Error> {
        let database = self.database.as_ref().expect("only a data directory may lack its database");
        let corrupt = |what| Error::Damaged { path: self.path.clone(), what };
        numbers::hash_keys(database, 0).map_err(|error| corrupt(error.to_string()))
    }

    fn wrap(&self, error: revd_bolt::Error) -> Error {
        Error::Database { path: self.path.clone(), error }
    }

    fn corrupt(&self, bucket: &str, record: &Record, what: &dyn std::fmt::Display) -> Error {
        let key = record.key.escape_ascii();
        let what = format!("record {key} in bucket {bucket} is invalid: {what}");
        Error::Damaged { path: self.path.clone(), what }
    }

    /// Calls `visit` for each record of a bucket. A missing bucket counts as empty.
    fn each(
        &self,
        bucket: &str,
        visit: &mut dyn FnMut(&Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(database) = &self.database else { return Ok(()) };
        let found = database.bucket(bucket.as_bytes()).map_err(|error| self.wrap(error))?;
        for record in found.iter().flat_map(revd_bolt::Bucket::records) {
            visit(&record.map_err(|error| self.wrap(error))?)?;
        }
        Ok(())
    }

    fn records(&self, bucket: &str) -> Result<Vec<Record>, Error> {
        let mut records = Vec::new();
        self.each(bucket, &mut |record| {
            records.push(record.clone());
            Ok(())
        })?;
        Ok(records)
    }

    fn messages<M: Message + Default>(&self, bucket: &str) -> Result<Vec<M>, Error> {
        let records = self.records(bucket)?;
        let read = |record: &Record| {
            M::decode(record.value.clone()).map_err(|error| self.corrupt(bucket, record, &error))
        };
        records.iter().map(read).collect()
    }

    /// Reads a bucket in which etcd stores each message under its name.
    fn named<M: Message + Default>(
        &self,
        bucket: &str,
        name: fn(&M) -> &[u8],
    ) -> Result<Vec<M>, Error> {
        let read = |record: &Record| match M::decode(record.value.clone()) {
            Ok(message) if !record.key.is_empty() && name(&message) == record.key => Ok(message),
            Ok(_) => {
                Err(self.corrupt(bucket, record, &"its name is empty or differs from its key"))
            }
            Err(error) => Err(self.corrupt(bucket, record, &error)),
        };
        self.records(bucket)?.iter().map(read).collect()
    }

    fn read_meta(&self) -> Result<Meta, Error> {
        let mut meta = Meta::default();
        self.each("meta", &mut |record| {
            let number = record.value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
            let number = number.ok_or_else(|| self.corrupt("meta", record, &"it is too short"));
            match &record.key[..] {
                b"consistent_index" => meta.index = number?,
                b"term" => meta.term = number?,
                b"scheduledCompactRev" => meta.compactions.scheduled = Some(number? as i64),
                b"finishedCompactRev" => meta.compactions.finished = Some(number? as i64),
                b"storageVersion" => meta.has_members = true,
                _ => {}
            }
            if meta.index.max(meta.term) > INDEX_MAX {
                return Err(self.corrupt("meta", record, &"it is out of range"));
            }
            Ok(())
        })?;
        let cluster = self.records("cluster")?;
        let version = cluster.iter().find(|record| record.key == "clusterVersion");
        meta.version = version.and_then(|record| Version::parse(&record.value)).unwrap_or_default();
        // An older release keeps the storage version of a snapshot that it has restored.
        meta.has_members &= !(Version(3, 4)..Version(3, 6)).contains(&meta.version);
        Ok(meta)
    }

    pub(crate) fn roster(&self) -> Result<Roster, Error> {
        let [members, removed] = ["members", "members_removed"].map(|bucket| self.records(bucket));
        let corrupt = |what| Error::Damaged { path: self.path.clone(), what };
        Roster::from_buckets(&members?, &removed?).map_err(corrupt)
    }

    pub(crate) fn alarms(&self) -> Result<Vec<Alarm>, Error> {
        let mut alarms = Vec::new();
        self.each("alarm", &mut |record| {
            let alarm = AlarmMember::decode(record.key.clone());
            let alarm = alarm.map_err(|error| self.corrupt("alarm", record, &error))?;
            let kind = AlarmType::from_number(alarm.alarm).filter(|kind| *kind != AlarmType::None);
            alarms.extend(kind.map(|kind| Alarm { member: alarm.member_id, alarm: kind }));
            Ok(())
        })?;
        Ok(alarms)
    }

    pub(crate) fn accounts(&self) -> Result<Option<Accounts>, Error> {
        let mut accounts = Accounts::default();
        self.each("auth", &mut |record| {
            match &record.key[..] {
                b"authEnabled" => accounts.is_enabled = record.value[..] == [1],
                b"authRevision" => {
                    let revision =
                        record.value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
                    accounts.revision = revision.unwrap_or_default();
                }
                _ => {}
            }
            Ok(())
        })?;
        accounts.users = self.named("authUsers", |user: &authpb::User| &user.name)?;
        accounts.roles = self.named("authRoles", |role: &authpb::Role| &role.name)?;
        Ok((accounts.revision > 1 || accounts.is_enabled).then_some(accounts))
    }

    /// Reads the leases.
    pub(crate) fn leases(&self) -> Result<Vec<(LeaseId, Lease)>, Error> {
        let rows = self.messages::<LeaseRow>("lease")?.into_iter();
        Ok(rows
            .map(|LeaseRow { id, ttl, remaining }| {
                let mut lease = Lease::new(ttl);
                lease.remaining = remaining;
                (LeaseId(id), lease)
            })
            .collect())
    }

    /// Copies the leases and the key history, and returns the compaction state. With a `bump`, the
    /// revision is raised by that amount, and all earlier revisions are compacted.
    pub(crate) fn copy(
        &self,
        bump: Option<u64>,
        keys: &mut BulkLoader,
        progress: &mut dyn FnMut(Progress),
        handle: &RestoreHandle,
    ) -> Result<CompactionProgress, Error> {
        for (id, lease) in self.leases()? {
            keys.lease(id, lease)?;
        }
        let mut compactions = self.meta.compactions;
        let (mut copied, mut last) = (0, 1);
        let bumped = self.changes(&mut |record, Change { is_put, sub, kv }| {
            handle.advance(kv.key.len() + kv.value.len())?;
            last = kv.mod_revision;
            let added = match is_put {
                true => keys.put(sub, kv.as_ref()),
                false => keys.deletion((kv.mod_revision as u64, sub), &kv.key),
            };
            if let Err(error @ revd_mvcc::store::ImportError::Record { .. }) = added {
                return Err(self.corrupt("key", record, &error));
            }
            copied += 1;
            if copied % PROGRESS_INTERVAL_RECORDS == 0 {
                progress(Progress::Records(copied));
            }
            Ok(added?)
        })?;
        progress(Progress::Records(copied));
        compactions.scheduled = compactions.scheduled.max(bumped);
        if let Some(bump) = bump {
            let last = last.max(compactions.scheduled.max(compactions.finished).unwrap_or(0));
            compactions.scheduled = Some(last.saturating_add_unsigned(bump));
        }
        Ok(compactions)
    }

    /// Whether there are keys, and the revision was not bumped after the last write.
    pub(crate) fn ends_with_write(&self) -> Result<bool, Error> {
        let last = self.last_change()?.map(|record| KeyValue::decode(record.value));
        Ok(last.is_some_and(|kv| kv.is_ok_and(|kv| !kv.key.is_empty())))
    }

    fn last_change(&self) -> Result<Option<Record>, Error> {
        let last = |database: &Database| database.bucket(b"key")?.map_or(Ok(None), |it| it.last());
        self.database.as_ref().map_or(Ok(None), last).map_err(|it| self.wrap(it))
    }

    /// The keys of the v2 API, which only a snapshot of revd has.
    pub(crate) fn v2_keys(&self) -> Result<Option<V2Import>, Error> {
        let mut keys = None;
        self.each(V2_BUCKET, &mut |record| {
            let added = keys.get_or_insert_with(|| V2Import::new(0)).add_encoded(&record.value);
            added.map_err(|error| self.corrupt(V2_BUCKET, record, &error))
        })?;
        Ok(keys)
    }

    /// The quotas and limits, which only a snapshot of revd has.
    pub(crate) fn limits(&self) -> Result<Limits, Error> {
        let Some(record) = self.records(LIMITS_BUCKET)?.pop() else { return Ok(Limits::default()) };
        let invalid =
            || self.corrupt(LIMITS_BUCKET, &record, &"it does not have quotas and limits");
        tenancy::decode(&record.value).ok_or_else(invalid)
    }

    /// The current revision, which a compaction may have left without a record.
    pub(crate) fn revision(&self) -> Result<i64, Error> {
        let CompactionProgress { scheduled, finished } = self.meta.compactions;
        let last = self.last_change()?;
        let main = last.and_then(|it| Some(i64::from_be_bytes(*it.key.first_chunk()?)));
        Ok(main.max(scheduled).max(finished).unwrap_or(1))
    }

    /// Calls `visit` for each change in the key history, with its record. Returns the revision of
    /// the marker that `--bump-revision` left, if any: later revisions continue from it, and
    /// earlier ones cannot be read.
    pub(crate) fn changes(
        &self,
        visit: &mut dyn FnMut(&Record, Change) -> Result<(), Error>,
    ) -> Result<Option<i64>, Error> {
        let mut bumped = None;
        self.each("key", &mut |record| {
            let corrupt = |what: &dyn std::fmt::Display| self.corrupt("key", record, what);
            let number = |at: usize| {
                let bytes = record.key.get(at..).and_then(|rest| rest.first_chunk());
                bytes.map(|bytes| u64::from_be_bytes(*bytes))
            };
            let (Some(main), Some(sub)) = (number(0), number(9)) else {
                return Err(corrupt(&"its key is not a revision"));
            };
            let mut kv = KeyValue::decode(record.value.clone()).map_err(|error| corrupt(&error))?;
            if kv.key.is_empty() {
                bumped = Some(main as i64);
                return Ok(());
            }
            kv.mod_revision = main as i64;
            visit(record, follow::change(record.key.len() <= REVISION_KEY_BYTES, sub, kv))
        })?;
        Ok(bumped)
    }
}
