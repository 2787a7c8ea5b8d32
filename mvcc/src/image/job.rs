//! Writes or removes an image.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_btree::{Key, Pin};
use revd_disk::{Disk, Error};

use super::file::BlockWriter;
use super::fingerprints;
use crate::encode::put_varint;
use crate::index::{EntryEncoder, KeyIndex};
use crate::leases::LeaseNumbers;

/// The magic string, and the version of the format.
pub(super) const MAGIC: &[u8] = b"revdindx\x01";

/// A block ends with the entry that reaches this size.
const BLOCK_BYTES: usize = 256 << 10;

/// Writes or removes the image of a store's index. Any thread may run it; see
/// [`Store::plan_image`](crate::Store::plan_image).
#[derive(Debug)]
#[must_use = "the previous image is invalid, and there is no new one until the job is run"]
pub struct ImageJob {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    pub(super) file_bytes: Arc<AtomicU64>,
    pub(super) contents: Option<Box<Contents>>,
}

/// A copy of the state.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) token: u64,
    pub(crate) has_checksums: bool,
    /// No record of the index has this key or a later one.
    pub(crate) end: Key,
    /// The encoded spans and garbage.
    pub(crate) compaction: Vec<u8>,
    pub(crate) pin: Pin<'static>,
    pub(crate) keys: KeyIndex,
    /// The number of records in `keys`.
    pub(crate) records: u64,
    pub(crate) numbers: LeaseNumbers,
}

impl ImageJob {
    /// Returns the size of the new image, or 0 if it has only removed the old one.
    ///
    /// # Errors
    /// If the file cannot be written. The store remains usable, and its next opening takes longer.
    pub fn run(mut self) -> Result<u64, Error> {
        self.remove()?;
        let Some(contents) = self.contents.take() else { return Ok(0) };
        let written = BlockWriter::create(&*self.disk, &self.path, contents.token)
            .and_then(|file| contents.write(file));
        match written {
            Ok(bytes) => self.file_bytes.store(bytes, Relaxed),
            Err(_) => drop(self.remove()),
        }
        written
    }

    fn remove(&self) -> Result<(), Error> {
        self.file_bytes.store(0, Relaxed);
        if self.disk.exists(&self.path)? { self.disk.remove(&self.path) } else { Ok(()) }
    }
}

impl Contents {
    fn write(self, mut file: BlockWriter) -> Result<u64, Error> {
        let Self { end, compaction, pin, keys, numbers, .. } = self;
        let mut block = [MAGIC, &[self.has_checksums.into(), end.kind]].concat();
        [end.main, end.sub].into_iter().for_each(|number| put_varint(number, &mut block));
        file.write(&block)?;
        let leaves = fingerprints(&pin).filter_map(|(_, fingerprint)| fingerprint);
        file.write(Vec::from_iter(leaves.map(u64::to_le_bytes)).as_flattened())?;
        drop(pin);
        file.write(&compaction)?;
        block.clear();
        let mut encoder = EntryEncoder::default();
        for (key, entry) in keys.range(b"", None) {
            if block.len() >= BLOCK_BYTES {
                file.write(&block)?;
                block.clear();
            }
            let lease = numbers.id(entry.lease()).unwrap_or_default();
            encoder.add(key, entry, lease, &mut block);
        }
        if !block.is_empty() {
            file.write(&block)?;
        }
        file.write(&[]).map(|()| file.offset)
    }
}
