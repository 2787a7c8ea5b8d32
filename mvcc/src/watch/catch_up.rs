//! One bounded read of the history, for the watchers of a stream that are behind.
//!
//! The thread that reads the stream does this, so a slow client pays for itself. One read serves up
//! to [`CHUNK_WATCHERS`] watchers. It begins at the revision that the longest waiting watcher
//! needs. Every other watcher that needs the same or a later revision takes part. Afterwards all of
//! them have read equally far, so watchers that fell behind together stay together. Each event is
//! encoded once for all of them.

use bytes::Bytes;

use super::event::{Replayed, Reserve, reserve};
use super::history::{EventBound, History, PastEvent, Scanned};
use super::key_index::{KeyIndex, Span};
use super::request::WatchOptions;
use super::roster::{Filter, Ticket, Watcher};
use crate::error::{Fatal, ReadError, Rejected};

/// The most watchers that one read serves. This limits its memory to this number times
/// `chunk_revisions` references to shared events, which is 2 MiB with the default options.
pub(super) const CHUNK_WATCHERS: usize = 64;

/// A watcher that takes part in a read, and the events for it.
#[derive(Debug)]
pub(super) struct Laggard {
    pub(super) ticket: Ticket,
    pub(super) next: i64,
    span: Span,
    filter: Filter,
    prev_kv: bool,
    /// The events in ascending order of (main, sub), none of them below `next`.
    pub(super) events: Vec<Bytes>,
    /// The memory of the events. One that several laggards share counts for the first of them.
    pub(super) bytes: usize,
}

impl Laggard {
    pub(super) fn new(ticket: Ticket, watcher: &Watcher) -> Laggard {
        Laggard {
            ticket,
            next: watcher.next,
            span: watcher.span.clone(),
            filter: watcher.filter,
            prev_kv: watcher.prev_kv,
            events: Vec::new(),
            bytes: 0,
        }
    }
}

/// The outcome of a read.
#[derive(Debug)]
pub(super) enum Chunk {
    /// All events below `next` have been read.
    Read(Scanned),
    /// The next revision of the first watcher is compacted, and nothing was read.
    Compacted,
}

/// Reads one chunk, from the next revision of the first laggard on. No other laggard may need an
/// earlier revision.
pub(super) fn read_chunk(
    history: &dyn History,
    laggards: &mut [Laggard],
    options: &WatchOptions,
    memory: Reserve<'_>,
) -> Result<Chunk, Fatal> {
    let from = laggards[0].next;
    let mut index = KeyIndex::new();
    for (place, laggard) in laggards.iter().enumerate() {
        assert!(laggard.next >= from, "a laggard at {} in a read from {from}", laggard.next);
        index.insert(&laggard.span, (place, laggard.next));
    }
    let bound = EventBound {
        revisions: options.chunk_revisions,
        bytes: options.chunk_bytes,
        records: options.chunk_records,
    };
    let mut wanted = |key: &[u8], main: i64| {
        let mut is_wanted = false;
        index.visit(key, &mut |(_, next)| is_wanted |= *next <= main);
        is_wanted
    };
    let mut each = |event: &dyn PastEvent| {
        let mut places = Vec::new();
        index.visit(event.kv().key, &mut |(place, _)| places.push(*place));
        hand_out(event, &places, laggards)?;
        let bytes = laggards.iter().map(|laggard| laggard.bytes).sum();
        Ok(reserve(memory, event.kv().mod_revision, bytes)?)
    };
    match history.events(from, bound, &mut wanted, &mut each) {
        Ok(scanned) => {
            assert!(scanned.next >= from, "read from {from} came to {}", scanned.next);
            Ok(Chunk::Read(scanned))
        }
        Err(ReadError::Rejected(Rejected::Compacted)) => {
            laggards.iter_mut().for_each(|laggard| laggard.events.clear());
            Ok(Chunk::Compacted)
        }
        Err(ReadError::Fatal(fatal)) => Err(fatal),
        Err(other) => unreachable!("reading events from revision {from} was refused: {other}"),
    }
}

/// Gives an event to those of the laggards at `places` that want it.
fn hand_out(
    event: &dyn PastEvent,
    places: &[usize],
    laggards: &mut [Laggard],
) -> Result<(), Fatal> {
    let main = event.kv().mod_revision;
    let wants = |laggard: &Laggard| laggard.next <= main && laggard.filter.admits(event.is_put());
    let takers = || places.iter().filter(|place| wants(&laggards[**place]));
    if takers().next().is_none() {
        return Ok(());
    }
    let prev_kv = takers().any(|place| laggards[*place].prev_kv);
    let replayed = Replayed::new(event, prev_kv)?;
    let mut unshared =
        replayed.plain.len() + if prev_kv { replayed.with_previous.len() } else { 0 };
    for place in places {
        let laggard = &mut laggards[*place];
        if wants(laggard) {
            let encoded = if laggard.prev_kv { &replayed.with_previous } else { &replayed.plain };
            laggard.events.push(encoded.clone());
            laggard.bytes += std::mem::take(&mut unshared) + 2 * size_of::<Bytes>();
        }
    }
    Ok(())
}
