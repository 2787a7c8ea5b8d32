//! One bounded read of the history: the encoded events of whole revisions, for one topic.

use bytes::Bytes;

use super::event::{ReserveFn, reserve};
use super::history::{PastEvent, RecordSink, Selection};
use super::request::WatchOptions;
use super::topic::Topic;
use crate::encode::encode_event;
use crate::error::Fatal;
use crate::index::RecordPos;
use crate::planted::{Bug, planted};
use crate::work::{self, WorkLimit};

/// A scan is *sparse* if it skips more than this many records per event. Skipping them then costs
/// more than finding the event in the key index and loading it alone.
const SKIPPED_PER_EVENT_MAX: usize = 8;

/// The memory of an event beyond its bytes: a reference in the chunk, and one in a response.
const REFERENCE_BYTES: usize = 2 * size_of::<Bytes>();

/// A chunk of at least this size takes a further revision only if [`MEMORY_FACTOR`] times its size
/// is available. That leaves memory for copies of the response, and for other streams.
const SMALL_BYTES: usize = 16 << 10;
const MEMORY_FACTOR: usize = 4;

/// The result of a read.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    /// The events in ascending order of (main, sub).
    pub(super) events: Vec<Bytes>,
    /// The memory that they use.
    pub(super) bytes: usize,
    /// The records that the read has skipped, beyond those that its events make up for.
    pub(super) wasted: usize,
    /// Where the read has stopped, unless it has seen all records.
    pub(super) stop: Option<Stop>,
}

/// Why a read has stopped. The chunk has no event of this revision or a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// It has reached a limit of the options, or of the memory.
    Full(i64),
    /// It has given up a large revision of which it wants little.
    Sparse(i64),
    /// It has reached its [`WorkLimit`].
    WorkLimit(i64),
}

impl Stop {
    pub(super) fn revision(self) -> i64 {
        let (Stop::Full(revision) | Stop::Sparse(revision) | Stop::WorkLimit(revision)) = self;
        revision
    }
}

/// Builds a [`Chunk`] from the records that it is offered.
pub(super) struct ChunkBuilder<'a> {
    topic: &'a Topic,
    prev_kv: bool,
    options: &'a WatchOptions,
    limit: WorkLimit,
    memory: ReserveFn<'a>,
    /// A revision that is read to its end even if that is sparse.
    unlisted: Option<i64>,
    chunk: Chunk,
    /// The revision of the last record, and the chunk's events and bytes before that revision.
    current: (i64, usize, usize),
    records: usize,
    skipped: usize,
    /// The number of revisions with an event, and the size of the keys and values.
    revisions: usize,
    data_bytes: usize,
}

impl<'a> ChunkBuilder<'a> {
    pub(super) fn new(
        topic: &'a Topic,
        prev_kv: bool,
        options: &'a WatchOptions,
        limit: WorkLimit,
        memory: ReserveFn<'a>,
        unlisted: Option<i64>,
    ) -> Self {
        let (chunk, current) = (Chunk::default(), (0, 0, 0));
        let (records, skipped, revisions, data_bytes) = (0, 0, 0, 0);
        Self {
            topic,
            prev_kv,
            options,
            limit,
            memory,
            unlisted,
            chunk,
            current,
            records,
            skipped,
            revisions,
            data_bytes,
        }
    }

    pub(super) fn finish(mut self) -> Chunk {
        self.chunk.wasted = self.wasted();
        if self.chunk.stop.is_some() && !planted(Bug::ReturnPartOfRevision) {
            let (_, events, bytes) = self.current;
            self.chunk.events.truncate(events);
            self.chunk.bytes = bytes;
        }
        self.chunk
    }

    fn wasted(&self) -> usize {
        self.skipped.saturating_sub(SKIPPED_PER_EVENT_MAX * self.chunk.events.len())
    }

    fn is_full(&mut self) -> bool {
        self.revisions >= self.options.chunk_revisions
            || self.data_bytes >= self.options.chunk_bytes
            || self.records >= self.options.chunk_records
            || (self.chunk.bytes >= SMALL_BYTES && !self.has_spare_memory())
    }

    fn has_spare_memory(&mut self) -> bool {
        (self.memory)(MEMORY_FACTOR * self.chunk.bytes) && (self.memory)(self.chunk.bytes)
    }

    /// Why the read stops before a record of `revision`, if it does.
    fn stop_at(&mut self, revision: i64) -> Option<Stop> {
        if revision != self.current.0 {
            self.current = (revision, self.chunk.events.len(), self.chunk.bytes);
            if self.is_full() {
                return Some(Stop::Full(revision));
            }
        }
        if self.wasted() >= self.options.chunk_records && self.unlisted != Some(revision) {
            return Some(Stop::Sparse(revision));
        }
        self.limit.check(1).is_err().then_some(Stop::WorkLimit(revision))
    }
}

impl RecordSink for ChunkBuilder<'_> {
    fn select(&mut self, key: &[u8], pos: RecordPos) -> Selection {
        self.chunk.stop = self.stop_at(pos.main as i64);
        if self.chunk.stop.is_some() {
            return Selection::Stop;
        }
        self.records += 1;
        if self.topic.includes(key, !pos.is_tombstone()) {
            return Selection::Take;
        }
        self.skipped += 1;
        Selection::Skip
    }

    fn take(&mut self, event: &dyn PastEvent) -> Result<(), Fatal> {
        let (kv, previous) = (event.kv(), if self.prev_kv { event.previous()? } else { None });
        let mut encoded = Vec::new();
        encode_event(event.is_put(), kv, previous, &mut encoded);
        work::add(1);
        self.revisions += usize::from(self.chunk.events.len() == self.current.1);
        let versions = std::iter::once(kv).chain(previous);
        self.data_bytes += versions.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>();
        self.chunk.bytes += encoded.len() + REFERENCE_BYTES;
        self.chunk.events.push(encoded.into());
        reserve(self.memory, kv.mod_revision, self.chunk.bytes)
    }
}
