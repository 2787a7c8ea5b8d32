//! Makes a member of a new cluster from a snapshot. The server is started afterwards, with the same
//! settings. Also returns a converted data directory to etcd.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use revd_disk::{Disk, Real};
use revd_etcd::{NewCluster, Progress};
use revd_member::Birth;
use revd_member::peer::Origin;
use revd_replica::begin;

use crate::bootstrap::{self, DataDir, DirectoryError};
use crate::config::setting_names::{self, FlagError};
use crate::config::{ClusterError, Config};

/// The snapshot with which a new cluster begins. All its members use the same one.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// A file of `etcdctl snapshot save`, from revd or etcd.
    pub file: PathBuf,
    /// By how much the revision rises. Then everything before is compacted, so that clients notice
    /// which have seen later revisions than the snapshot has.
    pub bump_revision: Option<u64>,
    /// Whether the file may lack its hash, because it was copied out of a data directory.
    pub skip_hash_check: bool,
}

/// Why no member was made.
#[derive(Debug)]
#[non_exhaustive]
pub enum RestoreError {
    /// The data directory cannot be used.
    Directory(DirectoryError),
    /// There is a member already.
    NotEmpty(PathBuf),
    /// The settings describe no cluster that can start.
    Cluster(ClusterError),
    /// The snapshot cannot be read, or the files of the member cannot be written.
    Snapshot(revd_etcd::Error),
}

impl FlagError for RestoreError {
    fn flag_text(&self) -> String {
        match self {
            Self::Directory(error) => error.to_string(),
            Self::NotEmpty(path) => format!(
                "data directory {} has a member already; name an empty one with --data-dir",
                path.display()
            ),
            Self::Cluster(error) => error.to_string(),
            Self::Snapshot(error) => format!("cannot restore the snapshot: {error}"),
        }
    }

    fn flag_source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Directory(error) => error.source(),
            Self::NotEmpty(_) => None,
            Self::Cluster(error) => error.source(),
            Self::Snapshot(error) => Some(error),
        }
    }
}

setting_names::impl_error!(RestoreError {
    Directory(DirectoryError),
    Cluster(ClusterError),
    Snapshot(revd_etcd::Error),
});

/// Makes the member that `config` describes. Blocks until everything is durable.
///
/// # Errors
/// [`RestoreError`]. The data directory has no member then, or a complete one that the next start
/// moves into place.
pub fn restore(config: &Config, snapshot: Snapshot) -> Result<(), RestoreError> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let Snapshot { file, bump_revision: bump, skip_hash_check } = snapshot;
    let Birth { identity, founders, .. } =
        bootstrap::found(&bootstrap::with_listed_urls_blocking(config.clone())?)?;
    let directory = DataDir::lock(&disk, &config.data_dir, config.wal_dir.as_deref())?;
    if !directory.is_new() || directory.has_etcd() {
        return Err(RestoreError::NotEmpty(config.data_dir.clone()));
    }
    tracing::info!(
        path = %file.display(),
        "data-dir" = %config.data_dir.display(),
        "restoring snapshot"
    );
    let cluster = NewCluster { identity, founders, bump, skip_hash_check };
    let staging = directory.layout().begin_import(false)?;
    let mut copied = 0;
    revd_etcd::restore(&disk, &file, &staging, cluster, &mut |progress| {
        if let Progress::Records(records) = progress {
            copied = records;
        }
    })?;
    let fingerprint = begin::fingerprint(disk, &staging).map_err(revd_etcd::Error::from)?;
    directory.layout().commit_import(Origin::Snapshot(fingerprint))?;
    tracing::info!(
        "data-dir" = %config.data_dir.display(),
        "local-member-id" = %format_args!("{:x}", identity.member),
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        records = copied,
        fingerprint = %format_args!("{fingerprint:016x}"),
        "restored snapshot"
    );
    Ok(())
}

/// Puts back the files that etcd had when revd converted the data directory of `config`. etcd then
/// starts without any write that revd has accepted. Returns the directory that keeps revd's state,
/// or `None` if etcd's files were in place already.
///
/// # Errors
/// [`DirectoryError`]. No file is lost, and a repeated call continues.
pub fn revert_to_etcd(config: &Config) -> Result<Option<PathBuf>, DirectoryError> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    if !config.data_dir.exists() {
        return Err(DirectoryError::NoEtcdFiles(config.data_dir.clone()));
    }
    bootstrap::lock_layout(&disk, &config.data_dir, config.wal_dir.as_deref())?.0.revert()
}
