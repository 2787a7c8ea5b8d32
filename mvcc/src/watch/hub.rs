//! The watch *hub*, which receives each batch of changes from the store's writer and distributes it
//! to the watch streams.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::event::{Event, RevisionEvents};
use super::history::History;
use super::key_index::{KeyIndex, Span};
use super::mailbox::{Hit, Mailbox};
use super::request::{Watch, WatchOptions};
use super::slots::Serial;
use super::stream::WatchStream;
use super::watchers::{Filter, WatcherHandle};
use crate::events::{Batch, Change};
use crate::lock::Mutex;
use crate::view::View;

/// The maximum bytes of events that the writer encodes for one revision. Watchers read a larger
/// revision from the history, on their own threads.
const LIVE_REVISION_BYTES_MAX: usize = 16 << 20;

/// The maximum number of (watcher, event) pairs that the writer distributes for one revision, plus
/// [`LIVE_HITS_PER_WATCHER`] per watcher. Deleting many keys that have many watchers yields the
/// product of both.
const LIVE_HITS_MAX: usize = 1 << 18;
const LIVE_HITS_PER_WATCHER: usize = 4;

/// Distributes published changes to watchers.
///
/// This is a cheap handle, and all clones refer to the same hub. A slow stream never blocks the
/// writer, which takes only short locks and skips streams whose queue is full.
#[derive(Clone)]
pub struct Hub {
    shared: Arc<Mutex<HubState>>,
}

/// The state under the hub's lock. The writer holds the lock while it distributes a batch. Streams
/// hold it while they add or remove a watcher, request progress, or mark a watcher as synced. A
/// mailbox lock may be taken while this one is held, but not the other way round.
#[derive(Debug)]
pub(super) struct HubState {
    /// The history of the store; replaced only by [`Hub::reset`].
    pub(super) history: Arc<dyn History>,
    /// The same history, with reads that fail instead of waiting for the disk.
    pub(super) cached_only_history: Arc<dyn History>,
    /// The last distributed revision. Every synced watcher was offered everything up to it.
    pub(super) published: i64,
    /// All watchers by key, both synced and unsynced.
    watchers: KeyIndex<Subscriber>,
    streams: BTreeMap<u64, Arc<Mailbox>>,
    /// The last serial number of a stream or a watcher.
    serial: u64,
    /// The number of live events that were put into queues.
    events: u64,
    /// The store was dropped.
    is_closed: bool,
}

/// A watcher from the writer's point of view.
#[derive(Debug)]
struct Subscriber {
    mailbox: Arc<Mailbox>,
    handle: WatcherHandle,
    filter: Filter,
}

impl Serial for Subscriber {
    fn serial(&self) -> u64 {
        self.handle.serial
    }
}

/// Statistics about a hub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HubStats {
    /// The number of open streams.
    pub streams: usize,
    /// The number of watchers on these streams.
    pub watchers: usize,
    /// The number of unsynced watchers, which are catching up from the history.
    pub behind: usize,
    /// The total number of times that a live change has matched a watcher.
    pub events: u64,
    /// The number of queued responses with live events.
    pub waiting: usize,
}

impl Hub {
    /// A hub for the changes after the current state of `view`.
    pub(crate) fn new(view: View) -> Hub {
        Hub::with_history(Arc::new(view))
    }

    pub(super) fn with_history(history: Arc<dyn History>) -> Hub {
        let hub = HubState {
            published: history.revision(),
            cached_only_history: Arc::clone(&history).cached_only(),
            history,
            watchers: KeyIndex::new(),
            streams: BTreeMap::new(),
            serial: 0,
            events: 0,
            is_closed: false,
        };
        Hub { shared: Arc::new(Mutex::new(hub)) }
    }

