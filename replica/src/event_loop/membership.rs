//! The cluster logic of the core thread (the member's event loop): peer events, proposal queueing,
//! leadership transfer and membership changes.
//!
//! After each change to the set of voters, the leader appends a second, empty configuration change,
//! called the *seal*. Raft's commit index is not stored on disk, so after a restart the seal in a
//! member's log is the proof that the first change was committed. Without that proof, the member
//! may count votes by the old set of voters, and so need the vote of a removed member. A removed
//! member therefore keeps running until it learns that the seal is committed, but for at most 10 s.

use std::time::{Duration, Instant};

use revd_raft::{NodeId, RaftError, RaftInput, Role};

use revd_replica::health::{Cause, Scope};
use revd_replica::{
    Applied, ApplyResult, Demand, Fatal, Membership, RaftCommand, Reconfigured, Rejected,
    reads::ASK_AGAIN,
};

use super::core::{Core, respond};
use super::logging;
use crate::error::{CallError, to_call_error};
use crate::handle::{PendingCall, Proposal, Responder, WAITING_BOUND};
use crate::peer::PeerEvent;

/// How often pending calls are scanned for cancelled ones.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// How long a removed member keeps running, so that the remaining members can complete the change.
/// etcd uses the same delay.
const REMOVAL_GRACE: Duration = Duration::from_secs(1);

/// How long a removed member keeps running if it does not learn of the seal. The remaining members
/// may need its vote until then, and leaders of earlier releases do not send it the seal.
const UNSEALED_REMOVAL_GRACE: Duration = Duration::from_secs(10);

/// How often the leader checks for learners that have caught up.
const AUTO_PROMOTE_INTERVAL: Duration = Duration::from_secs(1);

/// A change of voters that is applied but not yet sealed.
///
/// A removed voter is needed until the seal, so it is not told of its removal and keeps its
/// streams, and the response to the removal is deferred. The response to a promotion is deferred as
/// well, because Raft would still reject the caller's next change.
#[derive(Default)]
pub(super) struct UnsealedChange(Option<DeferredResponse>);

/// The response to an applied membership change, held back until the seal.
pub(super) struct DeferredResponse {
    call: PendingCall,
    result: Result<Applied, Rejected>,
}

impl Core {
    /// Handles an event from the peer transport.
    ///
    /// # Errors
    /// [`Fatal`] if a message shows that this member has lost state that it had acknowledged.
    pub(super) fn on_peer_event(&mut self, event: PeerEvent, now: Instant) -> Result<(), Fatal> {
        if let PeerEvent::Message(message) = &event {
            self.shared.statistics.received(message);
            self.observe_message(message, now);
        }
        match event {
            PeerEvent::Message(message) => match self.consensus.handle(RaftInput::Message(message))
            {
                Err(RaftError::Forgotten { last, acknowledged })
                    if self.config.recover_lost_entries =>
                {
                    let why = format!("its log ends at {last}, but it acknowledged {acknowledged}");
                    return Err(Fatal::OldCopy(why));
                }
                Err(lost @ RaftError::Forgotten { .. }) => {
                    return Err(Fatal::Consensus(lost.to_string()));
                }
                Err(error) if error.is_committed_conflict() => {
                    // Elsewhere the entries may be acknowledged writes that only this member has.
                    if self.shared.routes.deployment.admission().has_just_moved() {
                        return Err(Fatal::LaterCopy);
                    }
                    logging::committed_conflict(now);
                }
                Err(error) => tracing::debug!(error = %error, "Raft rejected a message"),
                Ok(()) => {}
            },
            PeerEvent::Unreachable(id) => {
                if self.role.leader == Some(id) && !self.pending.proposals.is_empty() {
                    self.shared.health.with(|monitor, now| monitor.proposals_lost(now));
                }
                self.input(RaftInput::Unreachable(id));
            }
            PeerEvent::Gone(id) => self.on_peer_disconnected(id),
            PeerEvent::Snapshot { received, message } => {
                self.on_snapshot_received(*received, message)
            }
            PeerEvent::SnapshotSent { to, outcome } => self.snapshot_sent(to, outcome),
            PeerEvent::Met { id, urls } => self.peers.meet(id.0, urls, self.machine.members()),
            PeerEvent::Removed => {
                self.stop_at.get_or_insert(now);
            }
        }
        Ok(())
    }

