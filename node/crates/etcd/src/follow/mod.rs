//! Live migration from a running etcd: turns the source cluster's responses into steps that revd
//! replicates through its Raft log. This module is sans-I/O; the caller makes the requests.
//!
//! ```text
//!  Snapshot ──────────► load ─┐
//!  Watch ─────────► watched ──┤                ┌──► Propose: a step for the Raft log
//!  LeaseLeases ────► listed ──┼─► Replicator ──┤
//!  LeaseTimeToLive ─► lease ──┘                └──► Ask: query a lease's granted TTL
//! ```
//!
//! A [`Replicator`] has no state that cannot be rebuilt from the cluster, so it can be dropped at
//! any time. After a lost connection, a leader change or a rejected step, wait until no proposal is
//! in flight, and create a new one.

mod accounts;
mod batches;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use revd_api::etcdserverpb::WatchResponse;
use revd_api::mvccpb::{self, Event};
use revd_mvcc::store::{Change, LEASE_TTL_MAX};
use revd_mvcc::{KeyValue, LeaseId, View};
use revd_replica::Follow;

use crate::Error;
use batches::Batches;

pub use accounts::{account_difference, account_steps};
pub use batches::BATCH_BYTES;
pub use snapshot::Snapshot;

/// The next action that a [`Replicator`] needs from its caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Propose this step. If it is rejected, create a new replicator.
    Propose(Follow),
    /// Query the source for this lease's granted TTL, and pass it to [`Replicator::lease`].
    Ask(i64),
}

/// Replicates a source etcd cluster into this one during a live migration. It runs on the leader.
#[derive(Debug)]
pub struct Replicator {
    /// This cluster has everything up to this revision.
    since: i64,
    batches: Batches,
    /// The main and sub revision of the last change.
    last: (i64, u64),
    /// The leases and their granted TTLs, after all steps so far.
    leases: BTreeMap<i64, i64>,
    /// The leases that the caller has yet to query, and all whose TTL has not arrived yet.
    leases_to_query: VecDeque<i64>,
    pending_leases: BTreeSet<i64>,
    /// Changes that wait for the TTL of a lease.
    waiting: VecDeque<Change>,
    /// Whether the last response was not a fragment, so that its last revision is complete.
    is_complete: bool,
    bumped: Option<i64>,
}

impl Replicator {
    /// Resumes from `local`, this cluster's published state.
    #[must_use]
    pub fn new(local: &View) -> Self {
        let since = local.revision().0;
        let ids = local.lease_ids().into_iter();
        let leases = ids.filter_map(|id| Some((id.0, local.lease(id)?.ttl))).collect();
        Self {
            since,
            batches: Batches::new(since, local.compacted()),
            last: (since, 0),
            leases,
            leases_to_query: VecDeque::new(),
            pending_leases: BTreeSet::new(),
            waiting: VecDeque::new(),
            is_complete: true,
            bumped: None,
        }
    }

    /// The revision from which to watch all keys. This cluster already has it. Watching it again
    /// detects a compaction at the next revision, which may have removed that revision's deletions.
    #[must_use]
    pub const fn watch_from(&self) -> i64 {
        self.since
    }

