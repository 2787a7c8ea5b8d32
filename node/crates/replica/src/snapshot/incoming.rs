//! The receiving side of a snapshot transfer.

use revd_mvcc::store::{Import, ImportError, ImportedSnapshot, SnapshotPosition};
use revd_raft::{NodeId, Position, RaftMessage, Rpc, Term};

use super::{Claim, TreeFile};
use crate::checkpoint_meta::{CheckpointMeta, Origin};
use crate::error::causes::ReceiveError;
use crate::term_history::{self, Lineage, TermHistory};

/// A snapshot being received into a file next to the tree. All methods may block on disk I/O.
#[derive(Debug)]
pub struct Incoming {
    import: Import,
    claim: Claim,
}

impl Incoming {
    /// Starts receiving a snapshot, and deletes any leftovers of an earlier one.
    ///
    /// # Errors
    /// [`ReceiveError::Busy`] while another snapshot is being received or installed, or an I/O
    /// error if the file cannot be created.
    pub fn begin(file: &TreeFile) -> Result<Self, ReceiveError> {
        let claim = file.claim().ok_or(ReceiveError::Busy)?;
        let TreeFile { disk, path, options, .. } = file.clone();
        Import::clear(&*disk, &path)?;
        Ok(Self { import: Import::begin(disk, &path, options)?, claim })
    }

    /// Deletes the leftovers of an interrupted transfer.
    ///
    /// # Errors
    /// See [`Incoming::begin`].
    pub fn clear(file: &TreeFile) -> Result<(), ReceiveError> {
        let _claim = file.claim().ok_or(ReceiveError::Busy)?;
        Ok(Import::clear(&*file.disk, &file.path)?)
    }

    /// The position from which the sender can resume; `None` if it must start from the beginning.
    pub fn position(&self) -> Option<SnapshotPosition> {
        self.import.position()
    }

    /// Writes the next chunk, which must directly follow the previous one.
    ///
    /// # Errors
    /// [`ImportError::Chunk`]: the chunk was rejected, and the correct one may still be pushed.
    /// After any other error the transfer has failed.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), ImportError> {
        self.import.push(chunk)
    }

    /// Whether the last chunk has arrived.
    pub fn is_complete(&self) -> bool {
        self.import.is_complete()
    }

    /// Makes the snapshot durable, still in a file next to the tree.
    ///
    /// # Errors
    /// [`ReceiveError`], including when the last chunk has not arrived.
    pub fn finish(self) -> Result<Received, ReceiveError> {
        let meta = CheckpointMeta::decode(self.import.metadata().unwrap_or_default())?;
        let origin = if meta.origin == Origin::Grown { Origin::Installed } else { meta.origin };
        let (meta, (table, key)) = (CheckpointMeta { origin, ..meta }, term_history::ROW);
        let terms = TermHistory::decode(self.import.row(table, key)?);
        let imported = self.import.finish(&meta.encode())?;
        Ok(Received { imported, meta, terms, claim: self.claim })
    }
}

/// A snapshot that is complete and durable, but not yet installed.
#[derive(Debug)]
#[must_use = "the snapshot is not installed yet"]
pub struct Received {
    pub(super) imported: ImportedSnapshot,
    pub(super) meta: CheckpointMeta,
    pub(super) terms: TermHistory,
    pub(super) claim: Claim,
}

impl Received {
    /// Whether the snapshot's history has another entry in place of this one.
    pub fn contradicts(&self, entry: Position) -> bool {
        self.terms.lineage(self.meta.applied, entry) == Lineage::Diverged
    }

    /// The last entry included in the snapshot.
    pub fn position(&self) -> Position {
        self.meta.applied
    }

    /// The Raft message that announces the snapshot, as if `from` had sent it in `term`.
    pub fn raft_message(&self, from: NodeId, to: NodeId, term: Term) -> RaftMessage {
        let (position, configuration) = (self.meta.applied, self.meta.configuration.clone());
        RaftMessage { from, to, term, body: Rpc::Snapshot { position, configuration } }
    }
}
