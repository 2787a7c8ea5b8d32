//! What the event loop needs from outside: time, a disk and a network.

use revd_raft::{NodeId, RaftMessage};

use super::{Calls, Effect, Event, Health, Pulse, State, Written};
use crate::job::PersistJob;
use crate::v2::Moment;
use crate::{Job, Now, Outgoing, PrefetchJob, TreeFile};

/// With this much free space, a volume is far from full.
pub(super) const FAR_FROM_FULL_BYTES: u64 = 256 << 20;

/// The server's threads and sockets, or a simulation of them. A host makes no decisions. The result
/// of each job returns as a [`Request`](super::Request).
pub trait Host {
    /// How callers get their responses.
    type Calls: Calls;

    /// The monotonic clock.
    fn now(&self) -> Now;
    /// The time of day.
    fn wall_clock(&self) -> Moment;
    /// Locks the member's health, which other threads keep current while the event loop is blocked.
    fn health<T>(&self, access: impl FnOnce(&mut Health, Now) -> T) -> T;
    /// Logs, counts or publishes what has happened.
    fn observe(&mut self, event: Event<'_>, state: State<'_>);
    /// Carries out an effect.
    fn perform(&mut self, effect: Effect, state: State<'_>);
    /// Handles a [`Request::Other`](super::Request::Other).
    fn handle(&mut self, request: <Self::Calls as Calls>::Other);

    /// Writes to the WAL on this thread.
    fn write(&mut self, job: PersistJob) -> Written;
    /// Starts the only WAL write in flight.
    fn start_write(&mut self, job: PersistJob);
    /// Adds a job to its [queue](Job::queue).
    fn start_job(&mut self, job: Job);
    /// Starts the only prefetch in flight.
    fn start_prefetch(&mut self, job: PrefetchJob);
    /// Starts the only job in flight for the image of the key index. Nothing needs its result, but
    /// it must end before the member's files are closed.
    fn start_image(&mut self, job: revd_mvcc::store::ImageJob);
    /// Drops a value for which that takes long, and then clears the snapshot next to this file.
    fn discard(&mut self, value: Box<dyn Send>, snapshot_of: Option<TreeFile>);
    /// The free space as it was last measured.
    fn volumes(&self) -> Volumes;
    /// Ends the ranges whose clients read slowly. Returns their number.
    fn cancel_slow_ranges(&mut self) -> usize;

    /// Sends messages, which may be lost.
    fn send(&mut self, messages: Vec<RaftMessage>);
    /// Starts a transfer. Its outcome is always reported.
    fn send_snapshot(&mut self, outgoing: Outgoing);
    /// Cancels all transfers.
    fn stop_snapshots(&mut self);
    /// Starts, changes or stops the pulses to all peers.
    fn set_pulse(&mut self, pulse: Option<Pulse>);
    /// Whether a stream from this peer is open.
    fn is_connected(&self, peer: NodeId) -> bool;
    /// Whether the stream that carries proposals to this peer is open.
    fn can_forward_to(&self, peer: NodeId) -> bool;
    /// The URLs at which peers have reached this member.
    fn dialled_urls(&self) -> Vec<String>;
    /// Whether a peer is configured with one of these URLs.
    fn is_any_configured(&self, urls: &[String]) -> bool;
    /// Whether the data directory has come from other addresses at this start.
    fn has_just_moved(&self) -> bool;
    /// Whether a peer may have had a leader at its last handshake.
    fn has_leader(&self, peer: NodeId) -> bool;
}

/// The space of the file systems, in bytes. Quotas and copy-on-write make it wrong either way.
#[derive(Clone, Copy, Debug)]
pub struct Volumes {
    /// What is free for the database file.
    pub tree_free: u64,
    /// What is free for the WAL.
    pub wal_free: u64,
    /// The size that the database file can reach. This stays valid while the file grows.
    pub tree_capacity: u64,
    /// Whether writes have needed a reserve file, so that free space is not for new data.
    pub uses_reserve: bool,
}

impl Volumes {
    /// Unlimited space, which is assumed until it is measured.
    pub const UNKNOWN: Self = Self {
        tree_free: u64::MAX,
        wal_free: u64::MAX,
        tree_capacity: u64::MAX,
        uses_reserve: false,
    };

    /// Whether the host measures the volumes after this job.
    pub fn are_changed_by(job: &Job) -> bool {
        matches!(job, Job::Checkpoint(_) | Job::Release(_) | Job::Purge(_) | Job::LogUpkeep(_))
    }

    pub(super) fn is_far_from_full(self) -> bool {
        self.tree_free >= FAR_FROM_FULL_BYTES
    }
}
