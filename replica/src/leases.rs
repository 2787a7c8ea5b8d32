//! Renews leases and lets them expire, on the leader. After a long gap, the leader first confirms
//! that it still leads.
//!
//! [`Lessor`] keeps the deadlines. [`Leases`] joins it to consensus and keeps the renewals that
//! wait: for an expiry or a checkpoint to be applied, or for the leadership to be confirmed.

use std::collections::BTreeMap;

use revd_mvcc::{Lease, LeaseId, Store};
use revd_raft::{Input, Position, ReadId, Role, RoleChange};

use crate::command::Command;
use crate::consensus::Consensus;
use crate::lessor::{Due, Lessor, Now, Options, Renewal};
use crate::machine::LeaseChange;
use crate::planted::{Bug, planted};

/// The first id of a read index that confirms the leadership. The ids of [`crate::Reads`] begin at
/// 1.
const CONFIRMATIONS: u64 = 1 << 62;

/// This member does not lead. Only the leader renews leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// The result of a renewal: the seconds of the new countdown, or `None` if there is no such lease.
pub type Renewed = Result<Option<i64>, NotLeader>;

/// The leases of a member and the renewals that wait. `C` is the handle by which a call is
/// answered. The driver bounds the number of waiting calls.
#[derive(Debug)]
pub struct Leases<C> {
    options: Options,
    lessor: Lessor,
    /// Renewals, by lease, that wait until the lease is revoked or its checkpoint is reset.
    waiting: BTreeMap<i64, Vec<C>>,
    /// Renewals that wait until the leadership is confirmed.
    unconfirmed: Vec<(i64, C)>,
    /// The requested read index that will confirm the leadership, and the time of the request.
    confirmation: Option<(ReadId, Now)>,
    confirmations: u64,
    /// Whether the leadership was confirmed since the last look at the quorum.
    is_confirmed: bool,
    /// Whether the last confirmation took so long that a gap may lie between request and answer.
    was_slow: bool,
    answers: Vec<(C, Renewed)>,
}

impl<C> Leases<C> {
    /// Takes the leases of a member that was just opened.
    pub fn new(options: Options, leases: impl IntoIterator<Item = (i64, Lease)>) -> Self {
        Self {
            options,
            lessor: Lessor::new(options, leases),
            waiting: BTreeMap::new(),
            unconfirmed: Vec::new(),
            confirmation: None,
            confirmations: 0,
            is_confirmed: false,
            was_slow: false,
            answers: Vec::new(),
        }
    }

    /// The deadlines.
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// How often the leadership had to be confirmed.
    pub fn confirmations(&self) -> u64 {
        self.confirmations
    }

    /// Replaces all leases by those of a snapshot.
    pub fn replace(&mut self, leases: impl IntoIterator<Item = (i64, Lease)>) {
        self.lessor.replace(leases);
    }

    /// Renews a lease for a call. The answer comes out of [`Leases::answers`].
    pub fn renew(&mut self, consensus: &mut Consensus, id: i64, call: C, now: Now) {
        match self.lessor.renew(id, now) {
            Renewal::Renewed(ttl) => self.answers.push((call, Ok(Some(ttl)))),
            Renewal::Unknown => self.answers.push((call, Ok(None))),
            Renewal::Expired => self.waiting.entry(id).or_default().push(call),
            Renewal::Checkpointed { term } => {
                self.waiting.entry(id).or_default().push(call);
                let remaining = vec![(id, 0)];
                // If the proposal is refused or lost, the client renews again.
                let _ = consensus.propose_own(Command::LeaseCheckpoint { remaining, term });
            }
            Renewal::Unconfirmed => {
                self.unconfirmed.push((id, call));
                self.confirm(consensus, now);
            }
            Renewal::Following => self.answers.push((call, Err(NotLeader))),
        }
    }

    /// Renews a lease if nothing has to be done first. `None` means that only [`Leases::renew`]
    /// knows the answer.
    pub fn renew_at_once(&mut self, id: i64, now: Now) -> Option<i64> {
        match self.lessor.renew(id, now) {
            Renewal::Renewed(ttl) => Some(ttl),
            _ => None,
        }
    }

    /// Takes the lease changes of an applied batch. `begun` is the entry with which a leader began
    /// its term, if the batch has one.
    pub fn applied(
        &mut self,
        consensus: &mut Consensus,
        changes: Vec<LeaseChange>,
        begun: Option<Position>,
        role: RoleChange,
        now: Now,
    ) {
        for change in changes {
            match change {
                LeaseChange::Granted { id, ttl } => self.lessor.granted(id, ttl, now),
                LeaseChange::Checkpointed { id, remaining } => {
                    self.lessor.checkpointed(id, remaining);
                    self.renew_again(consensus, id, now);
                }
                LeaseChange::Revoked { id } => {
                    self.lessor.revoked(id);
                    self.renew_again(consensus, id, now);
                }
                LeaseChange::Stopped => self.lessor.stop(),
                LeaseChange::Resumed => self.lessor.resume(now),
            }
        }
        // This must follow the changes: those from earlier terms happened before this term began.
        if let Some(begun) = begun
            && role.role == Role::Leader
            && begun.term == role.term
        {
            self.lessor.lead(begun.term.0, now);
            // The answers that have committed the entry may be from before a gap.
            self.lessor.doubt();
        }
    }

