//! Leadership transfer, and the leader's check of a learner before its promotion.

use revd_raft::NodeId;

use super::{Handle, Request};
use crate::error::CallError;

impl Handle {
    /// Transfers leadership to the member `to`, and returns once that member is the leader.
    ///
    /// # Errors
    /// [`CallError`] if this member is not the leader, `to` is not a voter, or the transfer times
    /// out.
    pub async fn transfer(&self, to: u64) -> Result<(), CallError> {
        match self.call(|responder| Request::Transfer { to: NodeId(to), responder }).await {
            Err(CallError::Timeout) => Err(CallError::TransferTimeout),
            result => result,
        }
    }

    /// Transfers leadership to the most up-to-date connected voter, and returns once that voter is
    /// the leader. If it disconnects first, another voter is chosen.
    ///
    /// # Errors
    /// [`CallError::NotLeader`] if this member is not the leader or no voter is eligible, and
    /// [`CallError::Timeout`] if the transfer times out.
    pub async fn transfer_to_best_voter(&self) -> Result<(), CallError> {
        loop {
            match self.call(Request::TransferToBestVoter).await {
                // The core thread returns this error only if the chosen voter disconnected.
                Err(CallError::TransferTimeout) => {}
                outcome => return outcome,
            }
        }
    }

    /// Checks on the leader that a learner has caught up and can be promoted.
    ///
    /// # Errors
    /// [`CallError::NotCaughtUp`] or [`CallError::NotLeader`], or another error if the core thread
    /// does not respond.
    pub async fn check_promotion(&self, id: u64) -> Result<(), CallError> {
        self.call(|responder| Request::CheckPromotion { id: NodeId(id), responder }).await
    }
}
