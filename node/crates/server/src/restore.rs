//! Offline operations on a data directory: restore a backup, or revert to etcd.
//!
//! [`restore`] creates a member of a new cluster. Start the server afterwards with the same
//! configuration. [`revert_to_etcd`] undoes the import of an etcd data directory.
//! [`force_new_cluster`] is the exception: it makes a request to the self-managed member that is
//! running on the directory.
//!
//! [`restore_archive`] and [`archive_to_snapshot`] restore from a continuous backup.

mod archive;
mod founders;
mod input;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::{Disk, Real};
pub use revd_etcd::RestoreHandle;
use revd_etcd::{NewCluster, Progress};
use revd_member::Bootstrap;
use revd_member::peer::Origin;
use revd_replica::recovery::import;

pub(crate) use self::archive::restore_plan;
pub use self::archive::{archive_to_snapshot, restore_archive, temporary_member};
use self::input::SnapshotInput;
pub use crate::archive::Restored;
use crate::bootstrap::{self, DataDir, DirectoryError, Layout};
use crate::config::{ClusterError, Config};
use crate::limits::REVISION_BUMP_MAX;
pub use crate::self_managed::force::{ForceError, force_new_cluster};

/// How often the progress of a restore is logged.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The snapshot to restore. All members of the new cluster must use the same one.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// A file written by `etcdctl snapshot save`, from revd or etcd. It may be compressed with gzip
    /// or zstd, or be a pipe; `-` is standard input.
    pub file: PathBuf,
    /// With `None`, the first leader raises the revision above all that clients can have seen, and
    /// the history stays. Otherwise how much to raise it, at most 2^55, which compacts all earlier
    /// revisions; 0 changes nothing, as in etcd.
    pub bump_revision: Option<u64>,
    /// Whether the file may lack its hash, because it was copied out of a data directory.
    pub skip_hash_check: bool,
}

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The data directory already has a member.
    #[error(
        "data directory {} has a member already; set --data-dir to an empty directory",
        .0.display()
    )]
    NotEmpty(PathBuf),
    /// The initial cluster is invalid.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The snapshot cannot be read, or the member's files cannot be written.
    #[error("cannot restore the snapshot: {0}")]
    Snapshot(#[from] revd_etcd::Error),
    /// [`Snapshot::bump_revision`] is so large that later writes could overflow the revision.
    #[error(
        "--bump-revision is so large that the revision could overflow; use at most \
         {REVISION_BUMP_MAX}"
    )]
    BumpTooLarge,
    /// The archive cannot be read or lacks the state, or the member's files cannot be written.
    #[error(transparent)]
    Archive(#[from] revd_archive::Error),
    /// This snapshot file cannot be read or decompressed.
    #[error("cannot read {path}: {1}", path = .0.display())]
    Input(PathBuf, #[source] std::io::Error),
    /// This snapshot file cannot be created.
    #[error("cannot write {path}: {1}", path = .0.display())]
    Output(PathBuf, #[source] std::io::Error),
    /// The settings do not determine the members of the new cluster, for this reason.
    #[error("{0}")]
    Members(String),
}

/// Creates the member that `config` describes from a snapshot. Blocks until it is durable.
///
/// # Errors
/// [`RestoreError`]. The data directory then has either no member, or a complete one that the next
/// start moves into place.
pub fn restore(config: &Config, snapshot: Snapshot) -> Result<(), RestoreError> {
    restore_with(config, snapshot, &RestoreHandle::default())
}

/// Like [`restore`], with a handle through which another thread can cancel it.
///
/// # Errors
/// As [`restore`].
pub fn restore_with(
    config: &Config,
    snapshot: Snapshot,
    handle: &RestoreHandle,
) -> Result<(), RestoreError> {
    if snapshot.bump_revision.is_some_and(|bump| bump > REVISION_BUMP_MAX) {
        return Err(RestoreError::BumpTooLarge);
    }
    let initial = founders::founders(config)?;
    restore_into(lock_empty(config)?.layout(), initial, snapshot, handle)
}

fn lock_empty(config: &Config) -> Result<DataDir, RestoreError> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let directory = DataDir::lock(&disk, &config.data_dir, config.wal_dir.as_deref())?;
    if !directory.is_new() || directory.has_etcd() {
        return Err(RestoreError::NotEmpty(config.data_dir.clone()));
    }
    Ok(directory)
}

/// Creates an initial member from a snapshot, in a directory that has no member.
pub(crate) fn restore_into(
    layout: &Layout,
    Bootstrap { identity, founders, .. }: Bootstrap,
    Snapshot { file, bump_revision: bump, skip_hash_check }: Snapshot,
    handle: &RestoreHandle,
) -> Result<(), RestoreError> {
    let (disk, data_dir) = (Arc::clone(layout.disk()), layout.root().display());
    // A mistyped name must not leave an unfinished restore, which would block the next start.
    let input = SnapshotInput::open(&file)?;
    tracing::info!(path = %file.display(), "data-dir" = %data_dir, "restoring snapshot");
    let cluster = NewCluster { identity, founders, bump, skip_hash_check };
    let staging = layout.begin_import(false)?;
    let (mut copied, mut logged_at) = (0, Instant::now());
    let mut log = |progress| {
        if let Progress::Records(records) = progress {
            copied = records;
            if logged_at.elapsed() >= PROGRESS_INTERVAL {
                logged_at = Instant::now();
                tracing::info!(records, "still restoring the snapshot");
            }
        }
    };
    let restore = |file: &Path| {
        Ok(revd_etcd::restore_with(&disk, file, &staging, cluster, &mut log, handle)?)
    };
    input.with_plain_file(&staging, handle, restore).inspect_err(|_| layout.discard_import())?;
    let fingerprint = import::fingerprint(disk, &staging).map_err(revd_etcd::Error::from)?;
    layout.commit_import(Origin::Snapshot(fingerprint))?;
    tracing::info!(
        "data-dir" = %data_dir,
        "local-member-id" = %format_args!("{:x}", identity.member),
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        records = copied,
        fingerprint = %format_args!("{fingerprint:016x}"),
        "restored snapshot"
    );
    Ok(())
}

/// Restores the files that etcd had when revd imported the data directory of `config`. etcd then
/// starts without any write that revd has accepted. Returns the directory that keeps revd's state,
/// or `None` if etcd's files were already in place.
///
/// # Errors
/// If the files cannot be moved. No file is lost, and another call resumes the operation.
pub fn revert_to_etcd(config: &Config) -> Result<Option<PathBuf>, DirectoryError> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    if !config.data_dir.exists() {
        return Err(DirectoryError::NoEtcdFiles(config.data_dir.clone()));
    }
    bootstrap::lock_layout(&disk, &config.data_dir, config.wal_dir.as_deref())?.0.revert()
}
