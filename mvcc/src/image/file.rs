//! The blocks of an image. Each checksum seeds the next, and the token seeds the first.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Access, Disk, Error, File, Open};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::planted::{Bug, planted};

fn first_seed(token: u64) -> u64 {
    if planted(Bug::ForeignImage) { 0 } else { token }
}

pub(super) struct BlockWriter {
    file: Arc<dyn File>,
    pub(super) offset: u64,
    seed: u64,
}

impl BlockWriter {
    pub(super) fn create(disk: &dyn Disk, path: &Path, token: u64) -> Result<Self, Error> {
        let file = disk.open(path, Open::new_file(Access::Buffered))?;
        Ok(Self { file, offset: 0, seed: first_seed(token) })
    }

    pub(super) fn write(&mut self, block: &[u8]) -> Result<(), Error> {
        self.seed = xxh3_64_with_seed(block, self.seed);
        let header = [block.len() as u64, self.seed].map(u64::to_le_bytes);
        for part in [header.as_flattened(), block].into_iter().filter(|part| !part.is_empty()) {
            self.file.write_at(part, self.offset)?;
            self.offset += part.len() as u64;
        }
        Ok(())
    }
}

pub(super) struct BlockReader {
    file: Arc<dyn File>,
    offset: u64,
    len: u64,
    seed: u64,
    block: Vec<u8>,
}

impl BlockReader {
    pub(super) fn open(disk: &dyn Disk, path: &Path, token: u64) -> Option<Self> {
        let file = disk.open(path, Open::read()).ok()?;
        let len = file.len().ok()?;
        Some(Self { file, offset: 0, len, seed: first_seed(token), block: Vec::new() })
    }

    /// `None` if the next block is missing, unreadable or damaged.
    pub(super) fn read(&mut self) -> Option<&[u8]> {
        let mut header = [[0; 8]; 2];
        self.file.read_exact_at(header.as_flattened_mut(), self.offset).ok()?;
        let ([len, hash], start) = (header.map(u64::from_le_bytes), self.offset + 16);
        self.offset = start.checked_add(len).filter(|end| *end <= self.len)?;
        self.block.resize(len.try_into().ok()?, 0);
        self.file.read_exact_at(&mut self.block, start).ok()?;
        self.seed = xxh3_64_with_seed(&self.block, self.seed);
        (self.seed == hash || planted(Bug::UncheckedImage)).then_some(&self.block)
    }
}
