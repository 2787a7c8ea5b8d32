//! The requests that a `Handle` sends to the core thread, which runs the member's event loop.

use std::time::{Duration, Instant};

use bytes::Bytes;
use revd_mvcc::DeferredReads;
use revd_raft::{NodeId, RaftError};
use revd_replica::job::PersistJob;
use revd_replica::maintenance::corruption_check::HashAt;
use revd_replica::{
    Applied, DecodedEntry, Demand, Fatal, JobDone, LogDone, Now, Rejected, RequestId,
};
use tokio::sync::oneshot;

use crate::error::{CallError, Interruption, WriteError, to_call_error};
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
    /// The same, but also returns the spare space to the file system.
    Defragment(Responder<()>),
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
    pub(crate) responder: WriteResponder,
    /// The client's memory reservation for the command.
    pub(crate) memory: Option<MemoryGuard>,
}

impl Proposal {
    /// Ends the call. That its command is not applied is certain, because Raft has no copy of a
    /// [`Proposal`] that could still be committed.
    pub(crate) fn reject(self, why: CallError) {
        self.responder.send(Err(WriteError::NotApplied(why)));
    }
}

/// A call whose command was passed to Raft. Only Raft or the state machine can reject it.
/// Otherwise it can fail only with an unknown outcome.
pub(crate) struct PendingCall {
    pub(crate) responder: WriteResponder,
    pub(crate) demand: Demand,
    pub(crate) memory: Option<MemoryGuard>,
    /// Whether this member, as the leader, has appended the command to its own log.
    pub(crate) is_in_log: bool,
}

impl PendingCall {
    /// Ends the call with the result of applying its entry.
    pub(crate) fn complete(self, result: Result<Applied, Rejected>, reads: Option<DeferredReads>) {
        let result = result.map_err(|why| WriteError::NotApplied(CallError::Rejected(why)));
        self.responder.send(result.map(|applied| (applied, reads)));
    }

    /// Ends the call without a result.
    pub(crate) fn interrupt(self, why: Interruption) {
        self.responder.send(Err(WriteError::OutcomeUnknown(why)));
    }

    /// Ends the call, because Raft has not accepted its command.
    pub(crate) fn refuse(self, why: &RaftError) {
        self.responder.send(Err(WriteError::NotApplied(to_call_error(why))));
    }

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
pub(super) type WriteResult = Result<(Applied, Option<DeferredReads>), WriteError>;

/// The channel for the result of a write. Only [`Proposal`] and [`PendingCall`] send on it.
pub(crate) struct WriteResponder {
    sender: oneshot::Sender<WriteResult>,
    deadline: Instant,
}

impl WriteResponder {
    pub(super) fn new(deadline: Instant) -> (Self, oneshot::Receiver<WriteResult>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, deadline }, receiver)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Returns whether the call was cancelled, or has reached the request timeout.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.is_closed() || now >= self.deadline
    }

    fn send(self, result: WriteResult) {
        // Fails if the call was cancelled.
        let _ = self.sender.send(result);
    }
}

/// The channel on which the core thread responds to one call.
pub(crate) type Responder<T> = oneshot::Sender<Result<T, CallError>>;
