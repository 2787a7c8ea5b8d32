//! The one error type of a [`Db`](super::Db).

use std::error::Error as StdError;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{Fatal, ImportError, LeaseId, OpenError};

/// The result of a call on a [`Db`](super::Db).
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error, as the body of a transaction returns it.
pub type BoxError = Box<dyn StdError + Send + Sync>;

/// The ends of texts that have their own advice; see [`Error::of_call`].
const CLOSE_ADVICE: &str = "close the store first";
const RESTORE_ADVICE: &str = "restore a backup";

/// The calls that the usual advice for an error names.
#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    OpenReadOnly,
    Repair,
    Salvage,
}

/// Why a call has failed.
///
/// After [`Error::Corrupt`] or [`Error::Io`] from a write, that write may or may not have taken
/// effect, and all further writes fail until the store is opened again. If the cause was a full
/// disk, as with copy-on-write, they fail only until there is space. After any other error,
/// nothing was changed. Only [`Error::DiskFull`] may follow a compaction, if the freed space is too
/// fragmented, or a snapshot or another program has kept it.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The history no longer has the revision.
    #[error(
        "revision {revision} has been compacted; read the keys again at revision {oldest} or later"
    )]
    Compacted {
        /// The revision that was needed.
        revision: i64,
        /// The oldest one that is left.
        oldest: i64,
    },
    /// The revision does not exist yet.
    #[error("revision {revision} does not exist yet; the latest one is {latest}")]
    FutureRevision {
        /// The revision in the call.
        revision: i64,
        /// The latest one.
        latest: i64,
    },
    /// The write would exceed the [quota](super::Options::quota).
    #[error(
        "cannot add {added} bytes: the store uses {used} bytes of its quota of {quota}; delete \
         keys or raise the quota; with manual retention, also compact"
    )]
    QuotaExceeded {
        /// The bytes that the write needs.
        added: u64,
        /// The bytes in use.
        used: u64,
        /// The quota.
        quota: u64,
    },
    /// The disk has no space for the write. The text names the file. Unless retention is manual,
    /// the store may have compacted its history in an attempt to make room.
    #[error("{0}; free disk space or delete keys, and retry")]
    DiskFull(String),
    /// The lease has expired, was revoked, or has never existed.
    #[error("lease {0} has expired or does not exist; grant a new one")]
    LeaseNotFound(LeaseId),
    /// Too many asynchronous writes are waiting.
    #[error("too many asynchronous writes are waiting; await some of them, and retry")]
    QueueFull,
    /// The watcher has ended, because the store was closed or after another error.
    #[error("the watcher has ended, because the store was closed or after an earlier error")]
    Closed,
    /// The body of a transaction has returned this error. Use `downcast_ref` to get it back.
    #[error("{0}")]
    Aborted(Arc<dyn StdError + Send + Sync>),
    /// The call cannot work with these arguments. The text says why.
    #[error("{0}")]
    Invalid(String),
    /// The store is open already. The text names the process, if it is known.
    #[error("{0}{advice}", advice = locked_advice(.0))]
    Locked(String),
    /// Durable data is damaged or missing. The text names the file.
    #[error("{0}{advice}", advice = corrupt_advice(.0))]
    Corrupt(String),
    /// The operating system has reported another error. The text names the file.
    #[error("{0}")]
    Io(String),
    /// There is no store, and [`Options::create`](super::Options::create) is off.
    #[error("{} has no `Db`; check the path, and whether its disk is mounted", .0.display())]
    NotFound(PathBuf),
}

fn locked_advice(text: &str) -> &'static str {
    let usual = "; share one `Db` by cloning it, or use `Db::open_read_only`";
    if text.ends_with(CLOSE_ADVICE) { "" } else { usual }
}

fn corrupt_advice(text: &str) -> &'static str {
    let usual =
        "; restore a backup, or use `Db::salvage`; `Db::repair` helps only for a file in wal/";
    if text.ends_with(RESTORE_ADVICE) { "" } else { usual }
}

impl Error {
    /// Replaces advice that cannot help after `call` has failed. The new advice is part of the
    /// text, because callers match on these variants, which can get no further field.
    pub(super) fn of_call(self, call: Call) -> Self {
        match (self, call) {
            (Self::Locked(text), _) => Self::Locked(format!("{text}; {CLOSE_ADVICE}")),
            (Self::Corrupt(text), Call::Repair) => {
                Self::Corrupt(format!("{text}; use `Db::salvage`, or {RESTORE_ADVICE}"))
            }
            (Self::Corrupt(text), Call::Salvage) => {
                Self::Corrupt(format!("{text}; the store cannot be salvaged, so {RESTORE_ADVICE}"))
            }
            (error, _) => error,
        }
    }

