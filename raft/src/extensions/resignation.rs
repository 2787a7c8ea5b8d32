//! Resignation: a member that makes no progress gives up leadership, and lets others campaign
//! first. The driver decides when, and may be wrong at any time: both only change who is elected.

use crate::error::RaftError;
use crate::message::Rpc;
use crate::number::NodeId;
use crate::output::Role;
use crate::raft::Raft;

/// The delay in election timeouts. The randomized timeout of every other member is shorter.
const DELAY_ELECTION_TIMEOUTS: u32 = 2;

impl Raft {
    /// Steps down, and asks `successor` to campaign at once.
    ///
    /// Unlike [`RaftInput::Transfer`](crate::RaftInput::Transfer), this does not wait until the
    /// successor has the whole log, so it also works for a leader that cannot replicate its
    /// entries. Uncommitted entries may be lost, and another member may win the election.
    ///
    /// # Errors
    /// If this member is not the leader, or `successor` is not another voter.
    pub fn resign(&mut self, successor: NodeId) -> Result<(), RaftError> {
        if self.role != Role::Leader {
            return Err(RaftError::NotLeader { leader: self.leader });
        }
        if successor == self.config.id || !self.configuration.is_voter(successor) {
            return Err(RaftError::NotVoter { node: successor });
        }
        self.send(successor, Rpc::TimeoutNow);
        self.become_follower(self.hard_state.term, None);
        Ok(())
    }

    /// While this is enabled, the member campaigns two election timeouts later than usual, and
    /// never early. It therefore becomes the leader only if no other member can, or through a
    /// leadership transfer. It votes as usual.
    pub fn delay_campaigns(&mut self, is_enabled: bool) {
        self.delays_campaigns = is_enabled;
    }

    /// The ticks without a leader after which this member campaigns.
    pub(crate) fn campaign_timeout(&self) -> u32 {
        let timeouts = if self.delays_campaigns { DELAY_ELECTION_TIMEOUTS } else { 0 };
        self.election_timeout.saturating_add(self.config.election_ticks.saturating_mul(timeouts))
    }
}
