//! The one error type of a [`Db`](super::Db).

use std::error::Error as StdError;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::open::WAL;
use crate::{Fatal, ImportError, LeaseId, OpenError};

/// The result of a call on a [`Db`](super::Db).
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error, as the body of a transaction returns it.
pub type BoxError = Box<dyn StdError + Send + Sync>;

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
    /// The revision does not exist yet, or the store has gone back in time.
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
         keys or raise the quota; if you have set a retention, also compact"
    )]
    QuotaExceeded {
        /// The bytes that the write needs.
        added: u64,
        /// The bytes in use.
        used: u64,
        /// The quota.
        quota: u64,
    },
    /// The disk has no space for the write. With the default retention, the store may have
    /// compacted its history in an attempt to make room.
    #[error(transparent)]
    DiskFull(FileError),
    /// The lease has expired, was revoked, or has never existed.
    #[error("lease {0} has expired or does not exist; grant a new one")]
    LeaseNotFound(LeaseId),
    /// Too many asynchronous writes are waiting.
    #[error("too many asynchronous writes are waiting; await some of them, and retry")]
    QueueFull,
    /// An earlier write has failed with this error, and its [`Pending`](super::Pending) was
    /// dropped. The next blocking write returns this instead of writing, and so does
    /// [`Db::close`](super::Db::close).
    #[error("an earlier asynchronous write has failed, and its result was dropped: {0}")]
    Unobserved(#[source] Box<Error>),
    /// The store is closed, or the watcher has ended after another error.
    #[error("the store is closed, or the watcher has ended after an earlier error")]
    Closed,
    /// The body of a transaction has returned this error. Use `downcast_ref` to get it back.
    #[error("{0}")]
    Aborted(Arc<dyn StdError + Send + Sync>),
    /// The call cannot work with these arguments. The text says why.
    #[error("{0}")]
    Invalid(String),
    /// The store is open already. The text names the process, if it is known.
    #[error(transparent)]
    Locked(FileError),
    /// Durable data is damaged or missing.
    #[error(transparent)]
    Corrupt(FileError),
    /// The operating system has reported another error.
    #[error(transparent)]
    Io(FileError),
    /// There is no store, and [`Options::create`](super::Options::create) is off.
    #[error("{} has no `Db`; check the path, and whether its disk is mounted", .0.display())]
    NotFound(PathBuf),
}

