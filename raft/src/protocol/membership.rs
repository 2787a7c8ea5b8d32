//! Membership changes. They are proposed one at a time, and take effect when they are applied
//! (section 6 of the paper, chapter 4 of the dissertation).
//!
//! # Why quorums still overlap
//!
//! A leader proposes a change only after it has applied every earlier change in its log and
//! committed an entry in its own term. The message that carries the new change also reports the
//! earlier one as committed. A member that knows of a committed change applies it before it
//! campaigns. So a candidate counts votes using the last or the second-to-last change in its log.
//!
//! Suppose that a candidate uses configuration A, and that the cluster changes to B and then to C.
//! The candidate's log lacks the change to C, or else the candidate would be using B or C. If that
//! change is committed, a majority of B holds it. That majority overlaps with every majority of A.
//! A member that is in both majorities has a longer log than the candidate, and rejects its vote
//! request (section 5.4.1). In all other cases the candidate's configuration and the latest
//! committed configuration are equal or consecutive, and their majorities overlap as in section
//! 5.4.
//!
//! # Why a leader can always be elected
//!
//! The commit index is not stored, so a member that restarts may no longer know that a change is
//! committed. It then counts votes using the old configuration. A majority of the new voters need
//! not be a majority of the old voters (it may include none of them), so an election may need the
//! vote of an old voter that has been removed or is down.
//!
//! To avoid this, the leader follows every change of voters with a second, no-op change entry,
//! called the *seal*. A leader appends a change only after the previous one is committed, so a
//! member with both entries in its log knows that the first is committed, even after a restart.
//! Once the seal is committed, every member that can win an election has both entries. Until then a
//! removed voter must keep running, and an added voter does not yet make up for an old voter that
//! is down. The configuration does not record whether it is sealed, so a leader that has restarted
//! since the change seals it again. (A joint configuration needs no seal, because its decisions
//! also need a majority of the old voters.)
//!
//! It can happen that only one of the remaining voters knows that a change is committed. To spread
//! that knowledge, vote requests and responses carry the sender's commit position. That voter
//! eventually campaigns. Even if its log is too short to win, its vote request tells a member with
//! a longer log that the change is committed. That member can then win using the new configuration.
//!
//! A process exits when it learns that its member was removed. The leader therefore keeps
//! replicating to a removed member until the seal that follows the removal is committed. Until then
//! no peer tells that member that its removal is committed. A leader that has removed itself
//! transfers leadership only after the seal is committed.
//!
//! As a result, a removed member may have the seal entry in its log without having applied its
//! removal. It then counts votes using the configuration before the removal, and may win an
//! election. That is safe, because the seal does not change the configuration. The member applies
//! its removal before it sends any entry (see `become_leader` and `broadcast_append`), so no
//! remaining member receives the seal entry without also learning that the removal is committed.
//!
//! # Why the cluster keeps a quorum
//!
//! A leader rejects a change of voters unless a quorum of the new voters is responsive
//! ([`Config::check_changes`](crate::Config::check_changes)). Otherwise the change would be the
//! last entry ever committed. The check covers local and forwarded proposals. A single voter may
//! always add voters, because the new members are started only after the change, and so cannot
//! respond before it.

use bytes::Bytes;

use crate::configuration::{ChangeStep, ConfChange, Configuration};
use crate::entry::{Entry, EntryKind};
use crate::error::{ChangeError, RaftError};
use crate::message::Rpc;
use crate::number::{Index, NodeId, Position};
use crate::output::Role;
use crate::planted::planted;
use crate::progress::Progress;
use crate::quorum::JointConfig;
use crate::raft::{EMPTY_PAYLOAD, Raft};
use crate::status::ProgressState;

impl Raft {
    /// Appends a configuration change to the leader's log and returns its position. `data` is the
    /// entry's payload and must not be empty. The change takes effect when the driver reports it as
    /// applied.
    ///
    /// # Errors
    /// As [`Raft::propose`]. Also if an earlier change is not applied yet, this leader has not
    /// committed an entry in its term yet, the change is invalid for the configuration, too few of
    /// the new voters are responsive, or the change would promote a lagging learner.
    pub fn propose_conf_change(
        &mut self,
        change: &ConfChange,
        data: Bytes,
    ) -> Result<Position, RaftError> {
        if let Err(error) = self.check_change(change, &data) {
            self.stats.proposals_refused += 1;
            return Err(error);
        }
        self.append(EntryKind::Configuration, data)
    }

