//! Lease renewal and expiry on the leader. A leader that may have been deposed confirms its
//! leadership before it renews or expires a lease.
//!
//! [`Lessor`] keeps the deadlines. [`Leases`] connects the lessor to Raft and holds the renewals
//! that cannot complete yet. A renewal waits while leadership is being confirmed. It also waits
//! while a proposed entry that affects its lease is not yet applied: the lease's expiry or
//! revocation, or a lease checkpoint (which records the remaining TTL for the next leader).

use std::collections::BTreeMap;
use std::ops::Range;

use revd_mvcc::LeaseId;
use revd_mvcc::store::Lease;
use revd_raft::{Index, Position, RaftInput, ReadId, Role, RoleChange};

use crate::command::{AlarmType, Command};
use crate::consensus::Consensus;
use crate::lease::lessor::{Due, Lessor, Now, Options, Renewal};
use crate::lease::trust::Trust;
use crate::planted::{Bug, planted};
use crate::state::machine::{LeaseChange, Machine};

/// The base of the read index ids used to confirm leadership. The ids of [`crate::Reads`] start at
/// 1.
const FIRST_CONFIRMATION_ID: u64 = 1 << 62;

/// This member is not the leader, and only the leader renews leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// The result of a renewal: the new TTL in seconds, or `None` if there is no such lease.
pub type Renewed = Result<Option<i64>, NotLeader>;

/// A member's leases and pending renewals. `C` is the handle used to respond to a call. The driver
/// bounds the number of waiting calls.
#[derive(Debug)]
pub struct Leases<C> {
    options: Options,
    lessor: Lessor,
    /// Renewals, by lease, that wait until the lease is revoked or its checkpoint is reset.
    waiting: BTreeMap<i64, Vec<Pending<C>>>,
    /// Renewals that wait until leadership is confirmed.
    unconfirmed: Vec<Pending<C>>,
    /// Leases whose revocation was replicated but is not applied, each with that entry's index.
    revoking: BTreeMap<i64, Index>,
    trust: Trust,
    /// The pending read index request that will confirm leadership, and when it was made.
    confirmation: Option<(ReadId, Now)>,
    confirmations: u64,
    /// Whether leadership was confirmed since the last quorum check.
    is_confirmed: bool,
    /// Whether the last confirmation took longer than [`Options::longest_gap`], so that the process
    /// may have been paused meanwhile.
    was_slow: bool,
    responses: Vec<(C, Renewed)>,
}

#[derive(Debug)]
struct Pending<C> {
    id: i64,
    arrival: Now,
    call: C,
}

impl<C> Leases<C> {
    /// Creates the lease tracker of a member that was just opened.
    pub fn new(options: Options, leases: impl IntoIterator<Item = (i64, Lease)>) -> Self {
        Self {
            options,
            lessor: Lessor::new(options, leases),
            waiting: BTreeMap::new(),
            unconfirmed: Vec::new(),
            revoking: BTreeMap::new(),
            trust: Trust::default(),
            confirmation: None,
            confirmations: 0,
            is_confirmed: false,
            was_slow: false,
            responses: Vec::new(),
        }
    }

    /// The lessor, which has the deadlines.
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// The number of leadership confirmations requested so far.
    pub fn confirmations(&self) -> u64 {
        self.confirmations
    }

    /// Replaces all leases with those from a snapshot.
    pub fn replace(&mut self, leases: impl IntoIterator<Item = (i64, Lease)>, now: Now) {
        self.lessor.replace(leases, now);
    }

    pub(crate) fn role_changed(&mut self, role: RoleChange, now: Now) {
        self.lessor.role_changed(role.leader.is_some(), now);
    }

    /// Renews a lease for a call. The result is delivered through [`Leases::answers`].
    pub fn renew(&mut self, consensus: &mut Consensus, id: i64, call: C, now: Now) {
        self.renew_since(consensus, id, call, now..now);
    }

    /// Like [`Leases::renew`], for a call that has `waited` from its arrival until now.
    pub(crate) fn renew_since(
        &mut self,
        consensus: &mut Consensus,
        id: i64,
        call: C,
        waited: Range<Now>,
    ) {
        self.process(consensus, Pending { id, arrival: waited.start, call }, waited.end);
    }

