//! Membership changes: their checks, their responses, promotions, and this member's own removal.
//!
//! After each change to the set of voters, the leader appends a second, empty configuration change,
//! called the *seal*. Raft's commit index is not stored on disk, so after a restart the seal in a
//! member's log is the proof that the first change was committed. Without that proof, the member
//! may count votes by the old set of voters, and so need the vote of a removed member. A removed
//! member therefore keeps running until it learns that the seal is committed. It waits for at most
//! 10 s if two or more voters remain, because they are a majority of the old voters too. A single
//! voter is not, and could never lead again, so the removed member then waits without a limit.

use std::time::Duration;

use revd_raft::{NodeId, RaftError, Role};

use super::outcome::{PendingCall, to_call_error};
use super::writes::Writes;
use super::{CallError, Calls, Context, Effect, Event, Host};
use crate::{
    Applied, ApplyResult, Command, Consensus, Fatal, Member, Membership, Now, Reconfigured,
    Rejected,
};

/// How long a removed member keeps running, so that the remaining members can complete the change.
/// etcd uses the same delay.
const REMOVAL_GRACE: Duration = Duration::from_secs(1);

/// How long a removed member keeps running if it does not learn of the seal, unless the remaining
/// voters may be unable to elect a leader without it. Leaders of earlier releases send it no seal.
const UNSEALED_REMOVAL_GRACE: Duration = Duration::from_secs(10);

/// How often the leader checks for learners that have caught up.
const AUTO_PROMOTE_INTERVAL: Duration = Duration::from_secs(1);

/// The leader sends each entry to each read replica.
const READ_REPLICAS_MAX: usize = 32;

pub(super) struct MembershipChanges<C: Calls> {
    /// Until the seal, a removed voter is not told of its removal, and keeps its streams.
    is_sealed: bool,
    deferred: Option<DeferredResponse<C>>,
    promote_at: Now,
    /// Whether this member has applied its own removal.
    is_removed: bool,
    /// When this member stops, if it was removed.
    stop_at: Option<Now>,
    /// The last unknown member that has connected while this one was alone.
    unknown_peer: Option<NodeId>,
}

/// The response to an applied change, held back until the seal. Before that, the operator must not
/// stop a removed voter, and Raft would reject the change that follows a promotion.
pub(super) struct DeferredResponse<C: Calls>(PendingCall<C>, Result<Applied, Rejected>);

impl<C: Calls> DeferredResponse<C> {
    pub(super) fn send(self) {
        self.0.complete(self.1, None);
    }
}

impl<C: Calls> MembershipChanges<C> {
    pub(super) fn new(consensus: &Consensus, now: Now) -> Self {
        Self {
            is_sealed: consensus.status().sealed,
            deferred: None,
            promote_at: now,
            is_removed: false,
            stop_at: None,
            unknown_peer: None,
        }
    }

    /// Handles a configuration change that was applied or rejected as the last entry of a batch.
    ///
    /// In both cases it seals the previous change, whose deferred response is returned. If it
    /// changed the voters, it needs a seal of its own.
    pub(super) fn reconfigured(
        &mut self,
        applied: &mut ApplyResult,
        writes: &mut Writes<C>,
        cx: &mut Context<impl Host>,
    ) -> Option<DeferredResponse<C>> {
        let before = cx.consensus.configuration();
        let after = match applied.reconfigured.as_ref()? {
            Reconfigured::To(after) => after,
            Reconfigured::Rejected => before,
        };
        self.is_sealed = before.voters() == after.voters();
        // An added voter may be needed to commit the seal, but the operator starts it only after
        // the response. So only removals and promotions wait for the seal.
        let is_promotion = before.learners().len() > after.learners().len();
        let awaits_seal =
            !self.is_sealed && (is_promotion || before.voters().len() > after.voters().len());
        // A removed follower never learns of the seal.
        let learns_of_seal = cx.leads() || !cx.machine.members().was_removed(cx.id.0);
        let is_deferred = awaits_seal && learns_of_seal && applied.change_has_response;
        // Remove the call from the proposed ones, or a leader change would propose it again.
        let deferred = (applied.responses.pop_if(|_| is_deferred))
            .and_then(|(id, result)| Some(DeferredResponse(writes.applied(id)?, result)));
        applied.cluster_changed |= self.is_sealed;
        std::mem::replace(&mut self.deferred, deferred)
    }

    /// An installed snapshot may include the seal that a deferred response is waiting for.
    pub(super) fn installed(&mut self, cx: &mut Context<impl Host>) {
        self.is_sealed = cx.consensus.status().sealed;
        self.members_changed(cx);
        self.deferred.take().into_iter().for_each(DeferredResponse::send);
    }

