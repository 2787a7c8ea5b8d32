//! The oracle: checks linearizability and the other invariants from outside the cluster, using the
//! committed entries and the responses to clients.
//!
//! The first time that any member reports a committed entry, the oracle applies it to a simple
//! model (`model`), in log order. No member may ever report a different entry at that index. Each
//! write therefore has a position in this history, and a call that timed out either appears in the
//! history or had no effect. The response to a write is compared with the model at the write's log
//! index, and the response to a read with the model at the read's revision. No response may be
//! older than any response that a client received before the call began. The cost is linear in the
//! number of calls.

pub(crate) mod done;
mod migration;
mod model;
mod quotas;
mod users;
pub(crate) mod v2;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use revd_mvcc::Range;
use revd_mvcc::store::{RangeResponse, ReadError, Rejected as Refused};
use revd_raft::{EntryKind, Position, Term};
use revd_replica::auth;
use revd_replica::corruption_check::HashAt;
use revd_replica::migration::step::Follow;
use revd_replica::{Applied, Caller, Command, Member, Membership, Rejected, RequestId};
use revd_sim::{Checked, Time, Violation, ensure};

use self::done::Done;
pub(crate) use self::model::{Lease, Model};
pub(crate) use self::quotas::charged_bytes;
pub(crate) use self::users::{History, Users};
pub(crate) use self::v2::{ModelEvent, ModelNode, V2};
use crate::event::SECOND;
use crate::publish_probe::Seen;

/// The newest state that any client had seen before a call began. The call must not see an older
/// one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Floor {
    index: u64,
    revision: i64,
    compacted: i64,
}

/// A committed entry.
struct Entry {
    term: Term,
    kind: EntryKind,
    data: Bytes,
}

/// The expected result of a command.
struct Expected {
    index: u64,
    revision: i64,
    term: u64,
    done: Result<Done, Rejected>,
}

pub(crate) struct Oracle {
    pub(crate) model: Model,
    pub(crate) users: History,
    founders: Vec<Member>,
    /// The committed entries after the bootstrap entry.
    entries: Vec<Entry>,
    /// The entries that members have made of writes, and the request IDs in them.
    proposed: BTreeMap<Bytes, WriteId>,
    requests: BTreeSet<RequestId>,
    expected: BTreeMap<WriteId, Expected>,
    /// The writes that were reported as not applied.
    not_applied: BTreeSet<WriteId>,
    /// The number of writes so far.
    issued: u64,
    told: Floor,
    /// For each lease that a client knows: the earliest time at which it may expire, and the entry
    /// since which it exists.
    promises: BTreeMap<i64, Promise>,
    /// Clocks run faster than the world's time by up to this many thousandths.
    skew: u64,
    /// The HashKV of each revision and compaction floor, as the first member returned it.
    hashes: BTreeMap<(i64, i64), u32>,
    /// The state hash after each entry, as the first member returned it.
    state_hashes: BTreeMap<u64, u64>,
    /// The number of leases that have expired.
    pub(crate) expired: u64,
    /// True if the last change of voters is sealed by a committed empty configuration entry.
    is_sealed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    until: Time,
    granted: u64,
}

/// One attempt of a client to write. Members never see this number: the oracle recognizes the
/// write by all bytes of its entry, so that it does not rely on their request IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteId(u64);

/// The index of the bootstrap entry. The model and the initial members start after it.
const BOOTSTRAP_INDEX: u64 = 1;

impl Oracle {
    pub(crate) fn new(model: Model, skew: u64) -> Oracle {
        Oracle {
            founders: model.members.values().cloned().collect(),
            model,
            users: History::new(),
            entries: Vec::new(),
            proposed: BTreeMap::new(),
            requests: BTreeSet::new(),
            expected: BTreeMap::new(),
            not_applied: BTreeSet::new(),
            issued: 0,
            told: Floor { compacted: -1, ..Floor::default() },
            promises: BTreeMap::new(),
            skew,
            hashes: BTreeMap::new(),
            state_hashes: BTreeMap::new(),
            expired: 0,
            is_sealed: true,
        }
    }

    pub(crate) fn issue(&mut self) -> WriteId {
        self.issued += 1;
        WriteId(self.issued)
    }