    /// Converts an error of the store in the file `path`.
    pub(super) fn of_store(fatal: Fatal, path: &Path) -> Self {
        let text = format!("{}: {fatal}", path.display());
        match fatal {
            Fatal::Full { .. } => Self::DiskFull(text),
            Fatal::TooLarge { .. } => Self::Invalid(fatal.to_string()),
            Fatal::Tree(revd_btree::Error::Corrupt(error)) => Self::Corrupt(error.to_string()),
            Fatal::Tree(revd_btree::Error::Disk(error)) if !error.is_full() => error.into(),
            _ if fatal.is_corruption() => Self::Corrupt(text),
            _ => Self::Io(text),
        }
    }

    pub(super) fn of_open(error: OpenError, path: &Path) -> Self {
        use revd_btree::OpenError as Tree;
        match error {
            OpenError::Rebuild(fatal) => Self::of_store(fatal, path),
            OpenError::Tree(Tree::Disk(error)) => error.into(),
            OpenError::Tree(Tree::Corrupt(error)) => Self::Corrupt(error.to_string()),
            // The options are valid, so the file could not be given its first blocks.
            OpenError::Tree(error @ (Tree::Options(_) | Tree::Busy { .. })) => {
                Self::Io(format!("{}: {error}", path.display()))
            }
            error => Self::Invalid(error.to_string()),
        }
    }

    pub(super) fn of_import(error: ImportError, path: &Path) -> Self {
        let text = format!("cannot write the copy {}: {error}", path.display());
        if error.is_full() { Self::DiskFull(text) } else { Self::Io(text) }
    }

    /// Converts the error of a transaction's body, which may be one of the store's.
    pub(super) fn of_body(error: BoxError) -> Self {
        error.downcast().map_or_else(|other| Self::Aborted(other.into()), |own| *own)
    }

    pub(super) fn of_panic(panic: &(dyn std::any::Any + Send)) -> Self {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        Self::of_body(
            format!("the transaction has panicked: {}", text.unwrap_or("no message")).into(),
        )
    }

    pub(super) fn in_transaction() -> Self {
        let text = "this call of a `Db` would wait for the transaction that it is made in; write \
                    through the `Transaction`, or make the call afterwards";
        Self::Invalid(text.to_owned())
    }

    pub(super) fn missing(path: &Path) -> Self {
        Self::Corrupt(format!("{} is missing", path.display()))
    }
}

/// For functions that return [`std::io::Result`]. `downcast` gets the `Error` back.
impl From<Error> for std::io::Error {
    fn from(error: Error) -> Self {
        use std::io::ErrorKind;
        let kind = match error {
            Error::DiskFull(_) => ErrorKind::StorageFull,
            Error::QuotaExceeded { .. } => ErrorKind::QuotaExceeded,
            Error::NotFound(_) | Error::LeaseNotFound(_) => ErrorKind::NotFound,
            Error::Locked(_) | Error::QueueFull => ErrorKind::ResourceBusy,
            Error::Corrupt(_) => ErrorKind::InvalidData,
            Error::Invalid(_) | Error::FutureRevision { .. } => ErrorKind::InvalidInput,
            _ => ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

impl From<revd_disk::Error> for Error {
    fn from(error: revd_disk::Error) -> Self {
        let text = error.to_string();
        match error.kind() {
            revd_disk::Kind::Full => Self::DiskFull(text),
            revd_disk::Kind::Locked => Self::Locked(text),
            revd_disk::Kind::UnexpectedEnd => Self::Corrupt(text),
            _ => Self::Io(text),
        }
    }
}

/// Conversions that would make the WAL's types part of the API if they were `From`.
impl Error {
    pub(super) fn of_wal(error: revd_wal::Error) -> Self {
        match error {
            revd_wal::Error::Disk(error) => error.into(),
            revd_wal::Error::Corrupt(error) => Self::Corrupt(error.to_string()),
            error => Self::Io(error.to_string()),
        }
    }

    pub(super) fn of_wal_open(error: revd_wal::OpenError) -> Self {
        match error {
            revd_wal::OpenError::Disk(error) => error.into(),
            revd_wal::OpenError::Corrupt(error) => Self::Corrupt(error.to_string()),
            revd_wal::OpenError::Absent { dir } => Self::missing(&dir),
            error => Self::Invalid(error.to_string()),
        }
    }
}
