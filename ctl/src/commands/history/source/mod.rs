//! The sources of past versions other than a running cluster.

mod archive;
mod snapshot;

pub(super) use self::archive::ArchiveSource;