    fn renew_again(&mut self, consensus: &mut Consensus, id: i64, now: Now) {
        for call in self.waiting.remove(&id).into_iter().flatten() {
            self.renew(consensus, id, call, now);
        }
    }

    /// Proposes the expiries and lease checkpoints that are due.
    pub fn expire(&mut self, consensus: &mut Consensus, now: Now) {
        self.look_at_quorum(consensus);
        let due = self.lessor.due(now);
        self.carry_out(consensus, due, now);
    }

    /// As [`Leases::expire`], but in smaller batches if the leases have many keys in `store`.
    pub fn expire_by_keys(&mut self, consensus: &mut Consensus, store: &Store, now: Now) {
        self.look_at_quorum(consensus);
        let due = self.lessor.due_by_keys(now, |id| store.lease_key_count(LeaseId(id)));
        self.carry_out(consensus, due, now);
    }

    /// A new leader may be elected as soon as this one is cut off, and would not know of renewals
    /// here. What the quorum has just confirmed counts once, even if its answer was slow: else
    /// nothing would ever expire in a cluster whose members are far apart.
    fn look_at_quorum(&mut self, consensus: &Consensus) {
        let is_confirmed = std::mem::take(&mut self.is_confirmed) && !planted(Bug::DoubtAgain);
        if !is_confirmed && (self.was_slow || !consensus.has_quorum()) {
            self.lessor.doubt();
        }
    }

    fn carry_out(&mut self, consensus: &mut Consensus, due: Due, now: Now) {
        match due {
            Due::Nothing => {}
            Due::Propose { expired, checkpoints: remaining, term } => {
                let expiries = expired.into_iter().map(|id| Command::LeaseExpire { id, term });
                for command in expiries {
                    // A proposal that is refused or lost becomes due again.
                    let _ = consensus.propose_own(command);
                }
                if !remaining.is_empty() {
                    let checkpoint = Command::LeaseCheckpoint { remaining, term };
                    if consensus.propose_own(checkpoint).is_err() {
                        self.lessor.checkpoint_refused();
                    }
                }
            }
            Due::Confirm => self.confirm(consensus, now),
        }
    }

    /// When [`Leases::expire`] has work next. `None` while the leadership is being confirmed.
    pub fn next_deadline(&self) -> Option<Now> {
        self.lessor.next_deadline().filter(|_| self.confirmation.is_none())
    }

    /// Asks for a read index. Only a leader gets one, so it confirms the leadership.
    fn confirm(&mut self, consensus: &mut Consensus, now: Now) {
        if self.confirmation.is_some() {
            return;
        }
        self.confirmations += 1;
        let id = ReadId(CONFIRMATIONS + self.confirmations);
        match consensus.step(Input::Read(id)) {
            Ok(()) => self.confirmation = Some((id, now)),
            Err(_) => self.refuse_all(),
        }
    }

    /// Takes a read index. If it is the requested one, the leadership is confirmed.
    pub fn read_known(&mut self, consensus: &mut Consensus, id: ReadId, now: Now) {
        let Some((_, asked)) = self.confirmation.take_if(|(asked, _)| *asked == id) else { return };
        let took = now.0.saturating_sub(asked.0);
        // Another leader may have begun right after the request. It allows for renewals here for
        // one election timeout, and no longer.
        if took > self.options.election_timeout {
            return self.confirm(consensus, now);
        }
        self.lessor.confirm(now);
        self.is_confirmed = true;
        self.was_slow = took > self.options.longest_gap;
        for (lease, call) in std::mem::take(&mut self.unconfirmed) {
            self.renew(consensus, lease, call, now);
        }
    }

    /// Reports that a requested read index will not come.
    pub fn read_failed(&mut self, id: ReadId) {
        if self.confirmation.take_if(|(asked, _)| *asked == id).is_some() {
            self.refuse_all();
        }
    }

    /// This member does not lead, or no longer leads.
    pub fn follow(&mut self) {
        self.lessor.follow();
        self.refuse_all();
    }

    fn refuse_all(&mut self) {
        let unconfirmed = std::mem::take(&mut self.unconfirmed).into_iter().map(|(_, call)| call);
        let waiting = std::mem::take(&mut self.waiting).into_values().flatten();
        self.answers.extend(unconfirmed.chain(waiting).map(|call| (call, Err(NotLeader))));
    }

    /// The answers for calls since the last time this was called.
    pub fn answers(&mut self) -> impl Iterator<Item = (C, Renewed)> {
        self.answers.drain(..)
    }
}
