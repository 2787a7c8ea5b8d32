//! The member's health monitor ([`revd_replica::health`]), shared by the event loop, the tasks that
//! survey the peers, and the handles. Its lock is never held during I/O, so it stays available
//! while the disk blocks the event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_replica::health::{Cause, Fault, Monitor};
use revd_replica::{Consensus, Now, event_loop};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::outage::Outage;

/// The time between two warnings about the same fault.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Health(Arc<Inner>);

struct Inner {
    member: u64,
    clock: Clock,
    election_timeout: Duration,
    state: Mutex<State>,
    fault: watch::Sender<Option<Fault>>,
    /// See [`crate::Handle::rejects_calls`]. Every call reads it.
    rejects_calls: AtomicBool,
}

struct State {
    health: event_loop::Health,
    fault: Option<(Fault, Outage)>,
}

impl Health {
    pub(crate) fn new(config: &event_loop::Config, consensus: &Consensus, clock: Clock) -> Self {
        let health = event_loop::Health::new(config, consensus, clock.now());
        Self(Arc::new(Inner {
            member: consensus.status().id.0,
            clock,
            election_timeout: config.options.election_timeout,
            state: Mutex::new(State { health, fault: None }),
            fault: watch::Sender::new(None),
            rejects_calls: AtomicBool::new(false),
        }))
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        self.0.election_timeout
    }

    /// Calls `access` with the monitor and the current time.
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Monitor, Now) -> T) -> T {
        self.update(|health, now| access(&mut health.monitor, now))
    }

    /// Calls `change`, and then publishes and logs a change of the member's fault.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut event_loop::Health, Now) -> T) -> T {
        let (mut state, now) = (self.0.state.lock(), Instant::now());
        let result = change(&mut state.health, self.0.clock.at(now));
        let (before, after) = (state.fault.as_ref().map(|it| it.0), state.health.monitor.fault());
        if before == after && after.is_none() {
            return result;
        }
        if before != after {
            self.0.fault.send_replace(after);
        }
        let mut outage = state.fault.take().map_or(Outage::new(now), |(_, outage)| outage);
        let is_due = outage.should_warn(now, Duration::ZERO, WARNING_INTERVAL);
        let duration = (is_due || before != after).then(|| outage.duration(now));
        state.fault = after.map(|fault| (fault, outage));
        self.0.rejects_calls.store(state.health.rejects_calls(self.0.clock.at(now)), Relaxed);
        // The log may be on the same disk.
        drop(state);
        duration.inspect(|duration| self.log(after, duration));
        result
    }

    pub(crate) fn rejects_calls(&self) -> bool {
        self.0.rejects_calls.load(Relaxed)
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        *self.0.fault.borrow()
    }

    pub(crate) fn faults(&self) -> watch::Receiver<Option<Fault>> {
        self.0.fault.subscribe()
    }

    fn log(&self, fault: Option<Fault>, duration: &str) {
        let member = format!("{:x}", self.0.member);
        let Some(fault) = fault else {
            return tracing::info!("local-member-id" = member, duration, "no longer degraded");
        };
        tracing::warn!(
            "local-member-id" = member,
            cause = fault.cause.name(),
            unavailable = fault.is_unavailable,
            duration,
            "this member is degraded, unlike the other members: {}",
            explain(fault.cause)
        );
    }
}

/// What is wrong, and what the operator can do.
fn explain(cause: Cause) -> &'static str {
    match cause {
        Cause::WalWrite => "its WAL writes are slow or hang; check the disk",
        Cause::WalRead => "its WAL reads are slow or hang; check the disk",
        Cause::Apply => "committed entries wait to be applied; check the disk and the memory limit",
        Cause::Checkpoint => "its checkpoints are slow or hang; check the disk",
        Cause::EventLoop => "its event loop is blocked; check the disk and the CPU limit",
        Cause::DiskFull => "its disk is full; free some space",
        Cause::Compaction => "it has reached the quota because its compaction lags; check the disk",
        _ => "its messages or the leader's do not arrive in time; check its network and the MTU",
    }
}
