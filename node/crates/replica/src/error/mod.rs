//! Errors that prevent a member from starting ([`OpenError`]) or force it to stop ([`Fatal`]).

pub(crate) mod causes;

use std::path::PathBuf;

use self::causes::{Lost, ReceiveError};
use crate::checkpoint_meta::CheckpointMetaError;
use crate::command::entry::EntryError;
use crate::corruption_check::Difference;

/// The remedy for a damaged member that has no peers to recover from.
pub const RESTORE_OR_SALVAGE: &str = "restore the data directory from a backup, or copy what is \
    intact with `revctl salvage DATA-DIR NEW-DIR`";

/// The remedy for a cluster without a quorum. A forced cluster lacks acknowledged writes if an
/// absent member has more than the survivor, or if the wrong survivor is chosen.
pub const FORCE_AS_LAST_RESORT: &str = "Only if no quorum can ever return, find the intact member \
    with the newest log (the highest revd_log_last_term, then revd_log_last_index, in /metrics), \
    stop all members, keep a copy of their data, and start that one with \
    --force-new-cluster; the cluster loses the writes that it lacks";

/// Why a member's files could not be opened. The attempt changed nothing, except that it may have
/// cleaned up after an interrupted write.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file system operation failed.
    #[error(transparent)]
    Disk(#[from] revd_disk::Error),
    /// The WAL could not be opened.
    #[error("cannot open the WAL: {0}")]
    Log(#[from] revd_wal::OpenError),
    /// The WAL was opened, but could not be read or written.
    #[error("cannot read or write the WAL: {0}")]
    LogUse(#[from] revd_wal::Error),
    /// A partially received snapshot could not be removed.
    #[error("cannot remove a partially received snapshot: {0}")]
    Leftover(#[from] ReceiveError),
    /// The key space could not be opened.
    #[error("cannot open the key space: {0}")]
    KeySpace(#[from] revd_mvcc::store::OpenError),
    /// The key space was opened, but could not be read.
    #[error("cannot read or write the key space: {0}")]
    KeySpaceUse(#[from] revd_mvcc::store::Fatal),
    /// Importing records into a new tree failed.
    #[error("cannot import the key space: {0}")]
    Fill(#[from] revd_mvcc::store::ImportError),
    /// The tree's checkpoint metadata cannot be decoded.
    #[error(transparent)]
    Note(#[from] CheckpointMetaError),
    /// A log entry cannot be decoded.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// Raft rejects the settings, or the state found on disk.
    #[error("cannot start Raft: {0}")]
    Consensus(#[from] revd_raft::StartError),
    /// Applying the log failed.
    #[error("cannot apply the WAL's entries: {0}")]
    Apply(#[from] Fatal),
    /// A new cluster cannot be forced from this member, because it was removed from its cluster.
    #[error("cannot force a new cluster: member {0:x} was removed from its cluster")]
    Removed(u64),
    /// A new cluster cannot be forced from this member, because it is still recovering from its
    /// peers.
    #[error(
        "cannot force a new cluster: this member is recovering lost data; use the intact member \
         with the newest data. Without one, run \
         `revctl salvage --force-new-cluster DATA-DIR NEW-DIR`"
    )]
    Refilled,
    /// The initial members are not a valid configuration: an id occurs twice.
    #[error("the initial members are not a valid configuration: {0}")]
    Founders(revd_raft::ChangeError),
    /// A WAL record is intact, but is not a Raft entry.
    #[error("WAL record {index} is not a valid Raft entry")]
    NoEntry {
        /// The index of the record.
        index: u64,
    },
    /// A file is corrupt.
    #[error("{path} is corrupt: {what}", path = path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// A file has a format that this release does not support.
    #[error("{path} has format {found}, but this release supports {known}", path = path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The format of the file.
        found: u32,
        /// The format that this release supports.
        known: u32,
    },
    /// The WAL is corrupt and cannot be recovered from peers, because they have no quorum without
    /// this member.
    #[error(
        "{source}; nothing was changed; this member cannot recover from its peers, because there \
         is no majority of voters without it: {RESTORE_OR_SALVAGE}"
    )]
    Alone {
        /// The corruption that was found.
        source: Box<OpenError>,
    },
    /// The WAL ends before the last entry applied to the tree.
    #[error(
        "the WAL ends at entry {last}, but the database has applied entry {applied}: WAL files \
         are missing or truncated"
    )]
    LogTooShort {
        /// The last index in the WAL.
        last: u64,
        /// The last index applied to the tree.
        applied: u64,
    },
    /// The WAL's last write is incomplete, although it had been acknowledged.
    #[error(
        "the last write in the WAL is damaged: the intact entries end at {last}, but entry \
         {committed} was committed"
    )]
    LastWrite {
        /// The last intact index in the WAL.
        last: u64,
        /// An index that was committed.
        committed: u64,
    },
    /// The vote file is older than the WAL.
    #[error(
        "the data directory is older than its WAL ({0}); start the member on copies of both from \
         the same time. Without those, remove it from its cluster and add it again with empty \
         directories, or if it has no peers, run `revctl salvage DATA-DIR NEW-DIR`"
    )]
    OlderThanLog(revd_raft::StartError),
    /// The WAL starts after the next entry that the tree needs.
    #[error("the WAL starts at entry {first}, but the database needs entry {needed} next")]
    LogTooLate {
        /// The first index in the WAL.
        first: u64,
        /// The index after the last one applied to the tree.
        needed: u64,
    },
}

