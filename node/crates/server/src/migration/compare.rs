//! Verifies that the migrated copy equals the source cluster: history, leases and users.

use std::time::{Duration, Instant};

use revd_etcd::follow::account_difference;
use revd_mvcc::store::LEASE_TTL_MAX;
use revd_mvcc::{LeaseId, View};
use revd_net::task::spawn_blocking;
use revd_replica::MigrationPhase;

use super::session::{Session, UsersVersion};
use super::source::SourceHash;
use super::throttle::Throttle;
use super::{Error, Migration};

/// While etcd compacts a store without live keys, its hash depends on the compaction's progress.
/// So only a repeated mismatch counts.
const ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Who computes the hash of the source's history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hashing {
    /// An etcd member blocks its writes meanwhile, so this is only for cutover.
    AtSource,
    OfSnapshot,
}

impl Migration {
    /// Records a mismatch, which permanently stops replication and local reads on all members.
    pub(super) async fn diverge(&self, term: u64, why: String) -> Error {
        let recorded = self.record(term, |state| state.mismatch.clone_from(&why)).await;
        recorded.err().unwrap_or(Error::Mismatch(why))
    }
}

/// How the local history differs from the source's; `None` if it does not.
fn difference(view: &View, source: SourceHash, bumped: u64) -> Result<Option<String>, Error> {
    let (revision, floor) = (source.header.revision, view.compacted());
    if floor > source.compact_revision {
        let there = source.compact_revision;
        return Ok(Some(format!("its compaction revision went back from {floor} to {there}")));
    }
    let hashed = match bumped {
        // For the revision of a compaction, the store may respond with its hash from before that.
        0 => view.hash_kv(if view.revision().0 == revision { 0 } else { revision }),
        _ => view.hash_kv_after_bump(revision, bumped),
    };
    let hashed = hashed.map_err(revd_etcd::Error::from)?;
    if (hashed.hash_revision, hashed.compact_revision) != (revision, source.compact_revision) {
        return Err(Error::NotCompared);
    }
    let (here, there) = (hashed.hash, source.hash);
    Ok((here != there).then(|| {
        format!(
            "HashKV at revision {revision} is {there} at the source but {here} in this cluster; \
             the source may have been restored from a backup"
        )
    }))
}

impl Session<'_> {
    /// Compares the histories and records the result. Returns the compared revision.
    pub(super) async fn verify(&mut self) -> Result<i64, Error> {
        let (migration, term) = (self.migration, self.term);
        let mut result = self.compare_history(Hashing::OfSnapshot).await;
        for _ in 1..ATTEMPTS {
            if !matches!(result, Err(Error::Mismatch(_) | Error::NotCompared)) {
                break;
            }
            if matches!(result, Err(Error::Mismatch(_))) && migration.check_copy().is_ok() {
                migration.record(term, |state| state.phase = MigrationPhase::Unverified).await?;
            }
            self.during(|_| Box::pin(tokio::time::sleep(RETRY_INTERVAL))).await?;
            result = self.compare_history(Hashing::OfSnapshot).await;
        }
        match result {
            Err(Error::Mismatch(why)) => return Err(migration.diverge(term, why).await),
            Ok(revision) if migration.check_copy().is_err() => {
                migration.record(term, |state| state.phase = MigrationPhase::Verified).await?;
                tracing::info!(revision, "verified the copy of the source cluster");
            }
            _ => {}
        }
        result
    }

    /// Compares the hashes at the source's newest revision, and returns that revision.
    pub(super) async fn compare_history(&mut self, hashing: Hashing) -> Result<i64, Error> {
        let (dir, started) = (self.migration.0.dir.clone(), Instant::now());
        let (hash, took) = match self.copy_hash.take().filter(|_| hashing == Hashing::OfSnapshot) {
            Some(of_copy) => of_copy,
            None => {
                let hash = self.during(|source| match hashing {
                    Hashing::AtSource => Box::pin(async move { source.hash().await }),
                    Hashing::OfSnapshot => {
                        Box::pin(async move { Ok(source.hashed_snapshot(&dir).await?.1) })
                    }
                });
                (hash.await??.ok_or(Error::NotCompared)?, started.elapsed())
            }
        };
        self.history.comparison = Throttle::after(took);
        self.migration.check_cluster_id(hash.header.cluster_id)?;
        self.catch_up(hash.header.revision).await?;
        self.compact(hash.compact_revision).await?;
        let (started, view) = (Instant::now(), self.migration.0.member.view().clone());
        let bumped = self.migration.0.member.migration().map_or(0, |state| state.bumped_revision);
        let difference = spawn_blocking(move || difference(&view, hash, bumped));
        let difference = difference.await??;
        self.history.comparison = Throttle::after(took + started.elapsed());
        difference.map_or(Ok(hash.header.revision), |why| Err(Error::Mismatch(why)))
    }

    /// Copies the users and roles, and checks that all of them have arrived.
    pub(super) async fn compare_users(
        &mut self,
        version: Option<UsersVersion>,
    ) -> Result<(), Error> {
        let accounts = self.copy_users(version).await?;
        let difference =
            account_difference(&self.migration.0.member.permissions().auth(), &accounts);
        difference.map_or(Ok(()), |what| Err(Error::Account(what)))
    }

    /// Checks that the cluster has exactly these leases. The source must accept no writes.
    pub(super) fn compare_leases(&self, mut ids: Vec<i64>) -> Result<(), Error> {
        let view = self.migration.0.member.view();
        ids.sort_unstable();
        let missing = ids.iter().copied().find(|id| view.lease(LeaseId(*id)).is_none());
        // A key that refers to a missing lease never expires at the source. Here it gets a lease
        // with the maximum TTL.
        let expires = |id: &LeaseId| view.lease(*id).is_some_and(|it| it.ttl != LEASE_TTL_MAX);
        let is_extra = |id: &LeaseId| ids.binary_search(&id.0).is_err() && expires(id);
        match missing.or_else(|| view.lease_ids().into_iter().find(is_extra).map(|id| id.0)) {
            Some(id) => Err(Error::Precondition(format!(
                "lease {id:x} exists in only one of the clusters; run the command again"
            ))),
            None => Ok(()),
        }
    }
}
