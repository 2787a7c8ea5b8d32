//! The whole state of the source, for a cluster that has nothing or has fallen behind.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::RangeResponse;
use revd_disk::Disk;
use revd_mvcc::{Change, Range, View};
use revd_replica::auth::Accounts;
use revd_replica::{Auth, Follow};
use xxhash_rust::xxh3::xxh3_128;

use super::{Follower, account_steps, deletion};
use crate::Error;
use crate::database::Source;

/// How many bytes of keys are read at a time.
const PIECE: usize = 1 << 20;

/// What etcd's `Snapshot` call has sent, in a file.
#[derive(Debug)]
pub struct Snapshot(Source);

impl Snapshot {
    /// Opens the file, and compares it with the hash at its end.
    ///
    /// # Errors
    /// [`Error`]
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Error> {
        let source = Source::open(disk, path)?;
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

    /// The keys that exist `here`, and of which the snapshot has no trace up to its compaction
    /// floor. So they were deleted up to there, even if they were created again later.
    fn lost_keys(&self, here: &View, floor: i64) -> Result<Vec<Bytes>, Error> {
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
            let piece = here.piece(&range, PIECE, false)?;
            let records = RangeResponse::decode(piece.kvs).and_then(|piece| piece.kvs.decode());
            let keys = records.expect("the key space encodes records").into_iter().map(|kv| kv.key);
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

impl Follower {
    /// Takes the whole state, and gives its steps to `propose`, which may wait until each is
    /// applied. `here` and `auth` are what the cluster has.
    ///
    /// A cluster that has a part of the history already only gets the rest. This happens after a
    /// change of leader during the first load, or if the source has compacted what a follower still
    /// needed. Then keys may be gone whose deletions are compacted. They are deleted at the first
    /// revision that the cluster lacks, which is compacted here, too, when everything has come.
    ///
    /// # Errors
    /// [`Error`], also those of `propose`.
    pub fn load(
        &mut self,
        snapshot: &Snapshot,
        (here, auth): (&View, &Auth),
        propose: &mut dyn FnMut(Follow) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // They come first, so that nobody reads keys here that are closed at the source.
        account_steps(auth, &snapshot.accounts()?).into_iter().try_for_each(&mut *propose)?;
        let Snapshot(source) = snapshot;
        let compactions = source.meta.compactions;
        let (next, compacted) = (self.since + 1, compactions.scheduled.max(compactions.finished));
        let leases = source.leases()?;
        self.grant(leases.iter().map(|&(id, lease)| (id.0, lease.ttl)));
        let mut lost = match compacted {
            Some(floor) if 1 < self.since && self.since < floor => {
                snapshot.lost_keys(here, floor)?
            }
            _ => Vec::new(),
        };
        compacted.into_iter().for_each(|floor| self.batches.compact(floor));
        let emptied = source.changes(&mut |_, change| {
            if change.kv.mod_revision > next {
                self.delete(&mut lost, next);
            }
            if change.kv.mod_revision >= next {
                self.last = (change.kv.mod_revision, change.sub);
                self.batches.push(change);
            }
            self.hand_over(propose)
        })?;
        self.delete(&mut lost, next);
        (self.since, self.bumped) = (self.batches.finish_at(emptied), emptied);
        self.last = (self.since, 0);
        let leases = leases.iter().map(|(id, lease)| (id.0, Some(lease.ttl))).collect();
        self.listed(&leases, here);
        self.hand_over(propose)
    }

    fn delete(&mut self, keys: &mut Vec<Bytes>, revision: i64) {
        for key in std::mem::take(keys) {
            let sub = self.next_sub(revision);
            self.batches.push(Change { is_put: false, sub, kv: deletion(key, revision) });
        }
    }

    fn hand_over(
        &mut self,
        propose: &mut dyn FnMut(Follow) -> Result<(), Error>,
    ) -> Result<(), Error> {
        while let Some(batch) = self.batches.next_batch() {
            propose(Follow::Batch(batch))?;
        }
        Ok(())
    }
}
