//! [`WatchStream`]: one client's watchers, the requests that manage them, and polling for
//! responses, with optional watch coalescing.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::budget::QueueBudget;
use super::catch_up::{CHUNK_WATCHERS, Chunk, UnsyncedWatcher, read_chunk};
use super::event::ReserveFn;
use super::history::{History, HistoryProgress};
use super::hub::{Hub, HubState, wake};
use super::key_index::Span;
use super::mailbox::{Delivery, Dequeued, Mailbox};
use super::request::{Watch, WatchOptions, WatchResponse};
use super::thread_waker::ThreadWaker;
use super::watchers::{Filter, Removed, Watcher, WatcherHandle};
use crate::error::Fatal;
use crate::lock::Mutex;
use crate::planted::{Bug, planted};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// The number of responses dequeued between two history reads. The queue items that mark a watcher
/// as unsynced (*markers*) do not count, so one read serves the watchers that fell behind together.
const RESPONSES_PER_CATCH_UP: usize = 128;

/// A stream of watchers. It accepts requests, and returns all responses in a single order.
///
/// It is designed for two tasks. One turns the client's requests into calls to
/// [`create`](Self::create), [`cancel`](Self::cancel) and
/// [`request_progress`](Self::request_progress), and waits for [`poll_ready`](Self::poll_ready)
/// before each. The other polls [`poll_next`](Self::poll_next). Dropping the stream cancels its
/// watchers.
///
/// Guarantees for each watcher:
/// - Its `created` response comes first. Replies come in request order.
/// - Its events come once, in ascending order of (main, sub). None is missing between the start
///   revision and the last response, unless a response reports that compaction cancelled the
///   watcher.
/// - All events of a revision come in one response, or in the fragments of one.
/// - A progress notification for a revision comes after every event up to it.
///
/// Memory is bounded: by [`WatchOptions`] for the queue, and by the caller's requests for the
/// watchers and replies.
///
/// Async code can await [`next`](Self::next) on any runtime. Blocking code calls
/// [`next_blocking`](Self::next_blocking).
///
/// ```
/// # use std::{path::Path, sync::Arc, time::Duration};
/// # use revd_mvcc::{Interval, Options, Put, Store, Watch};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let disk = Arc::new(revd_disk::Sim::new(1));
/// # let mut store = Store::create(disk, Path::new("tree"), Options::new([7; 16]), b"")?;
/// let stream = store.hub().watch(Watch::new(Interval::prefix("fruit/")));
/// store.put(&Put::new("fruit/a", "pear"))??;
/// store.publish();
///
/// let mut seen = Vec::new();
/// while let Some(response) = stream.next_blocking(Duration::from_millis(10))? {
///     seen.extend(response.changes());
/// }
/// assert!(seen[0].is_put && seen[0].kv.value == "pear");
/// # Ok(())
/// # }
/// ```
pub struct WatchStream {
    hub: Hub,
    mailbox: Arc<Mailbox>,
    options: WatchOptions,
    /// Held during a whole poll, including a history read. Taken before the hub's lock.
    reader: Mutex<Reader>,
}

/// The state of the task that polls for responses.
#[derive(Debug, Default)]
struct Reader {
    /// The remaining fragments of a split response. They come before everything else.
    fragments: VecDeque<WatchResponse>,
    /// The size of that response.
    fragments_bytes: usize,
    /// Responses from the last history read.
    ready: VecDeque<Ready>,
    /// The size of that read.
    ready_bytes: usize,
    /// Unsynced watchers whose marker has been dequeued, longest-waiting first.
    unsynced: VecDeque<WatcherHandle>,
    /// Responses dequeued since the last history read, so that neither the queue nor the catch-up
    /// starves the other.
    dequeued: usize,
    /// Events that were dequeued, but whose previous versions were not in the page cache.
    postponed: Option<Box<Delivery>>,
}

/// A response from the history.
#[derive(Debug)]
enum Ready {
    Events { handle: WatcherHandle, fragment: bool, response: WatchResponse },
    Compacted(WatchResponse),
}

impl WatchStream {
    pub(super) fn new(hub: Hub, mailbox: Arc<Mailbox>, options: WatchOptions) -> WatchStream {
        WatchStream { hub, mailbox, options, reader: Mutex::new(Reader::default()) }
    }

    /// Limits the queue with a budget, in addition to the options. Call this before creating the
    /// first watcher.
    #[must_use]
    pub fn with_budget(self, budget: Box<dyn QueueBudget>) -> WatchStream {
        self.mailbox.lock().budget = Some(budget);
        self
    }

