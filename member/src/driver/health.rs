//! Reports the event loop's progress to the health monitor ([`revd_replica::health`]) and to the
//! lessor, and logs what the monitor decides.

use std::time::{Duration, Instant};

use revd_replica::health::{self, Monitor, Reason, Transfer};
use revd_replica::{Consensus, Fatal, Now};

use super::core::Core;
use crate::clock::Clock;
use crate::config::MemberConfig;
use crate::handle::Shared;
use crate::health::Health;

pub(super) fn start(config: &MemberConfig, consensus: &Consensus, clock: Clock) -> Health {
    let mut options = health::Options::new(super::nanoseconds(config.election_timeout.into()));
    options.priority = config.leader_priority;
    options.resigns = config.transfer_leadership_if_slow;
    options.quota = config.quota();
    let (monitor, member) = (Monitor::new(options, consensus, Now(0)), consensus.status().id.0);
    Health::new(monitor, member, clock, config)
}

impl Core {
    pub(super) fn begin_iteration(&mut self, now: Instant) {
        let late = self.wake_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        self.shared
            .health
            .with(|monitor, now| monitor.begin_iteration(late.as_nanos() as u64, now));
        self.report_pause(now - late, now);
    }

    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn end_iteration(&mut self, started: Instant) -> Result<(), Fatal> {
        let has_calls = !self.pending.proposals.is_empty() || self.reads.held() > 0;
        let (consensus, machine) = (&mut self.consensus, &self.machine);
        let (actions, ended) = self.shared.health.update(|monitor, now| {
            (monitor.end_iteration(consensus, machine, has_calls, now), now)
        });
        self.report_pause(started, self.clock.instant(ended));
        actions.transfer.inspect(|transfer| log_transfer(&self.shared, &self.consensus, transfer));
        if let Some(member) = actions.cleared_alarm {
            tracing::warn!(
                "alarm-member-id" = %format_args!("{:x}", member.0),
                "clearing the NOSPACE alarm of a degraded or silent member, because the other \
                 members form a quorum and have space"
            );
        }
        if actions.checks_space {
            self.check_own_disk()?;
        }
        if actions.shrinks_log {
            self.consensus.shrink_log()?;
        }
        if actions.has_output || actions.shrinks_log { self.process_ready(started) } else { Ok(()) }
    }

    /// Keeps the time from `since` to `until` from counting against leases, if it is long.
    fn report_pause(&self, since: Instant, until: Instant) {
        if until > since + Duration::from_millis(self.config.heartbeat_interval.into()) {
            self.shared.leases.lock().paused(self.clock.at(since), self.clock.at(until));
        }
    }
}

pub(super) fn log_transfer(shared: &Shared, consensus: &Consensus, transfer: &Transfer) {
    shared.automatic_transfers.add(1);
    let (member, to) = (consensus.status().id.0, transfer.to.0);
    let (member, to) = (format!("{member:x}"), format!("{to:x}"));
    match transfer.reason {
        Reason::Stalled(cause) => tracing::warn!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            cause = cause.name(),
            "this member makes less progress than the others; transferring leadership"
        ),
        Reason::Connectivity => tracing::warn!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            "a voter is cut off from this member, but not from another one; transferring \
                 leadership; check the network between the members"
        ),
        _ => tracing::info!(
            "local-member-id" = member,
            "transferee-member-id" = to,
            "transferring leadership to a member with a higher --leader-priority"
        ),
    }
}