    /// Handles the loss of the last stream from a peer, which has exited or is partitioned.
    fn on_peer_disconnected(&mut self, id: NodeId) {
        for (_, responder) in self.pending.transfers.extract_if(.., |(to, _)| *to == id) {
            respond(responder, Err(CallError::TransferTimeout));
        }
        let is_leader = self.role.leader == Some(id);
        self.input(if is_leader { RaftInput::LeaderLost(id) } else { RaftInput::Unreachable(id) });
    }

    /// Returns the connected voter that is best suited to become the leader.
    fn successor(&self) -> Option<NodeId> {
        let is_connected = |id: NodeId| self.shared.connected_peers.of(id.0).is_some();
        self.shared.health.with(|monitor, _| monitor.successor(&self.consensus, is_connected))
    }

    /// Returns whether a leader would get a proposal now. One that is lost on its way can be
    /// retried only in a later term.
    fn can_propose(&self) -> bool {
        let raft = self.consensus.status();
        // A connection that delivers no reads is probably about to be aborted.
        let is_cut_off = || self.shared.health.fault().is_some_and(|it| it.cause == Cause::Network);
        let is_reachable = |id| id == raft.id || self.peers.can_forward_to(id) && !is_cut_off();
        self.consensus.is_led() && raft.leader.is_some_and(is_reachable)
    }

