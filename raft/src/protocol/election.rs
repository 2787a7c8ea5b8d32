//! Leader election (section 5.2 of the Raft paper), with pre-vote (dissertation section 9.6) and
//! the leader lease (section 6 of the paper, last paragraph), which both prevent disruptive
//! elections.
//!
//! The lease: a member that has heard from a leader within an election timeout does not grant its
//! vote, and ignores the candidate's term. This only protects the leader from disruption. **No read
//! depends on the lease**, since the leader confirms its leadership with a round of heartbeats
//! before each read is served. A member may therefore drop the lease whenever it believes that the
//! leader is gone ([`RaftInput::LeaderLost`]), and during a leadership transfer.
//!
//! [`RaftInput::LeaderLost`]: crate::RaftInput::LeaderLost

use crate::error::RaftError;
use crate::extensions::suspicion::Suspicion;
use crate::message::Rpc;
use crate::number::{NUMBER_MAX, NodeId, Position, Term};
use crate::output::Role;
use crate::planted::planted;
use crate::quorum::{JointConfig, VoteResult};
use crate::raft::Raft;

/// The vote responses that a candidate or pre-candidate has received.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Votes {
    responses: Vec<(NodeId, bool)>,
    /// The candidate has sent its vote requests.
    requested: bool,
    /// The vote requests override the voters' leader lease, as in a leadership transfer.
    ignore_lease: bool,
    /// This election began because a majority suspected the leader, or the leader asked for it.
    pub(crate) is_early: bool,
    /// This member has lost its campaign, and has learned of no leader or later term since.
    pub(crate) is_lost: bool,
}

impl Votes {
    pub(crate) fn begin(&mut self, ignore_lease: bool) {
        self.responses.clear();
        self.requested = false;
        self.ignore_lease = ignore_lease;
        self.is_early = false;
    }

    /// Records a response. Only the first response from each voter counts.
    pub(crate) fn record(&mut self, from: NodeId, granted: bool) {
        if self.of(from).is_none() {
            self.responses.push((from, granted));
        }
    }

    /// Discards this voter's response, so that its next one counts.
    fn forget(&mut self, voter: NodeId) {
        self.responses.retain(|response| response.0 != voter);
    }

    pub(crate) fn of(&self, voter: NodeId) -> Option<bool> {
        self.responses.iter().find(|response| response.0 == voter).map(|response| response.1)
    }
}

impl Raft {
    /// Advances the election timer of a non-leader. The member campaigns when it has not heard from
    /// a leader for an election timeout, or when an election has been undecided for that long.
    pub(crate) fn tick_election(&mut self) -> Result<(), RaftError> {
        self.election_elapsed = self.election_elapsed.saturating_add(1);
        // A voter forgets a silent leader when it campaigns. Clients need that of a learner too.
        if self.leader.is_some()
            && self.election_elapsed >= self.election_timeout
            && self.configuration.is_learner(self.config.id)
        {
            self.become_follower(self.hard_state.term, None);
        }
        if self.election_elapsed < self.campaign_timeout() || !self.can_campaign() {
            return Ok(());
        }
        self.reset_election_timer();
        if self.role == Role::Candidate && !self.votes.requested {
            // The candidate is only waiting for its own disk, so a new campaign would not help.
            return Ok(());
        }
        self.start_election(false)
    }

    /// Restarts the election timer with a random timeout between 1 and 2 times `election_ticks`
    /// (section 5.2).
    pub(crate) fn reset_election_timer(&mut self) {
        let ticks = self.config.election_ticks;
        self.election_elapsed = 0;
        self.election_timeout = ticks.saturating_add(self.rng.below(ticks));
    }

    /// Handles [`RaftInput::Campaign`](crate::RaftInput::Campaign).
    pub(crate) fn campaign(&mut self) -> Result<(), RaftError> {
        if self.role != Role::Follower {
            return Ok(());
        }
        if !self.configuration.is_voter(self.config.id) {
            return Err(RaftError::NotVoter { node: self.config.id });
        }
        if self.is_recovering() {
            return Err(RaftError::Recovering);
        }
        self.start_election(false)
    }

