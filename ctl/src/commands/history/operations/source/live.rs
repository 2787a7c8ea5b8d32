//! A running revd or etcd cluster as a source, since its last compaction.

use bytes::Bytes;
use revd_archive::Target;
use revd_client::etcdserverpb::RangeRequest;
use revd_client::{Client, Connection, Error, KeyValue, Keys, request};
use tokio::runtime::Handle;

use super::{Scope, Source, Span, Ttls, VisitChange, VisitKey, resolve_revision};
use crate::commands::transfer::replay::{NEEDS_ALL_KEYS, Replay, compacted_revision};
use crate::commands::transfer::scan::{Limits, Scan, decode, failure, probe};
use crate::failure::{Failure, Outcome};

#[derive(Clone)]
pub(crate) struct LiveSource {
    pub(crate) client: Client<Connection>,
    limits: Limits,
    /// A key or prefix that the user may read.
    readable: Bytes,
    pub(crate) cluster: u64,
    pub(crate) span: Span,
}

/// Reads a key at a revision, or at the current one for 0. Also returns the current revision.
pub(crate) async fn read_key(
    client: &Client<Connection>,
    key: &Bytes,
    revision: i64,
) -> Result<(Option<KeyValue>, i64), Error> {
    let response = client.range(RangeRequest { revision, ..request::get(key.clone()) }).await?;
    Ok((decode(&response)?.pop(), response.header.unwrap_or_default().revision))
}

impl LiveSource {
    /// The history up to the current revision.
    pub(crate) async fn open(
        client: Client<Connection>,
        limits: Limits,
        readable: Bytes,
    ) -> Outcome<Self> {
        let response = client.range(probe(&readable, 0)).await;
        let header = response.map_err(|it| failure(it, &readable, 0))?.header.unwrap_or_default();
        let first = compacted_revision(&client, &readable, header.revision).await?;
        let span = Span { first, last: header.revision, start: None };
        Ok(Self { client, limits, readable, cluster: header.cluster_id, span })
    }

    pub(crate) fn reopen(self) -> Outcome<Self> {
        Handle::current().block_on(Self::open(self.client, self.limits, self.readable))
    }

    pub(crate) fn get(&self, key: &Bytes, revision: i64) -> Result<Option<KeyValue>, Error> {
        Ok(Handle::current().block_on(read_key(&self.client, key, revision))?.0)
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

impl Source for LiveSource {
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
        let Some(replay) = runtime.block_on(Replay::new(&self.client, keys, self.limits.timeout))
        else {
            return Err(Failure::error(format!("cannot read the history: {NEEDS_ALL_KEYS}")));
        };
        let alternative = "use --archive or --snapshot";
        runtime.block_on(replay.run((after, last), &self.readable, alternative, |kv, _| {
            if scope.contains(&kv.key) { visit(None, kv) } else { Ok(()) }
        }))
    }
}
