//! An archive in a directory, which several machines may share.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use revd_disk::{Access, Disk, Error, Open};

use super::{FILE_BYTES_MAX, Store};

/// A [`Store`] in a directory. Only the owner can read what it creates.
#[derive(Debug)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl Directory {
    /// The first write creates `root`.
    pub fn new(disk: Arc<dyn Disk>, root: impl Into<PathBuf>) -> Self {
        Self { disk, root: root.into() }
    }

    fn write(&self, temporary: &Path, path: &Path, bytes: &[u8]) -> Result<(), Error> {
        let dir = path.parent().unwrap_or(&self.root);
        self.disk.create_dir(dir)?;
        let file = self.disk.open(temporary, Open::either(Access::Buffered))?;
        file.write_at(bytes, 0)?;
        file.sync_data()?;
        self.disk.rename(temporary, path)?;
        self.disk.sync_dir(dir)
    }

    fn entries(&self, dir: &Path) -> io::Result<Vec<String>> {
        Ok(found(self.disk.list(dir))?.unwrap_or_default())
    }
}

fn found<T>(result: Result<T, Error>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some).map_err(cause),
    }
}

/// The caller names the file, so prefer the operating system's message.
fn cause(error: Error) -> io::Error {
    io::Error::other(std::error::Error::source(&error).unwrap_or(&error).to_string())
}

impl Store for Directory {
    fn url(&self) -> String {
        format!("file://{}", self.root.display()).trim_end_matches('/').to_owned()
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let temporary = format!("{name}.tmp");
        let written = self.write(&self.root.join(&temporary), &self.root.join(name), &bytes);
        written.inspect_err(|_| drop(self.delete(&temporary))).map_err(cause)
    }

    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        found(self.disk.open(&self.root.join(name), Open::read()).and_then(|file| {
            // What is read of a longer file fails its checksum.
            let mut bytes = vec![0; (file.len()? as usize).min(FILE_BYTES_MAX)];
            file.read_exact_at(&mut bytes, 0).map(|()| bytes.into())
        }))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        let path = self.root.join(name);
        found(self.disk.remove(&path))?;
        found(self.disk.sync_dir(path.parent().unwrap_or(&self.root)))?;
        // This ends at the first directory that is not empty.
        let mut parents = name.rmatch_indices('/').map(|(at, _)| self.root.join(&name[..at]));
        drop(parents.try_for_each(|parent| self.disk.remove_dir(&parent)));
        Ok(())
    }

    fn directories(&self) -> io::Result<Vec<String>> {
        self.entries(&self.root)
    }

    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        for entry in self.entries(&self.root.join(dir))? {
            let name = format!("{dir}/{entry}");
            // A `Disk` does not tell directories from files, but the archive's names do.
            let is_number = matches!(entry.len(), 4 | 12) && entry.parse::<u64>().is_ok();
            let is_directory = is_number || matches!(&*entry, "bases" | "changes" | "merged");
            if is_directory && (*name > *after || after.starts_with(&name)) {
                self.list(&name, after, visit)?;
            } else if !is_directory && *name > *after {
                visit(&name);
            }
        }
        Ok(())
    }

    fn is_mounted(&self) -> bool {
        true
    }
}
