//! The sending side of a snapshot transfer.

use std::sync::Arc;

use revd_mvcc::store::{Export, ExportError, SnapshotPosition};
use revd_raft::{NodeId, Position, SnapshotRequest, Term};

/// A snapshot for one member; see [`Machine::export`](crate::Machine::export).
///
/// While this value exists, the blocks of its state are not reused. Report the end of
/// the transfer with [`Consensus::sent`](crate::Consensus::sent).
#[derive(Debug)]
#[must_use = "this value keeps disk space until it is dropped"]
pub struct Outgoing {
    export: Export,
    to: NodeId,
    term: Term,
    position: Position,
    bytes: u64,
    has_started: bool,
    /// Shared with the state machine, which counts the transfers.
    _count: Arc<()>,
}

impl Outgoing {
    pub(crate) fn new(
        export: Export,
        request: &SnapshotRequest,
        position: Position,
        bytes: u64,
        count: &Arc<()>,
    ) -> Self {
        let SnapshotRequest { to, term, .. } = *request;
        Self { export, to, term, position, bytes, has_started: false, _count: Arc::clone(count) }
    }

    /// The member that receives the snapshot.
    pub fn to(&self) -> NodeId {
        self.to
    }

    /// The term of the message that accompanies the snapshot.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The last entry included in the snapshot.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The approximate size: the bytes in use in the tree.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The next chunk, of about `budget` bytes; `None` after the last one. Reads the tree.
    ///
    /// # Errors
    /// [`ExportError::Released`] if the sender needs the disk space, or has installed a snapshot.
    /// [`ExportError::Fatal`] if the tree cannot be read.
    pub fn next_chunk(&mut self, budget: usize) -> Result<Option<Vec<u8>>, ExportError> {
        self.has_started = true;
        self.export.next_chunk(budget)
    }

    /// Resumes from the receiver's position, for example after a broken connection. `at` is `None`
    /// if the receiver has nothing. Returns `None` if the receiver has lost chunks that were
    /// already sent; it then needs a new snapshot.
    pub fn resume(&mut self, at: Option<&SnapshotPosition>) -> Option<Start> {
        if at.is_some_and(|at| self.export.resume(at).is_ok()) {
            self.has_started = true;
            return Some(Start::There);
        }
        (!self.has_started).then_some(Start::Anew)
    }
}

/// Where the transfer continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the beginning, as a new transfer.
    Anew,
    /// At the receiver's position.
    There,
}