    /// The memory held by responses that polls have prepared but not returned yet, outside the
    /// queue: the rest of a history read or of a split response. Only a poll changes it.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let reader = self.reader.lock();
        let fragments = if reader.fragments.is_empty() { 0 } else { reader.fragments_bytes };
        fragments + if reader.ready.is_empty() { 0 } else { reader.ready_bytes }
    }

    /// Creates a watcher. [`Self::poll_next`] returns the reply.
    ///
    /// If you check permissions, do so before this call, and use [`Self::reject`] to deny the
    /// request. The exception is a negative `start_revision`, which etcd rejects first, so pass
    /// such a request to this method.
    pub fn create(&self, watch: Watch) {
        let wakers = {
            let mut hub = self.hub.lock();
            match self.subscribe(&mut hub, watch) {
                Ok(wakers) => wakers,
                Err(reason) => {
                    let response = WatchResponse::rejected(Cow::Borrowed(reason), hub.published);
                    [self.mailbox.lock().push_reply(response), None]
                }
            }
        };
        wake(wakers.into_iter().flatten());
    }

    /// Rejects a create request. The reply is delivered in request order.
    pub fn reject(&self, reason: impl Into<Cow<'static, str>>) {
        let waker = {
            let hub = self.hub.lock();
            let response = WatchResponse::rejected(reason.into(), hub.published);
            self.mailbox.lock().push_reply(response)
        };
        wake(waker);
    }

    /// Cancels the watcher `id`. There is a reply unless the id is not in use. Queued events may
    /// still come before the reply, but none after it.
    pub fn cancel(&self, id: i64) {
        let waker = {
            let mut hub = self.hub.lock();
            let mut state = self.mailbox.lock();
            match state.watchers.remove(id) {
                Some(Removed::Watcher(handle, watcher)) => hub.unsubscribe(handle, &watcher.span),
                // The client already knows that the watcher was cancelled. The reply tells it that
                // the id is free again.
                Some(Removed::Reservation) => {}
                None => return,
            }
            let response = WatchResponse::empty(id, hub.published);
            state.push_reply(WatchResponse { canceled: true, ..response })
        };
        wake(waker);
    }

    /// Requests one progress notification for all watchers. As in etcd, it is sent only if there
    /// are watchers, all are synced, and none starts in the future. Otherwise the client has to
    /// retry.
    pub fn request_progress(&self) {
        let waker = {
            let hub = self.hub.lock();
            let mut state = self.mailbox.lock();
            if !state.have_all_seen(hub.published) {
                return;
            }
            state.push_reply(WatchResponse::empty(super::NO_WATCHER, hub.published))
        };
        wake(waker);
    }

    /// Sends periodic progress notifications. Call this whenever your progress timer fires.
    pub fn notify_progress(&self) {
        let waker = {
            let hub = self.hub.lock();
            self.mailbox.lock().push_progress(hub.published)
        };
        wake(waker);
    }

    /// Backpressure for requests: ready when the queue has capacity for another reply. Otherwise a
    /// later [`Self::poll_next`] wakes `waker`, which replaces any earlier waker.
    pub fn poll_ready(&self, waker: &Waker) -> Poll<()> {
        if self.mailbox.lock().is_ready(waker) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Waits for the next response, on any runtime. Cancel safe: dropping the future loses no
    /// response. Only one task can wait.
    ///
    /// # Errors
    /// As [`Self::poll_next`].
    pub fn next(&self) -> impl Future<Output = Result<WatchResponse, Fatal>> + Send + '_ {
        poll_fn(|context| self.poll_next(context.waker()))
    }

    /// Blocks this thread until there is a response. `None` if nothing has happened on the stream
    /// for `timeout`.
    ///
    /// # Errors
    /// As [`Self::poll_next`].
    pub fn next_blocking(&self, timeout: Duration) -> Result<Option<WatchResponse>, Fatal> {
        let thread_waker = Arc::new(ThreadWaker::default());
        let waker = Waker::from(Arc::clone(&thread_waker));
        loop {
            if let Poll::Ready(response) = self.poll_next(&waker) {
                return response.map(Some);
            }
            if !thread_waker.wait_timeout(timeout) {
                return Ok(None);
            }
        }
    }

    /// Polls for the next response. If there is none, `waker` is woken when there may be one. It
    /// replaces any earlier waker.
    ///
    /// For unsynced watchers this reads the history, but only one bounded chunk per poll. Streams
    /// therefore share a thread fairly, and unsynced watchers do not hold up live events.
    ///
    /// # Errors
    /// [`Fatal::Closed`] after the store was dropped and all remaining responses were returned. Any
    /// other error means that storage failed while reading the history or a previous version.
    /// Events may be missing afterwards, so drop the stream.
    pub fn poll_next(&self, waker: &Waker) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_coalesced(waker, 0, &mut Vec::new())
    }

    /// Like [`Self::poll_next`], with watch coalescing: identical responses for several watchers
    /// are returned as one. The response applies to its own watcher and to those whose ids are
    /// appended to `others`. Their combined encoded size is at most `bytes`, unless a single
    /// response is larger.
    ///
    /// # Errors
    /// As [`Self::poll_next`].
    pub fn poll_coalesced(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_within(waker, bytes, others, &mut |_| true)
    }

    /// Like [`Self::poll_coalesced`], with a memory limit. A response has all events of a revision,
    /// and their previous versions, so one deletion can make it as large as the key space. After
    /// each event read from the store, `reserve` is called with the total bytes that the poll
    /// holds.
    ///
    /// # Errors
    /// [`Fatal::EventsTooLarge`] if `reserve` returns false. Otherwise as [`Self::poll_next`].
    /// Events may be missing afterwards, so drop the stream.
    pub fn poll_within(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
        reserve: &mut dyn FnMut(usize) -> bool,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll(waker, bytes, others, reserve, true)
    }

    /// Like [`Self::poll_within`], but never waits for the disk.
    ///
    /// # Errors
    /// If [`Fatal::is_not_cached`] is true, no event is lost: call [`Self::poll_within`] next, on a
    /// thread that may wait. Otherwise as that function.
    pub fn poll_cached(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
        reserve: &mut dyn FnMut(usize) -> bool,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll(waker, bytes, others, reserve, false)
    }

    fn poll(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
        reserve: ReserveFn<'_>,
        may_wait: bool,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        let mut reader = self.reader.lock();
        let mut has_read_history = false;
        loop {
            if let Some(response) = self.take_ready(&mut reader) {
                return Poll::Ready(Ok(response));
            }
            if reader.is_catch_up_due() {
                if has_read_history {
                    // Yield, so that other streams on this thread can run. The waker may poll
                    // this stream, which needs the lock.
                    drop(reader);
                    waker.wake_by_ref();
                    return Poll::Pending;
                }
                has_read_history = true;
                if let Err(fatal) = self.catch_up(&mut reader, reserve, may_wait) {
                    return Poll::Ready(Err(fatal));
                }
                continue;
            }
            match self.dequeue(&mut reader, waker) {
                Dequeued::Response(response) => return Poll::Ready(Ok(response)),
                Dequeued::Delivery(delivery) => {
                    let response = match self.encode(&delivery, reserve, may_wait) {
                        Ok(response) => response,
                        Err(fatal) => {
                            reader.postponed = fatal.is_not_cached().then(|| delivery.into());
                            return Poll::Ready(Err(fatal));
                        }
                    };
                    let count_max = (bytes / response.bytes()).saturating_sub(1);
                    if count_max > 0 && !delivery.fragment() {
                        let coalesced =
                            self.mailbox.lock().take_coalesced(&delivery, count_max, others);
                        reader.dequeued = reader.dequeued.saturating_add(coalesced);
                    }
                    let response = self.first_fragment(&mut reader, response, delivery.fragment());
                    if let Some(response) = response {
                        return Poll::Ready(Ok(response));
                    }
                }
                Dequeued::Unsynced(handle) => reader.unsynced.push_back(handle),
                Dequeued::Nothing if reader.unsynced.is_empty() => return Poll::Pending,
                Dequeued::Nothing => reader.force_catch_up(),
                Dequeued::Closed => return Poll::Ready(Err(Fatal::Closed)),
            }
        }
    }

    /// The number of responses and of bytes in the queue.
    #[cfg(test)]
    pub(super) fn queue_size(&self) -> (usize, usize) {
        self.mailbox.lock().queue_size()
    }

    /// Registers a watcher and queues the reply. If it starts in the past, also queues its unsynced
    /// marker.
    fn subscribe(
        &self,
        hub: &mut HubState,
        watch: Watch,
    ) -> Result<[Option<Waker>; 2], &'static str> {
        if watch.start_revision < 0 {
            return Err(COMPACTED);
        }
        let span = Span::new(watch.key, &watch.range_end).ok_or(EMPTY_RANGE)?;
        let mut state = self.mailbox.lock();
        let id = match watch.watch_id {
            0 => state.watchers.choose_id(),
            id if state.watchers.is_in_use(id) => return Err(DUPLICATE_ID),
            id => id,
        };
        let is_unsynced = (1..=hub.published).contains(&watch.start_revision);
        let filter = Filter { no_put: watch.no_put, no_delete: watch.no_delete };
        let watcher = Watcher {
            id,
            span: span.clone(),
            filter,
            prev_kv: watch.prev_kv,
            fragment: watch.fragment,
            progress_notify: watch.progress_notify,
            start_revision: watch.start_revision,
            next: if watch.start_revision == 0 { hub.published + 1 } else { watch.start_revision },
            is_unsynced,
            is_quiet: true,
        };
        let handle = state.watchers.insert(hub.next_serial(), watcher);
        hub.subscribe(&self.mailbox, handle, &span, filter);
        let response = WatchResponse::empty(id, hub.published);
        let replied = state.push_reply(WatchResponse { created: true, ..response });
        let marked = if is_unsynced { state.push_unsynced(handle) } else { None };
        Ok([replied, marked])
    }

    /// Dequeues the first item. If the queue is empty and all watchers are synced, registers
    /// `waker`.
    fn dequeue(&self, reader: &mut Reader, waker: &Waker) -> Dequeued {
        if let Some(delivery) = reader.postponed.take() {
            return Dequeued::Delivery(*delivery);
        }
        let waker = reader.unsynced.is_empty().then_some(waker);
        let (item, requester) = self.mailbox.lock().take(waker);
        wake(requester);
        if !matches!(item, Dequeued::Unsynced(_)) {
            reader.dequeued = reader.dequeued.saturating_add(1);
        }
        item
    }

    /// Returns the next prepared response. If its watcher has been cancelled meanwhile, it is still
    /// delivered, before the cancel reply, because a queued progress notification may cover it.
    fn take_ready(&self, reader: &mut Reader) -> Option<WatchResponse> {
        if let Some(part) = reader.fragments.pop_front() {
            return Some(part);
        }
        match reader.ready.pop_front()? {
            Ready::Compacted(response) => Some(response),
            Ready::Events { handle, fragment, response } => {
                if let Some(watcher) = self.mailbox.lock().watchers.get_mut(handle) {
                    watcher.is_quiet = false;
                }
                self.first_fragment(reader, response, fragment)
            }
        }
    }

    /// Encodes live events. The response header carries their revision.
    fn encode(
        &self,
        delivery: &Delivery,
        reserve: ReserveFn<'_>,
        may_wait: bool,
    ) -> Result<WatchResponse, Fatal> {
        let published = &delivery.published;
        let history = delivery.prev_kv().then(|| self.history(may_wait));
        let events = published.encoded(delivery.event_indexes(), history.as_deref(), reserve)?;
        Ok(WatchResponse { events, ..WatchResponse::empty(delivery.id(), published.main) })
    }

    /// Splits a response if necessary, and returns its first fragment.
    fn first_fragment(
        &self,
        reader: &mut Reader,
        response: WatchResponse,
        fragment: bool,
    ) -> Option<WatchResponse> {
        if !fragment {
            return Some(response);
        }
        reader.fragments_bytes = response.bytes();
        reader.fragments.extend(response.split(self.options.fragment_bytes));
        reader.fragments.pop_front()
    }

    fn history(&self, may_wait: bool) -> Arc<dyn History> {
        let hub = self.hub.lock();
        Arc::clone(if may_wait { &hub.history } else { &hub.cached_only_history })
    }

    /// Reads one chunk of the history, for the watchers that have waited longest.
    fn catch_up(
        &self,
        reader: &mut Reader,
        reserve: ReserveFn<'_>,
        may_wait: bool,
    ) -> Result<(), Fatal> {
        reader.dequeued = 0;
        let mut unsynced = self.choose_unsynced(reader);
        if unsynced.is_empty() {
            return Ok(());
        }
        let history = self.history(may_wait);
        match read_chunk(&*history, &mut unsynced, &self.options, reserve) {
            Ok(Chunk::Read(scanned)) => self.finish_catch_up(reader, unsynced, scanned),
            Ok(Chunk::Compacted) => self.cancel_compacted(reader, &unsynced, history.compacted()),
            Err(fatal) => {
                unsynced.iter().rev().for_each(|entry| reader.unsynced.push_front(entry.handle));
                if fatal.is_not_cached() {
                    // The next poll, which may wait, must repeat this read.
                    reader.force_catch_up();
                }
                return Err(fatal);
            }
        }
        Ok(())
    }

    /// Takes the watchers that the next read serves from the unsynced list: the first one, and
    /// others that need the same or a later revision.
    fn choose_unsynced(&self, reader: &mut Reader) -> Vec<UnsyncedWatcher> {
        let state = self.mailbox.lock();
        reader.unsynced.retain(|handle| state.watchers.get(*handle).is_some());
        let mut unsynced: Vec<UnsyncedWatcher> = Vec::new();
        reader.unsynced.retain(|handle| {
            let Some(watcher) = state.watchers.get(*handle) else { return false };
            let from = unsynced.first().map_or(watcher.next, |first| first.next);
            let is_chosen = unsynced.len() < CHUNK_WATCHERS && watcher.next >= from;
            if is_chosen {
                unsynced.push(UnsyncedWatcher::new(*handle, watcher));
            }
            !is_chosen
        });
        unsynced
    }

    /// Prepares responses from the events that were read. Watchers that have caught up become
    /// synced.
    ///
    /// The hub's lock serializes this with publishing. So a later revision is either already
    /// published, and the watcher continues reading, or it will be offered to the watcher.
    fn finish_catch_up(
        &self,
        reader: &mut Reader,
        unsynced: Vec<UnsyncedWatcher>,
        scanned: HistoryProgress,
    ) {
        reader.ready_bytes = unsynced.iter().map(|entry| entry.bytes).sum();
        let hub = self.hub.lock();
        let mut state = self.mailbox.lock();
        let mut unserved = Vec::new();
        for UnsyncedWatcher { handle, next, events, .. } in unsynced {
            let Some(watcher) = state.watchers.get_mut(handle) else { continue };
            watcher.next = watcher.next.max(scanned.next);
            // 0, unless a test has planted this bug.
            let skipped = i64::from(planted(Bug::SkipRevisionAtCatchUp));
            if hub.published < scanned.next + skipped {
                watcher.is_unsynced = false;
            } else if next < scanned.next {
                reader.unsynced.push_back(handle);
            } else {
                // The read did not reach this watcher's revision. It stays first in the list, so
                // the next read starts with it.
                unserved.push(handle);
            }
            if !events.is_empty() {
                let response = WatchResponse::empty(watcher.id, scanned.revision);
                let response = WatchResponse { events, ..response };
                let fragment = watcher.fragment;
                reader.ready.push_back(Ready::Events { handle, fragment, response });
            }
        }
        unserved.into_iter().rev().for_each(|handle| reader.unsynced.push_front(handle));
    }

    /// Cancels the watchers that need a revision below `floor`, and requeues the others.
    fn cancel_compacted(&self, reader: &mut Reader, unsynced: &[UnsyncedWatcher], floor: i64) {
        let mut hub = self.hub.lock();
        let mut state = self.mailbox.lock();
        for UnsyncedWatcher { handle, next, .. } in unsynced {
            if *next >= floor {
                reader.unsynced.push_back(*handle);
                continue;
            }
            let Some(watcher) = state.watchers.retire(*handle) else { continue };
            hub.unsubscribe(*handle, &watcher.span);
            reader.ready.push_back(Ready::Compacted(WatchResponse {
                canceled: true,
                compact_revision: floor,
                ..WatchResponse::empty(watcher.id, 0)
            }));
        }
    }
}

impl Reader {
    /// Makes the next history read due, however few responses were dequeued.
    fn force_catch_up(&mut self) {
        self.dequeued = usize::MAX;
    }

    /// Whether there are unsynced watchers, and enough responses were dequeued since the last
    /// history read.
    fn is_catch_up_due(&self) -> bool {
        !self.unsynced.is_empty()
            && self.dequeued >= RESPONSES_PER_CATCH_UP
            && self.postponed.is_none()
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut hub = self.hub.lock();
        let state = self.mailbox.lock();
        for handle in state.watchers.handles() {
            if let Some(watcher) = state.watchers.get(handle) {
                hub.unsubscribe(handle, &watcher.span);
            }
        }
        hub.remove_stream(&self.mailbox);
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream").field("serial", &self.mailbox.serial).finish_non_exhaustive()
    }
}