    /// Records the entry that a member has made of a write. Returns whether its ID is new.
    pub(crate) fn proposed(&mut self, write: WriteId, request: RequestId, entry: Bytes) -> bool {
        self.proposed.insert(entry, write);
        self.requests.insert(request)
    }

    /// The oldest state that a call that begins now may see.
    pub(crate) fn floor(&self) -> Floor {
        self.told
    }

    /// Whether the last change of voters is sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        BOOTSTRAP_INDEX + self.entries.len() as u64
    }

    /// How many appends of `max_bytes` the committed entries after `index` need.
    pub(crate) fn appends_after(&self, index: u64, max_bytes: usize) -> u64 {
        let (mut appends, mut left) = (0, 0);
        for entry in self.entries.iter().skip(index.saturating_sub(BOOTSTRAP_INDEX) as usize) {
            let bytes = entry.data.len() + revd_raft::Entry::OVERHEAD;
            if bytes > left {
                (appends, left) = (appends + 1, max_bytes);
            }
            left = left.saturating_sub(bytes);
        }
        appends
    }

    /// The term of a committed entry.
    pub(crate) fn term_of(&self, index: u64) -> Option<Term> {
        match index.checked_sub(BOOTSTRAP_INDEX + 1) {
            None => Some(Term(index)),
            Some(idx) => self.entries.get(idx as usize).map(|seen| seen.term),
        }
    }

    /// Checks an entry that a member reports as committed.
    pub(crate) fn committed_entry(
        &mut self,
        at: Position,
        kind: EntryKind,
        data: &Bytes,
        now: Time,
    ) -> Checked {
        let Some(idx) = at.index.0.checked_sub(BOOTSTRAP_INDEX + 1) else {
            return self.check_bootstrap(at, data);
        };
        let idx = idx as usize;
        if let Some(seen) = self.entries.get(idx) {
            ensure!(
                (seen.term, seen.kind, &seen.data) == (at.term, kind, data),
                "commits {at}, but another entry of term {} is committed there",
                seen.term
            );
            return Ok(());
        }
        ensure!(idx == self.entries.len(), "commits {at}, but not the entries before it");
        self.entries.push(Entry { term: at.term, kind, data: data.clone() });
        match kind {
            EntryKind::Empty => return Ok(()),
            EntryKind::Configuration if data.is_empty() => {
                self.model.leave();
                self.is_sealed = true;
                return Ok(());
            }
            EntryKind::Normal | EntryKind::Configuration => {}
        }
        let decoded = revd_replica::DecodedEntry::decode(data)
            .map_err(|error| Violation(format!("commits {at}, unreadable: {error}")))?;
        let caller = Caller::from(&decoded.author);
        let write = self.proposed.get(data).copied();
        let is_automatic = decoded.request == RequestId(0)
            || (caller == Caller::Internal && matches!(decoded.command, Command::Compact { .. }));
        ensure!(write.is_some() || is_automatic, "commits {at}, which no client has requested");
        self.execute(at, write, &decoded.command, &caller, now)
    }

    /// Checks the bootstrap entry, which a new member receives like any other entry.
    fn check_bootstrap(&self, at: Position, data: &Bytes) -> Checked {
        let found = revd_replica::DecodedEntry::decode(data).map(|decoded| decoded.command);
        let Ok(Command::Membership(Membership::Found(founders))) = found else {
            return Err(Violation(format!("commits {at}, not a bootstrap entry: {found:?}")));
        };
        ensure!(founders == self.founders, "commits a bootstrap entry with {founders:?}");
        Ok(())
    }

    fn execute(
        &mut self,
        at: Position,
        write: Option<WriteId>,
        command: &Command,
        caller: &Caller,
        now: Time,
    ) -> Checked {
        self.check_expiry(command, at.term.0, now)?;
        if let Command::V2(change) = command {
            crate::v2::check_expiry(change, now)?;
        }
        let voters = self.model.configuration.voters().to_vec();
        let done = self.model.apply(command, caller, at.term.0);
        let is_about_users = match command {
            Command::Migration(step) => matches!(**step, Follow::Account { .. }),
            command => matches!(command, Command::Auth(_)),
        };
        if is_about_users && done.is_ok() {
            self.users.push(at.index.0, self.model.revision, self.model.users.clone());
        }
        self.is_sealed &= voters == self.model.configuration.voters();
        let Some(write) = write else { return Ok(()) };
        ensure!(
            !self.not_applied.contains(&write),
            "commits {write:?}, which was reported as not applied"
        );
        let (index, revision) = (at.index.0, self.model.revision);
        let expected = Expected { index, revision, term: at.term.0, done };
        let earlier = self.expected.insert(write, expected);
        ensure!(
            earlier.is_none(),
            "{at} has {write:?}, and so has {}",
            earlier.map_or(0, |earlier| earlier.index)
        );
        Ok(())
    }

    pub(crate) fn is_committed(&self, write: WriteId) -> bool {
        self.expected.contains_key(&write)
    }

    /// Checks that a write is not committed, and never will be. Its client may repeat it.
    pub(crate) fn not_applied(&mut self, write: WriteId) -> Checked {
        ensure!(!self.is_committed(write), "reports the committed {write:?} as not applied");
        self.not_applied.insert(write);
        Ok(())
    }

    /// Checks that a client has received the result of its own write.
    pub(crate) fn on_response(
        &mut self,
        write: WriteId,
        result: &Result<Applied, Rejected>,
        floor: Floor,
    ) -> Checked {
        let Some(expected) = self.expected.get(&write) else {
            ensure!(false, "completes {write:?}, which is not committed");
            return Ok(());
        };
        ensure!(
            expected.index > floor.index,
            "completes {write:?} at {}, {} had completed before it began",
            expected.index,
            floor.index
        );
        let done = result.as_ref().map(|applied| Done::of(&applied.response)).map_err(|r| *r);
        ensure!(
            done == expected.done,
            "completes {write:?} at {} with {done:?}, it should be {:?}",
            expected.index,
            expected.done
        );
        if let Ok(applied) = result {
            ensure!(
                (applied.revision, applied.term) == (expected.revision, expected.term),
                "completes {write:?} at {} with revision {} in term {}, it should be {} in {}",
                expected.index,
                applied.revision,
                applied.term,
                expected.revision,
                expected.term
            );
        }
        self.told.index = self.told.index.max(expected.index);
        self.told.revision = self.told.revision.max(expected.revision);
        Ok(())
    }

    /// Records that a compaction up to this revision was acknowledged to a client.
    pub(crate) fn compacted(&mut self, revision: i64) {
        self.told.compacted = self.told.compacted.max(revision);
    }

    /// Checks the response to a range request. `floor` is given for a linearizable read.
    pub(crate) fn read(
        &mut self,
        range: &Range,
        result: &Result<RangeResponse, ReadError>,
        floor: Option<Floor>,
    ) -> Checked {
        let floor = floor.unwrap_or_default();
        let ranged = match result {
            Ok(ranged) => ranged,
            Err(ReadError::Rejected(Refused::Compacted)) => {
                ensure!(
                    range.revision < self.model.compacted,
                    "calls revision {} compacted, the floor is {}",
                    range.revision,
                    self.model.compacted
                );
                return Ok(());
            }
            Err(ReadError::Rejected(Refused::FutureRevision)) => {
                ensure!(
                    range.revision > floor.revision,
                    "calls revision {} a future one, but clients had seen {}",
                    range.revision,
                    floor.revision
                );
                return Ok(());
            }
            Err(error) => {
                ensure!(false, "a read fails: {error}");
                return Ok(());
            }
        };
        let revision = ranged.revision.0;
        ensure!(
            (floor.revision..=self.model.revision).contains(&revision),
            "reads at revision {revision}, clients had seen {}, committed is {}",
            floor.revision,
            self.model.revision
        );
        let at = if range.revision > 0 { range.revision } else { revision };
        ensure!(
            at >= floor.compacted && at <= revision,
            "reads revision {at} at {revision}, but it was compacted up to {}",
            floor.compacted
        );
        let expected = self.model.range(&range.key, &range.range_end, at);
        let found = done::records(ranged);
        ensure!(
            found == expected && ranged.count == expected.len() as i64,
            "reads {range:?} at {revision}: {found:?}, it should be {expected:?}"
        );
        self.told.revision = self.told.revision.max(revision);
        Ok(())
    }

    /// Checks the authorization of a read by a member that has applied entry `index`.
    pub(crate) fn authorized(
        &self,
        index: u64,
        caller: &Caller,
        range: &Range,
        decision: Result<(), auth::Refused>,
    ) -> Checked {
        let expected = self.users.after(index).authorize_read(caller, range);
        ensure!(
            decision == expected,
            "authorizes {caller:?} for {range:?} after entry {index}: {decision:?}, it should \
             be {expected:?}"
        );
        Ok(())
    }

    /// Checks that a read's result may be returned to the caller. The caller must have had
    /// permission at some point while `revision` was the newest, and must still have it after entry
    /// `index`, the last one that the member has applied.
    pub(crate) fn may_return(
        &self,
        index: u64,
        caller: &Caller,
        range: &Range,
        revision: i64,
    ) -> Checked {
        let may_read = |users: &Users| users.authorize_read(caller, range).is_ok();
        ensure!(
            self.users.during(revision).any(may_read),
            "returns {range:?} at revision {revision} to {caller:?}, without permission"
        );
        ensure!(
            may_read(self.users.after(index)),
            "returns {range:?} to {caller:?} after entry {index} revoked the permission"
        );
        Ok(())
    }

    /// Checks that a member has published an auth state only together with a matching revision.
    pub(crate) fn shown(&self, seen: Seen) -> Checked {
        let is_seen = |users: &Users| {
            (users.is_enabled, users.revision) == (seen.is_enabled, seen.auth_revision)
        };
        ensure!(
            self.users.during(seen.revision).any(is_seen),
            "publishes an auth state with a revision that does not match: {seen:?}"
        );
        Ok(())
    }

    /// Records that a lease was granted or renewed for `ttl` seconds, by a call that began at
    /// `begun`.
    pub(crate) fn promised(&mut self, id: i64, ttl: i64, begun: Time) {
        // A fast clock expires a lease earlier in world time. With a slow clock, a partitioned
        // leader can renew leases for longer.
        let until = begun + ttl as u64 * SECOND * 1_000 / (1_000 + self.skew);
        let granted = self.told.index;
        let promise = self.promises.entry(id).or_insert(Promise { until, granted });
        promise.until = promise.until.max(until);
    }

    /// Checks a response saying that a lease does not exist.
    pub(crate) fn unknown_lease(&self, id: i64, floor: Floor) -> Checked {
        let granted = self.promises.get(&id).map(|promise| promise.granted);
        ensure!(
            !self.model.leases.contains_key(&id) || granted.is_none_or(|at| at > floor.index),
            "does not know lease {id}, which is there"
        );
        Ok(())
    }

    fn check_expiry(&mut self, command: &Command, term: u64, now: Time) -> Checked {
        let Command::LeaseExpire { id, term: at } = command else { return Ok(()) };
        // During a live migration, only the source cluster expires leases.
        let is_refused = *at != term || self.model.is_owned_by_source(command);
        if is_refused || !self.model.leases.contains_key(id) {
            return Ok(());
        }
        self.expired += 1;
        let until = self.promises.get(id).map_or(0, |promise| promise.until);
        ensure!(
            now >= until,
            "lease {id} expires {} ms before its TTL is over",
            (until - now) / crate::event::MS
        );
        Ok(())
    }

    /// Checks a member's state hashes.
    pub(crate) fn state_hashed(&mut self, hashes: &[HashAt]) -> Checked {
        for HashAt { index, hash } in hashes {
            let first = *self.state_hashes.entry(*index).or_insert(*hash);
            ensure!(
                first == *hash,
                "has the state hash {hash:016x} after entry {index}, another member {first:016x}"
            );
        }
        Ok(())
    }

    /// Checks a member's HashKV. At the same revision and compaction floor it must be the same on
    /// all members.
    pub(crate) fn hashed(&mut self, hashed: revd_mvcc::store::KvHash) -> Checked {
        let key = (hashed.hash_revision, hashed.compact_revision);
        let first = *self.hashes.entry(key).or_insert(hashed.hash);
        ensure!(
            first == hashed.hash,
            "hashes revision {} to {:x}, another member to {first:x}",
            hashed.hash_revision,
            hashed.hash
        );
        Ok(())
    }
}
