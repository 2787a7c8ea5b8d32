//! Changes of the configuration. They are proposed one at a time, and take effect when they are
//! applied (section 6 of the paper, chapter 4 of the dissertation).
//!
//! # Why majorities still overlap
//!
//! A leader proposes a change only when it has applied every earlier change in its log, and has
//! committed an entry of its own term. The message that brings the new change also tells that the
//! earlier one is committed. A member that knows of a committed change applies it before it
//! campaigns. So a candidate counts votes by the last change in its log, or by the last but one.
//!
//! A candidate with an older configuration than the current one therefore lacks the second change
//! after its own. If that second change is committed, a majority of the configuration between the
//! two holds it. This majority overlaps with every majority that the candidate can ask. The member
//! in both has a longer log than the candidate, and refuses its vote (section 5.4.1). In all other
//! cases the two configurations are equal or neighbours, and their majorities overlap as in section
//! 5.4.
//!
//! # Why a leader can always be elected
//!
//! The commit index is not stored, and a majority of the new voters need not include an old voter.
//! So after a restart, the votes of old voters may be needed to find out that a change is
//! committed. But an old voter may have been removed, or may be down.
//!
//! So the leader *seals* every change of voters: it appends a second change, which changes nothing.
//! A log with two changes proves that the first is committed. When the seal is committed, every
//! member that can be elected has both. Until then a removed voter must stay, and an added voter
//! does not replace another. The configuration does not tell whether it is sealed, so a leader that
//! has restarted since seals it once more. (A joint configuration needs no seal, because its
//! decisions need a majority of the old voters, too.)
//!
//! Perhaps only one of the remaining voters knows that a change is committed. Then it tells the
//! others: a candidate and its voters tell each other how far they know the log to be committed.
//! The voter that knows campaigns itself in the end, and thereby tells the member that has a longer
//! log and can win.
//!
//! A process ends when it learns that its member was removed. So the leader sends entries to a
//! removed member until the removal is sealed, and nobody tells that member earlier that its
//! removal is committed. A leader that has removed itself hands leadership over only after the
//! seal.
//!
//! So a removed member may have the seal, count votes by the configuration before its removal, and
//! win. That is safe, because the seal changes nothing. It applies its removal before it sends any
//! entry, so that nobody who stays has the seal without knowing of the change.
//!
//! # Why the cluster keeps a quorum
//!
//! A leader refuses a change of voters if too few of the new voters answer it
//! ([`Config::check_changes`](crate::Config::check_changes)). Otherwise the change would be
//! committed, and nothing after it. All changes pass this check, whoever proposes them. A single
//! voter may always add others, because they start only after the change.

use bytes::Bytes;

use crate::configuration::{Change, ChangeStep, Configuration};
use crate::entry::{Entry, EntryKind};
use crate::error::Refused;
use crate::message::Body;
use crate::number::{Index, NodeId, Position};
use crate::output::Role;
use crate::planted::Bug;
use crate::progress::Peer;
use crate::quorum::Electorate;
use crate::raft::{NOTHING, Raft};
use crate::status::Feed;

impl Raft {
    /// Appends a change of configuration to the leader's log and returns its position. `data` is
    /// what the log keeps of the change; it must not be empty. The change takes effect when the
    /// driver has applied the entry and answered it.
    ///
    /// # Errors
    /// As [`Raft::propose`]. Also when an earlier change is not applied yet, when this leader has
    /// not committed an entry of its term yet, when the change does not fit the configuration, when
    /// too few of the new voters answer, or when the change would promote a learner that lags.
    pub fn propose_configuration(
        &mut self,
        change: &Change,
        data: Bytes,
    ) -> Result<Position, Refused> {
        if let Err(refused) = self.check_change(change, &data) {
            self.stats.proposals_refused += 1;
            return Err(refused);
        }
        self.append(EntryKind::Configuration, data)
    }

    fn check_change(&self, change: &Change, data: &Bytes) -> Result<(), Refused> {
        self.check_leader()?;
        if data.is_empty() {
            return Err(Refused::ChangeWithoutData);
        }
        if !self.planted(Bug::ChangeWhilePending) {
            if let Some(&index) = self.log.configurations().back() {
                return Err(Refused::ConfigurationPending { index });
            }
            if self.commit < self.lead.term_begins {
                return Err(Refused::ConfigurationPending { index: self.lead.term_begins });
            }
            if !self.sealed {
                // The seal comes with the next output. No other change may take its place.
                return Err(Refused::ConfigurationPending { index: self.log.last().index.next() });
            }
        }
        self.check_quorum_after(&self.configuration.changed(change)?)?;
        match change {
            Change::Simple(step) => self.check_step(*step),
            Change::Joint { steps, .. } => steps.iter().try_for_each(|&step| self.check_step(step)),
            Change::Keep | Change::Leave => Ok(()),
        }
    }

