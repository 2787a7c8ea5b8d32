//! Loads a snapshot of the source cluster during a live migration, either for the initial copy, or
//! because the source has compacted revisions that were not yet replicated.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::RangeResponse;
use revd_disk::Disk;
use revd_mvcc::store::Change;
use revd_mvcc::{Range, View};
use revd_replica::auth::Accounts;
use revd_replica::{Auth, Follow};
use xxhash_rust::xxh3::xxh3_128;

use super::{Replicator, account_steps, deletion};
use crate::Error;
use crate::database::EtcdDatabase;

/// How many bytes of local keys are read at a time.
const READ_BYTES: usize = 1 << 20;

/// A file downloaded with etcd's `Snapshot` call.
#[derive(Debug)]
pub struct Snapshot(EtcdDatabase);

impl Snapshot {
    /// Opens the file, and verifies it against its trailing SHA-256 hash.
    ///
    /// # Errors
    /// [`Error`]
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Error> {
        let source = EtcdDatabase::open(disk, path)?;
        source.verify()?;
        Ok(Self(source))
    }

    /// The users and roles, for [`account_steps`].
    ///
    /// # Errors
    /// [`Error`]
    pub fn accounts(&self) -> Result<Accounts, Error> {
        Ok(self.0.accounts()?.unwrap_or_default())
    }

    /// What `HashKV` would have returned when the snapshot was taken.
    ///
    /// # Errors
    /// [`Error`]
    pub fn hash(&self) -> Result<crate::numbers::KeyHash, Error> {
        self.0.hash_keys()
    }

    /// The `local` keys that have no record in the snapshot at or before its compacted revision
    /// `floor`. They were deleted by then, even if they were created again later.
    fn deleted_keys(&self, local: &View, floor: i64) -> Result<Vec<Bytes>, Error> {
        let mut known = Vec::new();
        self.0.changes(&mut |_, change| {
            if change.kv.mod_revision <= floor {
                known.push(xxh3_128(&change.kv.key));
            }
            Ok(())
        })?;
        known.sort_unstable();
        let is_lost = |key: &Bytes| known.binary_search(&xxh3_128(key)).is_err();
        let (from, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        let mut range = Range { key: from, range_end, keys_only: true, ..Range::default() };
        let mut lost = Vec::new();
        loop {
            let piece = local.range_chunk(&range, READ_BYTES, false)?;
            let records = RangeResponse::decode(piece.kvs).and_then(|piece| piece.kvs.decode());
            let keys = records
                .expect("the store returns valid protobuf key-value records")
                .into_iter()
                .map(|kv| kv.key);
            let keys: Vec<Bytes> = keys.collect();
            if let Some(last) = keys.last() {
                range.key = [&last[..], b"\0"].concat().into();
            }
            lost.extend(keys.into_iter().filter(is_lost));
            if !piece.more {
                return Ok(lost);
            }
        }
    }
}

impl Replicator {
    /// Loads a snapshot, and passes the resulting steps to `propose`, which may wait until each is
    /// applied. `local` and `auth` are this cluster's current state.
    ///
    /// If this cluster already has part of the history, it gets only the rest. That happens after a
    /// leader change during the first load, or if the source compacted revisions that were not
    /// replicated yet. The compaction may have removed deletions. Those keys are deleted at the
    /// first revision that this cluster lacks, and that revision is compacted here, too, by the end
    /// of the load.
    ///
    /// # Errors
    /// [`Error`], including those of `propose`.
    pub fn load(
        &mut self,
        snapshot: &Snapshot,
        (local, auth): (&View, &Auth),
        propose: &mut dyn FnMut(Follow) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // Users and roles come first, so that keys protected at the source are never exposed here.
        account_steps(auth, &snapshot.accounts()?).into_iter().try_for_each(&mut *propose)?;
        let Snapshot(source) = snapshot;
        let compactions = source.meta.compactions;
        let (next, compacted) = (self.since + 1, compactions.scheduled.max(compactions.finished));
        let leases = source.leases()?;
        self.grant(leases.iter().map(|&(id, lease)| (id.0, lease.ttl)));
        let mut lost = match compacted {
            Some(floor) if 1 < self.since && self.since < floor => {
                snapshot.deleted_keys(local, floor)?
            }
            _ => Vec::new(),
        };
        compacted.into_iter().for_each(|floor| self.batches.compact(floor));
        let bumped = source.changes(&mut |_, change| {
            if change.kv.mod_revision > next {
                self.delete(&mut lost, next);
            }
            if change.kv.mod_revision >= next {
                self.last = (change.kv.mod_revision, change.sub);
                self.batches.push(change);
            }
            self.propose_ready(propose)
        })?;
        self.delete(&mut lost, next);
        (self.since, self.bumped) = (self.batches.finish_at(bumped), bumped);
        self.last = (self.since, 0);
        let leases = leases.iter().map(|(id, lease)| (id.0, Some(lease.ttl))).collect();
        self.listed(&leases, local);
        self.propose_ready(propose)
    }

    fn delete(&mut self, keys: &mut Vec<Bytes>, revision: i64) {
        for key in std::mem::take(keys) {
            let sub = self.next_sub(revision);
            self.batches.push(Change { is_put: false, sub, kv: deletion(key, revision) });
        }
    }

    fn propose_ready(
        &mut self,
        propose: &mut dyn FnMut(Follow) -> Result<(), Error>,
    ) -> Result<(), Error> {
        while let Some(batch) = self.batches.next_batch() {
            propose(Follow::Batch(batch))?;
        }
        Ok(())
    }
}
