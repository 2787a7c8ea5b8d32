//! Restores an archived state into a data directory, or into an etcd snapshot.

use std::error::Error;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use revd_disk::{Disk, Real};
use revd_files::Writer;
use revd_member::Bootstrap;
use revd_member::peer::Origin;
use revd_replica::recovery::stopped;

use super::{RestoreError, lock_empty};
use crate::archive::{Plan, Restored};
use crate::bootstrap::{self, Layout};
use crate::config::{Config, RestorePoint};

const CHUNK_BYTES: usize = 1 << 20;

/// Creates the member that `config` describes from an archive. Blocks until it is durable, so do
/// not call it on an async runtime's thread.
///
/// # Errors
/// [`RestoreError`]. If data was written, a server does not start on the directory until another
/// call succeeds.
pub fn restore_archive(config: &Config, point: &RestorePoint) -> Result<Restored, RestoreError> {
    let initial = super::founders::founders(config)?;
    let plan = Plan::new(point, (initial.founders.len() > 1).then_some(initial.identity.cluster))?;
    restore_plan(lock_empty(config)?.layout(), &initial, plan)
}

/// Creates an initial member in a directory that has no member.
pub(crate) fn restore_plan(
    layout: &Layout,
    initial: &Bootstrap,
    mut plan: Plan,
) -> Result<Restored, RestoreError> {
    let Restored { timeline, moment, .. } = &plan.outcome;
    tracing::info!(timeline, at = %moment, "restoring from the archive");
    let created = plan.create_member(layout.disk(), &layout.begin_import(false)?, initial);
    let fingerprint = created.inspect_err(|_| layout.discard_import())?;
    layout.commit_import(Origin::Snapshot(fingerprint))?;
    tracing::info!(
        "data-dir" = %layout.root().display(),
        "start-revision" = plan.outcome.start_revision,
        fingerprint = %format_args!("{fingerprint:016x}"),
        "restored from the archive"
    );
    Ok(plan.outcome)
}

/// Writes an archived state to a new file, as an etcd snapshot that only the owner can read. It
/// needs space for a temporary member next to the file, or for a pipe or `-` in the temporary
/// directory. The extensions `.gz` and `.zst` select compression.
///
/// Blocks like [`restore_archive`].
///
/// # Errors
/// [`RestoreError`]. An existing file is never replaced, and no partial one is left.
pub fn archive_to_snapshot(point: &RestorePoint, file: &Path) -> Result<Restored, RestoreError> {
    let failed = |why| RestoreError::Output(file.to_owned(), why);
    // This rejects an unusable name before the work. The output is created again afterwards, so
    // that a signal meanwhile leaves only the temporary member to remove.
    if !revd_files::is_stream(file) {
        Writer::create_new(file).map_err(failed)?;
    }
    let mut plan = Plan::for_snapshot(point)?;
    let initial = bootstrap::found(&Config::default())?;
    let scratch = temporary_member(file);
    fs::DirBuilder::new().mode(0o700).create(&scratch).map_err(failed)?;
    let disk: Arc<dyn Disk> = Arc::new(Real::without_sync());
    let written = match plan.create_member(&disk, &scratch, &initial) {
        Ok(_) => write_snapshot(disk, &scratch, file).map_err(|why| failed(io::Error::other(why))),
        Err(error) => Err(error.into()),
    };
    if let Err(error) = fs::remove_dir_all(&scratch) {
        tracing::warn!(path = %scratch.display(), %error, "cannot remove the temporary member");
    }
    written.map(|()| plan.outcome)
}

/// The directory that [`archive_to_snapshot`] uses for `file` in this process, and that a signal
/// handler should remove.
#[must_use]
pub fn temporary_member(file: &Path) -> PathBuf {
    static RANDOM: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let name = format!("revd-restore-{:08x}.part", RANDOM.hash_one(file) as u32);
    revd_files::scratch_path(file, &name)
}

fn write_snapshot(
    disk: Arc<dyn Disk>,
    scratch: &Path,
    path: &Path,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut member = stopped::replay(disk, scratch)?;
    let mut backup = member.machine.backup()?.ok_or("another backup is in progress")?.measure()?;
    let mut file = Writer::create_new(path)?.binary()?;
    while let Some(chunk) = backup.next_chunk(CHUNK_BYTES)? {
        file.write_all(&chunk)?;
    }
    Ok(file.finish()?)
}
