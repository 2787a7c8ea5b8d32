//! Deferred reads: the reads that a request needs only for its response. They can run on any thread
//! after the request has been applied, or be skipped.
//!
//! A transaction's ranges and the `prev_kv` of puts and deletions do not affect what the request
//! writes. So the writer only records which state each read must see, which takes constant time and
//! memory. A replica on which no client waits for the response skips the reads.

use std::cell::Cell;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use revd_btree::Pin;

use super::cursor::{Cursor, Proceed, ReadCost, Scope};
use super::{RemainingRecords, Snapshot, View, txn};
use crate::encode::RANGE_KVS_FIELD;
use crate::error::{Fatal, ReadError};
use crate::index::Version;
use crate::key_value::Revision;
use crate::record::Records;
use crate::request::{Op, Range, Txn};
use crate::response::{OpResponse, RangeResponse, TxnResponse};
use crate::work::WorkLimit;

/// A pin on a tree state that has all records of a request. Set when the request is published.
pub(crate) type PinSlot = Arc<OnceLock<Pin<'static>>>;

/// The reads of one request that have not run yet.
///
/// They accompany a response without records: its ranges are empty and have no count, and its puts
/// and deletions have no previous versions. They return what the request would have read,
/// regardless of later writes and compactions. The records' space in the file is not reused until
/// this is dropped.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use revd_mvcc::{DeleteRange, Interval, store::StoreOptions, Put, Store};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let disk = Arc::new(revd_disk::Sim::new(1));
/// # let mut store = Store::create(disk, Path::new("tree"), StoreOptions::new([7; 16]), b"")?;
/// store.put(&Put::new("fruit", "pear"))??;
/// let delete = DeleteRange { prev_kv: true, ..DeleteRange::new(Interval::all()) };
/// let (response, reads) = store.delete_range_deferred(&delete)??;
/// assert!(response.deleted == 1 && response.prev_kvs.is_empty());
/// store.publish();
///
/// let (size, mut records) = reads.expect("prev_kv").measure(0, &|_| true)?.expect("a read");
/// assert_eq!(size.returned, 1);
/// assert!(records.next(4096)?.ends_with(b"pear"));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct DeferredReads {
    /// In the order of their operations.
    reads: Vec<Read>,
    pin: PinSlot,
}

/// The read of one operation.
#[derive(Debug)]
pub(crate) struct Read {
    /// See [`DeferredReads::measure`].
    pub(crate) operation: usize,
    pub(crate) range: Range,
    pub(crate) source: Source,
}

/// Where a read finds its records.
#[derive(Debug)]
pub(crate) enum Source {
    /// The visible record of a single key. This retains no copy of the index.
    Key(Option<Version>),
    Index(Scope),
}

impl Read {
    fn measure(
        &self,
        records: Records<'_>,
        limit: WorkLimit,
        proceed: Proceed<'_>,
    ) -> Result<(RangeResponse, Cursor), Fatal> {
        match &self.source {
            Source::Index(scope) => Cursor::of_range(scope, records, &self.range, limit, proceed),
            Source::Key(version) => {
                static NO_INDEX: OnceLock<Snapshot> = OnceLock::new();
                let context = NO_INDEX.get_or_init(Snapshot::default).read_context(records);
                Cursor::of_key(&context, &self.range, *version, proceed)
            }
        }
    }

    /// Puts the records into the response of this read's operation.
    fn complete(&self, records: &Records<'_>, response: &mut OpResponse) -> Result<(), Fatal> {
        let (mut result, mut cursor) = self.measure(records.clone(), WorkLimit::NONE, &|_| true)?;
        let mut kvs = Vec::with_capacity(cursor.bytes);
        cursor.append(records.clone(), RANGE_KVS_FIELD, usize::MAX, &mut kvs)?;
        result.kvs = Bytes::from(kvs);
        match response {
            OpResponse::Range(response) => {
                *response = RangeResponse { revision: response.revision, ..result }
            }
            OpResponse::Put(response) => response.prev_kv = result.records().next(),
            OpResponse::Deleted(response) => response.prev_kvs = result.records().collect(),
            OpResponse::Txn(_) => {
                unreachable!("a deferred read belongs to an operation, not to a txn")
            }
        }
        Ok(())
    }
}

/// Runs `reads`, and puts their records into `response`.
pub(crate) fn complete(
    reads: &[Read],
    records: &Records<'_>,
    response: &mut OpResponse,
) -> Result<(), Fatal> {
    let (mut reads, mut operation) = (reads.iter().peekable(), 0);
    let mut stack = vec![response];
    while let Some(response) = stack.pop() {
        if let OpResponse::Txn(txn) = response {
            stack.extend(txn.responses.iter_mut().rev());
            continue;
        }
        if let Some(read) = reads.next_if(|read| read.operation == operation) {
            read.complete(records, response)?;
        }
        operation += 1;
    }
    Ok(())
}

