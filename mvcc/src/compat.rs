//! Former names of public items, kept so that existing code compiles.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::store::Outcome;
use crate::{
    BulkLoader, Bytes, CheckpointResult, CompactionProgress, DeleteRangeResponse, EditRow, Export,
    FIRST_APPLICATION_TABLE, Fatal, Import, ImportError, ImportedSnapshot, Interval, Key, KvHash,
    LeaseChange, LeaseId, OpenError, OpenReport, Put, PutResponse, Range, RangeResponse, ReadError,
    RemainingRecords, ReplacedStore, ReplicatedBatch, RetainedHistory, SpaceEstimate, Store,
    SweepJob, SweepJobResult, Table, Txn, TxnResponse, View, WatchResponse, WatchStream,
};

// A type alias would break `use OpDone::Put`.
#[doc(hidden)]
pub use crate::{LeaseChange as LeaseRepeated, OpResponse as OpDone};

// Separate aliases would be ambiguous in code that imports both crates with `*`.
#[doc(hidden)]
#[allow(deprecated, reason = "re-exports former names")]
pub use revd_btree::{Growth, ScrubAt, Scrubbed, Written};

#[doc(hidden)]
#[deprecated(note = "renamed to `RangeResponse`")]
pub type Ranged = RangeResponse;

#[doc(hidden)]
#[deprecated(note = "renamed to `PutResponse`")]
pub type PutDone = PutResponse;

#[doc(hidden)]
#[deprecated(note = "renamed to `DeleteRangeResponse`")]
pub type Deleted = DeleteRangeResponse;

#[doc(hidden)]
#[deprecated(note = "renamed to `TxnResponse`")]
pub type TxnDone = TxnResponse;

#[doc(hidden)]
#[deprecated(note = "renamed to `BulkLoader`")]
pub type Fill = BulkLoader;

#[doc(hidden)]
#[deprecated(note = "renamed to `ReplicatedBatch`")]
pub type Repeat<'a> = ReplicatedBatch<'a>;

#[doc(hidden)]
#[deprecated(note = "renamed to `SweepJobResult`")]
pub type SweepDone = SweepJobResult;

#[doc(hidden)]
#[deprecated(note = "renamed to `KvHash`")]
pub type Hashed = KvHash;

#[doc(hidden)]
#[deprecated(note = "renamed to `ImportedSnapshot`")]
pub type Imported = ImportedSnapshot;

#[doc(hidden)]
#[deprecated(note = "renamed to `RetainedHistory`")]
pub type Retained = RetainedHistory;

#[doc(hidden)]
#[deprecated(note = "renamed to `ReplacedStore`")]
pub type Retired = ReplacedStore;

#[doc(hidden)]
#[deprecated(note = "renamed to `CompactionProgress`")]
pub type Compactions = CompactionProgress;

#[doc(hidden)]
#[deprecated(note = "renamed to `OpenReport`")]
pub type Opened = OpenReport;

#[doc(hidden)]
#[deprecated(note = "renamed to `RemainingRecords`")]
pub type Rest = RemainingRecords;

#[doc(hidden)]
#[deprecated(note = "renamed to `FIRST_APPLICATION_TABLE`")]
pub const OWNER_TABLES: u8 = FIRST_APPLICATION_TABLE;

