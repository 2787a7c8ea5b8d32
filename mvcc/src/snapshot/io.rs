//! Snapshots as byte streams, and the errors of a store as [`io::Error`]s.

use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use revd_disk::Real;

use super::{Export, ExportError, Import, ImportError, SNAPSHOT_HEADER_BYTES, snapshot_chunk_len};
use crate::{Fatal, Store, StoreOptions};

const CHUNK_BYTES: usize = 1 << 20;

struct Reader(Export, Cursor<Vec<u8>>);

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.position() == self.1.get_ref().len() as u64 {
            self.1 = Cursor::new(self.0.next_chunk(CHUNK_BYTES)?.unwrap_or_default());
        }
        self.1.read(buffer)
    }
}

impl Export {
    /// The chunks as one stream, for [`Store::restore_dir`].
    pub fn into_reader(self) -> impl Read + Send + Sync {
        Reader(self, Cursor::default())
    }
}

impl Store {
    /// Replaces this store, which [`Store::open_dir`] has opened in `dir`, by an exported one,
    /// atomically and durably. Its views and watchers continue, as with [`Store::replace`].
    ///
    /// # Errors
    /// If the stream is invalid or older than this store, or the disk is full: nothing was changed.
    /// After another error of the disk, the store must no longer be used.
    pub fn restore_dir(
        &mut self,
        dir: impl AsRef<Path>,
        stream: &mut dyn Read,
        metadata: &[u8],
    ) -> io::Result<()> {
        let (disk, path) = (Arc::new(Real::new()), dir.as_ref().join(crate::store::FILE_NAME));
        Import::clear(&*disk, &path)?;
        let mut import = || {
            let mut import = Import::begin(disk.clone(), &path, StoreOptions::default())?;
            while !import.is_complete() {
                import.push(&read_chunk(stream)?)?;
            }
            let imported = import.finish(metadata)?;
            if imported.revision() < self.revision() {
                return Err(io::Error::other(
                    "the snapshot is older than the store that it would replace",
                ));
            }
            Ok(imported)
        };
        let imported = import().inspect_err(|_| drop(Import::clear(&*disk, &path)))?;
        imported.install().map_err(io::Error::other)?;
        drop(self.replace(
            Self::open(disk, &path, StoreOptions::default()).map_err(io::Error::other)?.0,
        ));
        Ok(())
    }
}

fn read_chunk(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut chunk = vec![0; SNAPSHOT_HEADER_BYTES];
    stream.read_exact(&mut chunk)?;
    chunk.resize(snapshot_chunk_len(&chunk).map_err(io::Error::other)?, 0);
    stream.read_exact(&mut chunk[SNAPSHOT_HEADER_BYTES..]).map(|()| chunk)
}

const fn kind(is_full: bool) -> io::ErrorKind {
    if is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other }
}

/// The kind is `StorageFull` if [`Fatal::is_full`] is true.
impl From<Fatal> for io::Error {
    fn from(error: Fatal) -> Self {
        Self::new(kind(error.is_full()), error)
    }
}

impl From<ImportError> for io::Error {
    fn from(error: ImportError) -> Self {
        Self::new(kind(error.is_full()), error)
    }
}

impl From<ExportError> for io::Error {
    fn from(error: ExportError) -> Self {
        Self::other(error)
    }
}
