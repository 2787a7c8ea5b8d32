//! Keeps heartbeats and renewals going while the core thread applies entries for long, because of a
//! large transaction or a disk that hangs.
//!
//! Applying needs neither Raft nor the peer transport, so the core thread lends both for that time.
//! The event loop's other thread then *stands in*: it sends and responds to heartbeats, and gives
//! up leadership if only this member is blocked. It passes no tick and no other message to Raft, so
//! everything else waits for the core thread, as it would without a stand-in.

use std::ops::{Deref, DerefMut};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_raft::{RaftInput, RaftMessage, Rpc, Term};
use revd_replica::Consensus;

use super::health::log_transfer;
use crate::handle::{Request, Shared};
use crate::peer::{PeerEvent, Peers};

/// How long the core thread must have been applying, and the time between two steps.
pub(super) const INTERVAL: Duration = Duration::from_millis(20);

/// A part of the core thread's state that it can lend.
pub(super) struct Lendable<T>(Option<Box<T>>);

impl<T> Lendable<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Some(Box::new(value)))
    }

    fn take(&mut self) -> Self {
        Self(self.0.take())
    }
}

impl<T> Deref for Lendable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().expect("the value is not lent")
    }
}

impl<T> DerefMut for Lendable<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().expect("the value is not lent")
    }
}

struct Loan {
    consensus: Lendable<Consensus>,
    peers: Lendable<Peers>,
    step_at: Instant,
    heartbeat_at: Instant,
}

#[derive(Default)]
pub(super) struct StandIn(Mutex<Option<Loan>>);

impl StandIn {
    /// Lends `consensus` and `peers` while `work` runs.
    pub(super) fn during<T>(
        &self,
        consensus: &mut Lendable<Consensus>,
        peers: &mut Lendable<Peers>,
        now: Instant,
        work: impl FnOnce() -> T,
    ) -> T {
        let (step_at, heartbeat_at) = (now + INTERVAL, now);
        *self.0.lock() =
            Some(Loan { consensus: consensus.take(), peers: peers.take(), step_at, heartbeat_at });
        let result = work();
        let loan = self.0.lock().take().expect("only the lender ends a loan");
        (*consensus, *peers) = (loan.consensus, loan.peers);
        result
    }

    /// Call this at least once per [`INTERVAL`] while the other thread has claimed the inbox.
    pub(super) fn step(&self, shared: &Shared) {
        let (mut loan, now) = (self.0.lock(), Instant::now());
        let Some(loan) = loan.as_mut().filter(|loan| now >= loan.step_at) else { return };
        loan.step_at = now + INTERVAL / 2;
        let consensus = &mut *loan.consensus;
        let term = consensus.status().term;
        for message in shared.inbox.extract(|request| is_heartbeat(request, term)) {
            if let Request::Peer(PeerEvent::Message(message)) = message {
                // The core thread gets the same error with the next heartbeat.
                let _ = consensus.handle(RaftInput::Message(message));
            }
        }
        shared.leases.lock().observe_quorum(consensus, shared.clock.at(now));
        if now >= loan.heartbeat_at {
            loan.heartbeat_at =
                now + Duration::from_millis(shared.config.heartbeat_interval.into());
            consensus.send_heartbeats();
        }
        let transfer = shared.health.update(|monitor, now| monitor.while_blocked(consensus, now));
        loan.peers.send_all(consensus.take_messages());
        // Otherwise a blocked member would report itself as the leader beside its successor.
        shared.cluster.write().set_leader(consensus.status().leader);
        transfer.inspect(|transfer| log_transfer(shared, consensus, transfer));
    }
}

fn is_heartbeat(request: &Request, current: Term) -> bool {
    let Request::Peer(PeerEvent::Message(RaftMessage { term, body, .. })) = request else {
        return false;
    };
    *term == current && matches!(body, Rpc::Heartbeat { .. } | Rpc::HeartbeatResponse { .. })
}
