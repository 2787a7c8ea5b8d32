//! Elections (section 5.2), and two rules that prevent useless ones: the pre-vote (section 9.6 of
//! the dissertation) and the lease on a vote (section 6 of the paper, last paragraph).
//!
//! The lease: a member that has heard from a leader within an election timeout refuses its vote,
//! and ignores the candidate's term. This only protects the leader from disturbance. **No read
//! depends on the lease**, since a round of messages confirms each read. So a member may give up
//! the lease whenever it believes that the leader is gone ([`Input::LeaderLost`]), and when the
//! leader itself asks for a transfer.
//!
//! [`Input::LeaderLost`]: crate::Input::LeaderLost

use crate::error::Refused;
use crate::message::Body;
use crate::number::{NUMBER_MAX, NodeId, Position, Term};
use crate::output::Role;
use crate::planted::Bug;
use crate::quorum::{Electorate, Outcome};
use crate::raft::Raft;

/// The answers that a candidate or pre-candidate has received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Votes {
    answers: Vec<(NodeId, bool)>,
    /// The candidate has asked the others for their votes.
    asked: bool,
    /// The leader has asked for this election.
    transfer: bool,
}

impl Votes {
    fn begin(&mut self, transfer: bool) {
        self.answers.clear();
        self.asked = false;
        self.transfer = transfer;
    }

    /// Records an answer. Only the first answer of each voter counts.
    fn record(&mut self, from: NodeId, granted: bool) {
        if self.of(from).is_none() {
            self.answers.push((from, granted));
        }
    }

    /// Makes the next answer of this voter count again.
    fn forget(&mut self, voter: NodeId) {
        self.answers.retain(|answer| answer.0 != voter);
    }

    fn of(&self, voter: NodeId) -> Option<bool> {
        self.answers.iter().find(|answer| answer.0 == voter).map(|answer| answer.1)
    }
}

impl Raft {
    /// One tick of a member that does not lead. The member campaigns when it has not heard from a
    /// leader for an election timeout, and again when an election has had no result for as long.
    pub(crate) fn tick_election_clock(&mut self) -> Result<(), Refused> {
        self.elapsed = self.elapsed.saturating_add(1);
        if self.elapsed < self.timeout || !self.may_stand() {
            return Ok(());
        }
        self.set_election_clock();
        if self.role == Role::Candidate && !self.votes.asked {
            // The candidate waits only for its own disk. Another campaign would not speed that up.
            return Ok(());
        }
        self.stand(false)
    }

    /// Resets the clock. It rings after one to two election timeouts (section 5.2).
    pub(crate) fn set_election_clock(&mut self) {
        let ticks = self.config.election_ticks;
        self.elapsed = 0;
        self.timeout = ticks.saturating_add(self.chance.below(ticks));
    }

    /// [`Input::Campaign`](crate::Input::Campaign).
    pub(crate) fn campaign(&mut self) -> Result<(), Refused> {
        if self.role != Role::Follower {
            return Ok(());
        }
        if !self.configuration.is_voter(self.config.id) {
            return Err(Refused::NotVoter { node: self.config.id });
        }
        if self.is_recovering() {
            return Err(Refused::Recovering);
        }
        self.stand(false)
    }

    /// Campaigns if an earlier campaign was postponed.
    pub(crate) fn campaign_if_due(&mut self) {
        if let Some(transfer) = self.campaign_due
            && self.may_stand()
        {
            // The caller has reported something else, which was accepted, so a refusal is not for
            // it.
            let _ = self.stand(transfer);
        }
    }

    /// [`Input::LeaderLost`](crate::Input::LeaderLost): the member knows no leader any more, and
    /// may vote for anybody.
    pub(crate) fn leader_lost(&mut self, leader: NodeId) -> Result<(), Refused> {
        if self.role != Role::Follower || self.leader != Some(leader) {
            return Ok(());
        }
        self.follow(self.hard_state.term, None);
        if self.may_stand() { self.stand(false) } else { Ok(()) }
    }

