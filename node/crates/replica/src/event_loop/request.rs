//! The inputs of the event loop.

use std::time::Duration;

use bytes::Bytes;
use revd_raft::{NodeId, RaftMessage, SnapshotOutcome};

use super::{CallError, Limits, WriteResult};
use crate::corruption_check::{Comparison, HashAt};
use crate::job::PersistJob;
use crate::{DecodedEntry, Fatal, JobDone, LogDone, Now, Received};

/// How responses reach their callers. A caller whose sender is dropped learns that the member
/// stops.
pub trait Calls {
    /// The channel for one response.
    type Sender<T>;
    /// A client's memory reservation for a command.
    type Memory;
    /// See [`Request::Other`].
    type Other;

    /// Sends a response, unless its call was cancelled.
    fn send<T>(sender: Self::Sender<T>, response: T);
    /// Whether the caller no longer waits.
    fn is_cancelled<T>(sender: &Self::Sender<T>) -> bool;
}

/// The channel for the response to a call that writes nothing.
pub type Responder<C, T> = <C as Calls>::Sender<Result<T, CallError>>;

/// A request to the event loop.
pub enum Request<C: Calls> {
    /// Propose a command.
    Propose(Proposal<C>),
    /// Handle an event from the peer transport.
    Peer(PeerEvent),
    /// Check whether a learner has caught up.
    CheckPromotion { id: NodeId, responder: Responder<C, ()> },
    /// Transfer leadership to the given member.
    Transfer { to: NodeId, responder: Responder<C, ()> },
    /// Transfer leadership to the most up-to-date connected voter, if there is one.
    TransferToBestVoter(Responder<C, ()>),
    /// Wait until this member has applied all previously acknowledged writes.
    Barrier(Responder<C, ()>),
    /// Renew a lease.
    KeepAlive { id: i64, arrival: Now, responder: Responder<C, Option<i64>> },
    /// Return the remaining and the granted TTL of a lease.
    TimeToLive { id: i64, responder: Responder<C, Option<(i64, i64)>> },
    /// Return the published state for a backup.
    Backup(Responder<C, crate::state::backup::Source>),
    /// Return the state hashes for the consistency check.
    Hashes(Responder<C, Vec<HashAt>>),
    /// Compare them with those of these peers.
    Compare { others: Vec<(u64, Vec<HashAt>)>, responder: Responder<C, Comparison> },
    /// Return the last applied entry, and where the terms up to it begin.
    Terms(Responder<C, (revd_raft::Position, crate::term_history::TermHistory)>),
    /// A read found corrupt data.
    Corrupted(revd_mvcc::store::Fatal),
    /// Another thread hit a fatal error, so the member must stop.
    Failed(Fatal),
    /// List the lease IDs in order of expiry.
    LeaseIds(Responder<C, Vec<i64>>),
    /// Wait until compacted data has been physically removed.
    PhysicallyCompacted(Responder<C, ()>),
    /// The same, but also returns the spare space to the file system.
    Defragment(Responder<C, ()>),
    /// A handle rejected a write for lack of space, without proposing it.
    OutOfSpace { is_over_quota: bool },
    /// A WAL write has finished, successfully or not.
    Persisted(Written),
    /// The job thread finished a job.
    JobDone(Result<JobDone, Fatal>),
    /// The pages that the next committed entry reads are loaded.
    Prefetched(Result<revd_mvcc::store::PrefetchResult, revd_mvcc::store::ReadError>),
    /// Change the event loop's configuration.
    Reload(Limits),
    /// Write a final checkpoint and stop.
    Stop,
    /// The timer has fired.
    Timer,
    /// A request for the host, which must stay in order with the others.
    Other(C::Other),
}

/// A command to propose, in both encoded and decoded form.
pub struct Proposal<C: Calls> {
    pub entry: Bytes,
    pub decoded: DecodedEntry,
    pub responder: C::Sender<WriteResult>,
    /// When the call reaches the request timeout.
    pub deadline: Now,
    pub memory: Option<C::Memory>,
}

/// The result of a WAL write.
pub struct Written {
    /// The job, so that it can be retried if the disk was full.
    pub job: PersistJob,
    pub outcome: Result<LogDone, Fatal>,
    pub took: Duration,
}

/// An event that the transport reports to the event loop.
#[derive(Debug)]
pub enum PeerEvent {
    /// A Raft message has arrived.
    Message(RaftMessage),
    /// A message to the given peer was lost.
    Unreachable(NodeId),
    /// The last stream from the given peer has closed.
    Gone(NodeId),
    /// A snapshot was received and stored next to the database file.
    Snapshot {
        /// The snapshot.
        received: Box<Received>,
        /// The message to pass to Raft on behalf of the leader that sent the snapshot.
        message: RaftMessage,
    },
    /// The disk had no room for an incoming snapshot.
    NoRoomForSnapshot,
    /// An outgoing snapshot was delivered, or has failed.
    SnapshotSent {
        /// The recipient.
        to: NodeId,
        /// The outcome.
        outcome: SnapshotOutcome,
    },
    /// A peer reports that this member was removed from the cluster.
    Removed,
    /// A peer has completed a handshake with this member.
    Met {
        /// The peer's ID.
        id: NodeId,
        /// Its peer URLs.
        urls: Vec<String>,
    },
}