    /// Like [`Raft::propose_conf_change`], with the change's own encoding as the payload. Pass the
    /// committed entry to [`Raft::apply_change`].
    ///
    /// # Errors
    /// As [`Raft::propose_conf_change`].
    pub fn propose_change(&mut self, change: impl Into<ConfChange>) -> Result<Position, RaftError> {
        let change = change.into();
        self.propose_conf_change(&change, change.encode().into())
    }

    /// Applies a committed [`EntryKind::Configuration`] entry from [`Raft::propose_change`], or one
    /// that the leader has added by itself. Returns whether it was valid for the configuration; if
    /// not, it changes nothing. The entry then needs no further report.
    ///
    /// # Errors
    /// [`RaftError::NotChanging`] if the entry is not the pending change.
    pub fn apply_change(&mut self, entry: &Entry) -> Result<bool, RaftError> {
        let change = ConfChange::decode(&entry.data).ok();
        let change = if entry.is_leave() { Some(ConfChange::Leave) } else { change };
        match change.and_then(|change| self.configuration.apply(&change).ok()) {
            Some(next) => self.configuration_applied(entry.index, next).map(|()| true),
            None => self.configuration_rejected(entry.index).map(|()| false),
        }
    }

    fn check_change(&self, change: &ConfChange, data: &Bytes) -> Result<(), RaftError> {
        self.check_leader()?;
        // An empty payload identifies the leader's own leave-joint and seal entries.
        if data.is_empty() {
            return Err(RaftError::ChangeWithoutData);
        }
        if let Some(index) = self.pending_change() {
            return Err(RaftError::ConfigurationPending { index });
        }
        self.check_quorum_after(&self.configuration.apply(change)?)?;
        match change {
            ConfChange::Simple(step) => self.check_step(*step),
            ConfChange::Joint { steps, .. } => {
                steps.iter().try_for_each(|&step| self.check_step(step))
            }
            ConfChange::Noop | ConfChange::Leave => Ok(()),
        }
    }

    /// The entry that the next change must wait for, if there is one.
    pub(crate) fn pending_change(&self) -> Option<Index> {
        planted!(self, ChangeWhilePending => return None);
        let term_start = self.leader_state.term_start_index;
        match self.log.unapplied_changes().back() {
            Some(&index) => Some(index),
            None if self.commit < term_start => Some(term_start),
            // The next output appends the seal, which must precede any other change.
            None => (!self.sealed).then(|| self.log.last().index.next()),
        }
    }

    /// Checks that the responsive members form a quorum of `next`.
    fn check_quorum_after(&self, next: &Configuration) -> Result<(), RaftError> {
        planted!(self, LoseQuorum => return Ok(()));
        let (me, now) = (self.config.id, &self.configuration);
        let outgoing = next.outgoing();
        let same =
            now.voters() == next.voters() && (outgoing.is_empty() || outgoing == now.outgoing());
        let is_growing = now.voters() == [me] && !now.is_joint() && next.voters().contains(&me);
        if !self.config.check_changes || same || is_growing {
            return Ok(());
        }
        let is_responsive = |id| id == me || self.is_responsive(id);
        if JointConfig::of(next).is_quorum(is_responsive) {
            return Ok(());
        }
        let answering = next.voters().iter().filter(|&&id| is_responsive(id)).count();
        Err(RaftError::NoQuorumLeft { answering, voters: next.voters().len() })
    }

    /// Whether the leader has heard from `id` within an election timeout, and it has not been
    /// reported unreachable since. Excludes recovering members, and members that lack entries
    /// committed before the last quorum check, because they cannot help to commit new entries yet.
    fn is_responsive(&self, id: NodeId) -> bool {
        let is_able = |peer: &&Progress| {
            peer.counts_for_quorum && peer.matched >= self.leader_state.caught_up_index
        };
        let able = self.leader_state.peer(id).filter(is_able);
        able.is_some_and(|peer| peer.was_heard(self.leader_state.now, self.config.election_ticks))
    }

