//! The store's methods for starting and cancelling snapshot exports.

use super::Store;
use crate::error::Fatal;
use crate::snapshot::{Export, ExportError};

impl Store {
    /// Publishes, and starts exporting the published state as a snapshot. `metadata` is the
    /// application's metadata, such as its log position, of at most 60 KiB. The call is cheap,
    /// because chunks are read later, on the thread that requests them.
    ///
    /// Compaction continues meanwhile, but the blocks of the exported state are not reused.
    /// At most 16 exports can exist at once.
    ///
    /// Revision, floor and metadata identify a snapshot. Use different metadata for different
    /// states, and the same on replicas with the same state.
    ///
    /// # Errors
    /// [`ExportError::TooMany`]; [`ExportError::NoteTooLong`]; [`ExportError::Fatal`] if the store
    /// has failed earlier.
    pub fn export(&mut self, metadata: &[u8]) -> Result<Export, ExportError> {
        if self.is_poisoned {
            return Err(Fatal::Poisoned.into());
        }
        self.publish();
        // The copy would give damage in the page cache a valid checksum.
        revd_btree::internal::verify_next_reads(&self.tree);
        Export::begin(&self.view, &self.exports, metadata)
    }

    /// The number of running exports.
    #[must_use]
    pub fn exports(&self) -> usize {
        self.exports.count()
    }

    /// Cancels all exports, so that their blocks can be reused. Their next chunk fails with
    /// [`ExportError::Released`].
    pub fn release_exports(&self) {
        self.exports.release();
    }
}