    /// Opens a stream without watchers.
    ///
    /// # Panics
    /// If a limit in `options` is zero; see [`WatchOptions::validate`].
    #[must_use]
    pub fn stream(&self, options: WatchOptions) -> WatchStream {
        if let Err(error) = options.validate() {
            panic!("{error}");
        }
        let mut hub = self.lock();
        let serial = hub.next_serial();
        let mailbox = Arc::new(Mailbox::new(serial, options.clone()));
        if hub.is_closed {
            // No task waits for the new stream yet.
            let _ = mailbox.lock().close();
        }
        hub.streams.insert(serial, Arc::clone(&mailbox));
        WatchStream::new(self.clone(), mailbox, options)
    }

    /// Opens a stream with one watcher and the default limits.
    #[must_use]
    pub fn watch(&self, watch: Watch) -> WatchStream {
        let stream = self.stream(WatchOptions::default());
        stream.create(watch);
        stream
    }

    /// Counts streams and watchers. Visits every watcher, but locks one stream at a time, so that
    /// the writer waits for at most one.
    #[must_use]
    pub fn stats(&self) -> HubStats {
        let hub = self.lock();
        let mailboxes: Vec<Arc<Mailbox>> = hub.streams.values().cloned().collect();
        let mut stats = HubStats {
            streams: mailboxes.len(),
            watchers: hub.watchers.len(),
            behind: 0,
            events: hub.events,
            waiting: 0,
        };
        drop(hub);
        for mailbox in mailboxes {
            let state = mailbox.lock();
            stats.waiting += state.waiting();
            let watchers = state.watchers.handles().filter_map(|handle| state.watchers.get(handle));
            stats.behind += watchers.filter(|watcher| watcher.is_unsynced).count();
        }
        stats
    }

    /// Distributes a batch that the store has published. The writer calls this once for each
    /// publish, in order, after readers can see the batch.
    pub(crate) fn publish(&self, batch: &Batch) {
        let mut wakers = Vec::new();
        {
            let mut hub = self.lock();
            assert!(
                batch.revision >= hub.published,
                "revisions must reach watchers in order, but got {} after {}",
                batch.revision,
                hub.published
            );
            hub.published = batch.revision;
            if hub.watchers.len() > 0 {
                let of_one_revision =
                    |a: &Change, b: &Change| a.kv.mod_revision == b.kv.mod_revision;
                for changes in batch.changes.chunk_by(of_one_revision) {
                    hub.distribute(changes, &mut wakers);
                }
            }
        }
        wake(wakers);
    }

    /// Closes all current and future streams, once they have returned their remaining responses.
    /// Nothing more will be published.
    pub(crate) fn close(&self) {
        let mut wakers = Vec::new();
        {
            let mut hub = self.lock();
            hub.is_closed = true;
            wakers.extend(hub.streams.values().filter_map(|mailbox| mailbox.lock().close()));
        }
        wake(wakers);
    }

    /// Switches to the history of another store that has replaced the key space, such as an
    /// installed snapshot. All watchers become unsynced, and continue from the next revision that
    /// they need. If that is compacted in the new store, they are cancelled.
    pub fn reset(&self, view: View) {
        self.reset_history(Arc::new(view));
    }

    pub(super) fn reset_history(&self, history: Arc<dyn History>) {
        let mut wakers = Vec::new();
        {
            let mut hub = self.lock();
            let before = hub.published;
            hub.published = history.revision();
            hub.cached_only_history = Arc::clone(&history).cached_only();
            hub.history = history;
            for mailbox in hub.streams.values() {
                let mut state = mailbox.lock();
                let handles: Vec<WatcherHandle> = state.watchers.handles().collect();
                for handle in handles {
                    let Some(watcher) = state.watchers.get_mut(handle) else { continue };
                    if !watcher.is_unsynced {
                        watcher.is_unsynced = true;
                        watcher.next = watcher.next.max(before + 1);
                        wakers.extend(state.push_unsynced(handle));
                    }
                }
            }
        }
        wake(wakers);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, HubState> {
        self.shared.lock()
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("stats", &self.stats()).finish()
    }
}

impl HubState {
    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn subscribe(
        &mut self,
        mailbox: &Arc<Mailbox>,
        handle: WatcherHandle,
        span: &Span,
        filter: Filter,
    ) {
        let subscriber = Subscriber { mailbox: Arc::clone(mailbox), handle, filter };
        self.watchers.insert(span, subscriber);
    }