    /// Checks whether the leader would accept a proposal to promote `learner` now. Succeeds for a
    /// member that is not a learner.
    ///
    /// # Errors
    /// If this member is not the leader, or the learner is lagging.
    pub fn check_promotion(&self, learner: NodeId) -> Result<(), RaftError> {
        self.check_leader()?;
        self.check_step(ChangeStep::AddVoter(learner))
    }

    /// Checks that a learner has caught up before it is promoted (dissertation section 4.2.1): it
    /// is in the replicate state, and has every entry committed before the last quorum check.
    /// Otherwise the new voter could delay every commit until it has caught up.
    fn check_step(&self, step: ChangeStep) -> Result<(), RaftError> {
        if matches!(step, ChangeStep::AddVoter(NodeId(0)) | ChangeStep::AddLearner(NodeId(0))) {
            return Err(ChangeError::NoId.into());
        }
        planted!(self, PromoteLagging => return Ok(()));
        let ChangeStep::AddVoter(node) = step else { return Ok(()) };
        if !self.configuration.is_learner(node) {
            return Ok(());
        }
        let peer = self.leader_state.peer(node);
        let matched = peer.map_or(Index(0), |peer| peer.matched);
        let replicating = peer
            .is_some_and(|peer| peer.state == ProgressState::Replicate && peer.counts_for_quorum);
        if replicating && matched >= self.leader_state.caught_up_index {
            return Ok(());
        }
        Err(RaftError::NotCaughtUp { node, matched, last: self.log.last().index })
    }

    /// Handles [`RaftInput::ConfigurationApplied`](crate::RaftInput::ConfigurationApplied).
    pub(crate) fn configuration_applied(
        &mut self,
        index: Index,
        configuration: Configuration,
    ) -> Result<(), RaftError> {
        self.apply_queue.check_pending_change(index)?;
        let before = std::mem::take(&mut self.configuration);
        let voters_changed = before.is_joint() || before.voters() != configuration.voters();
        self.sealed = !voters_changed || configuration.is_joint();
        self.last_change_index = index;
        self.switch_to_configuration(configuration);
        self.notify_removed_learners(&before, index);
        self.finish_configuration_change(index)
    }

    /// Tells each learner that the change at `index` has removed that this change is committed. Its
    /// removal needs no seal, so the leader sends it nothing else from now on.
    fn notify_removed_learners(&mut self, before: &Configuration, index: Index) {
        let is_dropped = self.role == Role::Leader && self.sealed;
        let Some(term) = self.log.term(index).filter(|_| is_dropped) else { return };
        for &learner in before.learners() {
            if !self.configuration.contains(learner) {
                let previous = Position::new(index, term);
                self.send(learner, Rpc::Append { previous, entries: Vec::new(), commit: index });
            }
        }
    }

    /// Handles [`RaftInput::ConfigurationRejected`](crate::RaftInput::ConfigurationRejected). Even
    /// a rejected change seals the previous one.
    pub(crate) fn configuration_rejected(&mut self, index: Index) -> Result<(), RaftError> {
        self.apply_queue.check_pending_change(index)?;
        self.sealed = true;
        self.prune_removed_peers();
        self.finish_configuration_change(index)
    }

    fn finish_configuration_change(&mut self, index: Index) -> Result<(), RaftError> {
        self.apply_queue.finish_change(index)?;
        self.log.forget_configurations(index);
        self.finish_transfer();
        self.campaign_if_due();
        Ok(())
    }

    /// Makes `configuration` the active one, which this member uses for quorums.
    pub(crate) fn switch_to_configuration(&mut self, configuration: Configuration) {
        planted!(self, LearnerVotes => configuration = configuration.with_learners_as_voters());
        self.configuration = configuration;
        let (me, next) = (self.config.id, self.log.last().index.next());
        if self.role != Role::Leader {
            let is_campaigning = self.role != Role::Follower;
            if is_campaigning && !self.configuration.is_voter(me) {
                self.become_follower(self.hard_state.term, None);
            }
            return;
        }
        self.prune_removed_peers();
        let (configuration, leader_state) = (&self.configuration, &mut self.leader_state);
        if leader_state.peers.is_empty() {
            // Only ticks update this index, and a single voter may have had none since it was
            // elected. A stale index would let a lagging new member count as caught up.
            leader_state.caught_up_index = self.commit;
        }
        for id in configuration.members() {
            if id != me && leader_state.peer(id).is_none() {
                // Treat the new member as active until it has had time to respond.
                let mut peer = Progress::new(id, next);
                peer.active = true;
                leader_state.peers.push(peer);
                leader_state.peers.sort_unstable_by_key(|peer| peer.id);
            }
        }
        // A leader that is no longer a voter picks its successor in `resign_if_sealed` instead.
        let successor = |to| configuration.is_voter(to) && configuration.is_voter(me);
        if leader_state.transfer.is_some_and(|transfer| !successor(transfer.to)) {
            leader_state.transfer = None;
        }
        // The new quorum may be smaller, so waiting entries and reads may already have one.
        self.advance_commit();
        self.confirm_rounds();
    }