    /// Campaigns if an earlier campaign was postponed.
    pub(crate) fn campaign_if_due(&mut self) {
        if let Some(ignore_lease) = self.campaign_due
            && self.can_campaign()
        {
            // The caller's input was unrelated and succeeded, so it must not see this error.
            let _ = self.start_election(ignore_lease);
        }
    }

    /// Handles [`RaftInput::LeaderLost`](crate::RaftInput::LeaderLost): forgets the leader, which
    /// drops the lease, and campaigns.
    pub(crate) fn leader_lost(&mut self, leader: NodeId) -> Result<(), RaftError> {
        if self.role != Role::Follower || self.leader != Some(leader) {
            return Ok(());
        }
        self.become_follower(self.hard_state.term, None);
        let is_due = self.can_campaign() && !self.delays_campaigns;
        if is_due { self.start_election(false) } else { Ok(()) }
    }

    /// Handles `TimeoutNow`, the last step of a leadership transfer (dissertation section 3.10).
    pub(crate) fn handle_timeout_now(&mut self, from: NodeId) -> Result<(), RaftError> {
        self.record_leader_contact(from);
        if self.can_campaign() {
            return self.start_election(true);
        }
        // The leader transfers only to a voter, so this member has yet to apply its promotion.
        if !self.is_recovering() && !self.log.unapplied_changes().is_empty() {
            self.campaign_due = Some(true);
        }
        Ok(())
    }

    fn can_campaign(&self) -> bool {
        self.configuration.is_voter(self.config.id) && !self.is_recovering()
    }

    /// Starts a campaign, or postpones it until committed configuration changes are applied and a
    /// pending snapshot is installed. Until then, votes would be counted against the wrong
    /// configuration.
    fn start_election(&mut self, ignore_lease: bool) -> Result<(), RaftError> {
        if self.has_unapplied_change() || self.install.is_some() {
            self.campaign_due = Some(ignore_lease);
            return Ok(());
        }
        let term = self.hard_state.term;
        if term.0 >= NUMBER_MAX {
            return Err(RaftError::TermsExhausted { term });
        }
        self.campaign_due = None;
        if self.config.pre_vote && !ignore_lease {
            self.become_pre_candidate();
        } else {
            self.become_candidate(ignore_lease);
            self.votes.is_early = ignore_lease;
        }
        Ok(())
    }

    /// Starts a pre-vote, which changes neither the term nor the vote.
    fn become_pre_candidate(&mut self) {
        self.become_follower(self.hard_state.term, None);
        self.role = Role::PreCandidate;
        self.votes.begin(false);
        self.request_pre_votes();
        self.count_votes();
    }

    pub(crate) fn request_pre_votes(&mut self) {
        let (campaign, last) = (self.hard_state.term.next(), self.log.last());
        let committed = self.committed(self.config.id);
        self.votes.record(self.config.id, true);
        self.broadcast_to_voters(&Rpc::PreVote { campaign, last, committed });
    }

    /// Starts a new term and votes for itself. Vote requests are sent once that vote is durable.
    pub(crate) fn become_candidate(&mut self, ignore_lease: bool) {
        let lowest = self.config.campaign_term_min.min(Term(NUMBER_MAX));
        self.become_follower(self.hard_state.term.next().max(lowest), None);
        self.hard_state.vote = Some(self.config.id);
        self.role = Role::Candidate;
        self.votes.begin(ignore_lease);
        self.stats.campaigns += 1;
    }

    /// Sends the vote requests, if this candidate's own vote is durable.
    pub(crate) fn request_votes(&mut self) {
        if self.votes.requested || !self.vote_is_durable() {
            return;
        }
        self.votes.requested = true;
        let (last, ignore_lease) = (self.log.last(), self.votes.ignore_lease);
        let committed = self.committed(self.config.id);
        self.votes.record(self.config.id, true);
        self.broadcast_to_voters(&Rpc::Vote { last, committed, ignore_lease });
        self.count_votes();
    }