    fn process(&mut self, consensus: &mut Consensus, renewal: Pending<C>, now: Now) {
        let Pending { id, arrival, .. } = renewal;
        // The countdown restarts even if the response must wait, so that waiting ends no lease.
        match self.lessor.renew_since(id, arrival, now) {
            Renewal::Renewed(_) if self.revoking.contains_key(&id) => self.wait(renewal),
            Renewal::Renewed(ttl) if self.trust.covers(arrival) => {
                self.responses.push((renewal.call, Ok(Some(ttl))));
            }
            Renewal::Unknown => self.responses.push((renewal.call, Ok(None))),
            Renewal::Expired => self.wait(renewal),
            Renewal::Checkpointed { term } => {
                self.wait(renewal);
                let remaining = vec![(id, 0)];
                // If the proposal is rejected or lost, the client retries the renewal.
                let _ = consensus.submit_internal(Command::LeaseCheckpoint { remaining, term });
            }
            Renewal::Renewed(_) | Renewal::Unconfirmed => {
                self.unconfirmed.push(renewal);
                self.confirm(consensus, now);
            }
            Renewal::Following => self.responses.push((renewal.call, Err(NotLeader))),
        }
    }

    fn wait(&mut self, renewal: Pending<C>) {
        self.waiting.entry(renewal.id).or_default().push(renewal);
    }

    /// Fast path: renews a lease if that needs no waiting. On `None`, call [`Leases::renew`].
    pub fn renew_at_once(&mut self, id: i64, now: Now) -> Option<i64> {
        let Renewal::Renewed(ttl) = self.lessor.renew(id, now) else { return None };
        let is_revoking =
            self.revoking.contains_key(&id) && !planted(Bug::RenewAtOnceWhileRevoking);
        (self.trust.covers(now) && !is_revoking).then_some(ttl)
    }

    /// Reports that this member is the only one, and therefore certainly the leader at `now`. The
    /// fast path then works even while the driver is blocked.
    pub(crate) fn confirm_single_member(&mut self, now: Now) {
        self.lessor.confirm(now);
        self.trust.confirmed(now, &self.options);
    }

    /// Keeps the fast path working while the driver cannot call [`Leases::expire`], but still sends
    /// heartbeats. Call it before each round.
    pub(crate) fn observe_quorum(&mut self, consensus: &Consensus, now: Now) {
        self.trust.observe(consensus, &self.options, now);
        if self.trust.covers(now) {
            self.lessor.confirm(now);
        }
    }

    /// Reports [`Output::revocations`](crate::Output::revocations).
    pub fn revoking(&mut self, consensus: &Consensus, revocations: &[(i64, Index)]) {
        let status = consensus.status();
        let is_open = |(_, index): &&(i64, Index)| *index > status.applied;
        if status.role == Role::Leader && !planted(Bug::RenewWhileRevoking) {
            for &(id, index) in revocations.iter().filter(is_open) {
                let last = self.revoking.entry(id).or_insert(index);
                *last = index.max(*last);
            }
        }
    }

    /// Reports the lease changes of an applied batch. `term_start` is the first entry of a leader's
    /// term, if the batch contains one.
    pub fn applied(
        &mut self,
        consensus: &mut Consensus,
        changes: Vec<LeaseChange>,
        term_start: Option<Position>,
        role: RoleChange,
        now: Now,
    ) {
        for change in changes {
            match change {
                LeaseChange::Granted { id, ttl } => self.lessor.granted(id, ttl, now),
                LeaseChange::Checkpointed { id, remaining } => {
                    self.lessor.checkpointed(id, remaining, now);
                    self.retry_renewals(consensus, id, now);
                }
                LeaseChange::Revoked { id } => {
                    self.lessor.revoked(id);
                    self.retry_renewals(consensus, id, now);
                }
                LeaseChange::Stopped => self.lessor.stop(),
                LeaseChange::Resumed => self.lessor.resume(now),
            }
        }
        let applied = consensus.status().applied;
        let done: Vec<_> = self.revoking.extract_if(.., |_, index| *index <= applied).collect();
        for (id, _) in done {
            self.retry_renewals(consensus, id, now);
        }
        // This must come after the changes, since those from earlier terms predate this term.
        if let Some(term_start) = term_start
            && role.role == Role::Leader
            && term_start.term == role.term
        {
            self.lessor.lead(term_start.term.0, now);
            // The acknowledgements that committed the entry may predate a pause.
            self.lessor.doubt();
        }
    }

    fn retry_renewals(&mut self, consensus: &mut Consensus, id: i64, now: Now) {
        for renewal in self.waiting.remove(&id).into_iter().flatten() {
            self.process(consensus, renewal, now);
        }
    }

    /// Proposes the expiries and lease checkpoints that are due.
    pub fn expire(&mut self, consensus: &mut Consensus, now: Now) {
        self.check_quorum(consensus, now);
        let due = self.lessor.due(now);
        self.handle_due(consensus, due, now);
    }

