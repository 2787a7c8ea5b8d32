//! Deferral: batches the messages and disk writes that no client is waiting for.
//!
//! At moderate load, entries arrive one at a time, and each costs a sync on every member and three
//! messages per follower. A commit needs only a quorum. So while the driver enables deferral:
//!
//! - the leader sends new entries only to the fastest followers that form a quorum with it;
//! - the leader sends the commit index only with entries, or to a follower that needs it for a
//!   proposal or a read that the follower has forwarded;
//! - a follower does not persist entries that are already committed.
//!
//! Deferral only delays messages and writes, as a slow network or disk would, so no safety
//! property depends on it. The driver bounds the delay.

use std::cmp::Reverse;

use crate::output::Role;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::status::ProgressState;

/// What the leader withholds from a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Withheld {
    Nothing,
    /// Appends without entries.
    Commit,
    /// All appends.
    Entries,
}

impl Raft {
    /// Enables or disables deferral for the following calls of [`Raft::take_output`]. It starts
    /// disabled.
    ///
    /// While it is enabled, the member withholds the appends and persists that no commit and no
    /// client is waiting for. When [`Raft::has_deferred`] becomes true, disable it for one call
    /// within a few milliseconds. That time is the most by which a follower learns of a commit
    /// later, and by which a commit is delayed when a member of the fastest quorum stalls.
    pub fn defer(&mut self, is_enabled: bool) {
        self.is_deferring = is_enabled;
    }

    /// Whether the last [`Raft::take_output`] has withheld work. See [`Raft::defer`].
    #[must_use]
    pub fn has_deferred(&self) -> bool {
        let last = self.log.last().index;
        let is_behind = |peer: &Progress| {
            peer.withheld != Withheld::Nothing
                && (peer.next <= last || peer.commit_sent < peer.commit)
        };
        let can_persist =
            self.log.has_unsent() && self.persistence.is_idle() && self.install.is_none();
        self.leader_state.peers.iter().any(is_behind) || (can_persist && self.defers_persist())
    }

    /// While this is enabled, [`Raft::take_output`] returns committed entries only once they are
    /// durable on this member. A follower outside the fastest quorum may otherwise be ahead of its
    /// disk at all times, and never reach a state that it can checkpoint.
    pub fn apply_only_persisted(&mut self, is_enabled: bool) {
        self.applies_only_persisted = is_enabled;
    }

    /// Whether this follower's unwritten entries can wait.
    pub(crate) fn defers_persist(&self) -> bool {
        self.can_defer()
            && self.role == Role::Follower
            && self.recovery.is_none()
            && self.log.last().index <= self.commit
    }

    /// Decides what the leader withholds from each follower.
    pub(crate) fn plan_deferral(&mut self) {
        // A leader whose disk is behind the commit index is not part of the fastest quorum.
        let is_steady = self.can_defer()
            && self.sealed
            && self.configuration.is_voter(self.config.id)
            && self.leader_state.transfer.is_none()
            && (self.leader_state.term_start_index..=self.log.persisted()).contains(&self.commit);
        for at in 0..self.leader_state.peers.len() {
            let peer = &self.leader_state.peers[at];
            let (first, last) = peer.awaited;
            let is_waiting = first <= self.commit && peer.commit_sent < last.min(self.commit);
            self.leader_state.peers[at].withheld =
                if !is_steady || is_waiting || !self.is_current(peer) {
                    Withheld::Nothing
                } else if self.has_faster_quorum(peer) {
                    Withheld::Entries
                } else {
                    Withheld::Commit
                };
        }
    }

    fn can_defer(&self) -> bool {
        self.is_deferring && self.log.unapplied_changes().is_empty()
    }

    /// False for a follower that is catching up or recovering, which deferral would slow down.
    fn is_current(&self, peer: &Progress) -> bool {
        peer.state == ProgressState::Replicate
            && peer.counts_for_quorum
            && peer.next >= self.log.tail_first()
    }

    /// Whether the leader forms a quorum with followers that have acknowledged more than `peer`, or
    /// as much but earlier.
    fn has_faster_quorum(&self, peer: &Progress) -> bool {
        let rank = |peer: &Progress| (peer.matched, Reverse(peer.acknowledgement));
        let is_faster = |other: &Progress| self.is_current(other) && rank(other) > rank(peer);
        self.joint_config().is_quorum(|id| {
            id == self.config.id || self.leader_state.peer(id).is_some_and(is_faster)
        })
    }
}
