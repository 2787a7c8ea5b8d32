//! The hub, which connects the writer with the streams of watchers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::event::{Event, Published};
use super::history::History;
use super::key_index::{KeyIndex, Span};
use super::mailbox::{Hit, Mailbox};
use super::request::{Watch, WatchOptions};
use super::roster::{Filter, Ticket};
use super::slots::Serial;
use super::stream::WatchStream;
use crate::events::{Batch, Change};
use crate::lock::Mutex;
use crate::view::View;

/// The most bytes of events that the writer encodes for one revision. The watchers of a larger
/// revision read it from the history, at their own cost.
const LIVE_REVISION_BYTES_MAX: usize = 16 << 20;

/// The same for the pairs of a watcher and an event: this many, and [`LIVE_HITS_PER_WATCHER`] for
/// each watcher. A deletion of many keys with many watchers has the product of both.
const LIVE_HITS_MAX: usize = 1 << 18;
const LIVE_HITS_PER_WATCHER: usize = 4;

/// Gives the published changes to the watchers.
///
/// This is a cheap handle, and all clones are the same hub. A slow stream never blocks the writer.
/// The writer takes only short locks. If the queue of a stream is full, it skips the stream.
#[derive(Clone)]
pub struct Hub {
    shared: Arc<Mutex<Core>>,
}

/// The state under the hub's lock. The writer holds the lock while it distributes a batch. Streams
/// hold it while they add or remove a watcher, request progress, or change a watcher from behind to
/// live. The lock of a mailbox may be taken while this one is held, but not the other way round.
#[derive(Debug)]
pub(super) struct Core {
    /// The history of the store; replaced only by [`Hub::reset`].
    pub(super) history: Arc<dyn History>,
    /// The last distributed revision. Every live watcher was offered everything up to it.
    pub(super) published: i64,
    /// All watchers by key, both live and behind.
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
    ticket: Ticket,
    filter: Filter,
}

impl Serial for Subscriber {
    fn serial(&self) -> u64 {
        self.ticket.serial
    }
}

/// Counters of a hub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HubStats {
    /// The number of open streams.
    pub streams: usize,
    /// The number of watchers on these streams.
    pub watchers: usize,
    /// The number of watchers that are reading history.
    pub behind: usize,
    /// How often a live change has matched a watcher since the start.
    pub events: u64,
    /// The number of responses with live events that wait for their streams.
    pub waiting: usize,
}

impl Hub {
    /// A hub for the changes after the current state of `view`.
    pub(crate) fn new(view: View) -> Hub {
        Hub::over(Arc::new(view))
    }

    pub(super) fn over(history: Arc<dyn History>) -> Hub {
        let core = Core {
            published: history.revision(),
            history,
            watchers: KeyIndex::new(),
            streams: BTreeMap::new(),
            serial: 0,
            events: 0,
            is_closed: false,
        };
        Hub { shared: Arc::new(Mutex::new(core)) }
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
        let mut core = self.lock();
        let serial = core.next_serial();
        let mailbox = Arc::new(Mailbox::new(serial, options.clone()));
        if core.is_closed {
            // No task waits for the new stream yet.
            let _ = mailbox.lock().close();
        }
        core.streams.insert(serial, Arc::clone(&mailbox));
        WatchStream::new(self.clone(), mailbox, options)
    }

    /// Opens a stream with one watcher and the default limits.
    #[must_use]
    pub fn watch(&self, watch: Watch) -> WatchStream {
        let stream = self.stream(WatchOptions::default());
        stream.create(watch);
        stream
    }

    /// Counts streams and watchers. Visits every watcher, one stream after the other, so that the
    /// writer waits for one stream at most.
    #[must_use]
    pub fn stats(&self) -> HubStats {
        let core = self.lock();
        let mailboxes: Vec<Arc<Mailbox>> = core.streams.values().cloned().collect();
        let mut stats = HubStats {
            streams: mailboxes.len(),
            watchers: core.watchers.len(),
            behind: 0,
            events: core.events,
            waiting: 0,
        };
        drop(core);
        for mailbox in mailboxes {
            let state = mailbox.lock();
            stats.waiting += state.waiting();
            let watchers = state.roster.tickets().filter_map(|ticket| state.roster.get(ticket));
            stats.behind += watchers.filter(|watcher| watcher.is_behind).count();
        }
        stats
    }

    /// Distributes a batch that the store has published. The writer calls this once for each
    /// publish, in order, after readers can see the batch.
    pub(crate) fn publish(&self, batch: &Batch) {
        let mut wakers = Vec::new();
        {
            let mut core = self.lock();
            assert!(
                batch.revision >= core.published,
                "published revision {} after {}",
                batch.revision,
                core.published
            );
            core.published = batch.revision;
            if core.watchers.len() > 0 {
                let of_one_revision =
                    |a: &Change, b: &Change| a.kv.mod_revision == b.kv.mod_revision;
                for changes in batch.changes.chunk_by(of_one_revision) {
                    core.spread(changes, &mut wakers);
                }
            }
        }
        wake(wakers);
    }