    /// Handles a change to the members, the alarms or the cluster version.
    pub(super) fn members_changed(&mut self, cx: &mut Context<impl Host>) {
        cx.emit(Event::Members { is_sealed: self.is_sealed });
        cx.perform(Effect::ConnectPeers { is_sealed: self.is_sealed });
        if !cx.machine.members().was_removed(cx.id.0) {
            return;
        }
        if !std::mem::replace(&mut self.is_removed, true) {
            cx.emit(Event::Removed);
        }
        if self.is_sealed || cx.machine.configuration().voters().len() > 1 {
            let at = cx.now + if self.is_sealed { REMOVAL_GRACE } else { UNSEALED_REMOVAL_GRACE };
            self.stop_at = Some(self.stop_at.map_or(at, |before| before.min(at)));
        }
    }

    /// With an empty directory, the flags of a cluster's first member found that cluster again. Its
    /// clients would find no keys, while two other members may have a quorum. A member with data
    /// may have been restored because they have none, so it stops only if they have a leader.
    pub(super) fn on_met(&mut self, peer: NodeId, cx: &Context<impl Host>) -> Result<(), Fatal> {
        let is_alone = cx.consensus.is_lone() && cx.machine.applied() == cx.consensus.status().last;
        let members = cx.machine.members();
        let is_unknown = members.get(peer.0).is_none() && !members.was_removed(peer.0);
        // Self-managed members compare their clusters themselves.
        let is_second = is_alone
            && is_unknown
            && (!cx.machine.has_own_data() || cx.host.has_leader(peer))
            && !cx.config.is_self_managed
            && self.unknown_peer.replace(peer).is_some_and(|first| first != peer);
        if is_second { Err(Fatal::Emptied) } else { Ok(()) }
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        assert!(self.deferred.is_none() || !self.is_sealed, "a response waits for a past seal");
        assert_eq!(self.is_removed, cx.machine.members().was_removed(cx.id.0));
        assert!(!(self.is_removed && self.is_sealed) || self.stop_at.is_some());
    }

    /// A peer reports that this member was removed.
    pub(super) fn on_removed(&mut self, now: Now) {
        self.stop_at.get_or_insert(now);
    }

    /// A leader keeps running until its removal is sealed and it steps down, even if other members
    /// have already applied the removal.
    pub(super) fn must_stop(&self, cx: &Context<impl Host>) -> bool {
        !cx.leads() && self.stop_at.is_some_and(|at| at <= cx.now)
    }

    pub(super) fn deadline(&self, cx: &Context<impl Host>) -> Option<Now> {
        if cx.leads() { promotes(cx).then_some(self.promote_at) } else { self.stop_at }
    }

    /// Promotes a learner that has caught up. Raft allows one change at a time.
    pub(super) fn promote_learner(&mut self, cx: &mut Context<impl Host>) {
        if !promotes(cx) || cx.now < self.promote_at {
            return;
        }
        self.promote_at = cx.now + AUTO_PROMOTE_INTERVAL;
        let mut learners = cx.consensus.configuration().learners().iter().copied();
        let is_due = |id: &NodeId| {
            !cx.machine.members().is_read_replica(id.0, false)
                && cx.consensus.check_promotion(*id).is_ok()
                && cx.monitor(|it, _| it.may_promote(*id))
        };
        if let Some(id) = learners.find(is_due) {
            cx.emit(Event::Promoting(id));
            cx.propose_internal(Command::Membership(Membership::Promote(id.0)));
        }
    }
}

fn promotes(cx: &Context<impl Host>) -> bool {
    cx.config.options.promote_learners
        && cx.leads()
        && !cx.consensus.configuration().learners().is_empty()
}

/// If a command changes the membership, checks that it may be proposed on this member.
///
/// Only the leader proposes changes, because only it can enforce the learner limit: Raft accepts no
/// change until the previous one is applied, so the leader's count is current.
pub(super) fn check_change(command: &Command, cx: &Context<impl Host>) -> Result<(), CallError> {
    let Command::Membership(change) = command else { return Ok(()) };
    if cx.consensus.status().role != Role::Leader {
        return Err(CallError::NotLeader);
    }
    let members = cx.machine.members();
    let is_at_limit = |new: &Member| {
        let is_alike = |it: &&Member| it.is_learner && it.is_read_replica == new.is_read_replica;
        let max = if new.is_read_replica { READ_REPLICAS_MAX } else { cx.config.max_learners() };
        members.iter().filter(is_alike).count() >= max
    };
    match change {
        Membership::Add(member)
            if member.is_learner
                && !members.others_have(member.id, &member.peer_urls)
                && is_at_limit(member) =>
        {
            Err(CallError::TooManyLearners)
        }
        // A concurrent promotion has come first.
        Membership::Promote(id) if members.get(*id).is_some_and(|it| !it.is_learner) => {
            Err(CallError::Rejected(Rejected::NotLearner))
        }
        _ => Ok(()),
    }
}

/// Whether this leader would promote a learner now.
pub(super) fn check_promotion(consensus: &Consensus, id: NodeId) -> Result<(), CallError> {
    consensus.check_promotion(id).map_err(|error| match error {
        RaftError::NotLeader { .. } => CallError::NotLeader,
        error => to_call_error(&error),
    })
}
