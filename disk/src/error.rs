//! The error type of all disk operations: the operation, the path, the offset and the cause.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// A file system operation: the one that failed in an [`Error`], or the one that a
/// [`Fault`](crate::Fault) applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operation {
    /// Opening or creating a file.
    Open,
    /// Creating a directory and its parents.
    CreateDir,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// Listing a directory.
    List,
    /// Checking whether a path exists.
    Exists,
    /// Making the entries of a directory durable.
    SyncDir,
    /// Making a path absolute.
    Absolute,
    /// Taking an exclusive lock.
    Lock,
    /// Creating or reading a symbolic link to a directory.
    Link,
    /// Querying the length of a file.
    Length,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Making the content of a file durable.
    Sync,
    /// Reserving disk space.
    Allocate,
    /// Freeing the disk space of a range.
    PunchHole,
    /// Changing the length of a file.
    Truncate,
    /// Querying how much disk space a file uses.
    Allocated,
    /// Mapping a file into memory.
    Map,
    /// Setting a mark on a file, or looking for the marks of other handles.
    Mark,
}

impl Operation {
    fn verb(self) -> &'static str {
        match self {
            Operation::Open => "open",
            Operation::CreateDir => "create directory",
            Operation::Rename => "rename",
            Operation::Remove => "remove",
            Operation::List => "list",
            Operation::Exists => "look up",
            Operation::SyncDir => "sync directory",
            Operation::Absolute => "resolve the absolute path of",
            Operation::Lock => "lock",
            Operation::Link => "link",
            Operation::Length => "get the length of",
            Operation::Read => "read",
            Operation::Write => "write",
            Operation::Sync => "sync",
            Operation::Allocate => "allocate space for",
            Operation::PunchHole => "punch a hole in",
            Operation::Truncate => "truncate",
            Operation::Allocated => "get the size on disk of",
            Operation::Map => "map",
            Operation::Mark => "mark",
        }
    }
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// The disk or the user's quota is full. The call destroyed no earlier content; the same call
    /// may succeed once there is space.
    Full,
    /// Another holder has the lock.
    Locked,
    /// The path does not exist.
    NotFound,
    /// The path exists but must not.
    Exists,
    /// The file ends before the end of the range to be read.
    UnexpectedEnd,
    /// An earlier write or sync through this handle failed. The content of the file is unknown
    /// until it is opened again.
    Poisoned,
    /// The operating system or the file system does not support the operation.
    Unsupported,
    /// The destination of a rename is on another file system.
    OtherDisk,
    /// The simulated machine has lost its power.
    Crashed,
    /// Any other error; see the source.
    Io,
}

/// A failed operation, with its path, its offset and the reason.
///
/// ```
/// use revd_disk::{Disk, Error, Open, Real};
///
/// let error: Error = Real::new().open("/does/not/exist".as_ref(), Open::read()).unwrap_err();
/// assert!(error.is_not_found());
/// assert_eq!(error.to_string(), "cannot open /does/not/exist: not found");
/// ```
pub struct Error(Box<Inner>);

struct Inner {
    operation: Operation,
    path: PathBuf,
    offset: Option<u64>,
    kind: Kind,
    /// The process that holds the lock.
    holder: Option<u32>,
    source: Option<io::Error>,
}

impl Clone for Error {
    /// Copies the error for another caller that waited for the same operation.
    fn clone(&self) -> Error {
        let Inner { operation, ref path, offset, kind, holder, ref source } = *self.0;
        let source = source.as_ref().map(|source| match source.raw_os_error() {
            Some(number) => io::Error::from_raw_os_error(number),
            None => io::Error::new(source.kind(), source.to_string()),
        });
        let path = path.clone();
        Error(Box::new(Inner { operation, path, offset, kind, holder, source }))
    }
}

impl Error {
    /// An error that did not come from the operating system.
    #[must_use]
    pub fn new(operation: Operation, path: &Path, kind: Kind) -> Error {
        let path = path.to_owned();
        let (offset, holder, source) = (None, None, None);
        Error(Box::new(Inner { operation, path, offset, kind, holder, source }))
    }

