//! The harness for Raft libraries: three replicas in one process, on one thread, without a disk or
//! a network.
//!
//! Entries count as durable as soon as the library hands them over for persisting. Committed
//! entries are counted when they are applied. All payloads are slices of one buffer, as in a
//! server, whose payloads are slices of received messages. The harness thus allocates no payloads,
//! and every allocation for a proposal is caused by the library itself.

mod floor;
mod openraft;
mod raft_rs;
mod revd_raft;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::Result;
use crate::content::Pool;
use crate::engines::FLOOR;

/// revd's consensus.
pub(crate) const REVD_RAFT: &str = "revd-raft";
/// A rival of revd-raft.
pub(crate) const RAFT_RS: &str = "raft-rs";
/// A rival of revd-raft.
pub(crate) const OPENRAFT: &str = "openraft";

/// All engines, the floor first.
pub(crate) const CLUSTERS: &[ClusterEngine] = &[
    ClusterEngine { name: FLOOR, start: floor::start, elect: None },
    ClusterEngine { name: REVD_RAFT, start: revd_raft::start, elect: Some(revd_raft::elect) },
    ClusterEngine { name: RAFT_RS, start: raft_rs::start, elect: Some(raft_rs::elect) },
    ClusterEngine { name: OPENRAFT, start: openraft::start, elect: Some(openraft::elect) },
];

/// How many replicas a cluster has.
const REPLICAS: usize = 3;
/// How many entries a replica keeps in memory. Older ones are removed, as after a checkpoint.
const KEPT: usize = 4096;
/// The shortest election timeout, in milliseconds. Each timeout is drawn between this and twice as
/// much.
const ELECTION_MILLIS: u32 = 150;
/// The time between two heartbeats of a leader, in milliseconds.
const HEARTBEAT_MILLIS: u32 = 50;

/// An implementation of consensus.
pub(crate) struct ClusterEngine {
    /// The name in the tables and for `--only`.
    pub name: &'static str,
    /// Starts three replicas. The first one leads.
    pub start: fn() -> Result<Box<dyn Cluster>>,
    /// Holds two elections among new replicas. As far as the engine allows, the number decides the
    /// order of events.
    pub elect: Option<fn(u64) -> Result<Elections>>,
}

/// Three replicas.
pub(crate) trait Cluster {
    /// Proposes `outstanding` payloads at once, and runs until the leader has applied them all.
    /// Does this `rounds` times.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn pump(&mut self, payloads: &mut Payloads, outstanding: usize, rounds: usize) -> Result<()>;

    /// Runs until all replicas have applied everything. Returns the totals since the start.
    ///
    /// # Errors
    ///
    /// The engine fails.
    fn settle(&mut self) -> Result<Tally>;
}

/// What three replicas have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// How many proposals each replica has applied.
    pub applied: [u64; REPLICAS],
    /// Bytes of payloads that were applied in another buffer than they were made in, and so were
    /// copied.
    pub copied: u64,
    /// Messages between replicas. A request and its response are two messages.
    pub messages: u64,
}

impl Tally {
    /// A replica applies a payload.
    fn apply(&mut self, replica: usize, payload: &Bytes, origin: Origin) {
        self.applied[replica] += 1;
        if !origin.holds(payload) {
            self.copied += payload.len() as u64;
        }
    }
}

/// What an election costs until all remaining replicas know the same leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Elections {
    /// The first election, after the start of all three replicas.
    pub cold: Election,
    /// The election after the leader was lost without a message to the others.
    pub lost: Election,
}

/// The cost of one election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Election {
    /// The time in virtual milliseconds.
    pub millis: u64,
    /// The number of messages.
    pub messages: u64,
}

/// An endless sequence of payloads, cut from one buffer.
#[derive(Clone, Debug)]
pub(crate) struct Payloads {
    buffer: Bytes,
    bytes: usize,
    next: usize,
}

/// The size of the buffer: small enough to stay in the CPU cache, for all engines alike.
const BUFFER_BYTES: usize = 256 << 10;

impl Payloads {
    /// Payloads of this many bytes.
    #[must_use]
    pub(crate) fn new(bytes: usize) -> Payloads {
        let buffer = Bytes::copy_from_slice(Pool::new(BUFFER_BYTES).slice(0, BUFFER_BYTES));
        // The first clone allocates the counter of references.
        drop(buffer.clone());
        Payloads { buffer, bytes, next: 0 }
    }

    /// The next payload.
    fn take(&mut self) -> Bytes {
        let end = self.next + self.bytes;
        let payload = self.buffer.slice(self.next..end);
        self.next = if end + self.bytes <= BUFFER_BYTES { end } else { 0 };
        payload
    }

    /// The place of the buffer in memory.
    fn origin(&self) -> Origin {
        Origin { start: self.buffer.as_ptr() as usize }
    }
}

/// The place of a buffer in memory.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    start: usize,
}

impl Origin {
    fn holds(self, payload: &Bytes) -> bool {
        (self.start..self.start + BUFFER_BYTES).contains(&(payload.as_ptr() as usize))
    }
}
