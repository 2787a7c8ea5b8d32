//! Installs a received snapshot, replacing the database file and the WAL.

use std::sync::Arc;

use revd_mvcc::Store;
use revd_mvcc::store::{Lease, OpenError, ReplacedStore};
use revd_raft::Position;

use super::{Received, TreeFile};
use crate::checkpoint_meta::CheckpointMeta;
use crate::error::Fatal;
use crate::raft_log::store::LogStore;

/// Installs and opens a snapshot. The run time grows with the number of keys.
#[derive(Debug)]
pub struct InstallJob {
    pub(crate) received: Received,
    pub(crate) file: TreeFile,
    pub(crate) log: Arc<LogStore>,
}

/// An installed snapshot, for [`Machine::installed`](crate::Machine::installed).
#[derive(Debug)]
pub struct Installation {
    pub(crate) store: Store,
    pub(crate) meta: CheckpointMeta,
}

/// The result of an installation.
#[derive(Debug)]
pub struct Installed {
    /// The snapshot's log position, for [`Consensus::installed`](crate::Consensus::installed).
    pub position: Position,
    /// The leases in the snapshot, for [`Lessor::replace`](crate::Lessor::replace).
    pub leases: Vec<(i64, Lease)>,
    /// The old state. Dropping it takes time that grows with the number of keys.
    pub retired: ReplacedStore,
}

impl InstallJob {
    /// Renames the file, empties the WAL and opens the store. Each step is durable before the next.
    pub(crate) fn run(self) -> Result<Installation, Fatal> {
        let Self { received: Received { imported, meta, claim, .. }, file, log } = self;
        imported.install()?;
        drop(claim);
        log.wal().reset(meta.applied.index.0 + 1)?;
        let TreeFile { disk, path, options, .. } = file;
        let (store, _) = Store::open(disk, &path, options).map_err(Box::<OpenError>::from)?;
        Ok(Installation { store, meta })
    }
}
