//! Short reads: a follower's read index request replaces the leader's heartbeat round.
//!
//! A follower sends its request after the read began, and in the leader's term, so the request
//! proves what the follower's heartbeat response would prove. If the two members form a quorum, the
//! leader responds at once.

use crate::number::{NodeId, ReadId};
use crate::planted::planted;
use crate::quorum::JointConfig;
use crate::raft::Raft;

impl Raft {
    /// Whether this follower's requests confirm the leader. Those of a recovering member must not.
    pub(crate) fn requests_short_reads(&self) -> bool {
        planted!(self, ShortReadWhileRecovering => return self.config.short_reads);
        self.config.short_reads && self.recovery.is_none()
    }

    /// Responds to a follower's read index request. Returns false if it needs a heartbeat round.
    pub(crate) fn try_short_read(&mut self, from: NodeId, ids: &[ReadId], confirms: bool) -> bool {
        planted!(self, ShortReadUnmarked => confirms = true);
        if !confirms || !self.is_confirmed_by(from) {
            return false;
        }
        self.stats.reads += ids.len() as u64;
        self.send_read_index(from, ids.iter().copied(), self.commit);
        true
    }

    /// Whether the commit index is a valid read index once `follower` has confirmed this leader.
    fn is_confirmed_by(&self, follower: NodeId) -> bool {
        let voters = self.joint_config();
        planted!(self, ShortReadSkipsJoint => voters = JointConfig { outgoing: &[], ..voters });
        let is_quorum = voters.is_quorum(|id| id == self.config.id || id == follower);
        let has_committed_in_term = self.commit >= self.leader_state.term_start_index;
        planted!(self, ShortReadWithoutQuorum => is_quorum = true);
        planted!(self, ShortReadBeforeOwnEntry => has_committed_in_term = true);
        is_quorum && has_committed_in_term
    }
}
