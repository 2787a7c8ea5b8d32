//! Recovery of a member whose log was corrupted, and may lack entries that it has acknowledged.
//!
//! An entry may have been committed because this member acknowledged it. If the member lost the
//! entry and still voted, it could help to elect a leader without that entry. So it counts towards
//! no quorum until it holds everything that may have been committed with its help:
//!
//! 1. The member starts a new term. This deposes every leader that sees the term, and no later
//!    leader knows of the member's earlier acknowledgements.
//! 2. The member does not vote, campaign or confirm heartbeat rounds, and its acknowledgements do
//!    not count. Every later leader is therefore elected by a quorum without this member, and
//!    commits with such quorums. These overlap with every past quorum in some other member, so the
//!    leader has everything that was committed with this member's help.
//! 3. The member requests a read index from the leader. This is a commit index that a quorum
//!    without this member has just confirmed.
//! 4. Recovery is complete when the member's log is durable and matches the leader's up to that
//!    index. With [`InitialState::recovering_until_confirmed`], the member keeps recovering until
//!    the application has durably recorded that recovery is complete, and calls
//!    [`Raft::recovered`]. Otherwise a crash could restart the recovery while other members already
//!    rely on this one.
//!
//! [`InitialState::recovering_until_confirmed`]: crate::InitialState::recovering_until_confirmed

use crate::message::Rpc;
use crate::number::{Index, NUMBER_MAX, NodeId, ReadId};
use crate::output::{HardState, ReadReady, Role};
use crate::planted::planted;
use crate::raft::Raft;

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Recovery {
    /// The nonce of the read index request that determines how much of the log is needed.
    read: ReadId,
    /// The index that the durable log must reach. `None` until a leader has responded.
    confirmed: Option<Index>,
    /// Recovery ends only when the driver calls [`Raft::recovered`].
    waits_for_driver: bool,
    /// The log has reached `confirmed`.
    is_complete: bool,
}

impl Recovery {
    pub(crate) fn driver_confirmed() -> Recovery {
        Recovery { waits_for_driver: true, ..Recovery::default() }
    }
}

impl Raft {
    /// Whether this member has recovered all entries, and is only waiting for the driver to call
    /// [`Raft::recovered`]. See [`crate::InitialState::recovering_until_confirmed`].
    #[must_use]
    pub fn has_recovered(&self) -> bool {
        self.recovery.is_some_and(|recovery| recovery.is_complete)
    }

    /// Ends the recovery. The driver must first persist the fact that the member has recovered.
    ///
    /// # Panics
    /// If [`Raft::has_recovered`] is false.
    pub fn recovered(&mut self) {
        assert!(self.has_recovered(), "recovery is not complete yet");
        self.recovery = None;
        self.follower_state.acknowledge_again();
    }

    /// Whether this member is recovering lost entries, and so must not count towards any quorum.
    pub(crate) fn is_recovering(&self) -> bool {
        planted!(self, CountRecovering => return false);
        self.recovery.is_some()
    }

    pub(crate) fn begin_recovery(&mut self, recovery: Recovery) {
        self.recovery = Some(Recovery { read: self.nonces.next(), ..recovery });
        planted!(self, CountRecovering => return);
        let term = self.hard_state.term;
        if term.0 < NUMBER_MAX {
            self.hard_state = HardState { term: term.next(), vote: None };
        }
    }

    /// Requests the read index from the leader. Retried on each heartbeat, because messages may be
    /// lost.
    pub(crate) fn request_recovery_index(&mut self, leader: NodeId) {
        if let Some(Recovery { read, confirmed: None, .. }) = self.recovery {
            self.send(leader, Rpc::ReadIndex { ids: vec![read], confirms_leader: false });
        }
    }

    /// Handles the response to the recovery's read index request. The leader of the new term or a
    /// later one has confirmed its leadership and commit index without this member.
    pub(crate) fn recovery_confirmed(&mut self, response: ReadReady) {
        if let Some(recovery) = self.recovery.as_mut().filter(|state| state.read == response.id) {
            recovery.confirmed = Some(response.index);
            self.recover_if_complete();
        }
    }

    /// Completes the recovery if the durable log has reached the confirmed index.
    pub(crate) fn recover_if_complete(&mut self) {
        let Some(recovery) = &mut self.recovery else { return };
        let holds = self.log.persisted().min(self.follower_state.accepted);
        let follows = self.role == Role::Follower && self.leader.is_some();
        recovery.is_complete |= follows && recovery.confirmed.is_some_and(|index| holds >= index);
        if recovery.is_complete && !recovery.waits_for_driver {
            self.recovered();
        }
    }
}
