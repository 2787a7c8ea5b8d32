//! What the core does because there are other members: it takes their messages, waits for a leader,
//! hands leadership over, and completes changes of members.

use std::time::{Duration, Instant};

use revd_raft::{Input, NodeId, Refused, Role};

use revd_replica::{
    Application, Applied, Command, Demand, Fatal, Membership, Reconfigured, Rejected,
    reads::ASK_AGAIN,
};

use super::core::{Core, answer, refusal};
use super::handle::{CallError, PendingCall, Proposal, Slot, WAITING_BOUND};
use super::report;
use crate::peer::Event;

/// How often the core looks for callers that have given up.
const FORGET_AFTER: Duration = Duration::from_secs(1);

/// How long a removed member goes on, so that the remaining members can finish the change (etcd's
/// figure).
const LEAVE_AFTER: Duration = Duration::from_secs(1);

/// How long a removed member goes on if it does not hear of the seal. Until the seal, the remaining
/// members may need its vote. Leaders of earlier releases do not tell it of the seal.
const LEAVE_UNSEALED_AFTER: Duration = Duration::from_secs(10);

/// How often the leader looks for learners that have caught up.
const PROMOTE_AFTER: Duration = Duration::from_secs(1);

/// A change of voters that is applied but not sealed yet. A removed voter is needed until the seal:
/// it is not told of its removal, keeps its streams, and the call that removed it gets no answer
/// yet. The call that promoted a learner gets none either, because the next change would still be
/// refused (`revd_raft`, membership).
#[derive(Default)]
pub(super) struct Unsealed(Option<Held>);

/// A call whose change is made, and that is answered later.
pub(super) struct Held {
    call: PendingCall,
    result: Result<Applied, Rejected>,
}

impl Core {
    /// Takes an event from the streams between members.
    ///
    /// # Errors
    /// [`Fatal`]: the disk has lost something that this member had promised to the others.
    pub(super) fn peer(&mut self, event: Event, now: Instant) -> Result<(), Fatal> {
        if let Event::Message(message) = &event {
            self.shared.statistics.received(message);
        }
        match event {
            Event::Message(message) => match self.consensus.step(Input::Message(message)) {
                Err(lost @ Refused::Forgotten { .. }) => {
                    return Err(Fatal::Consensus(lost.to_string()));
                }
                Err(refused) => tracing::debug!(error = %refused, "consensus refused a message"),
                Ok(()) => {}
            },
            Event::Unreachable(id) => self.input(Input::Unreachable(id)),
            Event::Gone(id) => self.gone(id),
            Event::Snapshot { received, message } => self.received(*received, message),
            Event::SnapshotSent { to, outcome } => self.snapshot_sent(to, outcome),
            Event::Met { id, urls } => self.peers.meet(id.0, urls, self.machine.members()),
            Event::Removed => {
                self.removed_at.get_or_insert(now);
            }
        }
        Ok(())
    }

    /// The last stream from a member has ended, so its process has ended or is cut off.
    fn gone(&mut self, id: NodeId) {
        for (_, slot) in self.waiting.transfers.extract_if(.., |(to, _)| *to == id) {
            answer(slot, Err(CallError::TransferTimeout));
        }
        let is_leader = self.role.leader == Some(id);
        self.input(if is_leader { Input::LeaderLost(id) } else { Input::Unreachable(id) });
    }

    /// The voter that should take over the leadership, among those that are connected.
    fn successor(&self) -> Option<NodeId> {
        self.consensus.successor_among(|id| self.shared.presence.of(id.0).is_some())
    }

