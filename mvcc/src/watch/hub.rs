//! The watch *hub*, which receives each batch of changes from the store's writer and distributes it
//! to the watch streams.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use parking_lot::MutexGuard;

use super::event::{Event, RevisionEvents};
use super::history::History;
use super::listing::Listings;
use super::mailbox::{Hit, Mailbox, Totals};
use super::request::{Watch, WatchOptions};
use super::stream::WatchStream;
use super::subscribers::{Subscriber, Subscribers};
use super::watchers::{Watcher, WatcherHandle, WatcherSet};
use crate::events::{Batch, Change};
use crate::lock::Mutex;
use crate::planted::{Bug, planted};
use crate::view::View;

/// What the writer distributes itself. It *skips* a revision beyond these limits: the watchers that
/// want it become unsynced, and each reads its part from the history, on its own thread.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LiveLimits {
    /// The bytes of the wanted events of one revision.
    pub(crate) revision_bytes: usize,
    /// The changes of one revision, and the (watcher, event) pairs of one batch. The pairs are a
    /// product of two sizes, as when many leases expire under many watchers.
    pub(crate) hits: usize,
    /// Further pairs for each synced watcher, so that a few revisions can reach all of them.
    pub(crate) hits_per_watcher: usize,
    /// The changes of a skipped revision that the writer visits before it releases the hub's lock.
    pub(crate) skipped_changes: usize,
}

impl Default for LiveLimits {
    /// The writer then holds the lock for at most about 10 ms.
    fn default() -> Self {
        Self { revision_bytes: 16 << 20, hits: 1 << 15, hits_per_watcher: 4, skipped_changes: 2048 }
    }
}

/// Distributes published changes to watchers.
///
/// This is a cheap handle, and all clones refer to the same hub. A slow stream never blocks the
/// writer, which takes only short locks and skips streams whose queue is full.
#[derive(Clone)]
pub struct Hub {
    shared: Arc<Mutex<HubState>>,
}

/// The state under the hub's lock. The writer holds the lock while it distributes a revision.
/// Streams hold it while they add or remove a watcher, request progress, or mark a watcher as
/// synced. A mailbox lock may be taken while this one is held, but not the other way round.
#[derive(Debug)]
pub(super) struct HubState {
    /// Replaced only by [`Hub::reset`].
    past: Arc<Past>,
    limits: LiveLimits,
    /// The last distributed revision. Every synced watcher was offered everything up to it.
    pub(super) published: i64,
    /// The last skipped revision. It is above `published` while the writer visits its changes.
    skipped: i64,
    /// The synced watchers, and those that have just fallen behind. The others cost the writer
    /// nothing.
    subscribers: Subscribers,
    /// The number of all watchers.
    watchers: usize,
    streams: BTreeMap<u64, Arc<Mailbox>>,
    /// The last serial number of a stream, a watcher or a subscriber.
    serial: u64,
    /// The number of live events that were put into queues.
    events: u64,
    totals: Totals,
    /// The store was dropped.
    is_closed: bool,
}

/// What streams need to read a store's history.
#[derive(Debug)]
pub(super) struct Past {
    history: Arc<dyn History>,
    /// The same history, with reads that fail instead of waiting for the disk.
    cached_only: Arc<dyn History>,
    pub(super) listings: Listings,
}

impl Past {
    fn new(history: Arc<dyn History>) -> Arc<Self> {
        let cached_only = Arc::clone(&history).cached_only();
        Arc::new(Self { history, cached_only, listings: Listings::default() })
    }

    pub(super) fn history(&self, may_wait: bool) -> &dyn History {
        if may_wait { &*self.history } else { &*self.cached_only }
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
            skipped: 0,
            past: Past::new(history),
            limits: LiveLimits::default(),
            subscribers: Subscribers::new(),
            watchers: 0,
            streams: BTreeMap::new(),
            serial: 0,
            events: 0,
            totals: Totals::default(),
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
        let mailbox = Arc::new(Mailbox::new(serial, options.clone(), hub.totals.clone()));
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

    /// Counts streams and watchers, without visiting them.
    #[must_use]
    pub fn stats(&self) -> HubStats {
        let hub = self.lock();
        HubStats {
            streams: hub.streams.len(),
            watchers: hub.watchers,
            behind: hub.totals.unsynced.load(Relaxed),
            events: hub.events,
            waiting: hub.totals.live.load(Relaxed),
        }
    }

    /// Distributes a batch that the store has published. The writer calls this once for each
    /// publish, in order, after readers can see the batch.
    pub(crate) fn publish(&self, batch: &Batch) {
        let mut wakers = Vec::new();
        let mut hub = self.lock();
        assert!(
            batch.revision >= hub.published,
            "revisions must reach watchers in order, but got {} after {}",
            batch.revision,
            hub.published
        );
        let limits = hub.limits;
        let mut hits_left = limits.hits + limits.hits_per_watcher * hub.subscribers.len();
        for changes in batch.changes.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            if hub.subscribers.len() == 0 {
                break;
            }
            let revision = changes[0].kv.mod_revision;
            if !hub.distribute(changes, &mut hits_left, &mut wakers) {
                hub.skipped = revision;
                for changes in changes.chunks(limits.skipped_changes) {
                    hub.skip(changes, &mut wakers);
                    hub = self.relock(hub);
                }
            }
            hub.published = revision;
            hub = self.relock(hub);
        }
        hub.published = batch.revision;
        drop(hub);
        wake(wakers);
    }

