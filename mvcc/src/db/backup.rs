//! Copies an open store into the directory of a new one.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use revd_disk::Disk;
use revd_wal::Wal;

use super::error::{Error, FileError, Result};
use super::format::{Progress, put_all, take_all};
use super::open::{TREE, WAL};
use super::options;
use super::settings::unless_full;
use super::shared::Shared;
use crate::{Export, ExportError, Import, ImportError, SNAPSHOT_HEADER_BYTES, snapshot_chunk_len};

const CHUNK_BYTES: usize = 1 << 20;

/// Starts the metadata of a stream. The highest lease ID follows.
const STREAM_KIND: &[u8] = b"Db";

/// One state of a store with its history, its leases and its options, as a stream of bytes for
/// [`Db::restore`](super::Db::restore). Like a [`Snapshot`](super::Snapshot), it keeps the disk
/// space of that state until it is dropped.
#[derive(Debug)]
pub struct Backup {
    export: Export,
    unread: Bytes,
    path: Arc<Path>,
}

impl Backup {
    pub(super) fn begin(shared: &Shared) -> Result<Self> {
        shared.wait_for_earlier()?;
        let export = shared.between_writes(|writer| {
            unless_full(writer.store_deadlines())?;
            let mut metadata = STREAM_KIND.to_vec();
            put_all(&[writer.progress.last_lease as u64], &mut metadata);
            Ok(writer.store.export(&metadata))
        })?;
        let path = Arc::clone(&shared.tree_path);
        Ok(Self {
            export: export.map_err(|it| export_error(it, &path))?,
            unread: Bytes::new(),
            path,
        })
    }

    /// The revision of its state.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.export.revision().0
    }
}

/// An error holds an [`Error`].
impl Read for Backup {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            let chunk = self.export.next_chunk(CHUNK_BYTES);
            self.unread =
                chunk.map_err(|it| export_error(it, &self.path))?.unwrap_or_default().into();
        }
        let len = bytes.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut bytes[..len]);
        Ok(len)
    }
}

pub(super) fn write(shared: &Shared, to: &Path) -> Result<i64> {
    shared.wait_for_earlier()?;
    let backups = shared.between_writes(|writer| Ok(Arc::clone(&writer.backups)))?;
    // In this order, because a writer may wait for the running backups.
    let (disk, backup) = (&shared.options.disk, Backup::begin(shared)?);
    let _running = backups.read();
    fill_new(&**disk, to, "back up", || copy(disk, backup, to))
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
pub(super) fn copy(disk: &Arc<dyn Disk>, mut from: impl Read, to: &Path) -> Result<i64> {
    let failed = |error| match error {
        ImportError::Chunk(_) | ImportError::Record { .. } | ImportError::Unfinished { .. } => {
            Error::Invalid(format!("cannot restore the backup: {error}"))
        }
        error => Error::of_import(error, to),
    };
    let import = Import::begin(Arc::clone(disk), &to.join(TREE), options::for_store());
    let (mut import, mut chunk) = (import.map_err(failed)?, Vec::new());
    let mut extend = |chunk: &mut Vec<u8>, len: usize| {
        let read = from.by_ref().take((len - chunk.len()) as u64).read_to_end(chunk);
        read.map_err(|error| error.downcast().unwrap_or_else(|other| unreadable(other, to)))
    };
    while extend(&mut chunk, SNAPSHOT_HEADER_BYTES)? > 0 {
        let len = snapshot_chunk_len(&chunk).map_err(|error| failed(error.into()))?;
        extend(&mut chunk, len)?;
        import.push(&chunk).map_err(failed)?;
        chunk.clear();
    }
    let last_lease = import.metadata().and_then(|it| take_all(&mut it.strip_prefix(STREAM_KIND)?));
    let Some([last_lease]) = last_lease else {
        return Err(Error::Invalid(
            "cannot restore the backup: it is not one of a `Db`".to_owned(),
        ));
    };
    let progress = Progress { last_lease: last_lease as i64, ..Progress::of_new_store() };
    let imported = import.finish(&progress.encode()).map_err(failed)?;
    let wal = Wal::open(Arc::clone(disk), &to.join(WAL), options::for_wal());
    wal.map_err(Error::of_wal_open)?
        .0
        .set_metadata(progress.wal_metadata())
        .map_err(|error| Error::of_wal(error, &to.join(TREE)))?;
    let revision = imported.revision().0;
    imported.install().map_err(failed).map(|()| revision)
}

fn unreadable(error: io::Error, to: &Path) -> Error {
    let text = format!("cannot read the backup for {}: {error}", to.display());
    Error::Io(FileError::new(to, text).caused_by(error).with_advice("check its source, and retry"))
}

fn export_error(error: ExportError, path: &Path) -> Error {
    match error {
        ExportError::Fatal(fatal) => Error::of_store(fatal, path),
        error => Error::Invalid(format!("cannot start a backup: {error}")),
    }
}
