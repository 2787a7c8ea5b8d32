//! The records of responses, which are read after their entries are applied.
//!
//! Applying an entry reads neither ranges nor previous versions: a small entry can ask for any
//! amount of them, on every member and again at each replay. See [`DeferredReads`].

use revd_mvcc::{self as mvcc, DeferredReads, OpDone};

use crate::command::{Answer, Applied, Rejected, RequestId};

/// The reads for the responses of a batch, in the order of their entries.
pub type BatchReads = Vec<(RequestId, DeferredReads)>;

/// Collects the reads of a batch.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// Those of the command that is being applied.
    current: Option<DeferredReads>,
    batch: BatchReads,
}

impl Responses {
    pub(crate) fn defer(&mut self, reads: Option<DeferredReads>) {
        self.current = reads;
    }

    /// Ends an entry. Unless a call waits for it, its reads and its response are dropped at once,
    /// so that they do not add up over a batch.
    pub(crate) fn finish(
        &mut self,
        response: Option<&mut (RequestId, Result<Applied, Rejected>)>,
        is_awaited: &dyn Fn(RequestId) -> bool,
    ) {
        let reads = self.current.take();
        let Some((request, Ok(Applied { answer, .. }))) = response else { return };
        if reads.is_none() && !matches!(answer, Answer::Txn(_) | Answer::V2(_)) {
            return;
        }
        if is_awaited(*request) {
            self.batch.extend(reads.map(|reads| (*request, reads)));
        } else {
            *answer = Answer::Done;
        }
    }

    pub(crate) fn take(&mut self) -> BatchReads {
        std::mem::take(&mut self.batch)
    }
}

impl Answer {
    /// Carries out the reads that belong to this response, and adds their records to it. This takes
    /// as much memory as the records have.
    ///
    /// # Errors
    /// [`mvcc::Fatal`] if storage fails.
    pub fn complete(&mut self, reads: &DeferredReads) -> Result<(), mvcc::Fatal> {
        let mut done = match self {
            Self::Put(done) => OpDone::Put(std::mem::take(done)),
            Self::Deleted(done) => OpDone::Deleted(std::mem::take(done)),
            Self::Txn(done) => OpDone::Txn(std::mem::take(done)),
            _ => return Ok(()),
        };
        let read = reads.complete(&mut done);
        *self = match done {
            OpDone::Put(done) => Self::Put(done),
            OpDone::Deleted(done) => Self::Deleted(done),
            OpDone::Txn(done) => Self::Txn(done),
            OpDone::Range(_) => unreachable!("a response keeps its kind"),
        };
        read
    }
}