    /// Proposes a command, if there is room for it. Without a leader, or while this one hands over,
    /// the command waits as long as its caller does.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn propose(&mut self, proposal: Proposal) -> Result<(), Fatal> {
        if !self.consensus.is_led() {
            self.too_early(proposal);
            return Ok(());
        }
        let Proposal { entry, decoded, slot, memory } = proposal;
        if let Command::Membership(change) = &decoded.command
            && let Err(refused) = self.check_change(change)
        {
            answer(slot, Err(refused));
            return Ok(());
        }
        let demand = Demand::of(&decoded.command);
        if !self.let_in(demand)? {
            answer(slot, Err(CallError::Rejected(Rejected::NoSpace)));
            return Ok(());
        }
        let is_change = matches!(decoded.command, Command::Membership(_));
        let again = is_change.then(|| (entry.clone(), decoded.clone()));
        let (proposals, entry) = (&mut self.waiting.proposals, (entry, decoded));
        let is_in_log = self.consensus.status().role == Role::Leader;
        let call = PendingCall { slot, demand, memory, is_in_log };
        match (proposals.propose(&mut self.consensus, entry, call), again) {
            (Ok(()), _) => {}
            (Err((Refused::ConfigurationPending { .. }, call)), Some((entry, decoded))) => {
                self.too_early(Proposal { entry, decoded, slot: call.slot, memory: call.memory });
            }
            (Err((refused, call)), _) => {
                self.let_out(demand);
                answer(call.slot, Err(refusal(&refused)));
            }
        }
        Ok(())
    }

    /// Whether a change of members may be proposed here. Only the leader proposes changes, because
    /// only there can the learners be counted: it proposes one change after another, and consensus
    /// takes none before the last one is applied. A change from a follower would reach the leader
    /// uncounted.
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
                    && learners >= self.shared.options.max_learners as usize =>
            {
                Err(CallError::TooManyLearners)
            }
            _ => Ok(()),
        }
    }

    fn too_early(&mut self, proposal: Proposal) {
        if self.waiting.early.len() < WAITING_BOUND {
            self.waiting.early.push_back(proposal);
        } else {
            answer(proposal.slot, Err(CallError::TooManyRequests));
        }
    }

    /// Proposes the commands that came too early, in their order.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn propose_early(&mut self) -> Result<(), Fatal> {
        self.waiting.early.retain(|proposal| !proposal.slot.is_closed());
        if !self.waiting.early.is_empty() && self.consensus.is_led() {
            for proposal in std::mem::take(&mut self.waiting.early) {
                self.propose(proposal)?;
            }
        }
        Ok(())
    }

    /// Forgets calls whose callers have given up. Without a leader, or behind a full disk, they
    /// would wait here for as long as that lasts.
    pub(super) fn forget_given_up(&mut self, now: Instant) {
        if self.waiting.forget_at.is_some_and(|at| now < at) {
            return;
        }
        self.waiting.forget_at = Some(now + FORGET_AFTER);
        let mut given_up = Demand::default();
        for call in self.waiting.proposals.forget(PendingCall::is_obsolete) {
            given_up.add(call.demand);
        }
        self.let_out(given_up);
        self.reads.forget(Slot::is_closed);
        self.waiting.compactions.retain(|(slot, _)| !slot.is_closed());
    }

    /// Asks again for read indexes that have taken too long.
    pub(super) fn ask_again(&mut self, now: Instant) {
        for id in self.reads.overdue(self.clock.at(now)) {
            report::slow_read_index(id.0, Duration::from_nanos(ASK_AGAIN));
            self.shared.meters.slow_read_indexes.add(1);
        }
    }

    /// Warns if this leader looked at its clock so late that heartbeats went out late. `tick` is
    /// when it should have looked.
    pub(super) fn look_after_heartbeats(&self, tick: Instant, now: Instant) {
        if self.role.role != Role::Leader {
            return;
        }
        let interval = Duration::from_millis(u64::from(self.shared.options.heartbeat_interval));
        let expected = 2 * interval;
        let exceeded = now.saturating_duration_since(tick).saturating_sub(expected);
        if !exceeded.is_zero() {
            report::late_heartbeat(interval, expected, exceeded);
            self.shared.meters.late_heartbeats.add(1);
        }
    }

    /// Hands leadership to a member.
    pub(super) fn transfer(&mut self, to: NodeId, slot: Slot<()>) {
        if self.role.role != Role::Leader {
            return answer(slot, Err(CallError::NotLeader));
        }
        if self.role.leader == Some(to) {
            return answer(slot, Ok(()));
        }
        match self.consensus.step(Input::Transfer(to)) {
            Ok(()) => self.waiting.transfers.push((to, slot)),
            Err(Refused::NotVoter { .. }) => answer(slot, Err(CallError::BadTransferee)),
            Err(refused) => answer(slot, Err(refusal(&refused))),
        }
    }

    /// Hands leadership to the voter that holds most of the log, if there is one.
    pub(super) fn hand_over(&mut self, slot: Slot<()>) {
        match self.successor().filter(|_| self.role.role == Role::Leader) {
            Some(to) => self.transfer(to, slot),
            None => answer(slot, Err(CallError::NotLeader)),
        }
    }

    /// Hands leadership over if this member's disk has long been slower than the other members'
    /// disks.
    pub(super) fn look_after_disk(&mut self, now: Instant) {
        if !self.shared.options.hand_over_if_slow {
            return;
        }
        let (at, status) = (self.clock.at(now), self.consensus.status());
        if let Some(slow) = self.upkeep.slow_disk.look(at, &status, self.successor()) {
            report::slow_disk(status.id.0, &slow);
            self.input(Input::Transfer(slow.to));
        }
    }

    /// Answers the calls that wait for a transfer to the member that leads now.
    pub(super) fn transferred(&mut self) {
        let Some(leader) = self.role.leader else { return };
        for (to, slot) in self.waiting.transfers.extract_if(.., |(to, _)| *to == leader) {
            tracing::info!(
                "current-leader-member-id" = %format_args!("{:x}", to.0),
                "leadership has been transferred"
            );
            answer(slot, Ok(()));
        }
    }

    /// Handles a change of configuration that was applied or rejected, and was the last entry of
    /// its batch. Either way it seals the change before it, whose call can be answered now. If it
    /// has changed the voters, it must be sealed itself.
    pub(super) fn reconfigured(
        &mut self,
        application: &mut Application,
        now: Instant,
    ) -> Option<Held> {
        let before = self.consensus.configuration();
        let (mut is_unsealed, mut waits) = (false, false);
        if let Reconfigured::To(after) = application.reconfigured.as_ref()? {
            is_unsealed = before.voters() != after.voters();
            // An added voter may be needed for the seal, and is started only after the call is
            // answered. So only removals and promotions wait.
            let is_promotion = before.learners().len() > after.learners().len();
            waits = is_unsealed && (is_promotion || before.voters().len() > after.voters().len());
        }
        // A removed member that does not lead never hears of the seal.
        let hears = self.role.role == Role::Leader
            || !self.machine.members().was_removed(self.consensus.status().id.0);
        let is_held = waits && hears && application.is_change_answered;
        let answer = if is_held { application.answers.pop() } else { None };
        // A call that is still among the proposals would be proposed again after a change of
        // leaders.
        let held = answer.and_then(|(id, result)| {
            self.waiting.proposals.applied(id).map(|call| Held { call, result })
        });
        let sealed = std::mem::replace(&mut self.unsealed, is_unsealed.then_some(Unsealed(held)));
        if !is_unsealed {
            self.members_changed(now);
            self.peers.part();
        }
        sealed?.0
    }

    /// A snapshot has brought another configuration, and perhaps the seal that a call waits for.
    pub(super) fn reconfigured_by_snapshot(&mut self) {
        let is_unsealed = !self.consensus.status().sealed;
        let before = std::mem::replace(&mut self.unsealed, is_unsealed.then(Unsealed::default));
        if let Some(held) = before.and_then(|Unsealed(held)| held) {
            self.answer_held(held);
        }
    }

    /// Answers a call whose change is made and sealed.
    pub(super) fn answer_held(&mut self, Held { call, result }: Held) {
        self.let_out(call.demand);
        answer(call.slot, result.map(|applied| (applied, None)).map_err(CallError::Rejected));
    }

    /// When this member ends, if it was removed. A leader goes on until its removal is sealed, even
    /// if other members have applied the removal before, and then leads no more.
    pub(super) fn leaves_at(&self) -> Option<Instant> {
        self.removed_at.filter(|_| self.role.role != Role::Leader)
    }

    /// Answers whether a learner has caught up.
    pub(super) fn check_promotion(&self, id: NodeId, slot: Slot<()>) {
        let outcome = match self.consensus.check_promotion(id) {
            Err(Refused::NotLeader { .. }) => Err(CallError::NotLeader),
            outcome => outcome.map_err(|refused| refusal(&refused)),
        };
        answer(slot, outcome);
    }

    /// Whether this member leads and has learners.
    pub(super) fn has_learners(&self) -> bool {
        let learners = self.consensus.configuration().learners();
        self.role.role == Role::Leader && !learners.is_empty()
    }

    /// Promotes a learner that has caught up, if the settings ask for that.
    pub(super) fn promote_by_itself(&mut self, now: Instant) {
        if !self.has_learners() || self.promote_at.is_none_or(|at| now < at) {
            return;
        }
        self.promote_at = Some(now + PROMOTE_AFTER);
        let learners = self.consensus.configuration().learners().iter().copied();
        let able: Vec<NodeId> =
            learners.filter(|id| self.consensus.check_promotion(*id).is_ok()).collect();
        // One learner at a time. The next one follows a second later.
        if let Some(id) = able.first() {
            report::promoting(id.0);
            self.propose_unasked(Command::Membership(Membership::Promote(id.0)));
        }
    }

    /// Takes over changed members, alarms or cluster version.
    pub(super) fn members_changed(&mut self, now: Instant) {
        let identity = self.consensus.log().identity();
        report::members(identity, &self.shared.facts.read().members, self.machine.members());
        let version = self.machine.members().version();
        if version != self.shared.facts.read().cluster_version.as_deref() {
            version.into_iter().for_each(report::capabilities);
        }
        self.publish_facts();
        let members = self.machine.members();
        self.peers.set(members);
        let own = identity.member;
        if members.was_removed(own) {
            if self.removed_at.is_none() {
                tracing::warn!(
                    "local-member-id" = %format_args!("{own:x}"),
                    "this member was removed from its cluster, and ends"
                );
            }
            let wait = if self.unsealed.is_none() { LEAVE_AFTER } else { LEAVE_UNSEALED_AFTER };
            let at = now + wait;
            self.removed_at = Some(self.removed_at.map_or(at, |before| before.min(at)));
        }
    }
}
