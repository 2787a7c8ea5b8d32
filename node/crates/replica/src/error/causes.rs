//! What the errors of a member refer to.

use revd_mvcc::store::ImportError;

use crate::checkpoint_meta::CheckpointMetaError;

/// The part of its data that a member has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The WAL, or part of it. The tree is intact.
    Log,
    /// The tree, which is corrupt.
    Tree,
    /// The files are intact, but their state is not the cluster's.
    State,
}

/// Why a snapshot could not be received.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// Another snapshot is being received or waits to be installed.
    #[error("another snapshot is being received or installed")]
    Busy,
    /// The stream is invalid, or the snapshot file could not be written.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The stream is complete, but its checkpoint metadata is invalid.
    #[error("the received snapshot is invalid: {0}")]
    Note(#[from] CheckpointMetaError),
}
