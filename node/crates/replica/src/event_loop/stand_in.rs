//! Keeps heartbeats and renewals going while the event loop applies entries for long, because of a
//! large transaction or a disk that hangs.
//!
//! Applying needs neither Raft nor the network, so another thread can use both for that time. It
//! *stands in*: it sends and responds to heartbeats, and gives up leadership if only this member is
//! blocked. It passes no tick and no other message to Raft, so everything else waits for the event
//! loop, as it would without a stand-in.

use std::time::Duration;

use revd_raft::{RaftInput, RaftMessage, Rpc, Term};

use super::{Calls, Config, Health, PeerEvent, Request, Shared};
use crate::health::Transfer;
use crate::planted::{Bug, planted};
use crate::{Consensus, Now};

/// The timers of the stand-in during one [`Step::Apply`](super::Step::Apply).
#[derive(Debug)]
pub struct StandIn {
    heartbeat_interval: Duration,
    step_at: Now,
    heartbeat_at: Now,
}

impl StandIn {
    /// How long applying must have taken, and the longest time between two steps.
    pub const INTERVAL: Duration = Duration::from_millis(20);

    /// Applying starts at `now`.
    pub fn new(config: &Config, now: Now) -> Self {
        Self {
            heartbeat_interval: config.options.heartbeat_interval,
            step_at: now + Self::INTERVAL,
            heartbeat_at: now,
        }
    }

    /// Whether to call [`StandIn::step`].
    pub fn is_due(&self, now: Now) -> bool {
        now >= self.step_at
    }

    /// Whether a waiting request is one for [`StandIn::step`].
    pub fn handles<C: Calls>(request: &Request<C>, current: Term) -> bool {
        let Request::Peer(PeerEvent::Message(RaftMessage { term, body, .. })) = request else {
            return false;
        };
        *term == current && matches!(body, Rpc::Heartbeat { .. } | Rpc::HeartbeatResponse { .. })
    }

    /// Returns the messages to send, and whether the member gives up leadership.
    pub fn step<C: Calls>(
        &mut self,
        requests: Vec<Request<C>>,
        consensus: &mut Consensus,
        shared: &Shared<C>,
        health: &mut Health,
        now: Now,
    ) -> (Vec<RaftMessage>, Option<Transfer>) {
        self.step_at = now + Self::INTERVAL / 2;
        for request in requests {
            if let Request::Peer(PeerEvent::Message(message)) = request {
                // The event loop gets the same error with the next heartbeat.
                let _ = consensus.handle(RaftInput::Message(message));
            }
        }
        shared.leases.lock().observe_quorum(consensus, now);
        if planted(Bug::StandInTrustsItself) {
            shared.leases.lock().confirm_single_member(now);
        }
        if now >= self.heartbeat_at {
            self.heartbeat_at = now + self.heartbeat_interval;
            consensus.send_heartbeats();
        }
        let transfer = health.monitor.while_blocked(consensus, now);
        (consensus.take_messages(), transfer)
    }
}