    pub(super) fn unsubscribe(&mut self, handle: WatcherHandle, span: &Span) {
        self.watchers.remove(span, handle.serial);
    }

    pub(super) fn remove_stream(&mut self, mailbox: &Mailbox) {
        self.streams.remove(&mailbox.serial);
    }

    /// Offers the changes of one revision to every stream with a watcher for them.
    fn distribute(&mut self, changes: &[Change], wakers: &mut Vec<Waker>) {
        let mut events = Vec::new();
        let mut hits: Vec<(&Arc<Mailbox>, Hit)> = Vec::new();
        let (mut bytes, hits_max) =
            (0, LIVE_HITS_MAX + LIVE_HITS_PER_WATCHER * self.watchers.len());
        for change in changes {
            let before = hits.len();
            let event =
                u32::try_from(events.len()).expect("a revision has fewer than 2^32 changes");
            self.watchers.visit(&change.kv.key, &mut |subscriber| {
                if subscriber.filter.admits(change.is_put) {
                    hits.push((&subscriber.mailbox, Hit { handle: subscriber.handle, event }));
                }
            });
            if hits.len() > before {
                bytes += Event::memory(change);
                if bytes > LIVE_REVISION_BYTES_MAX || hits.len() > hits_max {
                    drop((events, hits));
                    return self.mark_unsynced(changes, wakers);
                }
                events.push(Event::new(change));
            }
        }
        if hits.is_empty() {
            return;
        }
        self.events += hits.len() as u64;
        let published = Arc::new(RevisionEvents::new(changes[0].kv.mod_revision, events));
        // This sort is stable, so the events of a watcher keep their order.
        hits.sort_by_key(|(mailbox, hit)| (mailbox.serial, hit.handle.serial));
        for hits in hits.chunk_by(|(a, _), (b, _)| a.serial == b.serial) {
            let mailbox = hits[0].0;
            let hits: Vec<Hit> = hits.iter().map(|(_, hit)| *hit).collect();
            wakers.extend(mailbox.lock().offer(&published, &hits));
        }
    }

    /// Marks every synced watcher that wants one of these changes as unsynced, so that it reads the
    /// revision from the history.
    fn mark_unsynced(&self, changes: &[Change], wakers: &mut Vec<Waker>) {
        let main = changes[0].kv.mod_revision;
        let sorted = [false, true].map(|is_put| {
            let of_kind = changes.iter().filter(|change| change.is_put == is_put);
            let mut keys: Vec<&Bytes> = of_kind.map(|change| &change.kv.key).collect();
            keys.sort_unstable();
            (is_put, keys)
        });
        for mailbox in self.streams.values() {
            let mut state = mailbox.lock();
            let handles: Vec<WatcherHandle> = state.watchers.handles().collect();
            for handle in handles {
                let Some(watcher) = state.watchers.get_mut(handle) else { continue };
                let wants = |(is_put, keys): &(bool, Vec<&Bytes>)| {
                    watcher.filter.admits(*is_put) && watcher.span.contains_any(keys)
                };
                if !watcher.is_unsynced && main >= watcher.next && sorted.iter().any(wants) {
                    (watcher.is_unsynced, watcher.next) = (true, main);
                    wakers.extend(state.push_unsynced(handle));
                }
            }
        }
    }
}

/// Wakes tasks. Neither the hub's nor a mailbox's lock may be held, because a waker may run
/// arbitrary code, even a poll of the stream.
pub(super) fn wake(wakers: impl IntoIterator<Item = Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}
