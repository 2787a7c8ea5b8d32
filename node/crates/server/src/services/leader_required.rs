//! Calls with the metadata `hasleader: true`, which fail on a member without a leader.
//!
//! A new call fails unless an election ends promptly. An open stream fails once there has been no
//! leader for three election timeouts. A degraded member has a leader, and so keeps its calls
//! waiting; [`Requirement`] lists the exceptions.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::HeaderMap;
use revd_client::HAS_FAILOVER;
use revd_member::Handle;
use revd_net::task::boxed;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use crate::grpc::call::{self, Call};

/// The election timeouts without a leader after which streams fail.
const LEADERLESS_TIMEOUTS_MAX: u32 = 3;

const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) fn is_set(metadata: &HeaderMap) -> bool {
    call::is_set(metadata, "hasleader")
}

fn election_timeout(member: &Handle) -> Duration {
    member.options().election_timeout
}

/// Whether the member has only just lost its leader. revd notices that sooner than etcd, and moves
/// leadership by itself, so an etcd member would often still accept the call.
pub(super) fn is_electing(member: &Handle) -> bool {
    member.time_without_leader().is_some_and(|time| time < election_timeout(member) / 2)
}

/// Whether new calls fail. It reads the state once, because an election can begin or end any time.
pub(super) fn is_leaderless(member: &Handle) -> bool {
    member.time_without_leader() >= Some(election_timeout(member) / 2)
}

pub(super) async fn await_election(member: &Handle) {
    while is_electing(member) {
        tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
    }
}

/// What a call with `hasleader` requires of the member, in addition to a leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requirement {
    /// Nothing: the member only forwards renewals to the leader.
    Forwarding,
    /// That it does not [reject calls](Handle::rejects_calls).
    Accepting,
    /// That it is [available](Handle::is_unavailable), because the client can use other members.
    Available,
}

impl Requirement {
    const ALL: [Self; 3] = [Self::Forwarding, Self::Accepting, Self::Available];

    pub(super) fn of<T>(call: &Call<T>) -> Self {
        match call.method.name {
            _ if call::is_set(&call.metadata, HAS_FAILOVER) => Self::Available,
            "LeaseKeepAlive" => Self::Forwarding,
            _ => Self::Accepting,
        }
    }

    pub(super) fn is_met_by(self, member: &Handle) -> bool {
        match self {
            Self::Forwarding => true,
            Self::Accepting => !member.rejects_calls(),
            Self::Available => !member.is_unavailable(),
        }
    }
}

/// Notifies `hasleader` streams when the member stays without a leader, or no longer meets their
/// requirement.
#[derive(Debug, Default)]
pub(super) struct LeaderMonitor {
    lost: [Arc<Notify>; Requirement::ALL.len()],
}

impl LeaderMonitor {
    pub(super) fn start(handle: &Handle) -> Arc<Self> {
        let leader_monitor = Arc::new(Self::default());
        tokio::spawn(boxed(monitor_leader(handle.clone(), Arc::downgrade(&leader_monitor))));
        leader_monitor
    }

    pub(super) fn leader_loss(&self, requirement: Requirement) -> LeaderLoss {
        LeaderLoss(Some(Box::pin(Arc::clone(&self.lost[requirement as usize]).notified_owned())))
    }
}

/// Checks for a leader once per election timeout, until the services are dropped.
async fn monitor_leader(handle: Handle, leader_monitor: Weak<LeaderMonitor>) {
    let period = election_timeout(&handle);
    loop {
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            () = handle.wait_for_availability(false), if !handle.is_unavailable() => {}
        }
        // A detached replica is about to close the connection. Clients resume their watches after
        // that, but not after an error.
        let is_lost = handle.time_without_leader() >= Some(LEADERLESS_TIMEOUTS_MAX * period)
            && !handle.is_detached();
        let Some(leader_monitor) = leader_monitor.upgrade() else { return };
        for requirement in Requirement::ALL {
            if is_lost || !requirement.is_met_by(&handle) {
                leader_monitor.lost[requirement as usize].notify_waiters();
            }
        }
    }
}

/// A future that resolves when the member has had no leader for three election timeouts, or sends
/// the client to other members. It never resolves for a stream without `hasleader`.
#[derive(Debug)]
pub(crate) struct LeaderLoss(Option<Pin<Box<OwnedNotified>>>);

impl LeaderLoss {
    pub(super) const fn never() -> Self {
        Self(None)
    }
}

impl Future for LeaderLoss {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Some(lost) => lost.as_mut().poll(cx),
            None => Poll::Pending,
        }
    }
}