    /// Ends all current and future streams, after they have returned their remaining responses.
    /// Nothing more will be published.
    pub(crate) fn close(&self) {
        let mut wakers = Vec::new();
        {
            let mut core = self.lock();
            core.is_closed = true;
            wakers.extend(core.streams.values().filter_map(|mailbox| mailbox.lock().close()));
        }
        wake(wakers);
    }

    /// Continues with the history of another store that has replaced the key space, such as an
    /// installed snapshot. All watchers are now behind, and continue from the next revision that
    /// they need. If that is compacted in the new store, they end.
    pub fn reset(&self, view: View) {
        self.reset_over(Arc::new(view));
    }

    pub(super) fn reset_over(&self, history: Arc<dyn History>) {
        let mut wakers = Vec::new();
        {
            let mut core = self.lock();
            let before = core.published;
            core.published = history.revision();
            core.history = history;
            for mailbox in core.streams.values() {
                let mut state = mailbox.lock();
                let tickets: Vec<Ticket> = state.roster.tickets().collect();
                for ticket in tickets {
                    let Some(watcher) = state.roster.get_mut(ticket) else { continue };
                    if !watcher.is_behind {
                        watcher.is_behind = true;
                        watcher.next = watcher.next.max(before + 1);
                        wakers.extend(state.push_behind(ticket));
                    }
                }
            }
        }
        wake(wakers);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Core> {
        self.shared.lock()
    }
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").field("stats", &self.stats()).finish()
    }
}

impl Core {
    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn subscribe(
        &mut self,
        mailbox: &Arc<Mailbox>,
        ticket: Ticket,
        span: &Span,
        filter: Filter,
    ) {
        let subscriber = Subscriber { mailbox: Arc::clone(mailbox), ticket, filter };
        self.watchers.insert(span, subscriber);
    }

    pub(super) fn unsubscribe(&mut self, ticket: Ticket, span: &Span) {
        self.watchers.remove(span, ticket.serial);
    }

    pub(super) fn forget(&mut self, mailbox: &Mailbox) {
        self.streams.remove(&mailbox.serial);
    }

    /// Offers the changes of one revision to every stream with a watcher for them.
    fn spread(&mut self, changes: &[Change], wakers: &mut Vec<Waker>) {
        let mut events = Vec::new();
        let mut hits: Vec<(&Arc<Mailbox>, Hit)> = Vec::new();
        let (mut bytes, hits_max) =
            (0, LIVE_HITS_MAX + LIVE_HITS_PER_WATCHER * self.watchers.len());
        for change in changes {
            let before = hits.len();
            let event = u32::try_from(events.len()).expect("fewer than 2^32 changes in a revision");
            self.watchers.visit(&change.kv.key, &mut |subscriber| {
                if subscriber.filter.admits(change.is_put) {
                    hits.push((&subscriber.mailbox, Hit { ticket: subscriber.ticket, event }));
                }
            });
            if hits.len() > before {
                bytes += Event::memory(change);
                if bytes > LIVE_REVISION_BYTES_MAX || hits.len() > hits_max {
                    drop((events, hits));
                    return self.leave_behind(changes, wakers);
                }
                events.push(Event::new(change));
            }
        }
        if hits.is_empty() {
            return;
        }
        self.events += hits.len() as u64;
        let published = Arc::new(Published::new(changes[0].kv.mod_revision, events));
        // This sort is stable, so the events of a watcher keep their order.
        hits.sort_by_key(|(mailbox, hit)| (mailbox.serial, hit.ticket.serial));
        for hits in hits.chunk_by(|(a, _), (b, _)| a.serial == b.serial) {
            let mailbox = hits[0].0;
            let hits: Vec<Hit> = hits.iter().map(|(_, hit)| *hit).collect();
            wakers.extend(mailbox.lock().offer(&published, &hits));
        }
    }

    /// Makes every live watcher that wants one of these changes read their revision from the
    /// history.
    fn leave_behind(&self, changes: &[Change], wakers: &mut Vec<Waker>) {
        let main = changes[0].kv.mod_revision;
        let sorted = [false, true].map(|is_put| {
            let of_kind = changes.iter().filter(|change| change.is_put == is_put);
            let mut keys: Vec<&Bytes> = of_kind.map(|change| &change.kv.key).collect();
            keys.sort_unstable();
            (is_put, keys)
        });
        for mailbox in self.streams.values() {
            let mut state = mailbox.lock();
            let tickets: Vec<Ticket> = state.roster.tickets().collect();
            for ticket in tickets {
                let Some(watcher) = state.roster.get_mut(ticket) else { continue };
                let wants = |(is_put, keys): &(bool, Vec<&Bytes>)| {
                    watcher.filter.admits(*is_put) && watcher.span.contains_any(keys)
                };
                if !watcher.is_behind && main >= watcher.next && sorted.iter().any(wants) {
                    (watcher.is_behind, watcher.next) = (true, main);
                    wakers.extend(state.push_behind(ticket));
                }
            }
        }
    }
}

/// Wakes tasks. Hold no lock here, because a waker may run anything, even a poll of the stream.
pub(super) fn wake(wakers: impl IntoIterator<Item = Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}
