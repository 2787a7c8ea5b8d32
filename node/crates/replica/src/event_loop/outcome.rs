//! The outcomes that a caller is told. Clients repeat a write that was certainly not applied, so
//! the type of a waiting write decides how it can fail: a [`Proposal`] or a [`PendingCall`].

use std::time::Duration;

use revd_mvcc::store::DeferredReads;
use revd_raft::{ChangeError, RaftError};

use super::{Calls, Proposal};
use crate::planted::{Bug, planted};
use crate::{Applied, DecodedEntry, Demand, Now, Rejected};

/// How long a caller waits beyond a write's deadline. Only the event loop knows whether it has
/// proposed the command, and it rejects one that it has not at the deadline.
pub const REJECTION_GRACE: Duration = Duration::from_millis(100);

/// The result of a command, and the deferred reads that fill in its key-value pairs.
pub type WriteResult = Result<(Applied, Option<DeferredReads>), WriteError>;

/// Why a call to a member failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError {
    /// The command was rejected, either before it was proposed or by every member at apply time.
    Rejected(Rejected),
    /// The encoded request exceeds `--max-request-bytes`, or is too large to be stored.
    TooLarge,
    /// Too many requests are already queued.
    TooManyRequests,
    /// The request timed out. Outside [`WriteError::NotApplied`], the command may still be applied.
    Timeout,
    /// The request timed out while there was no leader to give the command to.
    NoLeaderInTime,
    /// The proposal was dropped because a leadership transfer is in progress.
    Dropped,
    /// The learner has not caught up with the leader.
    NotCaughtUp,
    /// Only the leader can serve the request, and this member is not the leader.
    NotLeader,
    /// After the membership change, too few voters would be in contact with the leader.
    Unhealthy,
    /// After the membership change, too few voters would have ever started.
    NotEnoughStarted,
    /// The cluster already has `--max-learners` learners.
    TooManyLearners,
    /// The request was sent, but its response was lost or could not be read. The command may have
    /// been applied.
    Unanswered,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The target of a leadership transfer did not become the leader in time.
    TransferTimeout,
    /// No leader is known.
    NoLeader,
    /// This member's disk stays full, and another member can serve the call.
    DiskFull,
    /// The leader changed while the call was waiting.
    LeaderChanged,
    /// The presumed leader was unreachable, or could not confirm its leadership.
    NotPrimary,
    /// The member is stopping.
    Stopped,
}

/// Why a write failed.
///
/// There is deliberately no conversion from [`CallError`]: code that ends a write must state what
/// it knows about the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteError {
    /// The command was not applied and never will be, so it is safe to retry.
    NotApplied(CallError),
    /// The command may have been applied, or may be applied later.
    OutcomeUnknown(Interruption),
}

/// Why a call has ended before the outcome of its write was known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// The request timeout has passed.
    Timeout,
    /// The response was lost, or could not be read.
    ResponseLost,
    /// The member is stopping.
    Stopped,
}

impl From<WriteError> for CallError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotApplied(cause) => cause,
            WriteError::OutcomeUnknown(Interruption::Timeout) => Self::Timeout,
            WriteError::OutcomeUnknown(Interruption::ResponseLost) => Self::Unanswered,
            WriteError::OutcomeUnknown(Interruption::Stopped) => Self::Stopped,
        }
    }
}

pub(super) fn to_call_error(error: &RaftError) -> CallError {
    match error {
        RaftError::Transferring { .. } => CallError::Dropped,
        RaftError::NotCaughtUp { .. } => CallError::NotCaughtUp,
        RaftError::NoQuorumLeft { .. } => CallError::Unhealthy,
        // The state machine would reject these changes with the same errors.
        RaftError::Change(ChangeError::NoMember { .. }) => {
            CallError::Rejected(Rejected::MemberNotFound)
        }
        RaftError::Change(ChangeError::NoVoter) => CallError::Rejected(Rejected::LastVoter),
        RaftError::Change(ChangeError::Repeated { .. }) => {
            CallError::Rejected(Rejected::MemberExists)
        }
        RaftError::Full { .. } | RaftError::TooManyReads { .. } => CallError::TooManyRequests,
        RaftError::NotLeader { .. } | RaftError::NoLeader => CallError::NoLeader,
        _ => CallError::LeaderChanged,
    }
}

/// The outcome of a write without a response after its deadline and [`REJECTION_GRACE`].
pub fn timed_out() -> WriteError {
    if planted(Bug::TimeoutMeansNotApplied) {
        return WriteError::NotApplied(CallError::NoLeaderInTime);
    }
    WriteError::OutcomeUnknown(Interruption::Timeout)
}

impl<C: Calls> Proposal<C> {
    /// Ends the call. That its command is not applied is certain, because Raft has no copy of a
    /// [`Proposal`] that could still be committed.
    pub(super) fn reject(self, why: CallError) {
        C::send(self.responder, Err(WriteError::NotApplied(why)));
    }

    /// Separates the call from the entry that Raft is about to get.
    pub(super) fn split(
        self,
        demand: Demand,
        is_in_log: bool,
    ) -> (bytes::Bytes, DecodedEntry, PendingCall<C>) {
        let Self { entry, decoded, responder, deadline, memory } = self;
        (entry, decoded, PendingCall { responder, deadline, memory, demand, is_in_log })
    }
}

/// A call whose command was passed to Raft. Only Raft or the state machine can reject it.
/// Otherwise it can fail only with an unknown outcome.
pub(super) struct PendingCall<C: Calls> {
    responder: C::Sender<WriteResult>,
    deadline: Now,
    memory: Option<C::Memory>,
    pub(super) demand: Demand,
    /// Whether this member, as the leader, has appended the command to its own log.
    is_in_log: bool,
}

impl<C: Calls> PendingCall<C> {
    /// Ends the call with the result of applying its entry.
    pub(super) fn complete(self, result: Result<Applied, Rejected>, reads: Option<DeferredReads>) {
        let result = result.map_err(|why| WriteError::NotApplied(CallError::Rejected(why)));
        C::send(self.responder, result.map(|applied| (applied, reads)));
    }

    /// Ends the call without a result.
    pub(super) fn interrupt(self, why: Interruption) {
        C::send(self.responder, Err(WriteError::OutcomeUnknown(why)));
    }

    /// Ends the call, because Raft has not accepted its command.
    pub(super) fn refuse(self, why: &RaftError) {
        C::send(self.responder, Err(WriteError::NotApplied(to_call_error(why))));
    }

    /// Takes back an entry that can no longer be committed.
    pub(super) fn into_proposal(self, entry: bytes::Bytes, decoded: DecodedEntry) -> Proposal<C> {
        let Self { responder, deadline, memory, .. } = self;
        Proposal { entry, decoded, responder, deadline, memory }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        C::is_cancelled(&self.responder)
    }

    /// Returns whether the call can be dropped. A command in the log stays in memory after its call
    /// is cancelled, so its memory reservation must be held until the entry is applied or lost.
    pub(super) fn is_obsolete(&self) -> bool {
        self.is_cancelled() && !(self.is_in_log && self.memory.is_some())
    }
}
