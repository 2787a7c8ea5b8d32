//! A running revd or etcd cluster as a source, since its last compaction.

use bytes::Bytes;
use revd_archive::Target;
use revd_client::{Channel, Client, Error, KeyValue, Keys};
use tokio::runtime::Handle;

use super::{Scope, Source, Span, Ttls, VisitChange, VisitKey, resolve_revision};
use crate::failure::{Failure, Outcome};
use crate::read::scan::{decode, failure};
use crate::read::{Limits, NEEDS_ALL_KEYS, Replay, Scan, oldest_revision};

/// The history that a running cluster has kept since its last compaction.
#[derive(Clone)]
pub struct LiveSource<C> {
    /// The client through which it reads.
    pub client: Client<C>,
    limits: Limits,
    /// A key or prefix that the user may read.
    readable: Bytes,
    /// The cluster's ID.
    pub cluster: u64,
    /// The revisions that could be read when it was opened.
    pub span: Span,
}

impl<C: Channel> LiveSource<C> {
    /// The history up to the current revision. `readable` is a key or prefix that the user may
    /// read.
    pub async fn open(client: Client<C>, limits: Limits, readable: Bytes) -> Outcome<Self> {
        let response = client.range(limits.probe(&readable, 0)).await;
        let header = response.map_err(|it| failure(it, &readable, 0))?.header.unwrap_or_default();
        let first = oldest_revision(&client, limits, &readable, header.revision).await?;
        let span = Span { first, last: header.revision, start: None };
        Ok(Self { client, limits, readable, cluster: header.cluster_id, span })
    }

    /// Moves the span to the cluster's current revisions.
    pub fn reopen(self) -> Outcome<Self> {
        Handle::current().block_on(Self::open(self.client, self.limits, self.readable))
    }

    pub(crate) fn get(&self, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, Error> {
        let read = self.client.range(self.limits.get(key.clone(), revision));
        Ok(decode(&Handle::current().block_on(read)?)?.pop())
    }

    /// The unused part of a member's quota, if the member reports it to this user.
    pub(crate) fn free_bytes(&self) -> Option<i64> {
        let status = Handle::current().block_on(self.client.status()).ok()?;
        (status.db_size_quota > 0).then(|| status.db_size_quota - status.db_size_in_use)
    }

    /// The granted TTL of a lease, or 0 if it has ended.
    pub(crate) fn ttl(&self, lease: i64) -> Outcome<i64> {
        Ok(Handle::current().block_on(self.client.lease_time_to_live(lease, false))?.granted_ttl)
    }
}

impl<C: Channel> Source for LiveSource<C> {
    fn name(&self) -> String {
        "the cluster's history".to_owned()
    }

    fn spans(&self) -> Vec<Span> {
        vec![self.span]
    }

    fn resolve(&mut self, target: Target) -> Outcome<i64> {
        resolve_revision(&self.name(), self.span, target)
    }

    fn state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome<Ttls> {
        match scope {
            Scope::Key(key) => self.get(key, revision)?.into_iter().try_for_each(visit)?,
            Scope::Prefix(prefix) => {
                let (runtime, client) = (Handle::current(), self.client.clone());
                let scan = Scan::at(client, self.limits, prefix.clone(), revision);
                let mut scan = runtime.block_on(scan)?;
                while let Some(kvs) = runtime.block_on(scan.next())? {
                    kvs.into_iter().try_for_each(&mut *visit)?;
                }
            }
        }
        Ok(Ttls::new())
    }

    fn changes(&mut self, scope: &Scope, after: i64, last: i64, visit: VisitChange<'_>) -> Outcome {
        if after >= last {
            return Ok(());
        }
        let keys = match scope {
            Scope::Key(key) => Keys::one(key.clone()),
            Scope::Prefix(prefix) => Keys::prefix(prefix.clone()),
        };
        let runtime = Handle::current();
        let Some(replay) = runtime.block_on(Replay::new(&self.client, keys, self.limits)) else {
            return Err(Failure::error(format!("cannot read the history: {NEEDS_ALL_KEYS}")));
        };
        let alternative = "use --archive or --snapshot";
        runtime.block_on(replay.run((after, last), &self.readable, alternative, |kv, _| {
            if scope.contains(&kv.key) { visit(None, kv) } else { Ok(()) }
        }))
    }
}