    fn broadcast_to_voters(&mut self, body: &Rpc) {
        for voter in self.configuration.members() {
            if voter != self.config.id && self.configuration.is_voter(voter) {
                self.send(voter, body.clone());
            }
        }
    }

    fn count_votes(&mut self) {
        let outcome = self.joint_config().outcome(|voter| self.votes.of(voter));
        match (outcome, self.role) {
            (VoteResult::Won, Role::PreCandidate) => self.become_candidate(false),
            (VoteResult::Won, _) => self.become_leader(),
            // The old leader has replicated more entries to other members, but is deposed now. The
            // pre-vote makes the members that have those entries campaign at once.
            (VoteResult::Lost, _) if self.votes.is_early && self.can_campaign_early() => {
                self.become_pre_candidate();
            }
            (VoteResult::Lost, _) => {
                self.become_follower(self.hard_state.term, None);
                self.votes.is_lost = true;
            }
            (VoteResult::Pending, _) => {}
        }
    }

    /// The voter sets that this member uses to compute quorums.
    pub(crate) fn joint_config(&self) -> JointConfig<'_> {
        let voters = JointConfig::of(&self.configuration);
        planted!(self, SkipJoint => return JointConfig { outgoing: &[], ..voters });
        voters
    }

    /// Whether this member forms a quorum by itself.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.joint_config().is_quorum(|id| id == self.config.id)
    }

    /// Whether the leader lease is in effect: this member is the leader, or has heard from it
    /// within an election timeout and does not suspect it.
    fn has_lease(&self) -> bool {
        let heard = self.leader.is_some() && self.election_elapsed < self.config.election_ticks;
        self.config.check_quorum
            && ((heard && self.suspicion.is_none()) || self.role == Role::Leader)
    }

    /// Whether a candidate whose log ends at `last` has every entry that may be committed (section
    /// 5.4.1).
    fn is_up_to_date(&self, last: Position) -> bool {
        planted!(self, VoteForShorterLog => return true);
        last.is_up_to_date_with(self.log.last())
    }

    /// Responds to a pre-vote request.
    ///
    /// Several members may lose their leader at about the same time and send each other pre-votes.
    /// The most up-to-date log wins, and the highest id breaks a tie. The better candidate rejects
    /// the other one and sends it another pre-vote request, because the other may have rejected the
    /// first request under a lease that it has since dropped.
    pub(crate) fn handle_pre_vote(&mut self, from: NodeId, campaign: Term, last: Position) {
        let is_next_term = campaign == self.hard_state.term.next();
        let is_shorter = !self.is_up_to_date(last);
        let loses_tie = last == self.log.last() && from < self.config.id;
        let is_outranked = self.is_pre_voting() && is_next_term && (is_shorter || loses_tie);
        let granted = campaign > self.hard_state.term
            && !self.has_lease()
            && !self.is_recovering()
            && !is_outranked
            && !is_shorter;
        let committed = self.committed(from);
        self.send(from, Rpc::PreVoteResponse { campaign, granted, committed });
        if is_outranked {
            self.votes.forget(from);
            self.send(from, Rpc::PreVote { campaign, last: self.log.last(), committed });
        } else if is_next_term && is_shorter && self.awaits_timeout() && self.can_campaign_early() {
            self.become_pre_candidate();
        } else if granted && self.suspicion.is_some() {
            self.suspicion = Some(Suspicion::Yielded);
        }
    }

    /// Whether this member has no leader, and supports no campaign that may still produce one.
    fn awaits_timeout(&self) -> bool {
        self.role == Role::Follower
            && self.leader.is_none()
            && (self.votes.is_lost || self.hard_state.vote.is_none())
    }

    pub(crate) fn handle_pre_vote_response(
        &mut self,
        from: NodeId,
        term: Term,
        campaign: Term,
        granted: bool,
    ) {
        let own = campaign == self.hard_state.term.next();
        if !self.is_pre_voting() || !own {
            self.stats.messages_ignored += 1;
        } else if term > self.hard_state.term {
            // The voter is already in a later term. Adopt it for the next attempt.
            self.become_follower(term, None);
        } else if self.role == Role::PreCandidate {
            self.votes.record(from, granted);
            self.count_votes();
        } else if granted {
            self.confirm_suspicion(from);
        }
    }

    /// Responds to a vote request for `term`. Learners vote too, because they may have been
    /// promoted without knowing it yet.
    pub(crate) fn handle_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        committed: Position,
        ignore_lease: bool,
    ) {
        if term > self.hard_state.term {
            if self.has_lease() && !ignore_lease {
                self.stats.messages_ignored += 1;
                return;
            }
            self.adopt_term_of_candidate(term);
        }
        self.learn_committed(term, committed);
        let vote = self.hard_state.vote;
        let can_vote = vote.is_none() || vote == Some(from);
        planted!(self, VoteTwice => can_vote = true);
        let granted = term == self.hard_state.term
            && can_vote
            && self.leader.is_none()
            && !self.is_recovering()
            && self.is_up_to_date(last);
        if granted {
            self.role = Role::Follower;
            self.hard_state.vote = Some(from);
            self.votes.is_lost = false;
            self.follower_state.vote_response_due = true;
            self.reset_election_timer();
        } else {
            self.send_vote_response(from, false);
        }
    }

    /// Becomes a follower in a later term, without a new election timeout. Only granting a vote
    /// resets the timer (figure 2). Otherwise candidates with shorter logs could keep postponing
    /// the campaign of the only member that can win.
    fn adopt_term_of_candidate(&mut self, term: Term) {
        let timer =
            (self.role != Role::Leader).then_some((self.election_elapsed, self.election_timeout));
        self.become_follower(term, None);
        if let Some(timer) = timer {
            (self.election_elapsed, self.election_timeout) = timer;
        }
    }

    pub(crate) fn send_vote_response(&mut self, candidate: NodeId, granted: bool) {
        let committed = self.committed(candidate);
        self.send(candidate, Rpc::VoteResponse { granted, committed });
    }

    /// The commit position to advertise to `id`.
    fn committed(&self, id: NodeId) -> Position {
        self.log.position(self.advertised_commit(id)).unwrap_or_default()
    }

    /// Learns from a peer in `term` that `committed` is committed. If this log contains that
    /// position, both logs are identical up to it (section 5.3), so the local commit index can
    /// advance.
    ///
    /// The leader of an earlier term may lack these entries, so the member must stop following it:
    /// it learns the commit together with the peer's term, or not at all. Ignoring every later term
    /// would not do, because a pre-vote may be all that tells a learner of its promotion.
    pub(crate) fn learn_committed(&mut self, term: Term, committed: Position) {
        let same = self.log.term(committed.index) == Some(committed.term);
        if !same || self.role == Role::Leader || self.install.is_some() {
            return;
        }
        let was_pre_candidate = self.role == Role::PreCandidate;
        let is_later = term > self.hard_state.term;
        planted!(self, CommitWithoutTerm => is_later = false);
        if is_later {
            if committed.index <= self.commit || self.has_lease() {
                return;
            }
            self.adopt_term_of_candidate(term);
        }
        self.commit_to(committed.index);
        if was_pre_candidate && self.has_unapplied_change() {
            // The pre-vote used an outdated configuration. Retry once the change is applied.
            self.become_follower(self.hard_state.term, None);
            self.campaign_due = Some(false);
        }
    }

    pub(crate) fn handle_vote_response(&mut self, from: NodeId, granted: bool) {
        if self.role != Role::Candidate {
            self.stats.messages_ignored += 1;
            return;
        }
        self.votes.record(from, granted);
        self.count_votes();
    }
}