impl OpenError {
    /// Which data is corrupt, if this is an error that recovery from peers can repair.
    #[must_use]
    pub fn lost(&self) -> Option<Lost> {
        match self {
            Self::KeySpace(error)
                if error.is_corruption() || revd_mvcc::internal::is_file_lost(error) =>
            {
                Some(Lost::Tree)
            }
            Self::KeySpace(revd_mvcc::store::OpenError::Rebuild(fatal))
            | Self::KeySpaceUse(fatal)
                if fatal.is_unreadable() =>
            {
                Some(Lost::Tree)
            }
            Self::Log(revd_wal::OpenError::Corrupt(_))
            | Self::LogUse(revd_wal::Error::Corrupt(_))
            | Self::NoEntry { .. }
            | Self::LastWrite { .. }
            | Self::LogTooShort { .. }
            | Self::LogTooLate { .. } => Some(Lost::Log),
            _ => None,
        }
    }
}

/// An error that stops the member, unless [`Fatal::is_full`]. All acknowledged writes are durable;
/// other writes may or may not be.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The key space failed.
    #[error("key space storage failed: {0}")]
    KeySpace(#[from] revd_mvcc::store::Fatal),
    /// The WAL failed.
    #[error("WAL operation failed: {0}")]
    Log(#[from] revd_wal::Error),
    /// The vote file could not be written.
    #[error("cannot write the vote file: {0}")]
    Vote(#[from] revd_disk::Error),
    /// A majority of members has applied the same entries and reached a different state.
    #[error("this member's state has diverged from the majority: {0}")]
    Differs(Difference),
    /// The log lacks entries that this member has acknowledged, so it comes from an old copy.
    #[error("this member's data directory is an old copy: {0}")]
    OldCopy(String),
    /// The member has committed entries that its leader lacks, because it was copied later.
    #[error("this member's data directory was copied later than those that elected its leader")]
    LaterCopy,
    /// Recovery from peers has finished, but its marker file could not be removed.
    #[error("cannot record the completed recovery from peers: {0}")]
    Refill(#[source] revd_disk::Error),
    /// A snapshot could not be installed.
    #[error("cannot install the received snapshot: {0}")]
    Install(#[from] revd_mvcc::store::ImportError),
    /// A snapshot was installed, but cannot be opened.
    #[error("cannot open the installed snapshot: {0}")]
    Reopen(#[from] Box<revd_mvcc::store::OpenError>),
    /// A snapshot for another member could not be started.
    #[error("cannot start a snapshot: {0}")]
    Export(#[from] revd_mvcc::store::ExportError),
    /// A committed entry cannot be decoded: a newer release wrote it, or it is corrupt.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// Raft rejected an input from the local driver, or a WAL record is not a Raft entry.
    #[error("internal Raft error: {0}")]
    Consensus(String),
    /// Data that the member needs is unreadable, and its peers have a quorum without it.
    #[error("{0}")]
    Damaged(String),
    /// The member has committed entries that its leader lacks, and may have their only copy. The
    /// leader has a quorum, so it may have acknowledged writes that this member lacks.
    #[error(
        "this member has writes that its leader lacks, and may lack the leader's; the data of one \
         side was probably restored from a copy. This data directory may have the only copy of \
         those writes, so keep it, and run `revctl snapshot save --data-dir DATA-DIR FILE`. Then \
         remove this member, and add it again with an empty directory. The manual's section \
         \"Diverged members\" shows how to bring the writes back"
    )]
    Conflict,
    /// A cluster of one member has the ids of a member of a larger one.
    #[error(
        "this member is alone, but running members of a larger cluster take it for one of theirs: \
         its data directory was emptied or replaced. Start it on the right --data-dir, or remove \
         it from their cluster and add it again with an empty one. To keep it alone, stop them"
    )]
    Emptied,
}

impl Fatal {
    /// Which data is corrupt or has diverged, if this is an error that recovery from peers can
    /// repair.
    #[must_use]
    pub fn lost(&self) -> Option<Lost> {
        match self {
            Self::KeySpace(fatal) | Self::Export(revd_mvcc::store::ExportError::Fatal(fatal))
                if fatal.is_unreadable() =>
            {
                Some(Lost::Tree)
            }
            Self::Reopen(error) if error.is_corruption() => Some(Lost::Tree),
            Self::Damaged(_) => Some(Lost::Tree),
            Self::Differs(_) | Self::LaterCopy => Some(Lost::State),
            Self::Log(revd_wal::Error::Corrupt(_)) | Self::OldCopy(_) => Some(Lost::Log),
            _ => None,
        }
    }

    /// Whether the disk was full and nothing was changed. The operation can be retried, and the
    /// member need not stop.
    #[must_use]
    pub fn is_full(&self) -> bool {
        match self {
            Self::KeySpace(fatal) => fatal.is_full(),
            Self::Log(error) => error.is_full(),
            _ => false,
        }
    }
}
