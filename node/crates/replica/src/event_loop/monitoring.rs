//! Reports the event loop's progress to the health monitor ([`crate::health`]) and to the lessor,
//! and does what the monitor decides.

use std::time::Duration;

use super::{Config, Context, Event, Host, shortage};
use crate::health::{Cause, Monitor, Options};
use crate::{AlarmAction, Consensus, Fatal, Now};

/// The monitor, and for how long it has found the disk full.
#[derive(Debug)]
pub struct Health {
    pub monitor: Monitor,
    request_timeout: Duration,
    full_since: Option<Now>,
}

impl Health {
    /// The health of a member that starts at `now`.
    pub fn new(config: &Config, consensus: &Consensus, now: Now) -> Self {
        let options = Options {
            election_timeout: config.lessor.election_timeout,
            priority: config.options.leader_priority,
            resigns: config.options.hand_over_if_slow,
            quota: config.limits.quota,
            is_read_replica: config.options.read_replica,
        };
        let monitor = Monitor::new(options, consensus, now);
        Self { monitor, request_timeout: config.request_timeout, full_since: None }
    }

    /// Call this after each use of the monitor. Returns whether callers are to reject writes and
    /// linearizable reads at once, because this member can no longer apply entries.
    pub fn rejects_calls(&mut self, now: Now) -> bool {
        let is_full = self.monitor.fault().is_some_and(|fault| fault.cause == Cause::DiskFull);
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        self.stays_full(now) && self.monitor.report(now).is_cut_off
    }

    /// Whether this member's disk alone has been full for a request timeout. etcd exits on a full
    /// disk, so its clients do not wait for such a member either.
    pub(super) fn stays_full(&self, now: Now) -> bool {
        self.full_since.is_some_and(|since| now - since >= self.request_timeout)
    }
}

pub(super) fn begin_iteration(cx: &Context<impl Host>, deadline: Option<Now>) {
    let due = deadline.unwrap_or(cx.now);
    cx.monitor(|monitor, now| monitor.begin_iteration(cx.now.since(due), now));
    report_pause(due, cx.now, cx);
}

pub(super) fn end_iteration(has_calls: bool, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    let (actions, ended) = cx.host.health(|health, now| {
        (health.monitor.finish_iteration(&mut cx.consensus, &cx.machine, has_calls, now), now)
    });
    report_pause(cx.now, ended, cx);
    actions.transfer.into_iter().for_each(|transfer| cx.emit(Event::Resigned(transfer)));
    if let Some(owner) = actions.cleared_alarm {
        shortage::propose_alarm(AlarmAction::Deactivate, owner, cx);
    }
    if actions.checks_space {
        shortage::check_own_disk(cx)?;
    }
    if actions.shrinks_log {
        cx.consensus.shrink_log()?;
    }
    Ok(())
}

/// Keeps the time from `since` to `until` from counting against leases, if it is long.
fn report_pause(since: Now, until: Now, cx: &Context<impl Host>) {
    if until - since > cx.config.options.heartbeat_interval {
        cx.shared.leases.lock().paused(since, until);
    }
}
