//! Replaces a file so that a crash leaves either its old content or its new one.

use std::path::Path;

use crate::{Access, Disk, Error, File, Open};

/// Creates or replaces a file, atomically and durably.
///
/// # Errors
/// If it cannot be written. A file with the added extension `new` may then remain.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), Error> {
    replace_file_with(disk, path, |file| file.write_at(content, 0))
}

/// Like [`replace_file`], but `write` fills the new file.
///
/// # Errors
/// Those of [`replace_file`] and of `write`.
pub fn replace_file_with(
    disk: &dyn Disk,
    path: &Path,
    write: impl FnOnce(&dyn File) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    let file = disk.open(temporary, Open::either(Access::Buffered))?;
    file.truncate(0)?;
    write(&*file)?;
    file.sync_data()?;
    disk.rename(temporary, path)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new("")))
}