impl DeferredReads {
    pub(crate) const fn new(reads: Vec<Read>, pin: PinSlot) -> Self {
        Self { reads, pin }
    }

    /// Runs all reads, and puts their records into the response. This holds all records in memory;
    /// [`DeferredReads::measure`] does not.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails.
    ///
    /// # Panics
    /// If the request was not published yet.
    pub fn complete(&self, response: &mut OpResponse) -> Result<(), Fatal> {
        complete(&self.reads, &Records::new(self.pin(), &[]), response)
    }

    /// Measures an operation's read without copying any record. Returns the response's counts, with
    /// revision 0, and a cursor over its records; `None` if the operation reads nothing.
    ///
    /// The ranges, puts and deletions that ran are numbered from 0 in execution order, across all
    /// levels of nesting. `proceed` is called before each step, and cancels the read by returning
    /// false.
    ///
    /// # Errors
    /// [`ReadError::Abandoned`] if `proceed` has returned false; [`Fatal`] if storage fails.
    ///
    /// # Panics
    /// If the request was not published yet.
    pub fn measure(
        &self,
        operation: usize,
        proceed: &dyn Fn(ReadCost) -> bool,
    ) -> Result<Option<(RangeResponse, RemainingRecords)>, ReadError> {
        self.measure_limited(operation, true, WorkLimit::NONE, proceed)
    }

    /// As [`DeferredReads::measure`], but stops at `limit`, and waits for the disk only if
    /// `may_wait` is true.
    ///
    /// # Errors
    /// As [`DeferredReads::measure`], [`Fatal::WorkLimit`], and one for which
    /// [`Fatal::is_not_cached`] is true.
    ///
    /// # Panics
    /// If the request was not published yet.
    pub fn measure_limited(
        &self,
        operation: usize,
        may_wait: bool,
        limit: WorkLimit,
        proceed: &dyn Fn(ReadCost) -> bool,
    ) -> Result<Option<(RangeResponse, RemainingRecords)>, ReadError> {
        let records = Records::new(self.pin().may_wait(may_wait), &[]);
        let Ok(at) = self.reads.binary_search_by_key(&operation, |read| read.operation) else {
            return Ok(None);
        };
        let is_stopped = Cell::new(false);
        let proceed = |cost| {
            is_stopped.set(is_stopped.get() || !proceed(cost));
            !is_stopped.get()
        };
        if !proceed(ReadCost::Visit) {
            return Err(ReadError::Abandoned);
        }
        limit.check(1)?;
        let (response, cursor) = self.reads[at].measure(records, limit, &proceed)?;
        if is_stopped.get() {
            return Err(ReadError::Abandoned);
        }
        Ok(Some((response, RemainingRecords::new(self.pin(), cursor))))
    }

    fn pin(&self) -> Pin<'static> {
        self.pin.get().expect("deferred reads must run after Store::publish").clone().may_wait(true)
    }
}

impl View {
    /// As [`View::range`], but reads nothing yet. The range is operation 0.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn range_deferred(
        &self,
        range: &Range,
    ) -> Result<(RangeResponse, DeferredReads), ReadError> {
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let response =
            RangeResponse { revision: Revision(snapshot.revision), ..RangeResponse::default() };
        let source = Source::Index(Scope { snapshot, at, sub_end: None });
        let read = Read { operation: 0, range: range.clone(), source };
        Ok((response, DeferredReads::new(vec![read], Arc::new(pin.into()))))
    }

    /// As [`View::txn`], but only evaluates the conditions and checks the ranges.
    ///
    /// # Errors
    /// As [`View::txn`].
    ///
    /// # Panics
    /// If the transaction writes.
    pub fn txn_deferred(&self, txn: &Txn) -> Result<(TxnResponse, DeferredReads), ReadError> {
        assert!(txn.is_read_only(), "a `View` can only run read-only transactions");
        let (snapshot, pin) = self.pinned();
        let branch = txn::branch(&self.read_context(&snapshot, pin.clone()), txn);
        let branch = self.unless_cancelled(branch.map_err(ReadError::from))?;
        txn::check_ranges(&branch, &snapshot)?;
        let revision = Revision(snapshot.revision);
        let mut response =
            TxnResponse { revision, succeeded: branch.succeeded, responses: Vec::new() };
        let mut reads = Vec::with_capacity(branch.ops.len());
        for (operation, op) in branch.ops.iter().enumerate() {
            let Op::Range(range) = op else { unreachable!("the txn was checked to be read-only") };
            let at = txn::revision_of(range, snapshot.revision);
            let scope = Scope { snapshot: Arc::clone(&snapshot), at, sub_end: None };
            reads.push(Read { operation, range: range.clone(), source: Source::Index(scope) });
            response
                .responses
                .push(OpResponse::Range(RangeResponse { revision, ..RangeResponse::default() }));
        }
        Ok((response, DeferredReads::new(reads, Arc::new(pin.into()))))
    }
}