    /// Like [`Leases::expire`], but with smaller batches if the leases have many keys.
    pub(crate) fn expire_by_keys(
        &mut self,
        consensus: &mut Consensus,
        machine: &Machine,
        now: Now,
    ) {
        let store = machine.store();
        // On a full disk, marks would take the space that deletions need.
        if machine.has_alarm(AlarmType::NoSpace) {
            self.lessor.postpone_marks(now);
        }
        self.check_quorum(consensus, now);
        let due = self.lessor.due_by_keys(now, |id| store.lease_key_count(LeaseId(id)));
        self.handle_due(consensus, due, now);
    }

    /// Requires a new confirmation if the quorum has not been heard from recently: a new leader may
    /// be elected as soon as this one is partitioned, and would not know about renewals made here.
    /// A fresh confirmation is trusted once even if it was slow; otherwise no lease would ever
    /// expire in a cluster with high latency.
    fn check_quorum(&mut self, consensus: &Consensus, now: Now) {
        self.trust.observe(consensus, &self.options, now);
        let is_confirmed = std::mem::take(&mut self.is_confirmed) && !planted(Bug::DoubtAgain);
        if !is_confirmed && (self.was_slow || !consensus.has_quorum()) {
            self.lessor.doubt();
        }
    }

    fn handle_due(&mut self, consensus: &mut Consensus, due: Due, now: Now) {
        match due {
            Due::Nothing => {}
            Due::Propose { expired, checkpoints: remaining, term } => {
                let expiries = expired.into_iter().map(|id| Command::LeaseExpire { id, term });
                for command in expiries {
                    // A rejected or lost expiry is retried when it becomes due again.
                    let _ = consensus.submit_internal(command);
                }
                if !remaining.is_empty() {
                    let checkpoint = Command::LeaseCheckpoint { remaining, term };
                    if consensus.submit_internal(checkpoint).is_err() {
                        self.lessor.checkpoint_refused();
                    }
                }
            }
            Due::Confirm => self.confirm(consensus, now),
        }
    }

    /// When [`Leases::expire`] next has work. `None` while leadership is being confirmed.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        self.lessor.next_deadline().filter(|_| self.confirmation.is_none())
    }

    /// Requests a read index, which confirms leadership with a quorum.
    fn confirm(&mut self, consensus: &mut Consensus, now: Now) {
        if self.confirmation.is_some() {
            return;
        }
        self.confirmations += 1;
        let id = ReadId(FIRST_CONFIRMATION_ID + self.confirmations);
        match consensus.handle(RaftInput::Read(id)) {
            Ok(()) => self.confirmation = Some((id, now)),
            Err(_) => self.fail_all(),
        }
    }

    /// Reports a read index. If it is the pending confirmation, leadership is confirmed.
    pub(crate) fn read_known(&mut self, consensus: &mut Consensus, id: ReadId, now: Now) {
        let Some((_, requested)) = self.confirmation.take_if(|(requested, _)| *requested == id)
        else {
            return;
        };
        let took = now.0.saturating_sub(requested.0);
        // Another leader may have been elected right after the request. It allows for renewals made
        // here for only one election timeout.
        if took > self.options.election_timeout {
            return self.confirm(consensus, now);
        }
        self.lessor.confirm(now);
        self.is_confirmed = true;
        self.was_slow = took > self.options.longest_gap;
        self.trust.confirmed(requested, &self.options);
        if self.was_slow {
            self.lessor.paused(requested, now);
        }
        for renewal in std::mem::take(&mut self.unconfirmed) {
            self.process(consensus, renewal, now);
        }
    }

    /// Reports that the driver has dropped ticks. The last contact with a quorum is then older than
    /// Raft believes, so leadership must be confirmed again.
    pub(crate) fn ticks_dropped(&mut self) {
        self.lessor.doubt();
    }

    /// Reports that the driver could not process renewals from `since` until `now`, because it was
    /// blocked or paused. Call it before [`Leases::expire`].
    pub fn paused(&mut self, since: Now, now: Now) {
        self.lessor.paused(since, now);
    }

    /// Reports that a read index request has failed.
    pub fn read_failed(&mut self, id: ReadId) {
        if self.confirmation.take_if(|(requested, _)| *requested == id).is_some() {
            self.fail_all();
        }
    }

    /// Reports that this member is not the leader, and fails all pending renewals.
    pub fn follow(&mut self) {
        self.lessor.follow();
        self.revoking.clear();
        self.trust = Trust::default();
        self.fail_all();
    }

    fn fail_all(&mut self) {
        let unconfirmed = std::mem::take(&mut self.unconfirmed).into_iter();
        let waiting = std::mem::take(&mut self.waiting).into_values().flatten();
        self.responses.extend(unconfirmed.chain(waiting).map(|it| (it.call, Err(NotLeader))));
    }

    /// Drains the results of completed renewals.
    pub fn answers(&mut self) -> impl Iterator<Item = (C, Renewed)> {
        self.responses.drain(..)
    }
}
