//! A snapshot of a state machine, and its file. `FORMAT.md` has the layout.

use std::path::Path;

use bytes::{Buf, Bytes};
use revd_wal::disk::{self, Disk, Open};

use super::Error;
use crate::{Configuration, Index, Position, Term};

const MAGIC: &[u8; 8] = b"revdrsn1";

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

    /// Replaces the file, atomically and durably.
    pub(super) fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), disk::Error> {
        let (Position { index, term }, members) = (self.position, self.configuration.encode());
        let numbers = [index.0, term.0, members.len() as u64].map(u64::to_le_bytes).concat();
        let head = [&MAGIC[..], &numbers, &members].concat();
        let mut checksum = crc32fast::Hasher::new();
        [&head[..], &self.data].iter().for_each(|part| checksum.update(part));
        let head = [&checksum.finalize().to_le_bytes(), &head[..]].concat();
        disk::replace_file_with(disk, path, |file| {
            file.write_at(&head, 0)?;
            file.write_at(&self.data, head.len() as u64)
        })
    }

    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<Self, Error> {
        let file = disk.open(path, Open::read())?;
        let mut bytes = vec![0; file.len()? as usize];
        file.read_exact_at(&mut bytes, 0)?;
        let corrupt = || Error::Corrupt { path: path.to_owned(), what: "is corrupt" };
        Self::decode(bytes.into()).ok_or_else(corrupt)
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        let checksum = bytes.try_get_u32_le().ok()?;
        (checksum == crc32fast::hash(&bytes) && bytes.starts_with(MAGIC)).then_some(())?;
        bytes.advance(MAGIC.len());
        let mut number = || bytes.try_get_u64_le().ok();
        let position = Position::new(Index(number()?), Term(number()?));
        let len = usize::try_from(number()?).ok()?;
        let configuration = Configuration::decode(bytes.get(..len)?).ok()?;
        Some(Self { position, configuration, data: bytes.split_off(len) })
    }
}
