//! Deliberately injected ("planted") bugs: realistic protocol mistakes that a test can switch on,
//! to check that the simulation detects them.
//!
//! Each bug takes effect in a [`planted!`] statement, which is never part of the protocol: the code
//! is correct without it. Without the feature `planted-bugs`, the compiler removes the statements.

use crate::configuration::Configuration;
use crate::output::{HardState, Role};
use crate::protocol::persistence::Persistence;
use crate::raft::Raft;

/// If the member has the bug, gives a variable a wrong value, or runs a wrong statement.
macro_rules! planted {
    ($raft:ident, $bug:ident => $name:ident = $wrong:expr) => {
        let $name = if $raft.has_bug($crate::planted::Bug::$bug) { $wrong } else { $name };
    };
    ($raft:ident, $bug:ident => $wrong:expr) => {
        if $raft.has_bug($crate::planted::Bug::$bug) {
            $wrong;
        }
    };
}
pub(crate) use planted;

/// A bug for [`Raft::plant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(feature = "planted-bugs"),
    allow(dead_code, unreachable_pub, reason = "public only with the `planted-bugs` feature")
)]
#[non_exhaustive]
pub enum Bug {
    /// Votes for a second candidate in the same term.
    VoteTwice,
    /// Votes for a candidate whose log lacks entries of this member's log.
    VoteForShorterLog,
    /// Sends its own vote, and counts it, before the vote is durable.
    VoteBeforeDurable,
    /// Never makes a term durable unless the member has voted in it.
    ForgetTerm,
    /// Commits entries of earlier terms by counting replicas (figure 8 of the paper).
    CommitOlderTerm,
    /// Counts the leader's own entries before they are durable.
    CountUnpersisted,
    /// Acknowledges entries before they are durable.
    AcknowledgeUnpersisted,
    /// Counts entries as durable although they were truncated during the persist.
    CountTruncatedPersist,
    /// Accepts entries without checking the entry before them.
    AcceptWithoutPrevious,
    /// Keeps entries that differ from the leader's.
    KeepConflictingSuffix,
    /// Returns uncommitted entries for applying.
    ApplyBeyondCommit,
    /// Sends the commit index in heartbeats, even beyond the entries that the receiver holds.
    HeartbeatCommitUncapped,
    /// Confirms a read without a heartbeat round.
    ReadWithoutRound,
    /// Counts the response to an older heartbeat towards the latest round.
    CountEarlierRound,
    /// Confirms reads before an entry of the leader's own term is committed.
    ReadBeforeOwnEntry,
    /// Stays leader without a quorum, and confirms the pending reads.
    StayWithoutQuorum,
    /// Counts only the incoming voters of a joint configuration.
    SkipJoint,
    /// Treats learners as voters.
    LearnerVotes,
    /// Promotes a learner, however far it lags.
    PromoteLagging,
    /// Proposes a configuration change before the previous one is applied.
    ChangeWhilePending,
    /// Sends the driver's read ids to the leader instead of nonces, although they repeat after a
    /// restart.
    RepeatReadNames,
    /// Drops proposals instead of forwarding them to the leader.
    ForwardNothing,
    /// Assumes after a restart that the last change of voters is sealed.
    ForgetSeal,
    /// Accepts a change of voters although too few of the new voters are responsive.
    LoseQuorum,
    /// Installs a snapshot although the member has already applied its entries.
    InstallBehind,
    /// Lets a member with a corrupt log vote and acknowledge at once.
    CountRecovering,
    /// Grants a short read although leader and follower are no quorum.
    ShortReadWithoutQuorum,
    /// Grants a short read without a majority of the outgoing voters.
    ShortReadSkipsJoint,
    /// Grants a short read before an entry of the leader's own term is committed.
    ShortReadBeforeOwnEntry,
    /// Grants a short read to a request that does not allow it, such as that of a recovery.
    ShortReadUnmarked,
    /// Requests a short read while recovering.
    ShortReadWhileRecovering,
    /// Starts a new term although only a minority suspects the leader.
    SuspectWithoutQuorum,
    /// Campaigns early while recovering.
    SuspectWhileRecovering,
    /// Campaigns early before a committed configuration change is applied.
    SuspectBeforeChange,
    /// Learns of a commit from a pre-vote in a later term, and stays in its own term.
    CommitWithoutTerm,
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static ASSERTING: std::cell::Cell<bool> = const { std::cell::Cell::new(true) };
}

/// Runs `simulation` on this thread with the core's assertions disabled, so that the simulation
/// itself must find a planted bug.
#[cfg(feature = "planted-bugs")]
pub fn without_asserts<T>(simulation: impl FnOnce() -> T) -> T {
    /// Re-enables the assertions, even if the simulation panics.
    struct RestoreOnDrop(bool);
    impl Drop for RestoreOnDrop {
        fn drop(&mut self) {
            ASSERTING.set(self.0);
        }
    }
    let _restore = RestoreOnDrop(ASSERTING.replace(false));
    simulation()
}

/// Whether the core checks its own invariants.
#[cfg(feature = "planted-bugs")]
pub(crate) fn asserting() -> bool {
    ASSERTING.get()
}

/// Whether the core checks its own invariants.
#[cfg(not(feature = "planted-bugs"))]
pub(crate) const fn asserting() -> bool {
    true
}

/// An assertion that [`without_asserts`] can disable.
macro_rules! invariant {
    ($($claim:tt)*) => {
        if $crate::planted::asserting() {
            assert!($($claim)*);
        }
    };
}
pub(crate) use invariant;

impl Raft {
    /// Plants a bug, and removes the one that was planted before.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) {
        self.bug = Some(bug);
        self.sealed |= bug == Bug::ForgetSeal;
        self.switch_to_configuration(self.configuration.clone());
    }

    /// Whether this member has the bug.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Whether this member has the bug.
    #[cfg(not(feature = "planted-bugs"))]
    #[allow(clippy::unused_self, reason = "keeps the signature it has with `planted-bugs`")]
    pub(crate) const fn has_bug(&self, _: Bug) -> bool {
        false
    }

    pub(crate) fn request_votes_if_candidate(&mut self) {
        if self.role == Role::Candidate {
            self.request_votes();
        }
    }
}

impl Persistence {
    pub(crate) fn skip_unless_voted(&mut self, state: HardState) {
        if state != self.sent && state.vote.is_none() {
            (self.sent, self.durable) = (state, state);
        }
    }
}

impl Configuration {
    pub(crate) fn with_learners_as_voters(self) -> Self {
        Self::new(self.members(), []).ok().filter(|_| !self.is_joint()).unwrap_or(self)
    }
}