    /// The leader asks this member to take over (section 3.10 of the dissertation).
    pub(crate) fn timeout_now(&mut self, from: NodeId) -> Result<(), Refused> {
        self.hear_from_leader(from);
        if self.may_stand() { self.stand(true) } else { Ok(()) }
    }

    fn may_stand(&self) -> bool {
        self.configuration.is_voter(self.config.id) && !self.is_recovering()
    }

    /// Campaigns. If changes of configuration are committed but not applied, the campaign waits
    /// until they are: the member would count votes by the wrong configuration.
    fn stand(&mut self, transfer: bool) -> Result<(), Refused> {
        if self.change_is_due() || self.install.is_some() {
            self.campaign_due = Some(transfer);
            return Ok(());
        }
        let term = self.hard_state.term;
        if term.0 >= NUMBER_MAX {
            return Err(Refused::TermsExhausted { term });
        }
        self.campaign_due = None;
        if self.config.pre_vote && !transfer {
            self.ask_for_pre_votes();
        } else {
            self.become_candidate(transfer);
        }
        Ok(())
    }

    /// Asks the others whether this member could win an election. No promise is made, and no term
    /// raised.
    fn ask_for_pre_votes(&mut self) {
        self.follow(self.hard_state.term, None);
        self.role = Role::PreCandidate;
        self.votes.begin(false);
        let (campaign, last) = (self.hard_state.term.next(), self.log.last());
        let committed = self.committed(self.config.id);
        self.votes.record(self.config.id, true);
        self.ask_voters(&Body::PreVote { campaign, last, committed });
        self.count_votes();
    }

    /// Votes for itself in a new term. It asks the others when its own vote is durable.
    fn become_candidate(&mut self, transfer: bool) {
        self.follow(self.hard_state.term.next(), None);
        self.hard_state.vote = Some(self.config.id);
        self.role = Role::Candidate;
        self.votes.begin(transfer);
        self.stats.campaigns += 1;
    }

    /// Asks the others for their votes, if this candidate's own vote is durable.
    pub(crate) fn ask_for_votes(&mut self) {
        if self.votes.asked || !self.vote_is_durable() {
            return;
        }
        self.votes.asked = true;
        let (last, transfer) = (self.log.last(), self.votes.transfer);
        let committed = self.committed(self.config.id);
        self.votes.record(self.config.id, true);
        self.ask_voters(&Body::Vote { last, committed, transfer });
        self.count_votes();
    }

    fn ask_voters(&mut self, body: &Body) {
        for voter in self.configuration.members() {
            if voter != self.config.id && self.configuration.is_voter(voter) {
                self.send(voter, body.clone());
            }
        }
    }

    fn count_votes(&mut self) {
        let outcome = self.electorate().outcome(|voter| self.votes.of(voter));
        match (outcome, self.role) {
            (Outcome::Won, Role::PreCandidate) => self.become_candidate(false),
            (Outcome::Won, _) => self.become_leader(),
            (Outcome::Lost, _) => self.follow(self.hard_state.term, None),
            (Outcome::Open, _) => {}
        }
    }

