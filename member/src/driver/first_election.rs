//! Shortens the wait for the first election after a start (`--initial-election-tick-advance`).

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_raft::Input;

use super::core::Core;
use super::ticks::TICK;
use crate::handle::Handle;

impl Handle {
    /// Fast-forwards the first election timeout as soon as a quorum is connected, unless a leader
    /// is known by then. Two heartbeat intervals remain for an existing leader to make contact.
    pub fn advance_first_election(&self) {
        self.shared.fast_forward_election.store(true, Relaxed);
    }
}

impl Core {
    /// Fast-forwards the election ticks, at most once, if [`Handle::advance_first_election`] was
    /// called.
    pub(super) fn advance_first_election(&mut self, now: Instant) {
        if !self.shared.fast_forward_election.load(Relaxed) {
            return;
        }
        let handle = Handle { shared: self.shared.clone() };
        let options = &self.shared.options;
        let skipped = options.election_timeout.saturating_sub(2 * options.heartbeat_interval);
        let elapsed = now.saturating_duration_since(self.shared.opened_at);
        let skipped = Duration::from_millis(skipped.into()).saturating_sub(elapsed);
        if !skipped.is_zero() && !self.shared.has_had_leader.load(Relaxed) {
            let members = handle.members();
            let voters = members.iter().filter(|member| !member.is_learner);
            let connected = voters.clone().filter(|voter| handle.is_connected(voter.id)).count();
            if 2 * connected <= voters.count() {
                return;
            }
            let ticks = skipped.as_millis() / TICK.as_millis();
            tracing::info!(
                "forward-duration" = ?(TICK * ticks as u32),
                "initialized peer connections; fast-forwarding election ticks"
            );
            (0..ticks).for_each(|_| self.input(Input::Tick));
        }
        self.shared.fast_forward_election.store(false, Relaxed);
    }
}
