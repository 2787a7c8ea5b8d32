//! The versions of the keys in a snapshot or a stopped data directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prost::Message;
use revd_bolt::Database;
use revd_client::KeyValue;
use revd_etcd::numbers;
use revd_mvcc::store::GAP_MARKER_PREFIX;
use revd_replica::backup::LeaseRow;

use super::input::{Access, Input, Kind, Work, with_spinner};
use super::status::verify_file;
use crate::failure::{Failure, Outcome};

pub(crate) struct KeyHistory {
    /// It stays readable after its scratch directory is removed, because the file is open.
    database: Database,
    /// Keeps servers off the input.
    _input: Input,
    pub(crate) path: PathBuf,
    /// The oldest revision that can be read.
    pub(crate) compacted: i64,
    pub(crate) revision: i64,
    /// The granted TTL of each lease.
    pub(crate) ttls: BTreeMap<i64, i64>,
}

impl KeyHistory {
    pub(crate) async fn open(path: &Path) -> Outcome<Self> {
        let input = Input::open(path, Access::default()).await?;
        let scratch = input.scratch()?;
        with_spinner("Reading", input.read(&scratch, Self::load)).await
    }

    fn load(input: &Input, scratch: &Path) -> Work<Self> {
        let (database, path) = (input.database(scratch)?, input.path.clone());
        if matches!(input.kind, Kind::EtcdFile) {
            verify_file(input, &database)?;
        }
        let compacted = numbers::compacted(&database)?.max(1);
        let (mut revision, mut ttls) = (compacted, BTreeMap::new());
        for kv in numbers::versions(&database)? {
            revision = revision.max(kv?.mod_revision);
        }
        for record in numbers::records(&database, "lease")? {
            let lease = LeaseRow::decode(record?.value)?;
            ttls.insert(lease.id, lease.ttl);
        }
        input.unlink_copy();
        Ok(Self { database, _input: input.clone(), path, compacted, revision, ttls })
    }

    /// Visits the versions up to the revision `last`, oldest first. A deletion has version 0.
    pub(crate) fn read(&self, last: i64, mut visit: impl FnMut(KeyValue) -> Outcome) -> Outcome {
        let failed = |error: Box<dyn std::error::Error + Send + Sync>| {
            Failure::error(format!("cannot read {}: {error}", self.path.display()))
        };
        for kv in numbers::versions(&self.database).map_err(failed)? {
            match kv.map_err(failed)? {
                kv if kv.mod_revision > last => break,
                // The records that a restore leaves, with and without --bump-revision.
                kv if kv.key.is_empty() => {}
                kv if kv.version == 0 && kv.key.starts_with(GAP_MARKER_PREFIX.as_bytes()) => {}
                kv => visit(kv)?,
            }
        }
        Ok(())
    }
}