    /// Marks removed members, and drops them once their removal is sealed. Until then their votes
    /// may be needed, so they still receive entries. See [`Raft::advertised_commit`].
    fn prune_removed_peers(&mut self) {
        let (configuration, sealed) = (&self.configuration, self.sealed);
        self.leader_state.peers.retain_mut(|peer| {
            peer.removed = !configuration.contains(peer.id);
            !peer.removed || !sealed
        });
    }

    /// The highest commit index that may be sent to `id`.
    ///
    /// A process exits when it learns that its member was removed, but that member's vote is needed
    /// until the removal is sealed. So a committed change is not advertised until this member has
    /// applied it and knows which members it removes. A removed member learns of its removal
    /// together with the seal.
    pub(crate) fn advertised_commit(&self, id: NodeId) -> Index {
        // The first change that is committed but not applied yet.
        let due = self.log.unapplied_changes().front().filter(|&&due| due <= self.commit);
        let entry = due.and_then(|&due| self.log.in_memory(due)?.next());
        // A seal changes nothing, so it may be advertised to every member.
        let is_seal = !self.configuration.is_joint() && entry.is_some_and(Entry::is_leave);
        let known = due.filter(|_| !is_seal).map_or(self.commit, |due| due.previous());
        // The last applied change may have removed `id`, so stay below it.
        let is_removed = !self.sealed && !self.configuration.contains(id);
        if is_removed && !is_seal { known.min(self.last_change_index.previous()) } else { known }
    }

    /// Steps down if this leader is no longer a voter (dissertation section 4.2.2), but only once
    /// its removal is sealed. Before that, the remaining members might need its vote to elect a new
    /// leader. The voter with the longest matching log gets `TimeoutNow`, so that it campaigns
    /// without waiting for its election timeout.
    fn resign_if_sealed(&mut self) {
        if self.role != Role::Leader || !self.sealed || self.configuration.is_voter(self.config.id)
        {
            return;
        }
        self.broadcast_append();
        let voters =
            self.leader_state.peers.iter().filter(|peer| self.configuration.is_voter(peer.id));
        let best = voters.max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.id)));
        if let Some(successor) = best.map(|peer| peer.id) {
            self.send(successor, Rpc::TimeoutNow);
        }
        self.become_follower(self.hard_state.term, None);
    }

    /// Performs the leader's automatic membership steps: leaving an auto-leave joint configuration,
    /// sealing a change of voters, and resigning after its own removal. The first two append the
    /// same leave-joint entry, which is a no-op if the configuration is not joint.
    pub(crate) fn advance_configuration(&mut self) {
        if self.role != Role::Leader {
            return;
        }
        self.resign_if_sealed();
        let is_removed = self.configuration.is_joint() && self.configuration.auto_leave();
        // Like any change, this one waits for a commit in this term and for all unapplied changes.
        // After `TimeoutNow`, a new entry could make the transferee lose its election.
        let due = self.role == Role::Leader
            && (is_removed || !self.sealed)
            && self.commit >= self.leader_state.term_start_index
            && self.log.unapplied_changes().is_empty()
            && self.leader_state.transfer.is_none_or(|transfer| !transfer.timeout_now_sent);
        if due {
            let kind = EntryKind::Configuration;
            self.log.append(self.hard_state.term, kind, EMPTY_PAYLOAD);
            self.stats.proposed += 1;
            self.leader_state.uncommitted_bytes += Entry::OVERHEAD;
        }
    }
}
