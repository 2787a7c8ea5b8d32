//! Shortens the wait for the first election after a start (`--initial-election-tick-advance`).

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_raft::RaftInput;

use super::core::Core;
use super::ticks::TICK;
use crate::handle::Handle;

impl Core {
    /// Fast-forwards the election ticks, at most once.
    pub(super) fn advance_first_election(&mut self, now: Instant) {
        if !self.config.initial_election_tick_advance {
            return;
        }
        let handle = Handle { shared: self.shared.clone() };
        let config = &self.config;
        let skipped = config.election_timeout.saturating_sub(2 * config.heartbeat_interval);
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
            (0..ticks).for_each(|_| self.input(RaftInput::Tick));
        }
        self.config.initial_election_tick_advance = false;
    }
}
