//! The storage methods of a handle: database size and quota, compaction, backups, state hashes and
//! corruption reports.

use std::sync::atomic::Ordering::Relaxed;

use revd_raft::Position;
use revd_replica::corruption_check::{Comparison, HashAt};
use revd_replica::term_history::TermHistory;
use tokio::sync::oneshot;

use super::{Handle, Request};
use crate::error::CallError;

/// A member's storage statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// The size of the database file in bytes, excluding holes and the full-disk reserve.
    pub db_size: i64,
    /// The bytes of the database file that are in use.
    pub db_in_use: i64,
    /// The storage quota in bytes, or 0 if it is disabled.
    pub quota: i64,
    /// The number of live keys.
    pub keys: i64,
    /// The number of proposals that are waiting for a response.
    pub proposals_pending: i64,
}

impl Handle {
    /// Returns storage statistics.
    pub fn sizes(&self) -> Sizes {
        Sizes {
            db_size: self.shared.db_size.load(Relaxed),
            db_in_use: self.shared.db_in_use.load(Relaxed),
            quota: self.quota().unwrap_or(0),
            keys: self.shared.view.key_count(),
            proposals_pending: self.shared.pending_proposals.get() as i64,
        }
    }

    /// Returns the storage quota in bytes, or `None` if it is disabled.
    pub fn quota(&self) -> Option<i64> {
        let quota = self.tenancy().quota(self.reloadable().quota());
        quota.map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
    }

    /// Returns whether a write that needs `cost` bytes appears to fit within the quota and on the
    /// disk. The core thread checks again when the write is proposed.
    ///
    /// If this returns false, the member raises the NOSPACE alarm, which affects the whole cluster.
    pub fn has_space(&self, cost: i64) -> bool {
        let Some(report) = self.shared.fast_paths.shortage(cost.unsigned_abs()) else {
            return true;
        };
        // If the inbox is full, the next rejected write reports the shortage. If it is closed, the
        // member has stopped.
        let _ = self.send(report);
        false
    }

    /// Waits, without a timeout, until all data compacted so far has been removed from the disk.
    ///
    /// # Errors
    /// [`CallError`] if the member is overloaded or stopping.
    pub async fn physically_compacted(&self) -> Result<(), CallError> {
        self.call_without_timeout(Request::PhysicallyCompacted).await
    }

    /// As [`Handle::physically_compacted`], and also returns the free space that the database file
    /// keeps for further writes to the file system.
    ///
    /// # Errors
    /// [`CallError`] if the member is overloaded or stopping.
    pub async fn defragment(&self) -> Result<(), CallError> {
        self.call_without_timeout(Request::Defragment).await
    }

    async fn call_without_timeout(
        &self,
        request: fn(super::Responder<()>) -> Request,
    ) -> Result<(), CallError> {
        let (responder, response) = oneshot::channel();
        self.send(request(responder))?;
        response.await.unwrap_or(Err(CallError::Stopped))
    }

    /// Returns the journal, if the member was started with one.
    pub fn journal(&self) -> Option<&revd_replica::journal::Journal> {
        self.shared.journal.get()
    }

    /// Returns the published state for a backup.
    pub(crate) async fn backup_source(&self) -> Result<revd_replica::backup::Source, CallError> {
        self.call(Request::Backup).await
    }

    /// Returns the state hashes that the consistency check compares.
    ///
    /// # Errors
    /// [`CallError`] if the member is overloaded or stopping.
    pub async fn hashes(&self) -> Result<Vec<HashAt>, CallError> {
        self.call(Request::Hashes).await
    }

    pub(crate) async fn compare_hashes(
        &self,
        others: Vec<(u64, Vec<HashAt>)>,
    ) -> Result<Comparison, CallError> {
        self.call(|responder| Request::Compare { others, responder }).await
    }

    /// Returns the last applied entry, and where the terms up to it begin.
    pub(crate) async fn term_history(&self) -> Result<(Position, TermHistory), CallError> {
        self.call(Request::Terms).await
    }

    /// Reports corruption that a read has found. If the member can recover from its peers, it stops
    /// with [`Ended::Lost`](crate::Ended::Lost). Otherwise it keeps serving the data that it has.
    pub fn damaged(&self, error: revd_mvcc::store::Fatal) {
        if error.is_unreadable() {
            // The report may be dropped: one of many is enough, and a stopping member needs none.
            let _ = self.shared.inbox.push(Request::Corrupted(error));
        }
    }
}
