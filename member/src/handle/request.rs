//! The requests that a `Handle` sends to the core thread, which runs the member's event loop.

use std::time::Duration;

use bytes::Bytes;
use revd_mvcc::DeferredReads;
use revd_raft::NodeId;
use revd_replica::job::PersistJob;
use revd_replica::maintenance::corruption_check::HashAt;
use revd_replica::{Applied, DecodedEntry, Demand, Fatal, JobDone, LogDone, Now, RequestId};
use tokio::sync::oneshot;

use crate::error::CallError;
use crate::memory::MemoryGuard;
use crate::peer::PeerEvent;
use crate::trace::RequestTrace;

/// A request to the core thread.
pub(crate) enum Request {
    /// Trace the proposal with this ID, which is sent next.
    Trace { request: RequestId, trace: RequestTrace },
    /// Propose a command.
    Propose(Proposal),
    /// Handle an event from the peer transport.
    Peer(PeerEvent),
    /// Check whether a learner has caught up.
    CheckPromotion { id: NodeId, responder: Responder<()> },
    /// Transfer leadership to the given member.
    Transfer { to: NodeId, responder: Responder<()> },
    /// Transfer leadership to the most up-to-date connected voter, if there is one.
    TransferToBestVoter(Responder<()>),
    /// Wait until this member has applied all previously acknowledged writes.
    Barrier(Responder<()>),
    /// Renew a lease.
    KeepAlive { id: i64, arrival: Now, responder: Responder<Option<i64>> },
    /// Return the remaining and the granted TTL of a lease.
    TimeToLive { id: i64, responder: Responder<Option<(i64, i64)>> },
    /// Return the published state for a backup.
    Backup(Responder<revd_replica::maintenance::backup::Source>),
    /// Return the state hashes for the consistency check.
    Hashes(Responder<Vec<HashAt>>),
    /// A read found corrupt data.
    Corrupted(revd_mvcc::Fatal),
    /// Another thread hit a fatal error, so the member must stop.
    Failed(Fatal),
    /// List the lease IDs in order of expiry.
    LeaseIds(Responder<Vec<i64>>),
    /// Wait until compacted data has been physically removed.
    PhysicallyCompacted(Responder<()>),
    /// A handle rejected a write for lack of space, without proposing it.
    OutOfSpace { is_over_quota: bool },
    /// A WAL write has finished, successfully or not.
    Persisted(PersistResult),
    /// The job thread finished a job.
    JobDone(Result<JobDone, Fatal>),
    /// The pages that the next committed entry reads are loaded.
    Prefetched(Option<revd_mvcc::PrefetchResult>),
    /// Change the core thread's configuration.
    Configure(fn(&mut crate::MemberConfig)),
    /// Write a final checkpoint and stop.
    Stop,
    /// The timer has fired.
    Timer,
}

/// A command to propose, in both encoded and decoded form.
pub(crate) struct Proposal {
    pub(crate) entry: Bytes,
    pub(crate) decoded: DecodedEntry,
    pub(crate) responder: Responder<Response>,
    /// The client's memory reservation for the command.
    pub(crate) memory: Option<MemoryGuard>,
}

/// A call whose command was passed to Raft.
pub(crate) struct PendingCall {
    pub(crate) responder: Responder<Response>,
    pub(crate) demand: Demand,
    pub(crate) memory: Option<MemoryGuard>,
    /// Whether this member, as the leader, has appended the command to its own log.
    pub(crate) is_in_log: bool,
}

impl PendingCall {
    /// Returns whether the call can be dropped. A command in the log stays in memory after its call
    /// is cancelled, so its memory reservation must be held until the entry is applied or lost.
    pub(crate) fn is_obsolete(&self) -> bool {
        self.responder.is_closed() && !(self.is_in_log && self.memory.is_some())
    }
}

/// The result of a WAL write.
pub(crate) struct PersistResult {
    /// The job, so that it can be retried if the disk was full.
    pub(crate) job: PersistJob,
    pub(crate) outcome: Result<LogDone, Fatal>,
    pub(crate) took: Duration,
}

/// The result of a command, and the deferred reads that fill in its key-value pairs.
pub(crate) type Response = (Applied, Option<DeferredReads>);

/// The channel on which the core thread responds to one call.
pub(crate) type Responder<T> = oneshot::Sender<Result<T, CallError>>;

pub(crate) type ResponseReceiver<T> = oneshot::Receiver<Result<T, CallError>>;
