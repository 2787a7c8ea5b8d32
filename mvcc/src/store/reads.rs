//! Records what the operations of a write request would read, so that the reads can run later; see
//! [`DeferredReads`].

use std::sync::Arc;

use super::write::PendingRevision;
use super::{Outcome, Store};
use crate::error::Rejected;
use crate::index::RecentChanges;
use crate::request::Range;
use crate::response::OpResponse;
use crate::view::{self, DeferredReads, Read, Scope, Snapshot, Source};

/// The reads of the request being applied.
#[derive(Debug, Default)]
pub(super) struct Reads {
    recorded: Vec<Read>,
    /// The number of the current operation; see [`DeferredReads::measure`].
    operation: usize,
    /// The key index before the first change, captured when a read first needs it.
    initial_index: Option<Arc<Snapshot>>,
    /// Multi-key reads after the first change: operation, range, and the number of changes so far.
    /// They share the key index after the last change. Capturing an index for each would retain a
    /// copy of every node that the next write touches.
    after_change: Vec<(usize, Range, u64)>,
}

impl Reads {
    pub(super) const fn next_operation(&mut self) {
        self.operation += 1;
    }
}

impl Store {
    /// Records a read for the current operation. A range at revision 0 sees this request's earlier
    /// writes; a range at an explicit revision does not.
    pub(super) fn record_read(&self, pending: &PendingRevision, reads: &mut Reads, range: Range) {
        let (operation, at) = (reads.operation, view::revision_of(&range, pending.revision().0));
        let source = if range.range_end.is_empty() {
            Source::Key(self.keys.read().get(&range.key).and_then(|entry| entry.visible_at(at)))
        } else if pending.changes == 0 {
            let snapshot = reads.initial_index.get_or_insert_with(|| self.snapshot_index());
            Source::Index(Scope { snapshot: Arc::clone(snapshot), at, sub_end: None })
        } else {
            return reads.after_change.push((operation, range, pending.changes));
        };
        reads.recorded.push(Read { operation, range, source });
    }

    /// Returns all reads of a finished request, in the order of their operations.
    pub(super) fn finish_reads(&self, pending: &PendingRevision, reads: Reads) -> Vec<Read> {
        let Reads { mut recorded, after_change, .. } = reads;
        if after_change.is_empty() {
            return recorded;
        }
        let snapshot = self.snapshot_index();
        recorded.extend(after_change.into_iter().map(|(operation, range, changes)| {
            let at = view::revision_of(&range, pending.main);
            // Hide the request's changes that came after this read.
            let sub_end = (range.revision <= 0 && changes < pending.changes).then_some(changes);
            let scope = Scope { snapshot: Arc::clone(&snapshot), at, sub_end };
            Read { operation, range, source: Source::Index(scope) }
        }));
        recorded.sort_unstable_by_key(|read| read.operation);
        recorded
    }

    /// Captures the writer's current key index. Omits [`RecentChanges`], which only speeds up
    /// counting and which the next write would otherwise have to copy.
    fn snapshot_index(&self) -> Arc<Snapshot> {
        let (keys, recent) = (self.keys(), RecentChanges::since(self.revision));
        Arc::new(Snapshot { keys, recent, revision: self.revision, ..Snapshot::default() })
    }

    /// Wraps `reads` so that they can run after the next publish.
    pub(super) fn defer_reads(&mut self, reads: Vec<Read>) -> Option<DeferredReads> {
        (!reads.is_empty())
            .then(|| DeferredReads::new(reads, Arc::clone(self.next_pin.get_or_insert_default())))
    }

    /// Runs a request's reads now, against the unpublished records, and returns its full response.
    /// `wrap` and `unwrap` convert between the response and its variant of [`OpResponse`].
    pub(super) fn run_reads<T>(
        &mut self,
        result: Result<(T, Vec<Read>), Rejected>,
        wrap: fn(T) -> OpResponse,
        unwrap: fn(OpResponse) -> Option<T>,
    ) -> Outcome<T> {
        let (mut response, reads) = match result {
            Ok((response, reads)) => (wrap(response), reads),
            Err(rejected) => return Ok(Err(rejected)),
        };
        if !reads.is_empty() {
            self.poison_on_error(|store| {
                view::complete(&reads, &store.read_context().records, &mut response)
            })?;
        }
        Ok(Ok(unwrap(response).expect("the response type matches the request type")))
    }

    /// Pins the published tree for the deferred reads that are waiting for it.
    pub(super) fn pin_deferred_reads(&mut self) {
        if let Some(slot) = self.next_pin.take() {
            slot.get_or_init(|| self.view.pin_owned());
        }
    }
}
