//! Early elections: a follower *suspects* a silent leader before the election timeout.
//!
//! The driver decides when to suspect, and may be wrong at any time. A suspecting member drops the
//! leader lease and sends pre-votes, but keeps following, so its reads and proposals stay in
//! flight. Members that still hear from the leader reject the pre-votes. A term therefore rises
//! only if a majority suspects the leader, and an ordinary election follows.

use crate::number::{NUMBER_MAX, NodeId};
use crate::output::Role;
use crate::planted::planted;
use crate::raft::Raft;

/// The state of a follower that suspects its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Suspicion {
    /// It counts the responses to its pre-votes.
    Counting,
    /// It has granted a pre-vote to a better candidate. Followers tend to suspect at the same
    /// moment, and would split the vote if several of them campaigned.
    Yielded,
}

impl Raft {
    /// Reports that the leader has been silent for unusually long. If a majority reports that, it
    /// elects a new leader without waiting for the election timeout.
    ///
    /// Each call sends one round of pre-votes, regardless of
    /// [`Config::pre_vote`](crate::Config::pre_vote), so repeat it while the silence lasts. Any
    /// message from the leader ends the suspicion. Without
    /// [`Config::check_quorum`](crate::Config::check_quorum), members grant pre-votes even if they
    /// do not suspect the leader. The call is ignored unless this member follows a leader.
    pub fn suspect_leader(&mut self) {
        if self.role != Role::Follower || self.leader.is_none() {
            return;
        }
        self.suspicion = Some(Suspicion::Counting);
        self.votes.begin(false);
        if self.can_campaign_early() {
            self.request_pre_votes();
        }
    }

    /// Whether this member has sent pre-votes for the next term, and may still campaign in it.
    pub(crate) fn is_pre_voting(&self) -> bool {
        self.role == Role::PreCandidate || (self.suspicion.is_some() && self.can_campaign_early())
    }

    /// Whether this member could start a new term now. Unlike a campaign after a timeout, an early
    /// one is never postponed, because its reason may have passed by then.
    pub(crate) fn can_campaign_early(&self) -> bool {
        let (is_recovering, has_change) = (self.is_recovering(), self.has_unapplied_change());
        planted!(self, SuspectWhileRecovering => is_recovering = false);
        planted!(self, SuspectBeforeChange => has_change = false);
        self.configuration.is_voter(self.config.id)
            && !is_recovering
            && !has_change
            && !self.delays_campaigns
            && self.install.is_none()
            && self.hard_state.term.0 < NUMBER_MAX
    }

    /// Counts a pre-vote that was granted to this suspecting follower.
    pub(crate) fn confirm_suspicion(&mut self, from: NodeId) {
        self.votes.record(from, true);
        let is_confirmed = self.joint_config().is_quorum(|id| self.votes.of(id) == Some(true));
        planted!(self, SuspectWithoutQuorum => is_confirmed = true);
        if is_confirmed && self.suspicion == Some(Suspicion::Counting) {
            // The new term deposes the leader in any case. So the vote requests override the lease
            // of a voter that has heard from the leader since its pre-vote.
            self.become_candidate(true);
            self.votes.is_early = true;
        }
    }
}
