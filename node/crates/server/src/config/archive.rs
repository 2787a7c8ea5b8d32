//! The settings of continuous backup and of a restore from it, and their validation.

use std::path::Path;
use std::time::Duration;

use revd_archive::{Archive, Location, Options, Target};

use super::{Config, Invalid};

/// Continuous backup to a directory or to S3. These settings are the same on all members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveSettings {
    /// The URL, the key file and the credentials.
    pub location: Location,
    /// For how long past states stay restorable; must be positive.
    pub retention: Duration,
}

impl ArchiveSettings {
    /// Settings with a retention of 7 days.
    #[must_use]
    pub fn new(location: Location) -> Self {
        Self { location, retention: Options::default().retention }
    }
}

/// The archived state to restore. All members of the new cluster must use the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorePoint {
    /// The archive.
    pub location: Location,
    /// The time or revision.
    pub target: Target,
    /// The name of a timeline, or its end. Required if the archive has several.
    pub timeline: Option<String>,
    /// How far above the restored revision the cluster starts. That must be above all archived
    /// revisions, or 0. By default, the first leader chooses the revision.
    pub bump_revision: Option<u64>,
}

impl RestorePoint {
    /// A state in the archive's only timeline.
    #[must_use]
    pub fn new(location: Location, target: Target) -> Self {
        Self { location, target, timeline: None, bump_revision: None }
    }
}

impl Config {
    /// Checks the archive's settings, except for the key file and the credentials. It does not
    /// access the archive.
    ///
    /// # Errors
    /// [`Invalid::Archive`].
    pub fn check_archive(&self) -> Result<(), Invalid> {
        if let Some(point) = self.self_managed.as_ref().and_then(|it| it.restore_point.as_ref()) {
            check_url("--cluster-restore-from", &point.location)?;
        }
        let Some(ArchiveSettings { location, retention }) = &self.archive else { return Ok(()) };
        check_url("--archive-url", location)?;
        if retention.is_zero() {
            return Err(Invalid::Archive("--archive-retention must be positive".to_owned()));
        }
        let Some(archive) = location.directory() else { return Ok(()) };
        let own = [("--data-dir", Some(&self.data_dir)), ("--wal-dir", self.wal_dir.as_ref())];
        match own.iter().find(|(_, dir)| dir.is_some_and(|dir| contains(dir, &archive))) {
            None => Ok(()),
            Some((flag, _)) => Err(Invalid::Archive(format!(
                "the archive {} is inside {flag}, and would be lost with it; set --archive-url to \
                 a directory on other storage",
                archive.display()
            ))),
        }
    }
}

/// Uses placeholders, because an operator's shell may lack the service's credentials.
fn check_url(flag: &str, location: &Location) -> Result<(), Invalid> {
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|it| (it.into(), "-".into()));
    let variables = location.variables.iter().cloned().chain(keys);
    let opened = Archive::open(&Location::new(&location.url, None, variables));
    opened.map(drop).map_err(|why| Invalid::Archive(format!("cannot use {flag}: {why}")))
}

/// Links in `archive` are not resolved, because its file system may hang.
fn contains(dir: &Path, archive: &Path) -> bool {
    [std::path::absolute(dir), dir.canonicalize()]
        .iter()
        .flatten()
        .any(|it| archive.starts_with(it))
}
