//! Simulation events, and the unit of virtual time.

use revd_raft::{FetchNumber, NodeId, RaftMessage, SnapshotOutcome};
use revd_sim::{Life, Time};

use crate::machine::State;

/// The length of a tick on an exact clock.
pub(crate) const TICK: Time = 1_000;

#[derive(Debug)]
pub(crate) enum Event {
    /// A member's clock ticks.
    Tick(Life),
    /// A message reaches its receiver.
    Deliver(RaftMessage),
    /// A snapshot reaches its receiver. The sender reports the outcome, unless it has restarted.
    Snapshot(Life, RaftMessage, Box<State>),
    /// The disk has finished its first job.
    Disk(Life),
    /// A fetch has read the log.
    Fetch(Life, FetchNumber),
    /// The driver takes the member's output after a delay.
    Take(Life),
    /// The state machine applies committed entries.
    Apply(Life),
    /// The sender of a snapshot learns whether it arrived.
    Report(Life, NodeId, SnapshotOutcome),
    /// A member learns that a connection was closed.
    LeaderLost(Life, NodeId),
    /// A member learns that its messages were lost.
    Unreachable(Life, NodeId),
    /// A stopped member starts.
    Start(usize),
    /// Clients send a round of requests.
    Client,
    /// The crash-looping member restarts again.
    Restart,
    /// A fault is injected.
    Fault,
    /// All partitions heal.
    Reconnect,
    /// State machines write checkpoints, and logs are compacted.
    Maintenance,
}

impl Event {
    /// The slots of the member that has caused the event, and of the one at which it happens.
    pub(crate) fn members(&self) -> (usize, usize) {
        match self {
            Event::Deliver(message) | Event::Snapshot(_, message, _) => {
                (message.from.0 as usize - 1, message.to.0 as usize - 1)
            }
            Event::Tick(life)
            | Event::Disk(life)
            | Event::Fetch(life, _)
            | Event::Take(life)
            | Event::Apply(life)
            | Event::Report(life, ..)
            | Event::LeaderLost(life, _)
            | Event::Unreachable(life, _) => (life.member, life.member),
            Event::Start(slot) => (*slot, *slot),
            other => panic!("{other:?} concerns the whole cluster"),
        }
    }
}
