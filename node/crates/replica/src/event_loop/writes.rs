//! The writes that this member has received, until they are applied.

use revd_raft::{RaftError, Role, Term};

use super::membership::check_change;
use super::outcome::PendingCall;
use super::{
    CallError, Calls, Context, Event, Host, Interruption, Proposal, QUEUE_LEN_MAX, shortage,
};
use crate::health::Cause;
use crate::{Command, Demand, Fatal, LostProposal, Proposals, Rejected, RequestId};

pub(super) struct Writes<C: Calls> {
    /// The writes that Raft has. Their number is bounded by [`QUEUE_LEN_MAX`] per iteration, and by
    /// Raft's limit on uncommitted bytes.
    proposed: Proposals<PendingCall<C>>,
    /// Their total demand for space.
    admitted: Demand,
    /// The writes that wait for a leader, space, sweeps, or an earlier membership change.
    queued: Vec<Proposal<C>>,
}

impl<C: Calls> Default for Writes<C> {
    fn default() -> Self {
        Self { proposed: Proposals::default(), admitted: Demand::default(), queued: Vec::new() }
    }
}

impl<C: Calls> Writes<C> {
    /// Proposes, queues or rejects a write.
    pub(super) fn propose(
        &mut self,
        proposal: Proposal<C>,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        let demand = proposal.decoded.command.demand();
        // Trying each of the writes that wait for space would only repeat a system call.
        let follows_others = demand.cost > 0 && self.has_queued() && !cx.space.is_normal();
        if follows_others
            || !(can_propose(cx) && cx.write_credit.take(demand.cost, !self.has_queued()))
        {
            self.queue(proposal);
        } else if let Err(error) = check_change(&proposal.decoded.command, cx) {
            proposal.reject(error);
        } else if shortage::admit(demand, self.admitted, cx)? {
            self.submit(proposal, demand, cx);
        } else if cx.space.rejects_writes() {
            proposal.reject(CallError::Rejected(Rejected::NoSpace));
        } else if cx.host.health(|health, now| health.stays_full(now)) {
            proposal.reject(CallError::DiskFull);
        } else {
            self.queue(proposal);
        }
        Ok(())
    }

    fn submit(&mut self, proposal: Proposal<C>, demand: Demand, cx: &mut Context<impl Host>) {
        // A migration's steps cost nothing, and no space is reserved for them.
        let demand = if demand.cost > 0 { demand } else { Demand::default() };
        let is_in_log = cx.consensus.status().role == Role::Leader;
        let (entry, decoded, call) = proposal.split(demand, is_in_log);
        let is_change = matches!(decoded.command, Command::Membership(_));
        let (request, retry) =
            (decoded.request, is_change.then(|| (entry.clone(), decoded.clone())));
        let submitted = self.proposed.submit(&mut cx.consensus, entry, decoded, call);
        if submitted.is_ok() {
            self.admitted.add(demand);
        }
        match (submitted, retry) {
            (Ok(()), _) if is_in_log => cx.emit(Event::Appended(request)),
            (Ok(()), _) => {}
            (Err((RaftError::ConfigurationPending { .. }, call)), Some((entry, decoded))) => {
                self.queue(call.into_proposal(entry, decoded));
            }
            (Err((error, call)), _) => call.refuse(&error),
        }
    }

    fn queue(&mut self, proposal: Proposal<C>) {
        if self.queued.len() < QUEUE_LEN_MAX {
            self.queued.push(proposal);
        } else {
            proposal.reject(CallError::TooManyRequests);
        }
    }

    pub(super) fn check_invariants(&self) {
        let mut sum = Demand::default();
        self.proposed.calls().for_each(|call| sum.add(call.demand));
        assert_eq!(self.admitted, sum, "space is reserved exactly for the proposed writes");
        assert!(self.queued.len() <= QUEUE_LEN_MAX);
        let is_proposed = |it: &Proposal<C>| self.proposed.get(it.decoded.request).is_some();
        assert!(!self.queued.iter().any(is_proposed), "a write would be applied twice");
    }

    /// Whether a call waits for its entry to be applied.
    pub(super) fn has_proposed(&self) -> bool {
        !self.proposed.is_empty()
    }

    /// Takes the call whose entry was applied, if it waits on this member.
    pub(super) fn applied(&mut self, id: RequestId) -> Option<PendingCall<C>> {
        self.proposed.applied(id).inspect(|call| self.admitted.subtract(call.demand))
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Rejects the queued writes that have expired, and retries the others in order.
    pub(super) fn propose_queued(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let is_expired =
            |it: &mut Proposal<C>| cx.now >= it.deadline || C::is_cancelled(&it.responder);
        for proposal in self.queued.extract_if(.., is_expired) {
            proposal
                .reject(cx.role.leader.map_or(CallError::NoLeaderInTime, |_| CallError::Timeout));
        }
        if self.has_queued() && can_propose(cx) {
            for proposal in std::mem::take(&mut self.queued) {
                self.propose(proposal, cx)?;
            }
        }
        Ok(())
    }

    /// Retries the writes that were lost in the leader change to `term`.
    pub(super) fn propose_lost(
        &mut self,
        term: Term,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        let lost: Vec<_> = self.proposed.take_lost(term).collect();
        cx.emit(Event::ProposalsLost(lost.len()));
        for LostProposal { entry, decoded, call } in lost {
            self.admitted.subtract(call.demand);
            if !call.is_cancelled() {
                self.propose(call.into_proposal(entry, decoded), cx)?;
            }
        }
        Ok(())
    }

    /// A snapshot may contain the effects of the proposed writes, but not their results.
    pub(super) fn interrupt_proposed(&mut self) {
        for call in self.proposed.take_all() {
            self.admitted.subtract(call.demand);
            call.interrupt(Interruption::Timeout);
        }
    }

    pub(super) fn is_awaited(&self, id: RequestId) -> bool {
        self.proposed.get(id).is_some_and(|call| !call.is_cancelled())
    }

    pub(super) fn drop_cancelled_calls(&mut self) {
        self.proposed
            .forget(PendingCall::is_obsolete)
            .for_each(|call| self.admitted.subtract(call.demand));
    }
}

/// Whether a leader would get a proposal now. One that is lost on its way can be retried only in a
/// later term.
fn can_propose(cx: &Context<impl Host>) -> bool {
    let raft = cx.consensus.status();
    // A connection that delivers no reads is probably about to be aborted.
    let is_cut_off = || cx.monitor(|it, _| it.fault()).is_some_and(|it| it.cause == Cause::Network);
    let is_reachable = |id| id == raft.id || cx.host.can_forward_to(id) && !is_cut_off();
    cx.consensus.is_led() && raft.leader.is_some_and(is_reachable)
}
