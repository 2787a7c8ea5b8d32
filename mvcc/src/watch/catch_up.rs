//! Catch-up for unsynced watchers, which are behind the store's revision (etcd's `syncWatchers`).
//!
//! It runs in bounded steps on the thread that polls the stream, so a slow client bears its own
//! cost. That cost follows the watcher's events, and not the length of the history, because there
//! are two ways to find them:
//!
//! | source | cost | used if |
//! | --- | --- | --- |
//! | a [`listing`](super::listing) from the key index | the changes of the watched keys | it takes one step, or scanning is sparse |
//! | a scan of the history | all records | at least a ninth of them are wanted |
//!
//! A listing has a limited size. After one that was too small, the watcher scans until it has
//! wasted as much work as the walk took, so it never does much worse than the better source.

use std::sync::Arc;

use super::chunk::{Chunk, ChunkBuilder, Stop};
use super::event::ReserveFn;
use super::history::History;
use super::listing::{Listing, Listings, SharedListing};
use super::request::WatchOptions;
use super::topic::Topic;
use super::watchers::{Watcher, WatcherHandle};
use crate::error::{Fatal, ReadError, Rejected};
use crate::index::RecordPos;
use crate::work::WorkLimit;

/// The maximum number of watchers in a group, which bounds the work of one step.
const GROUP_WATCHERS_MAX: usize = 64;

/// Unsynced watchers of one stream that need the same events. Each is read and encoded once.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) handles: Vec<WatcherHandle>,
    topic: Topic,
    prev_kv: bool,
    /// The first revision that the watchers need.
    pub(super) next: i64,
    source: Source,
}

/// Where a group finds its next events.
#[derive(Debug)]
enum Source {
    Undecided,
    Scan {
        /// The work that it may waste before the group returns to the key index.
        waste_left: usize,
        /// A revision that has too many events for a listing.
        unlisted: Option<i64>,
    },
    Listing(Arc<SharedListing>),
}

/// What a step reads, and its limits.
pub(super) struct Context<'a> {
    pub(super) history: &'a dyn History,
    pub(super) listings: &'a Listings,
    pub(super) options: &'a WatchOptions,
    pub(super) limit: WorkLimit,
    pub(super) memory: ReserveFn<'a>,
}

impl Group {
    pub(super) fn new(handle: WatcherHandle, watcher: &Watcher) -> Self {
        let (topic, prev_kv, next) = (watcher.topic.clone(), watcher.prev_kv, watcher.next());
        Self { handles: vec![handle], topic, prev_kv, next, source: Source::Undecided }
    }

    /// Adds a watcher, if it needs the same events.
    pub(super) fn join(&mut self, handle: WatcherHandle, watcher: &Watcher) -> bool {
        let joins = self.handles.len() < GROUP_WATCHERS_MAX
            && (self.next, self.prev_kv, &self.topic)
                == (watcher.next(), watcher.prev_kv, &watcher.topic);
        self.handles.extend(joins.then_some(handle));
        joins
    }

    /// Takes one step, and advances `next`. The chunk has the events before it, if any.
    ///
    /// # Errors
    /// [`Rejected::Compacted`], or [`Fatal`]. `next` is then unchanged.
    pub(super) fn step(&mut self, context: &mut Context<'_>) -> Result<Chunk, ReadError> {
        let Context { history, listings, options, .. } = *context;
        if history.first_start(self.next) != self.next {
            return Err(Rejected::Compacted.into());
        }
        if matches!(&self.source, Source::Listing(shared) if !listings.owns(shared)) {
            self.source = Source::Undecided;
        }
        match &self.source {
            Source::Undecided => self.start(context),
            Source::Scan { waste_left, unlisted } => self.scan(*waste_left, *unlisted, context),
            Source::Listing(shared) => {
                let len_max = options.chunk_bytes / size_of::<RecordPos>();
                match listings.advance(shared, history, options.chunk_records, len_max) {
                    true => self.load_shared(&Arc::clone(shared), context),
                    false => Ok(Chunk::default()),
                }
            }
        }
    }

