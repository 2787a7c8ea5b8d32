//! Catch-up for a stream's unsynced watchers, which are behind the store's revision (etcd's
//! `syncWatchers`). Their missing events are read from the stored history, a bounded amount at a
//! time.
//!
//! Catch-up runs on the thread that polls the stream, so a slow client bears its own cost. One read
//! serves up to [`CHUNK_WATCHERS`] watchers. It starts at the revision that the longest-waiting
//! watcher needs, and includes other watchers that need the same or a later revision. The read
//! advances all of them to the same revision, so watchers that fell behind together stay together.
//! Each event is encoded once for all of them.

use bytes::Bytes;

use super::event::{EventEncodings, ReserveFn, reserve};
use super::history::{History, HistoryProgress, PastEvent, ReadLimits};
use super::key_index::{KeyIndex, Span};
use super::request::WatchOptions;
use super::watchers::{Filter, Watcher, WatcherHandle};
use crate::error::{Fatal, ReadError, Rejected};

/// The maximum number of watchers that one read serves. This bounds its memory to this number times
/// `chunk_revisions` references to shared events, or 2 MiB with the default options.
pub(super) const CHUNK_WATCHERS: usize = 64;

/// An unsynced watcher that takes part in a read, and the events collected for it.
#[derive(Debug)]
pub(super) struct UnsyncedWatcher {
    pub(super) handle: WatcherHandle,
    pub(super) next: i64,
    span: Span,
    filter: Filter,
    prev_kv: bool,
    /// The events in ascending order of (main, sub), none of them below `next`.
    pub(super) events: Vec<Bytes>,
    /// The memory used by the events. A shared event is charged to the first watcher that receives
    /// it.
    pub(super) bytes: usize,
}

impl UnsyncedWatcher {
    pub(super) fn new(handle: WatcherHandle, watcher: &Watcher) -> UnsyncedWatcher {
        UnsyncedWatcher {
            handle,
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
    Read(HistoryProgress),
    /// The next revision of the first watcher is compacted, and nothing was read.
    Compacted,
}

/// Reads one chunk, starting at the first watcher's next revision. No other watcher may need an
/// earlier revision.
pub(super) fn read_chunk(
    history: &dyn History,
    unsynced: &mut [UnsyncedWatcher],
    options: &WatchOptions,
    memory: ReserveFn<'_>,
) -> Result<Chunk, Fatal> {
    let from = unsynced[0].next;
    let mut index = KeyIndex::new();
    for (slot, entry) in unsynced.iter().enumerate() {
        assert!(
            entry.next >= from,
            "a watcher needs revision {}, but the history read starts at {from}",
            entry.next
        );
        index.insert(&entry.span, (slot, entry.next));
    }
    let bound = ReadLimits {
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
        let mut slots = Vec::new();
        index.visit(event.kv().key, &mut |(slot, _)| slots.push(*slot));
        dispatch(event, &slots, unsynced)?;
        let bytes = unsynced.iter().map(|entry| entry.bytes).sum();
        Ok(reserve(memory, event.kv().mod_revision, bytes)?)
    };
    match history.events(from, bound, &mut wanted, &mut each) {
        Ok(scanned) => {
            assert!(
                scanned.next >= from,
                "a history read from revision {from} ended at the earlier revision {}",
                scanned.next
            );
            Ok(Chunk::Read(scanned))
        }
        Err(ReadError::Rejected(Rejected::Compacted)) => {
            unsynced.iter_mut().for_each(|entry| entry.events.clear());
            Ok(Chunk::Compacted)
        }
        Err(ReadError::Fatal(fatal)) => Err(fatal),
        Err(other) => unreachable!("reading events from revision {from} was rejected: {other}"),
    }
}

/// Adds an event to those of the watchers at `slots` that want it.
fn dispatch(
    event: &dyn PastEvent,
    slots: &[usize],
    unsynced: &mut [UnsyncedWatcher],
) -> Result<(), Fatal> {
    let main = event.kv().mod_revision;
    let wants = |entry: &UnsyncedWatcher| entry.next <= main && entry.filter.admits(event.is_put());
    let recipients = || slots.iter().filter(|slot| wants(&unsynced[**slot]));
    if recipients().next().is_none() {
        return Ok(());
    }
    let prev_kv = recipients().any(|slot| unsynced[*slot].prev_kv);
    let encodings = EventEncodings::new(event, prev_kv)?;
    let mut unshared =
        encodings.plain.len() + if prev_kv { encodings.with_previous.len() } else { 0 };
    for slot in slots {
        let entry = &mut unsynced[*slot];
        if wants(entry) {
            let encoded = if entry.prev_kv { &encodings.with_previous } else { &encodings.plain };
            entry.events.push(encoded.clone());
            entry.bytes += std::mem::take(&mut unshared) + 2 * size_of::<Bytes>();
        }
    }
    Ok(())
}
