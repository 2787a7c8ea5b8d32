//! Notes what the operations of a writing request would read; see [`DeferredReads`].

use std::sync::Arc;

use super::write::Writing;
use super::{Outcome, Store};
use crate::answer::OpDone;
use crate::error::Rejected;
use crate::index::Recent;
use crate::request::Range;
use crate::view::{self, DeferredReads, Read, Scope, Snapshot, Source};

/// The reads of a request that is being written.
#[derive(Debug, Default)]
pub(super) struct Reads {
    noted: Vec<Read>,
    /// The number of the operation that is running.
    operation: usize,
    /// The index before the first change, once a read needs it.
    before: Option<Arc<Snapshot>>,
    /// Reads of several keys after the first change: operation, range, and the number of changes so
    /// far. They share the index after the last change. An index for each of them would keep a copy
    /// of every node that the next write touches.
    later: Vec<(usize, Range, u64)>,
}

impl Reads {
    pub(super) const fn next_operation(&mut self) {
        self.operation += 1;
    }
}

impl Store {
    /// Notes a read of the running operation. A range at revision 0 sees the writes of this request
    /// so far, a range at another revision does not (rules 4.10, 4.11).
    pub(super) fn defer(&self, writing: &Writing, reads: &mut Reads, range: Range) {
        let (operation, at) = (reads.operation, view::revision_of(&range, writing.revision().0));
        let source = if range.range_end.is_empty() {
            Source::Key(self.keys.get(&range.key).and_then(|entry| entry.visible_at(at)))
        } else if writing.changes == 0 {
            let snapshot = reads.before.get_or_insert_with(|| self.index());
            Source::Index(Scope { snapshot: Arc::clone(snapshot), at, sub_end: None })
        } else {
            return reads.later.push((operation, range, writing.changes));
        };
        reads.noted.push(Read { operation, range, source });
    }

    /// All reads of a request that has finished.
    pub(super) fn noted(&self, writing: &Writing, reads: Reads) -> Vec<Read> {
        let Reads { mut noted, later, .. } = reads;
        if later.is_empty() {
            return noted;
        }
        let snapshot = self.index();
        noted.extend(later.into_iter().map(|(operation, range, changes)| {
            let at = view::revision_of(&range, writing.main);
            let sub_end = (range.revision <= 0 && changes < writing.changes).then_some(changes);
            let scope = Scope { snapshot: Arc::clone(&snapshot), at, sub_end };
            Read { operation, range, source: Source::Index(scope) }
        }));
        noted.sort_unstable_by_key(|read| read.operation);
        noted
    }

    /// The index as the writer has it now. Without the recent changes, which the next write would
    /// have to copy.
    fn index(&self) -> Arc<Snapshot> {
        let (keys, recent) = (self.keys.clone(), Recent::since(self.revision));
        Arc::new(Snapshot { keys, recent, revision: self.revision, ..Snapshot::default() })
    }

    /// Reads that can be carried out after the next publish.
    pub(super) fn deferred(&mut self, reads: Vec<Read>) -> Option<DeferredReads> {
        (!reads.is_empty())
            .then(|| DeferredReads::new(reads, Arc::clone(self.next_pin.get_or_insert_default())))
    }

    /// Carries out the reads of a request now, with the unpublished records, and returns its full
    /// response. `wrap` and `unwrap` convert between the response and its variant of [`OpDone`].
    pub(super) fn complete<T>(
        &mut self,
        ran: Result<(T, Vec<Read>), Rejected>,
        wrap: fn(T) -> OpDone,
        unwrap: fn(OpDone) -> Option<T>,
    ) -> Outcome<T> {
        let (mut done, reads) = match ran {
            Ok((done, reads)) => (wrap(done), reads),
            Err(rejected) => return Ok(Err(rejected)),
        };
        if !reads.is_empty() {
            self.writing(|store| view::complete(&reads, &store.reading().records, &mut done))?;
        }
        Ok(Ok(unwrap(done).expect("a response keeps its kind")))
    }

    /// Gives the published tree to the reads that wait for it.
    pub(super) fn release_reads(&mut self) {
        if let Some(slot) = self.next_pin.take() {
            slot.get_or_init(|| self.view.hold());
        }
    }
}
