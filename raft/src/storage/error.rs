//! The errors of the storage and the driver.

use std::path::PathBuf;

use crate::{FormatError, Index, NodeId, RaftError, StartError};

/// Why a member cannot start or continue, or rejects a message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file cannot be read or written.
    #[error(transparent)]
    Disk(#[from] revd_wal::disk::Error),
    /// The log cannot be opened: for example, it is corrupt or in use.
    #[error(transparent)]
    Open(#[from] revd_wal::OpenError),
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] revd_wal::Error),
    /// Durable data is damaged or missing.
    #[error("{} {what}; replace this member by a new one with another ID", path.display())]
    Corrupt {
        /// The file or the directory.
        path: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The directory has the data of another member.
    #[error("{} belongs to member {found}, not to {expected}", path.display())]
    OtherMember {
        /// The directory.
        path: PathBuf,
        /// The ID in the settings.
        expected: NodeId,
        /// The ID in the directory.
        found: NodeId,
    },
    /// The member of a new cluster is not among its initial members.
    #[error("member {0} is not among the initial members; to join a cluster, pass none")]
    NotInitialMember(NodeId),
    /// A message cannot be decoded. The member can continue.
    #[error("invalid message: {0}")]
    Message(#[from] FormatError),
    /// The sender of a message was founded with other initial members. The member can continue.
    #[error(
        "member {0} belongs to another cluster; a member that joins has no initial members, and \
         starts with an empty directory"
    )]
    OtherCluster(NodeId),
    /// The sender or the recipient of a message had another directory. The others can continue.
    #[error(
        "member {0} has lost its directory, and with it its votes and entries; start it with that \
         directory, or remove it and add a member with a new ID"
    )]
    LostDirectory(NodeId),
    /// The settings or the stored state are invalid.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The core has reported an error for which [`RaftError::is_fatal`] is true.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// [`StateMachine::restore`](super::StateMachine::restore) has failed.
    #[error("cannot restore the state machine from its snapshot: {0}")]
    Restore(Box<dyn std::error::Error + Send + Sync>),
    /// A [`State`](super::State) has failed.
    #[error("the state machine has failed: {0}")]
    State(std::io::Error),
    /// A durable [`State`](super::State) is older than the log's start, or newer than its end.
    #[error(
        "the state machine is at index {applied}, but the log in {} continues only {first} to \
         {last}; open both from the same copy, or replace this member by one with another ID",
        path.display()
    )]
    OtherState {
        /// The directory.
        path: PathBuf,
        /// What the state has reported.
        applied: Index,
        /// The index of the last snapshot.
        first: Index,
        /// The end of the log.
        last: Index,
    },
    /// A durable [`State`](super::State) does not report the index that it was given.
    #[error(
        "after State::{method}, State::applied returns {found}, but must return {expected}; make \
         the state machine store each index with its data, also one that changes nothing else; \
         replace the member if its state has the effects of commands after {found}"
    )]
    WrongApplied {
        /// The method that was called; `apply` also stands for `apply_batch`.
        method: &'static str,
        /// The last index that the state has accepted.
        expected: Index,
        /// What the state has reported.
        found: Index,
    },
    /// [`State::apply_batch`](super::State::apply_batch) has too few or too many responses.
    #[error(
        "State::apply_batch has pushed {responses} responses for {commands} commands; make it push \
         one for each command that it applies, and open the member again"
    )]
    WrongResponses {
        /// The length of the batch.
        commands: usize,
        /// The number of responses.
        responses: usize,
    },
}

impl Error {
    /// Whether the disk or the table of open files is full. The same call may then succeed later.
    #[must_use]
    pub fn is_full(&self) -> bool {
        match self {
            Self::Disk(error)
            | Self::Open(revd_wal::OpenError::Disk(error))
            | Self::Log(revd_wal::Error::Disk(error)) => {
                error.is_full() || error.is_out_of_descriptors()
            }
            Self::State(error) => error.kind() == std::io::ErrorKind::StorageFull,
            _ => false,
        }
    }
}
