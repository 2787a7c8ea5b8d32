//! The errors of an import, a restore or a live migration.

use std::path::PathBuf;

/// An error from an import, a restore or a live migration. etcd's files are never modified.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file system operation failed.
    #[error(transparent)]
    Disk(#[from] revd_disk::Error),
    /// The directory has no WAL files.
    #[error(
        "no etcd WAL found in {}: if etcd used a separate WAL directory, set --wal-dir",
        .0.display()
    )]
    NoLog(PathBuf),
    /// The member was added to a cluster, and stopped before it received anything.
    #[error(
        "the WAL in {} has no entries: the member was stopped before it received any; remove its \
         data directory and WAL, and start it with --initial-cluster-state=existing",
        .0.display()
    )]
    EmptyLog(PathBuf),
    /// Reading a WAL file failed.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// A file is corrupt, or was copied while etcd was writing to it.
    #[error(
        "{} is corrupt, or was copied while etcd was writing to it: {what}; copy it again from a \
         stopped member, or restore a snapshot",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The database cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Database {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        error: revd_bolt::Error,
    },
    /// A snapshot in revd's own format is corrupt or truncated.
    #[error("cannot read snapshot {}: {error}; use another copy", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        error: revd_mvcc::store::ImportError,
    },
    /// Entries are missing between the database and the WAL.
    #[error(
        "gap between the database (ends at entry {needed}) and the WAL (starts after entry \
         {found}): WAL files are missing, or the WAL belongs to a different database"
    )]
    Gap {
        /// The index before the WAL's first entry.
        found: u64,
        /// The last entry in the database.
        needed: u64,
    },
    /// A WAL entry is invalid or cannot be translated.
    #[error("cannot import entry {index} of etcd's WAL: {what}")]
    Entry {
        /// The index.
        index: u64,
        /// What is wrong with it.
        what: String,
    },
    /// The source cluster has compacted revisions that the live migration still needs.
    #[error(
        "the source cluster has compacted its history up to revision {compacted}, but this \
         cluster is at revision {has}: a new snapshot is needed"
    )]
    Behind {
        /// The revision of this cluster.
        has: i64,
        /// The oldest revision that the source still has.
        compacted: i64,
    },
    /// The watch on the source cluster was cancelled, or sent a malformed response.
    #[error("the watch on the source cluster failed: {0}")]
    Watch(String),
    /// Reading this cluster's own keys failed.
    #[error("cannot read this cluster's keys: {0}")]
    Here(#[from] revd_mvcc::store::ReadError),
    /// The caller aborted the operation, for example after a leader change.
    #[error("replication from the source cluster was aborted: {0}")]
    Ended(String),
    /// The caller has cancelled a restore.
    #[error("the restore was cancelled")]
    Cancelled,
    /// The new member's files cannot be created.
    #[error("cannot create the new member's files: {0}")]
    Write(#[from] revd_replica::OpenError),
}

impl From<revd_mvcc::store::ImportError> for Error {
    fn from(error: revd_mvcc::store::ImportError) -> Self {
        Self::Write(error.into())
    }
}