    /// Most watchers are behind by few events, which one step finds. That listing is not kept.
    fn start(&mut self, context: &mut Context<'_>) -> Result<Chunk, ReadError> {
        let mut listing = Listing::new(&self.topic, self.next, context.history);
        listing.walk(&self.topic, context.history, context.options.chunk_records, usize::MAX);
        if listing.is_complete() {
            let (positions, end) = self.next_positions(&listing, context)?;
            return self.load(&positions, end, context);
        }
        match context.listings.find(&self.topic, self.next) {
            Some(shared) => {
                self.source = Source::Listing(shared);
                Ok(Chunk::default())
            }
            None => self.scan(0, None, context),
        }
    }

    fn scan(
        &mut self,
        waste_left: usize,
        unlisted: Option<i64>,
        context: &mut Context<'_>,
    ) -> Result<Chunk, ReadError> {
        let Context { history, listings, options, limit, .. } = *context;
        let mut builder =
            ChunkBuilder::new(&self.topic, self.prev_kv, options, limit, context.memory, unlisted);
        let revision = history.scan(self.next, &mut builder)?;
        let chunk = builder.finish();
        self.advance(&chunk, revision + 1)?;
        let is_stuck = chunk.stop == Some(Stop::Sparse(self.next));
        self.source = match waste_left.checked_sub(chunk.wasted).filter(|_| !is_stuck) {
            _ if chunk.stop.is_none() => Source::Undecided,
            Some(waste_left) => Source::Scan { waste_left, unlisted: None },
            None => Source::Listing(listings.find_or_start(&self.topic, self.next, history)),
        };
        Ok(chunk)
    }

    fn load_shared(
        &mut self,
        shared: &SharedListing,
        context: &mut Context<'_>,
    ) -> Result<Chunk, ReadError> {
        let listing = shared.listing.lock();
        let (positions, end) = self.next_positions(&listing, context)?;
        let (first, last, cost) = (listing.first(), listing.last(), listing.truncated_cost());
        drop(listing);
        let chunk = self.load(&positions, end, context)?;
        if self.next > last {
            let unlisted = (first > last).then_some(first);
            self.source =
                cost.map_or(Source::Undecided, |waste_left| Source::Scan { waste_left, unlisted });
        }
        Ok(chunk)
    }

    /// The positions for one read, and the first revision that they do not cover.
    fn next_positions(
        &self,
        listing: &Listing,
        context: &Context<'_>,
    ) -> Result<(Vec<RecordPos>, i64), Fatal> {
        let mut positions: Vec<RecordPos> = Vec::new();
        for pos in listing.positions(self.next) {
            if positions.len() >= context.options.chunk_records {
                if positions[positions.len() - 1].main != pos.main {
                    return Ok((positions, pos.main as i64));
                }
                // Only a large revision gets here. The positions before it are read first.
                if positions[0].main != pos.main {
                    positions.retain(|earlier| earlier.main != pos.main);
                    return Ok((positions, pos.main as i64));
                }
                context.limit.check(positions.len())?;
            }
            positions.push(pos);
        }
        Ok((positions, listing.last() + 1))
    }

    /// Reads `positions`, which are those of all events before revision `end`.
    fn load(
        &mut self,
        positions: &[RecordPos],
        end: i64,
        context: &mut Context<'_>,
    ) -> Result<Chunk, ReadError> {
        let Context { options, limit, .. } = *context;
        let mut builder =
            ChunkBuilder::new(&self.topic, self.prev_kv, options, limit, context.memory, None);
        // Even without positions, this detects a compaction that has overtaken the walk.
        context.history.load(self.next, positions, &mut builder)?;
        let chunk = builder.finish();
        self.advance(&chunk, end)?;
        Ok(chunk)
    }

    /// Continues after `chunk`, or at revision `end` if its read has seen all records.
    fn advance(&mut self, chunk: &Chunk, end: i64) -> Result<(), Fatal> {
        if chunk.stop == Some(Stop::WorkLimit(self.next)) {
            return Err(Fatal::WorkLimit);
        }
        self.next = self.next.max(chunk.stop.map_or(end, Stop::revision));
        Ok(())
    }
}