/// The details of [`Error::Io`], [`Error::Corrupt`], [`Error::Locked`] and [`Error::DiskFull`].
///
/// Its text says what has failed, why, and what to do. Its `source`, which is also that of the
/// [`Error`], is the error of the layer below, if there was one. The operating system's
/// [`io::Error`] ends that chain.
#[derive(Clone, Debug)]
pub struct FileError(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    path: PathBuf,
    /// What has failed, and why.
    text: String,
    advice: &'static str,
    kind: ErrorKind,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl FileError {
    /// The file or directory that the error concerns.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// The kind that the operating system has reported, or else the nearest one. It is always
    /// `InvalidData` for [`Error::Corrupt`], and `ResourceBusy` for [`Error::Locked`].
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    pub(super) fn new(path: &Path, text: String) -> Self {
        let (path, kind) = (path.to_owned(), ErrorKind::Other);
        Self(Box::new(Details { path, text, advice: "", kind, source: None }))
    }

    pub(super) fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> Self {
        let chain = std::iter::successors(Some(&source as &dyn StdError), |&it| it.source());
        self.0.kind = chain.last().map_or(ErrorKind::Other, kind_of);
        self.0.source = Some(Arc::new(source));
        self
    }

    /// For a source whose text names the file.
    fn of(path: &Path, source: impl StdError + Send + Sync + 'static) -> Self {
        Self::new(path, source.to_string()).caused_by(source)
    }

    /// For a source whose text does not.
    fn in_file(path: &Path, source: impl StdError + Send + Sync + 'static) -> Self {
        Self::new(path, format!("{}: {source}", path.display())).caused_by(source)
    }

    pub(super) fn with_advice(mut self, advice: &'static str) -> Self {
        self.0.advice = advice;
        self
    }

    fn with_kind(mut self, kind: ErrorKind) -> Self {
        self.0.kind = kind;
        self
    }

    pub(super) fn without_advice(self) -> String {
        self.0.text
    }
}

/// The kind of the last error in a chain. A simulated disk has no error of the operating system.
fn kind_of(cause: &(dyn StdError + 'static)) -> ErrorKind {
    match cause.downcast_ref().map(revd_disk::Error::kind) {
        Some(revd_disk::Kind::Full) => ErrorKind::StorageFull,
        Some(revd_disk::Kind::NotFound) => ErrorKind::NotFound,
        Some(revd_disk::Kind::Exists) => ErrorKind::AlreadyExists,
        Some(revd_disk::Kind::Unsupported) => ErrorKind::Unsupported,
        Some(revd_disk::Kind::OtherDisk) => ErrorKind::CrossesDevices,
        _ => cause.downcast_ref().map_or(ErrorKind::Other, io::Error::kind),
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.0.text, self.0.advice)
    }
}

impl StdError for FileError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

impl Error {
    pub(super) fn disk_full(error: FileError) -> Self {
        let advice = match error.kind() {
            ErrorKind::FileTooLarge => "raise the limit on file sizes or delete keys, and retry",
            _ => "free disk space or delete keys, and retry",
        };
        let is_reported = error.kind() != ErrorKind::Other;
        let error = if is_reported { error } else { error.with_kind(ErrorKind::StorageFull) };
        Self::DiskFull(error.with_advice(advice))
    }

    fn locked(error: FileError) -> Self {
        let advice = "share one `Db` by cloning it, or use `Db::open_read_only`";
        Self::Locked(error.with_kind(ErrorKind::ResourceBusy).with_advice(advice))
    }

    pub(super) fn corrupt(error: FileError) -> Self {
        let advice =
            "restore a backup, or use `Db::salvage`; `Db::repair` helps only for a file in wal/";
        Self::Corrupt(error.with_kind(ErrorKind::InvalidData).with_advice(advice))
    }

    fn io(error: FileError) -> Self {
        let advice = match error.kind() {
            ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::InvalidFilename => "check the path",
            ErrorKind::PermissionDenied => "check its owner and permissions",
            ErrorKind::ReadOnlyFilesystem => "mount it writable, or use `Db::open_read_only`",
            ErrorKind::Unsupported => "use another file system",
            _ => "check the disk and the limits of the process, and retry",
        };
        Self::Io(error.with_advice(advice))
    }

    /// Replaces advice that cannot help after `call` has failed.
    pub(super) fn of_call(self, call: Call) -> Self {
        match (self, call) {
            (Self::Locked(error), _) => Self::Locked(error.with_advice("close the store first")),
            (Self::Corrupt(error), Call::Repair) => {
                Self::Corrupt(error.with_advice("use `Db::salvage`, or restore a backup"))
            }
            (Self::Corrupt(error), Call::Salvage) => Self::Corrupt(
                error.with_advice("the store cannot be salvaged, so restore a backup"),
            ),
            (error, _) => error,
        }
    }

    /// Converts an error of the store in the file `path`.
    pub(super) fn of_store(fatal: Fatal, path: &Path) -> Self {
        match fatal {
            Fatal::Full { .. } => Self::disk_full(FileError::in_file(path, fatal)),
            Fatal::TooLarge { .. } => Self::Invalid(fatal.to_string()),
            Fatal::Tree(revd_btree::Error::Corrupt(error)) => {
                Self::corrupt(FileError::of(path, error))
            }
            Fatal::Tree(revd_btree::Error::Disk(error)) if !error.is_full() => error.into(),
            _ if fatal.is_corruption() => Self::corrupt(FileError::in_file(path, fatal)),
            _ => Self::io(FileError::in_file(path, fatal)),
        }
    }

    pub(super) fn of_open(error: OpenError, path: &Path) -> Self {
        use revd_btree::OpenError as Tree;
        match error {
            OpenError::Rebuild(fatal) => Self::of_store(fatal, path),
            OpenError::Tree(Tree::Disk(error)) => error.into(),
            OpenError::Tree(Tree::Corrupt(error)) => Self::corrupt(FileError::of(path, error)),
            // The options are valid, so the file could not be given its first blocks.
            OpenError::Tree(error @ (Tree::Options(_) | Tree::Busy { .. })) => {
                Self::io(FileError::in_file(path, error))
            }
            error => Self::Invalid(error.to_string()),
        }
    }

    pub(super) fn of_import(error: ImportError, path: &Path) -> Self {
        let text = format!("cannot write the copy {}: {error}", path.display());
        let variant = if error.is_full() { Self::disk_full } else { Self::io };
        variant(FileError::new(path, text).caused_by(error))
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

    pub(super) fn newer_release(path: &Path) -> Self {
        Self::Invalid(format!("{} was written by a newer release of revd-mvcc", path.display()))
    }

    pub(super) fn in_transaction() -> Self {
        let text = "this call of a `Db` would wait for the transaction that it is made in; write \
                    through the `Transaction`, or make the call afterwards";
        Self::Invalid(text.to_owned())
    }

    pub(super) fn missing(path: &Path) -> Self {
        Self::corrupt(FileError::new(path, format!("{} is missing", path.display())))
    }
}

/// For functions that return [`io::Result`]. `downcast` gets the `Error` back.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::DiskFull(it) | Error::Locked(it) | Error::Corrupt(it) | Error::Io(it) => {
                it.kind()
            }
            Error::QuotaExceeded { .. } => ErrorKind::QuotaExceeded,
            Error::NotFound(_) | Error::LeaseNotFound(_) => ErrorKind::NotFound,
            Error::QueueFull => ErrorKind::ResourceBusy,
            Error::Invalid(_) | Error::FutureRevision { .. } => ErrorKind::InvalidInput,
            _ => ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

impl From<revd_disk::Error> for Error {
    fn from(error: revd_disk::Error) -> Self {
        let variant = match error.kind() {
            revd_disk::Kind::Full => Self::disk_full,
            revd_disk::Kind::Locked => Self::locked,
            revd_disk::Kind::UnexpectedEnd => Self::corrupt,
            _ => Self::io,
        };
        variant(FileError::new(error.path(), error.to_string()).caused_by(error))
    }
}

/// Conversions that would make the WAL's types part of the API if they were `From`.
impl Error {
    /// Converts an error of the WAL that is beside the file `tree`.
    pub(super) fn of_wal(error: revd_wal::Error, tree: &Path) -> Self {
        match error {
            revd_wal::Error::Disk(error) => error.into(),
            revd_wal::Error::Corrupt(error) => {
                Self::corrupt(FileError::of(&error.path.clone(), error))
            }
            error => Self::io(FileError::in_file(&tree.with_file_name(WAL), error)),
        }
    }

    pub(super) fn of_wal_open(error: revd_wal::OpenError) -> Self {
        match error {
            revd_wal::OpenError::Disk(error) => error.into(),
            revd_wal::OpenError::Corrupt(error) => {
                Self::corrupt(FileError::of(&error.path.clone(), error))
            }
            revd_wal::OpenError::Absent { dir } => Self::missing(&dir),
            error => Self::Invalid(error.to_string()),
        }
    }
}
