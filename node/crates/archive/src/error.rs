//! Why an archive cannot be read or written.

use std::io;

use revd_mvcc::store::{ExportError, ImportError};
use revd_replica::OpenError;

use crate::{Archive, Moment, Target};

/// Why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A URL, key file, time or choice of timeline is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The location with this URL has no timeline.
    #[error("there is no archive at {0}; use the members' --archive-url")]
    Empty(String),
    /// A request to the store has failed.
    #[error("cannot {action} {url}: {source}")]
    Store {
        /// What was requested.
        action: &'static str,
        /// The file or directory.
        url: String,
        /// The store's error.
        source: io::Error,
    },
    /// A file is corrupt or missing.
    #[error("the archive file {file} is corrupt or missing: {why}")]
    Corrupt {
        /// Its name in the archive.
        file: String,
        /// What is wrong.
        why: String,
    },
    /// A file is intact, but needs another key or a newer release.
    #[error("cannot read the archive file {file}: {why}")]
    Unreadable {
        /// Its name in the archive.
        file: String,
        /// What is needed.
        why: String,
    },
    /// The archive lacks the requested state or changes.
    #[error("{}", unavailable(*.target, *.before, *.after, .damage.as_deref()))]
    Unavailable {
        /// What was requested.
        target: Target,
        /// The nearest earlier point that can be restored.
        before: Option<Moment>,
        /// The nearest later one.
        after: Option<Moment>,
        /// The corrupt file that the target needs.
        damage: Option<Box<Error>>,
    },
    /// The member's own data cannot be read.
    #[error("cannot read the member's data for the archive: {0}")]
    Member(#[from] ExportError),
    /// The restored member's files cannot be written.
    #[error("cannot write the restored data: {0}")]
    Restore(#[source] Box<OpenError>),
    /// The caller's visitor has failed.
    #[error(transparent)]
    Visitor(#[from] io::Error),
}

fn unavailable(
    target: Target,
    before: Option<Moment>,
    after: Option<Moment>,
    damage: Option<&Error>,
) -> String {
    let why = match (damage, before, after) {
        (Some(damage), ..) => format!("is not available, because {damage}"),
        (None, Some(_), Some(_)) => "is in a gap of the archive".to_owned(),
        (None, Some(_), None) if target == Target::Latest => {
            "is not available, because its base or an earlier file is missing".to_owned()
        }
        (None, Some(_), None) => "is after the archive's restorable span".to_owned(),
        (None, None, Some(_)) => "is before the archive's restorable span".to_owned(),
        (None, None, None) => "is not available, because the archive has no base".to_owned(),
    };
    let nearest = match (before, after) {
        (Some(one), Some(other)) => format!("the nearest restorable points are {one} and {other}"),
        (Some(one), None) | (None, Some(one)) => format!("the nearest restorable point is {one}"),
        (None, None) => "nothing can be restored from this timeline".to_owned(),
    };
    format!("{target} {why}; {nearest}")
}

const MISSING: &str = "it does not exist";

impl Error {
    pub(crate) fn missing(file: &str) -> Self {
        Self::corrupt(file, MISSING)
    }

    /// The file, if this error is from [`Error::missing`].
    pub(crate) fn missing_file(&self) -> Option<&str> {
        match self {
            Self::Corrupt { file, why } if why == MISSING => Some(file),
            _ => None,
        }
    }

    pub(crate) fn corrupt(file: &str, why: impl Into<String>) -> Self {
        Self::Corrupt { file: file.to_owned(), why: why.into() }
    }
}

impl From<OpenError> for Error {
    fn from(error: OpenError) -> Self {
        Self::Restore(Box::new(error))
    }
}

impl From<ImportError> for Error {
    fn from(error: ImportError) -> Self {
        OpenError::from(error).into()
    }
}

impl Archive {
    pub(crate) fn failed(&self, action: &'static str, name: &str, source: io::Error) -> Error {
        Error::Store { action, url: format!("{}/{name}", self.store.url()), source }
    }
}