    /// Lets a stream that waits for the lock go first, because other clients wait for its thread.
    fn relock<'a>(&'a self, hub: MutexGuard<'a, HubState>) -> MutexGuard<'a, HubState> {
        drop(hub);
        self.lock()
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
            (hub.published, hub.skipped) = (history.revision(), 0);
            (hub.past, hub.subscribers) = (Past::new(history), Subscribers::new());
            for mailbox in hub.streams.values() {
                let mut state = mailbox.lock();
                let handles: Vec<WatcherHandle> = state.watchers.handles(i64::MIN).collect();
                for handle in handles {
                    wakers.extend(state.unsync(handle, before + 1));
                    state.watchers.unsubscribe(handle);
                }
            }
        }
        wake(wakers);
    }

    #[cfg(test)]
    pub(crate) fn set_limits(&self, limits: LiveLimits) {
        self.lock().limits = limits;
    }

    pub(super) fn past(&self) -> Arc<Past> {
        Arc::clone(&self.lock().past)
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
    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Counts a new watcher, and returns its serial number.
    pub(super) fn add_watcher(&mut self) -> u64 {
        self.watchers += 1;
        self.next_serial()
    }

    pub(super) fn remove_watcher(&mut self, watcher: &Watcher) {
        self.watchers -= 1;
        if let Some(serial) = watcher.subscription() {
            self.subscribers.remove(&watcher.topic, serial);
        }
    }

    pub(super) fn remove_stream(&mut self, mailbox: &Mailbox) {
        self.streams.remove(&mailbox.serial);
    }

    /// Whether a watcher that subscribes now is offered every revision from `next` on.
    pub(super) fn offers(&self, next: i64) -> bool {
        next > self.published && (next > self.skipped || planted(Bug::SyncBeforeSkippedRevision))
    }

    /// Makes an unsynced watcher synced. It needs the revisions from `next` on.
    pub(super) fn subscribe(
        &mut self,
        mailbox: &Arc<Mailbox>,
        watchers: &mut WatcherSet,
        handle: WatcherHandle,
        next: i64,
    ) {
        let Some(watcher) = watchers.get(handle) else { return };
        let serial = watcher.subscription().unwrap_or_else(|| {
            // A new number puts the subscriber at the end of its list, which shifts no other.
            let serial = self.next_serial();
            let subscriber = Subscriber { mailbox: Arc::clone(mailbox), handle, serial };
            self.subscribers.insert(&watcher.topic, subscriber);
            serial
        });
        watchers.sync(handle, next, serial, self.published);
    }

    /// Offers the changes of one revision to every stream with a watcher for them. Returns false,
    /// without offering any, if they exceed the limits.
    fn distribute(
        &mut self,
        changes: &[Change],
        hits_left: &mut usize,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        if changes.len() > self.limits.hits {
            return false;
        }
        let (mut events, mut bytes) = (Vec::new(), 0);
        let mut hits: Vec<(&Arc<Mailbox>, Hit)> = Vec::new();
        for change in changes {
            let before = hits.len();
            let event =
                u32::try_from(events.len()).expect("a revision has fewer than 2^32 changes");
            self.subscribers.visit(change, &mut |subscriber| {
                hits.push((&subscriber.mailbox, Hit { handle: subscriber.handle, event }));
            });
            if hits.len() > before {
                bytes += Event::memory(change);
                if bytes > self.limits.revision_bytes || hits.len() > *hits_left {
                    *hits_left = hits_left.saturating_sub(hits.len());
                    return false;
                }
                events.push(Event::new(change));
            }
        }
        if hits.is_empty() {
            return true;
        }
        *hits_left -= hits.len();
        self.events += hits.len() as u64;
        let published = Arc::new(RevisionEvents::new(changes[0].kv.mod_revision, events));
        // This sort is stable, so the events of a watcher keep their order.
        hits.sort_by_key(|(mailbox, hit)| (mailbox.serial, hit.handle.serial));
        let (mut of_stream, mut ended) = (Vec::new(), Vec::new());
        for hits in hits.chunk_by(|(a, _), (b, _)| a.serial == b.serial) {
            of_stream.clear();
            of_stream.extend(hits.iter().map(|(_, hit)| *hit));
            wakers.extend(hits[0].0.lock().offer(&published, &of_stream, &mut ended));
        }
        ended.iter().for_each(|(topic, serial)| self.subscribers.remove(topic, *serial));
        true
    }

    /// Makes the watchers that want one of these changes unsynced. Each is visited only once,
    /// because it leaves the index.
    fn skip(&mut self, changes: &[Change], wakers: &mut Vec<Waker>) {
        let mut ended = Vec::new();
        for change in changes {
            self.subscribers.visit(change, &mut |subscriber| {
                let mut state = subscriber.mailbox.lock();
                wakers.extend(state.unsync(subscriber.handle, change.kv.mod_revision));
                ended.extend(state.watchers.unsubscribe(subscriber.handle));
            });
            ended.drain(..).for_each(|(topic, serial)| self.subscribers.remove(&topic, serial));
        }
    }
}

/// Wakes tasks. Neither the hub's nor a mailbox's lock may be held, because a waker may run
/// arbitrary code, even a poll of the stream.
pub(super) fn wake(wakers: impl IntoIterator<Item = Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}
