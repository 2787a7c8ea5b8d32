//! A snapshot of a state machine, and its file. `FORMAT.md` has the layout.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use revd_wal::disk::{self, Access, Disk, File, Open};

use super::Error;
use super::addresses::{self, Addresses};
use crate::{Configuration, Index, Position, Term};

const MAGIC: &[u8; 8] = b"revdrsn1";
/// Only for a head that release 0.1.3 cannot express.
const EXTENDED_MAGIC: &[u8; 8] = b"revdrsn2";

const CHECKSUM_BYTES: u64 = 4;

/// The unit in which snapshots are read, written and sent. No head is longer.
pub(super) const CHUNK_BYTES: u64 = 1 << 20;

/// A new file is synced after this many bytes, so that its last sync does not block for long.
const SYNC_BYTES: u64 = 8 << 20;

/// The state of a state machine after one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The last entry that was applied. Index 0 stands for the initial state, which has no data.
    pub position: Position,
    /// The configuration after that entry.
    pub configuration: Configuration,
    /// The application's encoding of its state.
    pub data: Bytes,
}

impl Snapshot {
    /// A snapshot with these fields.
    #[must_use]
    pub fn new(position: Position, configuration: Configuration, data: impl Into<Bytes>) -> Self {
        Self { position, configuration, data: data.into() }
    }

    pub(super) fn head(&self) -> Head {
        let (position, configuration) = (self.position, self.configuration.clone());
        Head { position, configuration, addresses: Addresses::new(), has_state: true }
    }
}

/// All of a snapshot but its state.
#[derive(Clone, Default)]
pub(super) struct Head {
    pub(super) position: Position,
    pub(super) configuration: Configuration,
    pub(super) addresses: Addresses,
    /// False if the state machine stores the state itself.
    pub(super) has_state: bool,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let is_extended = !(self.has_state && self.addresses.is_empty());
        let mut out = if is_extended { EXTENDED_MAGIC } else { MAGIC }.to_vec();
        out.put_u64_le(self.position.index.0);
        out.put_u64_le(self.position.term.0);
        let extension = [vec![self.has_state.into()], addresses::encode(&self.addresses)].concat();
        for field in
            [self.configuration.encode()].into_iter().chain(is_extended.then_some(extension))
        {
            out.put_u64_le(field.len() as u64);
            out.extend(field);
        }
        out
    }

    pub(super) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let magic =
            rest.split_off(..MAGIC.len()).filter(|it| it == MAGIC || it == EXTENDED_MAGIC)?;
        let position =
            Position::new(Index(rest.try_get_u64_le().ok()?), Term(rest.try_get_u64_le().ok()?));
        let mut field = || {
            let len = usize::try_from(rest.try_get_u64_le().ok()?).ok()?;
            rest.split_off(..len)
        };
        let configuration = Configuration::decode(field()?).ok()?;
        let (has_state, listed) = if magic == MAGIC { &[1] } else { field()? }.split_first()?;
        let addresses = addresses::decode(listed)?;
        Some(Self { position, configuration, addresses, has_state: *has_state == 1 })
    }
}

/// Empty at the end.
pub(super) fn next_chunk(stream: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    stream.take(CHUNK_BYTES).read_to_end(&mut chunk).map(|_| chunk)
}

/// A snapshot's file under a temporary name. Dropping it frees its space.
pub(super) struct NewFile {
    disk: Arc<dyn Disk>,
    /// `None` once it is renamed.
    path: Option<PathBuf>,
    file: Arc<dyn File>,
    pub(super) head: Head,
    pub(super) len: u64,
    pub(super) checksum: u32,
}

impl NewFile {
    pub(super) fn create(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        head: Head,
    ) -> Result<Self, disk::Error> {
        let (file, bytes) = (disk.open(&path, Open::either(Access::Buffered))?, head.encode());
        let mut new = Self { disk, path: Some(path), file, head, len: 0, checksum: 0 };
        new.file.truncate(0)?;
        new.append(&bytes).map(|()| new)
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), disk::Error> {
        self.file.write_at(bytes, CHECKSUM_BYTES + self.len)?;
        (self.len, self.checksum) = (self.len + bytes.len() as u64, checksum(self.checksum, bytes));
        if self.len % SYNC_BYTES < bytes.len() as u64 { self.file.sync_data() } else { Ok(()) }
    }

    /// Replaces the file `to`, atomically and durably. It can be repeated.
    pub(super) fn finish(&mut self, to: &Path) -> Result<(), disk::Error> {
        if let Some(path) = &self.path {
            self.file.write_at(&self.checksum.to_le_bytes(), 0)?;
            self.file.sync_data()?;
            self.disk.rename(path, to)?;
            self.path = None;
        }
        self.disk.sync_dir(to.parent().expect("the path is absolute"))
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // The next start removes it otherwise.
        drop(self.path.as_ref().map(|path| self.disk.remove(path)));
    }
}

pub(super) fn checksum(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

/// The state in a snapshot's file.
pub(super) struct StoredState {
    file: Arc<dyn File>,
    offset: u64,
    pub(super) len: u64,
}

impl StoredState {
    /// Verifies the whole file.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<(Head, Self), Error> {
        let corrupt = |what| Error::Corrupt { path: path.to_owned(), what };
        let file = match disk.open(path, Open::read()) {
            Err(error) if error.is_not_found() => return Err(corrupt("is missing")),
            file => file?,
        };
        let (len, mut expected, mut found, mut head) = (file.len()?, [0; 4], 0, None);
        file.read_at(&mut expected, 0)?;
        for offset in (CHECKSUM_BYTES..len).step_by(CHUNK_BYTES as usize) {
            let mut chunk = vec![0; CHUNK_BYTES.min(len - offset) as usize];
            file.read_exact_at(&mut chunk, offset)?;
            found = checksum(found, &chunk);
            head.get_or_insert_with(|| Head::decode(&mut &chunk[..]));
        }
        let head = head
            .flatten()
            .filter(|_| found.to_le_bytes() == expected)
            .ok_or_else(|| corrupt("is corrupt"))?;
        let offset = CHECKSUM_BYTES + head.encode().len() as u64;
        Ok((head, Self { file, offset, len }))
    }

    pub(super) fn into_bytes(self) -> Result<Vec<u8>, disk::Error> {
        let mut bytes = vec![0; (self.len - self.offset) as usize];
        self.file.read_exact_at(&mut bytes, self.offset).map(|()| bytes)
    }
}

impl Read for StoredState {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(buffer, self.offset).map_err(io::Error::other)?;
        self.offset += len as u64;
        Ok(len)
    }
}
