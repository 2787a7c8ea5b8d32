//! Deferred reads: the key-value pairs that a write's response contains are read only after the
//! write's log entry has been applied.
//!
//! Applying an entry does not read a transaction's ranges or the previous values (`prev_kv`).
//! Otherwise a small entry could make every member read an unbounded amount of data, and read it
//! again whenever the log is replayed. See [`DeferredReads`].

use revd_mvcc::store::{DeferredReads, OpResponse};
use revd_mvcc::{self as mvcc};

use crate::command::{Applied, Rejected, RequestId, Response};

/// The deferred reads for a batch's responses, in log order.
pub type BatchReads = Vec<(RequestId, DeferredReads)>;

/// Collects the deferred reads of a batch.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The reads of the command that is being applied.
    current: Option<DeferredReads>,
    batch: BatchReads,
}

impl Responses {
    pub(crate) fn defer(&mut self, reads: Option<DeferredReads>) {
        self.current = reads;
    }

    /// Finishes an entry. Unless a call is waiting for it, its reads and its response are dropped
    /// immediately, so that they do not accumulate over a batch.
    pub(crate) fn finish(
        &mut self,
        result: Option<&mut (RequestId, Result<Applied, Rejected>)>,
        is_awaited: &dyn Fn(RequestId) -> bool,
    ) {
        let reads = self.current.take();
        let Some((request, Ok(Applied { response, .. }))) = result else { return };
        if reads.is_none() && !matches!(response, Response::Txn(_) | Response::V2(_)) {
            return;
        }
        if is_awaited(*request) {
            self.batch.extend(reads.map(|reads| (*request, reads)));
        } else {
            *response = Response::Done;
        }
    }

    pub(crate) fn take(&mut self) -> BatchReads {
        std::mem::take(&mut self.batch)
    }
}

impl Response {
    /// Executes this response's deferred reads and adds the records to it. All of them are held in
    /// memory.
    ///
    /// # Errors
    /// [`mvcc::store::Fatal`] if storage fails.
    pub fn complete(&mut self, reads: &DeferredReads) -> Result<(), mvcc::store::Fatal> {
        let mut done = match self {
            Self::Put(done) => OpResponse::Put(std::mem::take(done)),
            Self::Deleted(done) => OpResponse::Deleted(std::mem::take(done)),
            Self::Txn(done) => OpResponse::Txn(std::mem::take(done)),
            _ => return Ok(()),
        };
        let read = reads.complete(&mut done);
        *self = match done {
            OpResponse::Put(done) => Self::Put(done),
            OpResponse::Deleted(done) => Self::Deleted(done),
            OpResponse::Txn(done) => Self::Txn(done),
            OpResponse::Range(_) => {
                unreachable!("a write's response cannot become a range response")
            }
        };
        read
    }
}
