//! Prepares the data directory of a stopped member for an earlier release.

use std::path::PathBuf;

use revd_replica::downgrade::{NewerFeatures, newer_features};

use super::{Contents, DirectoryError, Layout};

/// The release before this one. It reads the same files and entries, so it needs no downgrade.
pub const PREVIOUS_RELEASE: &str = "0.1.5";

/// The oldest release that can replace a member, and the one that a downgrade prepares for.
pub const DOWNGRADE_RELEASE: &str = "0.1.1";

/// Why a data directory cannot be downgraded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DowngradeError {
    /// The directory cannot be used or changed.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The directory has no revd member.
    #[error("{} is not the data directory of a revd member; check --data-dir", .0.display())]
    NoMember(PathBuf),
    /// The member's files cannot be read.
    #[error(
        "cannot check whether revd {DOWNGRADE_RELEASE} can read this member: {0}. Start the member \
         with this release, so that it recovers, or replace it"
    )]
    Unreadable(Box<revd_replica::OpenError>),
    /// That release would diverge from the other members.
    #[error(
        "revd {DOWNGRADE_RELEASE} cannot continue this member's live migration, or replay its \
         entries. Start the member with this release, complete the cutover if it is pending, and \
         stop the member gracefully"
    )]
    LiveMigration,
}

/// Checks the member, and moves its files. Returns the harmless features that it uses.
pub(crate) fn downgrade(layout: &Layout) -> Result<NewerFeatures, DowngradeError> {
    let files = match layout.inspect()? {
        Contents::Empty | Contents::Etcd => {
            return Err(DowngradeError::NoMember(layout.root().to_owned()));
        }
        Contents::Flat => layout.root().to_owned(),
        contents => layout.resume(contents)?,
    };
    let features = newer_features(layout.disk(), &files)
        .map_err(|error| DowngradeError::Unreadable(Box::new(error)))?;
    if features.live_migration {
        return Err(DowngradeError::LiveMigration);
    }
    layout.downgrade()?;
    Ok(features)
}
