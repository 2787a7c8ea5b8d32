//! Why the files of etcd cannot be taken over.

use std::path::PathBuf;

/// Why the files of etcd cannot be taken over. They are never changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The file system refuses.
    #[error(transparent)]
    Disk(#[from] revd_disk::Error),
    /// There is no file of a log.
    #[error(
        "there is no log of etcd in {}: if it has a place of its own, name that with --wal-dir",
        .0.display()
    )]
    NoLog(PathBuf),
    /// The member was added to a cluster, and stopped before it received anything.
    #[error(
        "the WAL in {} has no entries: the member was stopped before it received any. Remove its \
         data directory and WAL, and start it with --initial-cluster-state=existing",
        .0.display()
    )]
    EmptyLog(PathBuf),
    /// A file cannot be read to its end.
    #[error("cannot read {}: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        error: std::io::Error,
    },
    /// A file is damaged, or was copied while etcd wrote to it.
    #[error(
        "{} is damaged, or was copied while etcd wrote to it: {what}. Take another copy of a \
         stopped member, or begin with a snapshot",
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
        /// Why not.
        #[source]
        error: revd_bolt::Error,
    },
    /// Entries are missing between the database and the log.
    #[error(
        "gap between the database (ends at entry {needed}) and the WAL (starts after entry \
         {found}): WAL files are missing, or the WAL belongs to a different database"
    )]
    Gap {
        /// The entry before the first one that the log has.
        found: u64,
        /// The last entry in the database.
        needed: u64,
    },
    /// An entry of the log cannot be understood.
    #[error("entry {index} of etcd's log cannot be understood: {what}")]
    Entry {
        /// The index.
        index: u64,
        /// What is wrong with it.
        what: String,
    },
    /// A watch cannot go on, because the source has compacted what it needs.
    #[error(
        "etcd has compacted its history up to revision {compacted}, and the cluster that follows \
         has it up to {has}: it needs a snapshot"
    )]
    Behind {
        /// The revision that the cluster has.
        has: i64,
        /// The oldest revision that the source still has.
        compacted: i64,
    },
    /// A watch has ended, or says what cannot be understood.
    #[error("the watch at etcd has ended: {0}")]
    Watch(String),
    /// The cluster that follows cannot be read.
    #[error("cannot read the keys that are here: {0}")]
    Here(#[from] revd_mvcc::ReadError),
    /// Somebody has ended the work, such as another leader.
    #[error("the work was ended: {0}")]
    Ended(String),
    /// The files of the new member cannot be written.
    #[error("cannot write the files of the new member: {0}")]
    Write(#[from] revd_replica::OpenError),
}

impl From<revd_mvcc::ImportError> for Error {
    fn from(error: revd_mvcc::ImportError) -> Self {
        Self::Write(error.into())
    }
}