    /// An operating system error; `source` determines the kind.
    #[must_use]
    pub fn from_io(operation: Operation, path: &Path, source: io::Error) -> Error {
        let kind = match source.kind() {
            io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::FileTooLarge => Kind::Full,
            io::ErrorKind::NotFound => Kind::NotFound,
            io::ErrorKind::AlreadyExists => Kind::Exists,
            io::ErrorKind::UnexpectedEof => Kind::UnexpectedEnd,
            io::ErrorKind::Unsupported => Kind::Unsupported,
            io::ErrorKind::CrossesDevices => Kind::OtherDisk,
            _ => Kind::Io,
        };
        let mut error = Error::new(operation, path, kind);
        error.0.source = Some(source);
        error
    }

    /// The same error, with the offset in the file where the operation failed.
    #[must_use]
    pub fn at(mut self, offset: u64) -> Error {
        self.0.offset = Some(offset);
        self
    }

    /// The same error, with the process that holds the lock, if known.
    #[must_use]
    pub(crate) fn held_by(mut self, process: Option<u32>) -> Error {
        self.0.holder = process;
        self
    }

    /// The operation that failed.
    #[must_use]
    pub fn operation(&self) -> Operation {
        self.0.operation
    }

    /// The file or directory on which the operation failed.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// The offset in the file, for reads, writes and other operations on a range.
    #[must_use]
    pub fn offset(&self) -> Option<u64> {
        self.0.offset
    }

    /// Why the operation failed.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// True if the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.kind == Kind::Full
    }

    /// True if a read has failed because the device cannot return the bytes (`EIO`), or because
    /// the file ends before them.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        let number = self.0.source.as_ref().and_then(io::Error::raw_os_error);
        self.operation() == Operation::Read
            && (self.kind() == Kind::UnexpectedEnd || number == Some(libc::EIO))
    }

    /// True if the process or the system has too many open files. The call has changed nothing.
    #[must_use]
    pub fn is_out_of_descriptors(&self) -> bool {
        let number = self.0.source.as_ref().and_then(io::Error::raw_os_error);
        matches!(number, Some(libc::EMFILE | libc::ENFILE))
    }

    /// True if another holder has the lock.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.0.kind == Kind::Locked
    }

    /// The process that holds the lock, which may be this one. `None` if the operating system does
    /// not report it, as when the process runs on another machine or in another container.
    #[must_use]
    pub fn holder(&self) -> Option<u32> {
        self.0.holder
    }

    /// True if the path does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.0.kind == Kind::NotFound
    }

    /// True if the simulated machine has lost its power.
    #[must_use]
    pub fn is_crashed(&self) -> bool {
        self.0.kind == Kind::Crashed
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}", self.0.operation.verb(), self.0.path.display())?;
        if let Some(offset) = self.0.offset {
            write!(f, " at offset {offset}")?;
        }
        let reason = match self.0.kind {
            Kind::Full => "out of disk space",
            Kind::Locked => match self.0.holder {
                Some(process) if process == std::process::id() => {
                    "this process has locked it already"
                }
                Some(process) => return write!(f, ": process {process} has locked it"),
                None => "this or another process has locked it",
            },
            Kind::NotFound => "not found",
            Kind::Exists => "it already exists",
            Kind::UnexpectedEnd => "unexpected end of file",
            Kind::Poisoned => "an earlier write or sync of this file failed",
            Kind::Unsupported => "not supported by the file system",
            Kind::OtherDisk => "the destination is on another file system",
            Kind::Crashed => "the simulated machine has crashed",
            Kind::Io => match &self.0.source {
                Some(source)
                    if self.0.operation == Operation::Map
                        && source.raw_os_error() == Some(libc::ENODEV) =>
                {
                    "the file system does not support shared memory mappings; use a local one, \
                     or a volume instead of a shared folder"
                }
                Some(source) if source.raw_os_error() != Some(libc::EIO) => {
                    return write!(f, ": {source}");
                }
                _ => "input/output error",
            },
        };
        write!(f, ": {reason}")
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("operation", &self.0.operation)
            .field("path", &self.0.path)
            .field("offset", &self.0.offset)
            .field("kind", &self.0.kind)
            .field("holder", &self.0.holder)
            .field("source", &self.0.source)
            .finish()
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source.as_ref().map(|source| source as _)
    }
}