    /// Proposes a command if there is space for it. While no leader is reachable, or during a
    /// leadership transfer, the command is queued until it can be proposed or its call expires.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn propose(&mut self, proposal: Proposal) -> Result<(), Fatal> {
        if !self.can_propose() {
            self.queue_proposal(proposal);
            return Ok(());
        }
        if let RaftCommand::Membership(change) = &proposal.decoded.command
            && let Err(error) = self.check_change(change)
        {
            proposal.reject(error);
            return Ok(());
        }
        let demand = proposal.decoded.command.demand();
        if !self.admit(demand)? {
            match self.shortage_scope() {
                Scope::Member if self.shared.health.stays_full() => {
                    proposal.reject(CallError::NoLeader)
                }
                Scope::Member => self.queue_proposal(proposal),
                Scope::Cluster => proposal.reject(CallError::Rejected(Rejected::NoSpace)),
            }
            return Ok(());
        }
        let Proposal { entry, decoded, responder, memory } = proposal;
        let is_change = matches!(decoded.command, RaftCommand::Membership(_));
        let retry = is_change.then(|| (entry.clone(), decoded.clone()));
        let is_in_log = self.consensus.status().role == Role::Leader;
        let call = PendingCall { responder, demand, memory, is_in_log };
        match (self.pending.proposals.submit(&mut self.consensus, entry, decoded, call), retry) {
            (Ok(()), _) => {}
            (Err((RaftError::ConfigurationPending { .. }, call)), Some((entry, decoded))) => {
                self.queue_proposal(Proposal {
                    entry,
                    decoded,
                    responder: call.responder,
                    memory: call.memory,
                });
            }
            (Err((error, call)), _) => {
                self.release_demand(demand);
                call.refuse(&error);
            }
        }
        Ok(())
    }

    /// Checks that a membership change may be proposed on this member.
    ///
    /// Only the leader proposes changes, because only it can enforce the learner limit: Raft
    /// accepts no change until the previous one is applied, so the leader's count is current. A
    /// proposal forwarded by a follower would bypass this check.
    fn check_change(&self, change: &Membership) -> Result<(), CallError> {
        if self.consensus.status().role != Role::Leader {
            return Err(CallError::NotLeader);
        }
        let members = self.machine.members();
        let learners = members.iter().filter(|member| member.is_learner).count();
        match change {
            Membership::Add(member)
                if member.is_learner
                    && !members.others_have(member.id, &member.peer_urls)
                    && learners >= self.config.max_learners as usize =>
            {
                Err(CallError::TooManyLearners)
            }
            _ => Ok(()),
        }
    }

    fn queue_proposal(&mut self, proposal: Proposal) {
        if self.pending.queued.len() < WAITING_BOUND {
            self.pending.queued.push(proposal);
        } else {
            proposal.reject(CallError::TooManyRequests);
        }
    }

    /// Rejects the queued proposals that have expired, and retries the others in order.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn propose_queued(&mut self, now: Instant) -> Result<(), Fatal> {
        for proposal in self.pending.queued.extract_if(.., |it| it.responder.is_expired(now)) {
            proposal
                .reject(self.role.leader.map_or(CallError::NoLeaderInTime, |_| CallError::Timeout));
        }
        if !self.pending.queued.is_empty() && self.can_propose() {
            for proposal in std::mem::take(&mut self.pending.queued) {
                self.propose(proposal)?;
            }
        }
        Ok(())
    }

    /// Drops pending calls that were cancelled. Without this, they would accumulate for as long as
    /// there is no leader or the disk is full.
    pub(super) fn drop_cancelled_calls(&mut self, now: Instant) {
        if self.pending.next_cleanup.is_some_and(|at| now < at) {
            return;
        }
        self.pending.next_cleanup = Some(now + CLEANUP_INTERVAL);
        let mut cancelled = Demand::default();
        for call in self.pending.proposals.forget(PendingCall::is_obsolete) {
            cancelled.add(call.demand);
        }
        self.release_demand(cancelled);
        self.reads.forget(Responder::is_closed);
        self.sweeps.drop_cancelled_calls();
    }

    /// Retries read index requests that have timed out.
    pub(super) fn retry_read_indexes(&mut self, now: Instant) {
        for id in self.reads.overdue(self.clock.at(now)) {
            logging::slow_read_index(id.0, Duration::from_nanos(ASK_AGAIN));
            self.shared.meters.slow_read_indexes.add(1);
        }
    }

    /// Warns if this leader's tick, which was due at `tick`, ran so late that it delayed
    /// heartbeats.
    pub(super) fn check_heartbeat_delay(&self, tick: Instant, now: Instant) {
        if self.role.role != Role::Leader {
            return;
        }
        let interval = Duration::from_millis(u64::from(self.config.heartbeat_interval));
        let expected = 2 * interval;
        let exceeded = now.saturating_duration_since(tick).saturating_sub(expected);
        if !exceeded.is_zero() {
            logging::late_heartbeat(interval, expected, exceeded);
            self.shared.meters.late_heartbeats.add(1);
        }
    }

    /// Starts a leadership transfer to `to`.
    pub(super) fn transfer(&mut self, to: NodeId, responder: Responder<()>) {
        if self.role.role != Role::Leader {
            return respond(responder, Err(CallError::NotLeader));
        }
        if self.role.leader == Some(to) {
            return respond(responder, Ok(()));
        }
        // No write would be accepted until the transfer has timed out.
        if self.shared.health.with(|monitor, _| monitor.is_degraded(to)) {
            tracing::warn!(
                "transferee-member-id" = %format_args!("{:x}", to.0),
                "rejected a leadership transfer to a degraded member"
            );
            return respond(responder, Err(CallError::BadTransferee));
        }
        match self.consensus.handle(RaftInput::Transfer(to)) {
            Ok(()) => self.pending.transfers.push((to, responder)),
            Err(RaftError::NotVoter { .. }) => respond(responder, Err(CallError::BadTransferee)),
            Err(error) => respond(responder, Err(to_call_error(&error))),
        }
    }

    /// Starts a leadership transfer to the most up-to-date connected voter, if there is one.
    pub(super) fn transfer_to_best_voter(&mut self, responder: Responder<()>) {
        match self.successor().filter(|_| self.role.role == Role::Leader) {
            Some(to) => self.transfer(to, responder),
            None => respond(responder, Err(CallError::NotLeader)),
        }
    }

    /// Responds to the calls that are waiting for a transfer to the current leader.
    pub(super) fn complete_transfers(&mut self) {
        let Some(leader) = self.role.leader else { return };
        for (to, responder) in self.pending.transfers.extract_if(.., |(to, _)| *to == leader) {
            tracing::info!(
                "current-leader-member-id" = %format_args!("{:x}", to.0),
                "leadership has been transferred"
            );
            respond(responder, Ok(()));
        }
    }

    /// Handles a configuration change that was applied or rejected as the last entry of a batch.
    ///
    /// In both cases it seals the previous change, whose deferred response is returned. If it
    /// changed the voters, it needs a seal of its own.
    pub(super) fn reconfigured(
        &mut self,
        application: &mut ApplyResult,
        now: Instant,
    ) -> Option<DeferredResponse> {
        let before = self.consensus.configuration();
        let (mut is_unsealed, mut awaits_seal) = (false, false);
        if let Reconfigured::To(after) = application.reconfigured.as_ref()? {
            is_unsealed = before.voters() != after.voters();
            // An added voter may be needed to commit the seal, but the operator starts it only
            // after the response. So only removals and promotions wait for the seal.
            let is_promotion = before.learners().len() > after.learners().len();
            awaits_seal =
                is_unsealed && (is_promotion || before.voters().len() > after.voters().len());
        }
        // A removed follower never learns of the seal.
        let learns_of_seal = self.role.role == Role::Leader
            || !self.machine.members().was_removed(self.consensus.status().id.0);
        let is_deferred = awaits_seal && learns_of_seal && application.change_has_response;
        let response = if is_deferred { application.responses.pop() } else { None };
        // Remove the call from the pending proposals, or a leader change would propose it again.
        let deferred = response.and_then(|(id, result)| {
            self.pending.proposals.applied(id).map(|call| DeferredResponse { call, result })
        });
        let sealed =
            std::mem::replace(&mut self.unsealed, is_unsealed.then_some(UnsealedChange(deferred)));
        if !is_unsealed {
            self.members_changed(now);
            self.peers.part();
        }
        sealed?.0
    }

    /// Handles the configuration of an installed snapshot, which may include the seal that a
    /// deferred response is waiting for.
    pub(super) fn reconfigured_by_snapshot(&mut self) {
        let is_unsealed = !self.consensus.status().sealed;
        let before =
            std::mem::replace(&mut self.unsealed, is_unsealed.then(UnsealedChange::default));
        if let Some(deferred) = before.and_then(|UnsealedChange(deferred)| deferred) {
            self.respond_deferred(deferred);
        }
    }

    /// Sends the response to a membership change that is now sealed.
    pub(super) fn respond_deferred(&mut self, DeferredResponse { call, result }: DeferredResponse) {
        self.release_demand(call.demand);
        call.complete(result, None);
    }

    /// Returns when this member must stop, if it was removed. A leader keeps running until its
    /// removal is sealed and it steps down, even if other members have already applied the removal.
    pub(super) fn removal_deadline(&self) -> Option<Instant> {
        self.stop_at.filter(|_| self.role.role != Role::Leader)
    }

    /// Responds with whether a learner has caught up.
    pub(super) fn check_promotion(&self, id: NodeId, responder: Responder<()>) {
        let outcome = match self.consensus.check_promotion(id) {
            Err(RaftError::NotLeader { .. }) => Err(CallError::NotLeader),
            outcome => outcome.map_err(|error| to_call_error(&error)),
        };
        respond(responder, outcome);
    }

    /// Returns whether this member is the leader of a cluster with learners.
    pub(super) fn has_learners(&self) -> bool {
        let learners = self.consensus.configuration().learners();
        self.role.role == Role::Leader && !learners.is_empty()
    }

    /// Promotes a learner that has caught up, if automatic promotion is enabled.
    pub(super) fn auto_promote(&mut self, now: Instant) {
        if !self.has_learners() || self.promote_at.is_none_or(|at| now < at) {
            return;
        }
        self.promote_at = Some(now + AUTO_PROMOTE_INTERVAL);
        let learners = self.consensus.configuration().learners().iter().copied();
        let ready: Vec<NodeId> =
            learners.filter(|id| self.consensus.check_promotion(*id).is_ok()).collect();
        // Raft allows one change at a time. The next learner is promoted at the next check.
        if let Some(id) = ready.first() {
            logging::promoting(id.0);
            self.propose_internal(RaftCommand::Membership(Membership::Promote(id.0)));
        }
    }

    /// Handles a change to the members, the alarms or the cluster version.
    pub(super) fn members_changed(&mut self, now: Instant) {
        let identity = self.consensus.log().identity();
        logging::members(identity, &self.shared.cluster.read().members, self.machine.members());
        let version = self.machine.members().version();
        if version != self.shared.cluster.read().cluster_version.as_deref() {
            version.into_iter().for_each(logging::capabilities);
        }
        self.publish_cluster_state();
        let members = self.machine.members();
        self.peers.set(members);
        let own = identity.member;
        if members.was_removed(own) {
            if self.stop_at.is_none() {
                tracing::warn!(
                    "local-member-id" = %format_args!("{own:x}"),
                    "this member was removed from its cluster; shutting down"
                );
            }
            let wait = if self.unsealed.is_none() { REMOVAL_GRACE } else { UNSEALED_REMOVAL_GRACE };
            let at = now + wait;
            self.stop_at = Some(self.stop_at.map_or(at, |before| before.min(at)));
        }
    }
}
