//! Runs fast failover ([`revd_replica::consensus::failover`]): pulses on the leader, the failure
//! detector on followers, and their log lines and metrics.

use std::time::{Duration, Instant};

use revd_raft::{RaftMessage, Role};
use revd_replica::consensus::failover;

use super::core::Core;
use crate::config::MemberConfig;
use crate::handle::Handle;
use crate::peer::Pulse;

/// With fewer voters, no leader can be elected without the current one.
const VOTERS_MIN: usize = 3;

/// For how long pulses continue while a heartbeat is overdue.
const BUSY_TIME_MAX: Duration = Duration::from_millis(500);

impl Handle {
    /// Returns the silence after which this member suspects a leader. It is the election timeout
    /// while fast failover is not in effect.
    #[must_use]
    pub fn failover_threshold(&self) -> Duration {
        Duration::from_nanos(self.shared.failover_threshold.get())
    }
}

pub(super) fn options(config: &MemberConfig) -> failover::Options {
    failover::Options::new(super::nanoseconds(config.election_timeout.into()))
}

impl Core {
    fn has_fast_failover(&self) -> bool {
        self.config.fast_failover && self.consensus.configuration().voters().len() >= VOTERS_MIN
    }

    pub(super) fn failover_deadline(&self) -> Option<Instant> {
        let deadline = self.detector.deadline().filter(|_| self.has_fast_failover());
        deadline.map(|at| self.clock.instant(at))
    }

    /// Reports a message to the failure detector, before Raft gets it.
    pub(super) fn observe_message(&mut self, message: &RaftMessage, now: Instant) {
        let (term, at) = (self.consensus.status().term, self.clock.at(now));
        let Some(silence) = self.detector.observe(message, term, at) else { return };
        self.shared.needless_elections.add(1);
        tracing::warn!(
            "former-leader-member-id" = %format_args!("{:x}", message.from.0),
            silence = ?Duration::from_nanos(silence),
            threshold = ?Duration::from_nanos(self.detector.minimum()),
            "fast failover replaced a leader that had only paused, and uses a higher threshold for \
             24 h; check that member's CPU limit and network"
        );
    }

    /// Suspects the leader if it has been silent for too long.
    pub(super) fn check_leader_silence(&mut self, now: Instant) {
        let at = self.clock.at(now);
        let was_suspected = self.detector.suspected_silence(at).is_some();
        // The detector does not know yet of a leader that this batch of messages has announced.
        let is_current = self.consensus.status().term == self.role.term;
        if !self.has_fast_failover() || !is_current || !self.detector.poll(at) {
            return;
        }
        self.consensus.suspect_leader();
        if let Some(silence) = self.detector.suspected_silence(at).filter(|_| !was_suspected) {
            self.shared.leader_suspicions.add(1);
            tracing::info!(
                "leader-member-id" = %format_args!("{:x}", self.role.leader.map_or(0, |id| id.0)),
                silence = ?Duration::from_nanos(silence),
                "the leader is silent; an election starts if a majority of voters agrees"
            );
        }
    }

    /// Updates the pulses and the reported threshold.
    pub(super) fn publish_failover(&mut self) {
        let (settings, is_enabled) = (options(&self.config), self.has_fast_failover());
        let heartbeat = Duration::from_millis(self.config.heartbeat_interval.into());
        self.peers.set_pulse((is_enabled && self.role.role == Role::Leader).then(|| Pulse {
            term: self.role.term,
            minimum: self.detector.minimum(),
            interval: Duration::from_nanos(settings.pulse_interval),
            duration: heartbeat + BUSY_TIME_MAX,
        }));
        let threshold =
            if is_enabled { self.detector.threshold() } else { settings.election_timeout };
        self.shared.failover_threshold.set(threshold);
    }
}