    /// The voters whose majorities this member counts.
    pub(crate) fn electorate(&self) -> Electorate<'_> {
        let mut electorate = Electorate::of(&self.configuration);
        if self.planted(Bug::SkipJoint) {
            electorate.outgoing = &[];
        }
        electorate
    }

    /// Whether this member is a quorum without any other.
    pub(crate) fn is_quorum_alone(&self) -> bool {
        self.electorate().is_quorum(|id| id == self.config.id)
    }

    /// Whether a leader was heard from so recently that a vote would only disturb it.
    fn has_lease(&self) -> bool {
        let heard = self.leader.is_some() && self.elapsed < self.config.election_ticks;
        self.config.check_quorum && (heard || self.role == Role::Leader)
    }

    /// Whether a candidate whose log ends at `last` has every entry that may be committed (section
    /// 5.4.1).
    fn is_up_to_date(&self, last: Position) -> bool {
        last.is_up_to_date_with(self.log.last()) || self.planted(Bug::VoteForShorterLog)
    }

    /// Answers a pre-vote.
    ///
    /// Several members may lose their leader at about the same time, and ask each other. Then the
    /// one with the highest id campaigns first: of two pre-candidates for the same term, with
    /// equally good logs, the higher id refuses the lower one and asks it once more.
    pub(crate) fn pre_vote_asked(&mut self, from: NodeId, campaign: Term, last: Position) {
        let rival = self.role == Role::PreCandidate
            && campaign == self.hard_state.term.next()
            && last == self.log.last()
            && from < self.config.id;
        let granted = campaign > self.hard_state.term
            && !self.has_lease()
            && !self.is_recovering()
            && !rival
            && self.is_up_to_date(last);
        let committed = self.committed(from);
        self.send(from, Body::PreVoteAnswer { campaign, granted, committed });
        if rival {
            // The rival may have refused while it still heard from the leader. It no longer does.
            self.votes.forget(from);
            self.send(from, Body::PreVote { campaign, last, committed });
        }
    }

    pub(crate) fn pre_vote_answered(
        &mut self,
        from: NodeId,
        term: Term,
        campaign: Term,
        granted: bool,
    ) {
        let own = campaign == self.hard_state.term.next();
        if self.role != Role::PreCandidate || !own {
            self.stats.messages_ignored += 1;
        } else if term > self.hard_state.term {
            // The term had ended before the question. The next attempt uses a later term.
            self.follow(term, None);
        } else {
            self.votes.record(from, granted);
            self.count_votes();
        }
    }

    /// Answers a request for a vote in `term`. Learners vote, too: they may have been promoted
    /// without knowing it yet.
    pub(crate) fn vote_asked(&mut self, from: NodeId, term: Term, last: Position, transfer: bool) {
        if term > self.hard_state.term {
            if self.has_lease() && !transfer {
                self.stats.messages_ignored += 1;
                return;
            }
            // Only a vote that is granted resets the clock (figure 2). Otherwise candidates with
            // shorter logs could put off the campaign of the only member that can win.
            let clock = (self.role != Role::Leader).then_some((self.elapsed, self.timeout));
            self.follow(term, None);
            if let Some(clock) = clock {
                (self.elapsed, self.timeout) = clock;
            }
        }
        let vote = self.hard_state.vote;
        let free = vote.is_none() || vote == Some(from) || self.planted(Bug::VoteTwice);
        let granted = term == self.hard_state.term
            && free
            && self.leader.is_none()
            && !self.is_recovering()
            && self.is_up_to_date(last);
        if granted {
            self.role = Role::Follower;
            self.hard_state.vote = Some(from);
            self.following.vote_answer_due = true;
            self.set_election_clock();
        } else {
            self.answer_vote(from, false);
        }
    }

    pub(crate) fn answer_vote(&mut self, candidate: NodeId, granted: bool) {
        let committed = self.committed(candidate);
        self.send(candidate, Body::VoteAnswer { granted, committed });
    }

    /// How far this member knows the log to be committed, as far as `id` may be told.
    fn committed(&self, id: NodeId) -> Position {
        self.log.position(self.told_commit(id)).unwrap_or_default()
    }

    /// Another member knows that `committed` is committed. If this log has the same position, the
    /// two logs are equal up to there (section 5.3), so this log is committed up to there, too.
    pub(crate) fn learn_committed(&mut self, committed: Position) {
        let same = self.log.term(committed.index) == Some(committed.term);
        if same && self.role != Role::Leader && self.install.is_none() {
            self.commit_to(committed.index);
            if self.role == Role::PreCandidate && self.change_is_due() {
                // The member has asked by an outdated configuration. It asks again when the change
                // is applied.
                self.follow(self.hard_state.term, None);
                self.campaign_due = Some(false);
            }
        }
    }

    pub(crate) fn vote_answered(&mut self, from: NodeId, granted: bool) {
        if self.role != Role::Candidate {
            self.stats.messages_ignored += 1;
            return;
        }
        self.votes.record(from, granted);
        self.count_votes();
    }

    /// Whether this member must not take part in decisions.
    pub(crate) fn is_recovering(&self) -> bool {
        self.recovery.is_some() && !self.planted(Bug::CountRecovering)
    }
}
