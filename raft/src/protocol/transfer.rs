//! Leadership transfer (dissertation section 3.10). The leader stops accepting proposals, waits
//! until the transferee has the whole log, and sends it `TimeoutNow` so that it campaigns at once.

use crate::error::RaftError;
use crate::message::Rpc;
use crate::number::NodeId;
use crate::output::Role;
use crate::raft::Raft;

#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Transfer {
    /// The transferee.
    pub(crate) to: NodeId,
    /// Ticks since the transfer started.
    elapsed: u32,
    /// `TimeoutNow` has been sent to the transferee.
    pub(crate) timeout_now_sent: bool,
}

impl Raft {
    /// Handles [`RaftInput::Transfer`](crate::RaftInput::Transfer). A second call replaces the
    /// transferee, and a transfer to the leader itself cancels.
    pub(crate) fn transfer(&mut self, to: NodeId) -> Result<(), RaftError> {
        if self.role != Role::Leader {
            return Err(RaftError::NotLeader { leader: self.leader });
        }
        if !self.configuration.is_voter(to) {
            return Err(RaftError::NotVoter { node: to });
        }
        if to == self.config.id {
            self.leader_state.transfer = None;
        } else if self.leader_state.transfer.is_none_or(|transfer| transfer.to != to) {
            self.leader_state.transfer = Some(Transfer { to, elapsed: 0, timeout_now_sent: false });
            self.finish_transfer();
        }
        Ok(())
    }

    /// Sends `TimeoutNow` once the transferee has the whole log and the last change of voters is
    /// sealed. Until the seal the leader must stay: it may have removed itself, in which case its
    /// process exits when it steps down.
    pub(crate) fn finish_transfer(&mut self) {
        if !self.sealed {
            return;
        }
        let last = self.log.last().index;
        let Some(transfer) = &mut self.leader_state.transfer else { return };
        let to = transfer.to;
        let holds = |peer: &&crate::progress::Progress| peer.id == to && peer.matched == last;
        if !transfer.timeout_now_sent && self.leader_state.peers.iter().find(holds).is_some() {
            transfer.timeout_now_sent = true;
            self.send(to, Rpc::TimeoutNow);
        }
    }

    /// Aborts a transfer that takes longer than an election timeout.
    pub(crate) fn tick_transfer(&mut self) {
        if let Some(transfer) = &mut self.leader_state.transfer {
            transfer.elapsed += 1;
            if transfer.elapsed >= self.config.election_ticks {
                self.leader_state.transfer = None;
            }
        }
    }
}
