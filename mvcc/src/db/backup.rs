//! Copies an open store into the directory of a new one.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_wal::Wal;

use super::error::{Error, Result};
use super::format::Progress;
use super::open::{TREE, WAL};
use super::options;
use super::shared::Shared;
use crate::{Export, ExportError, Import};

const CHUNK_BYTES: usize = 1 << 20;

pub(super) fn write(shared: &Shared, to: &Path) -> Result<i64> {
    let disk = &shared.options.disk;
    shared.wait_for_earlier()?;
    let backups = shared.between_writes(|writer| Ok(Arc::clone(&writer.backups)))?;
    let (_running, export, progress) = shared
        .between_writes(|writer| Ok((backups.read(), writer.store.export(b""), writer.progress)))?;
    let export = export.map_err(|error| export_error(error, shared))?;
    let revision = export.revision().0;
    let progress = Progress { last_lease: progress.last_lease, ..Progress::of_new_store() };
    fill_new(&**disk, to, "back up", || copy(shared, export, progress, to)).map(|()| revision)
}

/// Has `fill` write a store into an empty directory, and empties that again after an error.
pub(super) fn fill_new<T>(
    disk: &dyn Disk,
    to: &Path,
    verb: &str,
    fill: impl FnOnce() -> Result<T>,
) -> Result<T> {
    disk.create_dir(to)?;
    let _lock = disk.lock(to)?;
    // Other programs leave hidden files, such as `.DS_Store`, in any directory.
    let is_content = |name: &String| name != "lost+found" && !name.starts_with('.');
    if let Some(name) = disk.list(to)?.into_iter().find(is_content) {
        let to = to.display();
        return Err(Error::Invalid(format!("cannot {verb} to {to}: it is not empty ({name})")));
    }
    // The files may fill the disk. The first error explains the failure.
    fill().inspect_err(|_| drop(empty(disk, to)))
}

/// Removes what [`copy`] has written, in the reverse order.
fn empty(disk: &dyn Disk, dir: &Path) -> Result<(), revd_disk::Error> {
    let wal = dir.join(WAL);
    if disk.exists(&wal)? {
        disk.list(&wal)?.iter().try_for_each(|name| disk.remove(&wal.join(name)))?;
        disk.remove_dir(&wal)?;
    }
    let names = disk.list(dir)?;
    names.iter().filter(|name| name.starts_with(TREE)).try_for_each(|it| disk.remove(&dir.join(it)))
}

/// The tree gets its name last. Until then, its temporary name marks the copy as incomplete.
fn copy(shared: &Shared, mut export: Export, progress: Progress, to: &Path) -> Result<()> {
    let (disk, failed) = (&shared.options.disk, |error| Error::of_import(error, to));
    let import = Import::begin(Arc::clone(disk), &to.join(TREE), options::for_store());
    let mut import = import.map_err(failed)?;
    while let Some(chunk) = export.next_chunk(CHUNK_BYTES).map_err(|it| export_error(it, shared))? {
        import.push(&chunk).map_err(failed)?;
    }
    let imported = import.finish(&progress.encode()).map_err(failed)?;
    let wal = Wal::open(Arc::clone(disk), &to.join(WAL), options::for_wal());
    wal.map_err(Error::of_wal_open)?
        .0
        .set_metadata(progress.wal_metadata())
        .map_err(|error| Error::of_wal(error, &to.join(TREE)))?;
    imported.install().map_err(failed)
}

fn export_error(error: ExportError, shared: &Shared) -> Error {
    match error {
        ExportError::Fatal(fatal) => Error::of_store(fatal, &shared.tree_path),
        error => Error::Invalid(format!("cannot start a backup: {error}")),
    }
}