    /// The revision after all steps so far. If the source's is higher, this cluster is behind.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.last.0
    }

    /// After [`Replicator::load`], the revision to which `--bump-revision` raised the source's, if
    /// any. [`View::hash_kv_after_bump`] needs it.
    #[must_use]
    pub const fn bumped_revision(&self) -> Option<i64> {
        self.bumped
    }

    /// Whether changes are waiting for a lease's TTL. Stop reading the watch while this is true.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the next action, or `None` if more input from the source is needed. For fewer and
    /// larger steps, pass in all available responses before calling this.
    pub fn next_step(&mut self) -> Option<Next> {
        if self.is_complete && self.waiting.is_empty() && self.batches.is_drained() {
            self.batches.finish();
        }
        let batch = self.batches.next_batch().map(|batch| Next::Propose(Follow::Batch(batch)));
        batch.or_else(|| self.leases_to_query.pop_front().map(Next::Ask))
    }

    /// Handles a watch response.
    ///
    /// # Errors
    /// After [`Error::Behind`], download a snapshot and pass it to [`Replicator::load`]. After
    /// [`Error::Watch`], watch again with a new replicator.
    pub fn watched(&mut self, response: &WatchResponse) -> Result<(), Error> {
        if response.compact_revision > 0 {
            let (has, compacted) = (self.since, response.compact_revision);
            return Err(Error::Behind { has, compacted });
        }
        if response.canceled {
            return Err(Error::Watch(response.cancel_reason.clone()));
        }
        let events = response.decode_events().map_err(|error| Error::Watch(error.to_string()))?;
        for Event { r#type, kv, .. } in events {
            let kv = kv.ok_or_else(|| Error::Watch("an event has no key".to_owned()))?;
            if kv.mod_revision <= self.since {
                continue;
            }
            let sub = self.next_sub(kv.mod_revision);
            let is_put = r#type == mvccpb::event::EventType::Put as i32;
            let change = change(is_put, sub, kv);
            self.query_lease(change.kv.lease);
            self.waiting.push_back(change);
        }
        self.is_complete = !response.fragment;
        self.flush_waiting();
        Ok(())
    }

    /// Returns the sub revision of the next change at revision `main`.
    fn next_sub(&mut self, main: i64) -> u64 {
        let sub = if self.last.0 == main { self.last.1 + 1 } else { 0 };
        self.last = (main, sub);
        sub
    }

    /// Queues a TTL query for a lease that this cluster does not have.
    fn query_lease(&mut self, lease: i64) {
        if lease != 0 && !self.leases.contains_key(&lease) && self.pending_leases.insert(lease) {
            self.leases_to_query.push_back(lease);
        }
    }

    /// Batches the waiting changes, up to the first one whose lease is unknown.
    fn flush_waiting(&mut self) {
        while let Some(change) = self.waiting.pop_front() {
            let lease = change.kv.lease;
            if lease != 0 && !self.leases.contains_key(&lease) {
                self.waiting.push_front(change);
                return self.query_lease(lease);
            }
            self.batches.push(change);
        }
    }

    /// Handles the granted TTL of a lease, which is `None` if the source no longer has the lease.
    pub fn lease(&mut self, id: i64, ttl: Option<i64>) {
        self.leases(&[(id, ttl)]);
    }

    /// Like [`Replicator::lease`] for several leases, which are batched together.
    pub fn leases(&mut self, leases: &[(i64, Option<i64>)]) {
        let used: BTreeSet<i64> = self.waiting.iter().map(|change| change.kv.lease).collect();
        for (id, ttl) in leases {
            self.pending_leases.remove(id);
            // The source has revoked the lease, and the watch will deliver the deletion of its
            // keys. Until then they are attached to a lease that does not expire, which the put
            // creates.
            if ttl.is_none() && used.contains(id) {
                self.leases.insert(*id, LEASE_TTL_MAX);
            }
        }
        self.grant(leases.iter().filter_map(|(id, ttl)| Some((*id, (*ttl)?))));
        self.flush_waiting();
    }

    fn grant(&mut self, leases: impl IntoIterator<Item = (i64, i64)>) {
        let new = leases.into_iter().filter(|&(id, ttl)| self.leases.insert(id, ttl) != Some(ttl));
        let new: Vec<_> = new.map(|(id, ttl)| (LeaseId(id), ttl)).collect();
        self.batches.grant(&new);
    }

    /// Handles the list of all the source's leases, each with its granted TTL if that was queried.
    /// `local` is this cluster's published state. Its other leases are dropped once they have no
    /// keys.
    ///
    /// The list may be older than the watch events. A lease that is dropped too early is restored
    /// by the next list. A lease that was revoked and granted again with another TTL is noticed
    /// only if that TTL is given. So before cutover, pass one more list with all TTLs, after writes
    /// to the source have stopped.
    pub fn listed(&mut self, leases: &BTreeMap<i64, Option<i64>>, local: &View) {
        self.grant(leases.iter().filter_map(|(id, ttl)| Some((*id, (*ttl)?))));
        leases.keys().for_each(|id| self.query_lease(*id));
        let gone = local.lease_ids().into_iter().filter(|id| !leases.contains_key(&id.0));
        let gone: Vec<LeaseId> = gone.collect();
        for id in &gone {
            self.leases.remove(&id.0);
        }
        self.batches.drop_leases(&gone);
    }

    /// Handles the source's compacted revision.
    pub fn compacted(&mut self, revision: i64) {
        self.batches.compact(revision);
    }
}

/// Converts a key version from an etcd watch event or database record.
pub(crate) fn change(is_put: bool, sub: u64, kv: mvccpb::KeyValue) -> Change {
    let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } = kv;
    let kv = match is_put {
        true => KeyValue { key, create_revision, mod_revision, version, value, lease },
        false => deletion(key, mod_revision),
    };
    Change { is_put, sub, kv }
}

fn deletion(key: Bytes, mod_revision: i64) -> KeyValue {
    KeyValue { key, mod_revision, ..KeyValue::default() }
}
