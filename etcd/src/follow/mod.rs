//! Follows a running etcd: turns what it says into steps that a cluster of revd replicates.
//!
//! ```text
//!  Snapshot ──────────► load ─┐
//!  Watch ─────────► watched ──┤              ┌──► Propose: a step for the log
//!  LeaseLeases ────► listed ──┼─► Follower ──┤
//!  LeaseTimeToLive ─► lease ──┘              └──► Ask: for how long a lease was granted
//! ```
//!
//! A follower knows no more than what the cluster has, so it can be dropped at any time. After
//! every break (a lost connection, another leader, a step that was refused) wait until nothing is
//! under way, and make a new one.

mod accounts;
mod batches;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use revd_api::etcdserverpb::WatchResponse;
use revd_api::mvccpb::{self, Event};
use revd_mvcc::{Change, KeyValue, LEASE_TTL_MAX, LeaseId, View};
use revd_replica::Follow;

use crate::Error;
use batches::Batches;

pub use accounts::{account_difference, account_steps};
pub use batches::BATCH_BYTES;
pub use snapshot::Snapshot;

/// What a [`Follower`] needs done.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Propose this step. If it is refused, make a new follower.
    Propose(Follow),
    /// Ask the source for how long this lease was granted, and tell [`Follower::lease`].
    Ask(i64),
}

/// A follower of an etcd cluster, on the leader of the cluster that follows.
#[derive(Debug)]
pub struct Follower {
    /// The cluster has everything up to this revision.
    since: i64,
    batches: Batches,
    /// The last change, main and sub.
    last: (i64, u64),
    /// The leases with their granted seconds, after all steps so far.
    leases: BTreeMap<i64, i64>,
    /// Leases to ask for, and those that were asked for.
    asking: VecDeque<i64>,
    asked: BTreeSet<i64>,
    /// Changes that wait for their leases.
    waiting: VecDeque<Change>,
    /// Whether the last response has ended, so that its last revision is complete.
    is_complete: bool,
    bumped: Option<i64>,
}

impl Follower {
    /// Goes on where the cluster is. `here` is its published state.
    #[must_use]
    pub fn new(here: &View) -> Self {
        let since = here.revision().0;
        let ids = here.lease_ids().into_iter();
        let leases = ids.filter_map(|id| Some((id.0, here.lease(id)?.ttl))).collect();
        Self {
            since,
            batches: Batches::new(since, here.compacted()),
            last: (since, 0),
            leases,
            asking: VecDeque::new(),
            asked: BTreeSet::new(),
            waiting: VecDeque::new(),
            is_complete: true,
            bumped: None,
        }
    }

    /// The revision from which all keys are to be watched. The cluster has it already: if etcd has
    /// compacted it, the revision behind it may lack deletions.
    #[must_use]
    pub const fn watch_from(&self) -> i64 {
        self.since
    }

    /// The revision after all steps so far. A source at a later one is ahead.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.last.0
    }

    /// After [`Follower::load`]: the revision to which `--bump-revision` has raised the source's,
    /// for [`View::hash_kv_after_bump`].
    #[must_use]
    pub const fn bumped_revision(&self) -> Option<i64> {
        self.bumped
    }

    /// Whether changes wait for an answer about a lease. Do not read on from the watch until then.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// What is to be done next; `None` if the source has to say something first. To get fewer and
    /// larger steps, give all responses that are there before you ask.
    pub fn next_step(&mut self) -> Option<Next> {
        if self.is_complete && self.waiting.is_empty() && self.batches.is_drained() {
            self.batches.finish();
        }
        let batch = self.batches.next_batch().map(|batch| Next::Propose(Follow::Batch(batch)));
        batch.or_else(|| self.asking.pop_front().map(Next::Ask))
    }

    /// Takes a response of the watch.
    ///
    /// # Errors
    /// [`Error::Behind`]: take a snapshot, and [`Follower::load`] it. [`Error::Watch`]: watch
    /// again, with a new follower.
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
            self.ask_for(change.kv.lease);
            self.waiting.push_back(change);
        }
        self.is_complete = !response.fragment;
        self.go_on();
        Ok(())
    }

    /// The number of the next change in a revision.
    fn next_sub(&mut self, main: i64) -> u64 {
        let sub = if self.last.0 == main { self.last.1 + 1 } else { 0 };
        self.last = (main, sub);
        sub
    }

    /// Asks for a lease that the cluster does not have.
    fn ask_for(&mut self, lease: i64) {
        if lease != 0 && !self.leases.contains_key(&lease) && self.asked.insert(lease) {
            self.asking.push_back(lease);
        }
    }

    /// Takes changes up to the first one whose lease is unknown.
    fn go_on(&mut self) {
        while let Some(change) = self.waiting.pop_front() {
            let lease = change.kv.lease;
            if lease != 0 && !self.leases.contains_key(&lease) {
                self.waiting.push_front(change);
                return self.ask_for(lease);
            }
            self.batches.push(change);
        }
    }

    /// Takes the granted seconds of a lease; `None` if the source does not have it any more.
    pub fn lease(&mut self, id: i64, ttl: Option<i64>) {
        self.leases(&[(id, ttl)]);
    }

    /// As [`Follower::lease`] for several leases, which then share their steps.
    pub fn leases(&mut self, leases: &[(i64, Option<i64>)]) {
        let used: BTreeSet<i64> = self.waiting.iter().map(|change| change.kv.lease).collect();
        for (id, ttl) in leases {
            self.asked.remove(id);
            // The source has deleted its keys with it, and will tell. Until then they have a lease
            // here that does not run out: a put brings it.
            if ttl.is_none() && used.contains(id) {
                self.leases.insert(*id, LEASE_TTL_MAX);
            }
        }
        self.grant(leases.iter().filter_map(|(id, ttl)| Some((*id, (*ttl)?))));
        self.go_on();
    }

    fn grant(&mut self, leases: impl IntoIterator<Item = (i64, i64)>) {
        let new = leases.into_iter().filter(|&(id, ttl)| self.leases.insert(id, ttl) != Some(ttl));
        let new: Vec<_> = new.map(|(id, ttl)| (LeaseId(id), ttl)).collect();
        self.batches.grant(&new);
    }

    /// Takes all leases that the source has, with their granted seconds as far as somebody has
    /// asked. `here` is the published state of the cluster, which drops the others as soon as they
    /// have no keys.
    ///
    /// The list may be older than the events. What is dropped too early comes back with the next
    /// list. A lease that was revoked and granted again for another time shows only if that is
    /// given. So before the cluster goes on alone, take one more list with all times, when nobody
    /// writes to the source.
    pub fn listed(&mut self, leases: &BTreeMap<i64, Option<i64>>, here: &View) {
        self.grant(leases.iter().filter_map(|(id, ttl)| Some((*id, (*ttl)?))));
        leases.keys().for_each(|id| self.ask_for(*id));
        let gone = here.lease_ids().into_iter().filter(|id| !leases.contains_key(&id.0));
        let gone: Vec<LeaseId> = gone.collect();
        for id in &gone {
            self.leases.remove(&id.0);
        }
        self.batches.drop_leases(&gone);
    }

    /// Takes the revision up to which the source has compacted its history.
    pub fn compacted(&mut self, revision: i64) {
        self.batches.compact(revision);
    }
}

/// A version that etcd has sent or stored.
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