    /// Checks that the members that answer this leader are a quorum of `next`.
    fn check_quorum_after(&self, next: &Configuration) -> Result<(), Refused> {
        let (me, now) = (self.config.id, &self.configuration);
        let outgoing = next.outgoing();
        let same =
            now.voters() == next.voters() && (outgoing.is_empty() || outgoing == now.outgoing());
        let is_growing = now.voters() == [me] && !now.is_joint() && next.voters().contains(&me);
        if !self.config.check_changes || same || is_growing || self.planted(Bug::LoseQuorum) {
            return Ok(());
        }
        let answers = |id| id == me || self.answers(id);
        if Electorate::of(next).is_quorum(answers) {
            return Ok(());
        }
        let answering = next.voters().iter().filter(|&&id| answers(id)).count();
        Err(Refused::NoQuorumLeft { answering, voters: next.voters().len() })
    }

    /// Whether this leader has heard from a member within an election timeout, and the member has
    /// not been reported unreachable since. A member that is recovering does not count. Nor does a
    /// member that lacks entries which were committed an election timeout ago, because it cannot
    /// help to commit new ones yet.
    fn answers(&self, id: NodeId) -> bool {
        let is_able = |peer: &&Peer| peer.counts && peer.matched >= self.lead.settled;
        let able = self.lead.peer(id).filter(is_able);
        able.is_some_and(|peer| peer.was_heard(self.lead.now, self.config.election_ticks))
    }

    /// Checks whether this leader would accept a proposal to promote a learner now.
    ///
    /// # Errors
    /// When this member does not lead, or when the learner lags. A member that is no learner
    /// passes.
    pub fn check_promotion(&self, learner: NodeId) -> Result<(), Refused> {
        self.check_leader()?;
        self.check_step(ChangeStep::AddVoter(learner))
    }

    /// Checks that a learner has caught up before it becomes a voter (section 4.2.1 of the
    /// dissertation): it receives entries without pause, and has everything that was committed an
    /// election timeout ago. Otherwise the new voter could delay every commit until it had caught
    /// up.
    fn check_step(&self, step: ChangeStep) -> Result<(), Refused> {
        let ChangeStep::AddVoter(node) = step else { return Ok(()) };
        if !self.configuration.is_learner(node) || self.planted(Bug::PromoteLagging) {
            return Ok(());
        }
        let peer = self.lead.peer(node);
        let matched = peer.map_or(Index(0), |peer| peer.matched);
        let replicating = peer.is_some_and(|peer| peer.feed == Feed::Replicate && peer.counts);
        if replicating && matched >= self.lead.settled {
            return Ok(());
        }
        Err(Refused::NotCaughtUp { node, matched, last: self.log.last().index })
    }

    /// [`Input::ConfigurationApplied`](crate::Input::ConfigurationApplied).
    pub(crate) fn configuration_applied(
        &mut self,
        index: Index,
        configuration: Configuration,
    ) -> Result<(), Refused> {
        self.handout.check_changing(index)?;
        let before = std::mem::take(&mut self.configuration);
        let voters_changed = before.is_joint() || before.voters() != configuration.voters();
        self.sealed = !voters_changed || configuration.is_joint();
        self.changed = index;
        self.count_by(configuration);
        self.configuration_answered(index)
    }

    /// [`Input::ConfigurationRejected`](crate::Input::ConfigurationRejected). Even a rejected
    /// change seals the one before.
    pub(crate) fn configuration_rejected(&mut self, index: Index) -> Result<(), Refused> {
        self.handout.check_changing(index)?;
        self.sealed = true;
        self.part();
        self.configuration_answered(index)
    }

    fn configuration_answered(&mut self, index: Index) -> Result<(), Refused> {
        self.handout.changed(index)?;
        self.log.forget_configurations(index);
        self.finish_transfer();
        self.campaign_if_due();
        Ok(())
    }

