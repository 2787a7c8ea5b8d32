//! Makes a compressed or piped snapshot readable at any offset.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::path::Path;

use revd_disk::{Disk, Open, Real};
use revd_files::Reader;

use super::{RestoreError, RestoreHandle};

pub(super) struct SnapshotInput<'a> {
    path: &'a Path,
    /// `None` for a plain file.
    stream: Option<Reader>,
}

impl<'a> SnapshotInput<'a> {
    pub(super) fn open(path: &'a Path) -> Result<Self, RestoreError> {
        let failed = |error| RestoreError::Input(path.to_owned(), error);
        if revd_files::is_plain_file(path).unwrap_or(true) {
            Real::new().open(path, Open::read()).map_err(revd_etcd::Error::from)?;
            return Ok(Self { path, stream: None });
        }
        Ok(Self { path, stream: Some(Reader::open(path).map_err(failed)?) })
    }

    /// Calls `restore` with the file, or with a copy in `staging`. That directory is on the volume
    /// that must have room for the data anyway, unlike the temporary directory.
    pub(super) fn with_plain_file(
        self,
        staging: &Path,
        handle: &RestoreHandle,
        restore: impl FnOnce(&Path) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let copy = staging.join("copy-of-the-snapshot");
        // An attempt that was killed leaves its copy behind.
        drop(std::fs::remove_file(&copy));
        let Some(stream) = self.stream else { return restore(self.path) };
        let outcome = write_copy(self.path, stream, &copy, handle).and_then(|()| restore(&copy));
        let removed = std::fs::remove_file(&copy);
        outcome.and(removed.map_err(|error| RestoreError::Output(copy, error)))
    }
}

fn write_copy(
    path: &Path,
    mut stream: Reader,
    copy: &Path,
    handle: &RestoreHandle,
) -> Result<(), RestoreError> {
    let unreadable = |error| RestoreError::Input(path.to_owned(), error);
    let unwritable = |error| RestoreError::Output(copy.to_owned(), error);
    let mut file = File::create(copy).map_err(unwritable)?;
    while let bytes @ [_, ..] = stream.fill_buf().map_err(unreadable)? {
        if handle.is_cancelled() {
            return Err(unreadable(io::ErrorKind::Interrupted.into()));
        }
        let length = bytes.len();
        file.write_all(bytes).map_err(unwritable)?;
        stream.consume(length);
    }
    Ok(())
}