impl Store {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `checkpoint_metadata`")]
    #[must_use]
    pub fn note(&self) -> &[u8] {
        self.checkpoint_metadata()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `finish_checkpoint`")]
    pub fn checkpointed(&mut self, written: CheckpointResult) {
        self.finish_checkpoint(written);
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `maintain`")]
    pub fn upkeep(
        &mut self,
        now: Duration,
        budget: usize,
        metadata: &[u8],
    ) -> Result<Option<Duration>, Fatal> {
        self.maintain(now, budget, metadata)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `plan_sweep`")]
    pub fn sweep(&mut self) -> Option<SweepJob> {
        self.plan_sweep()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply_sweep`")]
    pub fn swept(&mut self, done: SweepJobResult) -> Result<(), Fatal> {
        self.apply_sweep(done)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `finished_compaction`")]
    #[must_use]
    pub fn finished(&self) -> i64 {
        self.finished_compaction()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `apply_replicated`")]
    pub fn repeat(&mut self, batch: &ReplicatedBatch<'_>) -> Outcome<Vec<LeaseChange>> {
        self.apply_replicated(batch)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `set_remaining_ttl`")]
    pub fn set_remaining(&mut self, id: LeaseId, remaining: i64) -> Outcome<()> {
        self.set_remaining_ttl(id, remaining)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `row`")]
    pub fn get(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, Fatal> {
        self.row(table, key)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `scan_rows`")]
    pub fn scan(
        &self,
        table: Table,
        from: Key,
        each: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Fatal> {
        self.scan_rows(table, from, each)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `put_row`")]
    pub fn put_record(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Fatal> {
        self.put_row(table, key, value)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `delete_row`")]
    pub fn delete_record(&mut self, table: Table, key: Key) -> Result<bool, Fatal> {
        self.delete_row(table, key)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `admit_rows`")]
    pub fn admit_records(&mut self, estimate: SpaceEstimate) -> Result<(), Fatal> {
        self.admit_rows(estimate)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_space`")]
    pub fn has_room(&mut self, estimate: SpaceEstimate) -> Result<bool, Fatal> {
        self.has_space(estimate)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `recheck_space`")]
    pub fn look_for_room(&mut self) {
        self.recheck_space();
    }
}

impl View {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `range_chunk`")]
    pub fn piece(
        &self,
        range: &Range,
        bytes_max: usize,
        is_counted: bool,
    ) -> Result<RangeResponse, ReadError> {
        self.range_chunk(range, bytes_max, is_counted)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `range_streamed`")]
    pub fn long_range(
        &self,
        range: &Range,
        bytes_max: usize,
    ) -> Result<(RangeResponse, Option<RemainingRecords>), ReadError> {
        self.range_streamed(range, bytes_max)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `cancellable`")]
    #[must_use]
    pub fn until(&self, cancelled: Arc<AtomicBool>) -> Self {
        self.cancellable(cancelled)
    }
}

impl WatchStream {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `poll_coalesced`")]
    pub fn poll_alike(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_coalesced(waker, bytes, others)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `reject`")]
    pub fn refuse(&self, reason: impl Into<Cow<'static, str>>) {
        self.reject(reason);
    }
}

impl Fatal {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_corruption`")]
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_corruption()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_recoverable`")]
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.is_recoverable()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `corrupt_row`")]
    #[must_use]
    pub fn damaged(reason: String) -> Self {
        Self::corrupt_row(reason)
    }
}

impl OpenError {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_corruption`")]
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.is_corruption()
    }
}

impl Import {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `metadata`")]
    #[must_use]
    pub fn note(&self) -> Option<&[u8]> {
        self.metadata()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `into_bulk_loader`")]
    pub fn into_fill(self) -> Result<(BulkLoader, CompactionProgress), ImportError> {
        self.into_bulk_loader()
    }
}

impl Export {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `with_row_editor`")]
    pub fn editing(self, edit: EditRow) -> Self {
        self.with_row_editor(edit)
    }
}

impl Interval {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `starting_at`")]
    #[must_use]
    pub fn from_on(key: impl Into<Bytes>) -> Self {
        Self::starting_at(key)
    }
}

impl Put {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `space_estimate`")]
    #[must_use]
    pub fn growth(&self) -> SpaceEstimate {
        self.space_estimate()
    }
}

impl Txn {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `space_estimate`")]
    #[must_use]
    pub fn growth(&self) -> SpaceEstimate {
        self.space_estimate()
    }
}

impl ReplicatedBatch<'_> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `space_estimate`")]
    #[must_use]
    pub fn growth(&self) -> SpaceEstimate {
        self.space_estimate()
    }
}

impl crate::Export {
    /// Does nothing, because an export keeps only the blocks of its own state.
    #[doc(hidden)]
    #[deprecated(note = "it does nothing")]
    pub fn drop_tables(&self) {}
}