    /// Makes `configuration` the one by which this member counts.
    pub(crate) fn count_by(&mut self, mut configuration: Configuration) {
        if self.planted(Bug::LearnerVotes) && !configuration.is_joint() {
            let members = configuration.members();
            configuration = Configuration::new(members, []).unwrap_or(configuration);
        }
        self.configuration = configuration;
        let (me, next) = (self.config.id, self.log.last().index.next());
        if self.role != Role::Leader {
            let stands = self.role != Role::Follower;
            if stands && !self.configuration.is_voter(me) {
                self.follow(self.hard_state.term, None);
            }
            return;
        }
        self.part();
        let (configuration, lead) = (&self.configuration, &mut self.lead);
        if lead.peers.is_empty() {
            // A single voter may have had no ticks since it was elected.
            lead.settled = self.commit;
        }
        for id in configuration.members() {
            if id != me && lead.peer(id).is_none() {
                // The new member counts as active until it has had the time to answer.
                let mut peer = Peer::new(id, next);
                peer.active = true;
                lead.peers.push(peer);
                lead.peers.sort_unstable_by_key(|peer| peer.id);
            }
        }
        let successor = |to| configuration.is_voter(to) && configuration.is_voter(me);
        if lead.transfer.is_some_and(|transfer| !successor(transfer.to)) {
            lead.transfer = None;
        }
        // The new configuration may need fewer members for a majority.
        self.advance_commit();
        self.confirm_rounds();
    }

    /// Marks removed members, and drops them once their removal is sealed. Until then they may be
    /// needed, so they still get entries. See [`Raft::told_commit`].
    fn part(&mut self) {
        let (configuration, sealed) = (&self.configuration, self.sealed);
        self.lead.peers.retain_mut(|peer| {
            peer.leaves = !configuration.contains(peer.id);
            !peer.leaves || !sealed
        });
    }

    /// How far `id` may be told that the log is committed.
    ///
    /// A process ends when it learns that its member was removed, but the vote of that member is
    /// needed until the removal is sealed. So this member tells nobody of a committed change before
    /// it has applied the change and knows whom it removes. A removed member hears of its removal
    /// together with the seal.
    pub(crate) fn told_commit(&self, id: NodeId) -> Index {
        let due = self.log.configurations().front().filter(|&&due| due <= self.commit);
        let entry = due.and_then(|&due| self.log.in_memory(due)?.next());
        // A seal changes nothing, so everybody may hear of it.
        let is_seal = !self.configuration.is_joint() && entry.is_some_and(Entry::is_leave);
        let known = due.filter(|_| !is_seal).map_or(self.commit, |due| due.previous());
        let leaves = !self.sealed && !self.configuration.contains(id);
        if leaves && !is_seal { known.min(self.changed.previous()) } else { known }
    }

    /// A leader that is no longer a voter steps down (section 4.2.2 of the dissertation), but only
    /// when its removal is sealed. Before that, the remaining members might need its vote to elect
    /// another leader. The voter with most of the log is asked to campaign at once, without waiting
    /// for its election clock.
    fn resign_if_sealed(&mut self) {
        if self.role != Role::Leader || !self.sealed || self.configuration.is_voter(self.config.id)
        {
            return;
        }
        self.feed_peers();
        let voters = self.lead.peers.iter().filter(|peer| self.configuration.is_voter(peer.id));
        let best = voters.max_by_key(|peer| (peer.matched, std::cmp::Reverse(peer.id)));
        if let Some(successor) = best.map(|peer| peer.id) {
            self.send(successor, Body::TimeoutNow);
        }
        self.follow(self.hard_state.term, None);
    }

    /// What a leader does about the configuration without being asked: it leaves a joint
    /// configuration that leaves by itself, seals a change of voters, and resigns after its own
    /// removal. For the first two it appends the same entry, an order to leave a joint
    /// configuration. If the configuration is not joint, that order changes nothing.
    pub(crate) fn settle_configuration(&mut self) {
        if self.role != Role::Leader {
            return;
        }
        self.resign_if_sealed();
        let leaves = self.configuration.is_joint() && self.configuration.leaves_by_itself();
        let due = self.role == Role::Leader
            && (leaves || !self.sealed)
            && self.commit >= self.lead.term_begins
            && self.log.configurations().is_empty()
            && self.lead.transfer.is_none_or(|transfer| !transfer.told);
        if due {
            let kind = EntryKind::Configuration;
            self.log.append(self.hard_state.term, kind, NOTHING);
            self.stats.proposed += 1;
            self.lead.uncommitted_bytes += Entry::OVERHEAD;
        }
    }
}
