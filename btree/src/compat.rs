//! Former names of public items, kept so that existing code compiles.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;

use crate::{
    CheckpointResult, Error, Key, METADATA_BYTES_MAX, OpenError, OpenReport, Options, Pin,
    ReadOnly, Reader, Record, Rows, ScrubPosition, ScrubProgress, SpaceEstimate, SweepResult,
    Table, Tree, VerifyReport,
};

#[doc(hidden)]
#[deprecated(note = "renamed to `SweepResult`")]
pub type Swept = SweepResult;

#[doc(hidden)]
#[deprecated(note = "renamed to `SpaceEstimate`")]
pub type Growth = SpaceEstimate;

#[doc(hidden)]
#[deprecated(note = "renamed to `CheckpointResult`")]
pub type Written = CheckpointResult;

#[doc(hidden)]
#[deprecated(note = "renamed to `OpenReport`")]
pub type Opened = OpenReport;

#[doc(hidden)]
#[deprecated(note = "renamed to `VerifyReport`")]
pub type Verified = VerifyReport;

#[doc(hidden)]
#[deprecated(note = "renamed to `ScrubProgress`")]
pub type Scrubbed = ScrubProgress;

#[doc(hidden)]
#[deprecated(note = "renamed to `ScrubPosition`")]
pub type ScrubAt = ScrubPosition;

#[doc(hidden)]
#[deprecated(note = "renamed to `METADATA_BYTES_MAX`")]
pub const NOTE_BYTES_MAX: usize = METADATA_BYTES_MAX;

impl Tree {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `create_with`")]
    pub fn create_filled(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: Options,
        fill: impl FnOnce(&mut Tree) -> Result<Vec<u8>, Error>,
    ) -> Result<Tree, OpenError> {
        Self::create_with(disk, path, options, fill)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `checkpoint_metadata`")]
    #[must_use]
    pub fn note(&self) -> &[u8] {
        self.checkpoint_metadata()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `put_row`")]
    pub fn put(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Error> {
        self.put_row(table, key, value)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `put_row_from_reserve`")]
    pub fn put_from_reserve(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Error> {
        self.put_row_from_reserve(table, key, value)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `delete_row`")]
    pub fn delete(&mut self, table: Table, key: Key) -> Result<bool, Error> {
        self.delete_row(table, key)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `row`")]
    pub fn get(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, Error> {
        self.row(table, key)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `scan_rows`")]
    pub fn scan(
        &self,
        table: Table,
        from: Key,
        f: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Error> {
        self.scan_rows(table, from, f)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `finish_checkpoint`")]
    pub fn checkpointed(&mut self, done: CheckpointResult) {
        self.finish_checkpoint(done);
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply_sweep`")]
    pub fn adopt(&mut self, swept: SweepResult) -> Result<(), Error> {
        self.apply_sweep(swept)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `recheck_space`")]
    pub fn look_for_room(&mut self) {
        self.recheck_space();
    }
}

impl ReadOnly {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `checkpoint_metadata`")]
    #[must_use]
    pub fn note(&self) -> &[u8] {
        self.checkpoint_metadata()
    }
}

impl Reader {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `pin_owned`")]
    pub fn hold(&self) -> Pin<'static> {
        self.pin_owned()
    }
}

impl Pin<'_> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `record`")]
    pub fn get(&self, key: Key) -> Result<Option<Record<'_>>, Error> {
        self.record(key)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `rows`")]
    #[must_use]
    pub fn table(&self, table: Table, from: Key) -> Rows<'_> {
        self.rows(table, from)
    }
}
