//! [`WatchStream`]: one client's watchers, the requests that manage them, and polling for
//! responses, with optional watch coalescing.

use std::borrow::Cow;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use super::budget::QueueBudget;
use super::hub::{Hub, HubState, wake};
use super::mailbox::Mailbox;
use super::reader::{Polling, Reader};
use super::request::{Watch, WatchOptions, WatchResponse};
use super::thread_waker::ThreadWaker;
use super::topic::{Filter, Span, Topic};
use super::watchers::{Removed, Watcher, WatcherHandle};
use crate::error::Fatal;
use crate::lock::Mutex;
use crate::work::WorkLimit;

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// A dropped stream releases the hub's lock after removing this many watchers.
const REMOVED_WATCHERS_MAX: usize = 1024;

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
/// - After any response, the watcher has every event up to the response's revision, so a new
///   watcher can continue from the next one. After a response with events, or its last fragment, it
///   has no later event.
///
/// Memory is bounded: by [`WatchOptions`] for the queue, and by the caller's requests for the
/// watchers and replies.
///
/// Async code can await [`next`](Self::next) on any runtime. Blocking code calls
/// [`next_blocking`](Self::next_blocking).
///
/// ```
/// # use std::{path::Path, sync::Arc, time::Duration};
/// # use revd_mvcc::{Interval, store::StoreOptions, Put, Store, Watch};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let disk = Arc::new(revd_disk::Sim::new(1));
/// # let mut store = Store::create(disk, Path::new("tree"), StoreOptions::new([7; 16]), b"")?;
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
        self.reader.lock().buffered_bytes()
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
            let revision = match state.watchers.remove(id) {
                Some(Removed::Watcher(watcher)) => {
                    hub.remove_watcher(&watcher);
                    if watcher.is_synced() { hub.published } else { watcher.next() - 1 }
                }
                // The client already knows that the watcher was cancelled. The reply tells it that
                // the id is free again.
                Some(Removed::Reservation) => 0,
                None => return,
            };
            let response = WatchResponse::empty(id, revision.min(hub.published));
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
            if !state.watchers.have_all_seen(hub.published) {
                return;
            }
            state.push_reply(WatchResponse::empty(super::NO_WATCHER, hub.published))
        };
        wake(waker);
    }

    /// The published revision, if all its events for this stream have been returned.
    #[cfg(feature = "db")]
    pub(crate) fn synced_revision(&self) -> Option<i64> {
        let hub = self.hub.lock();
        let state = self.mailbox.lock();
        let is_synced = state.watchers.have_all_seen(hub.published) && state.queue_size().0 == 0;
        is_synced.then_some(hub.published)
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
    /// For unsynced watchers this reads the history, but only a bounded part per poll, or their
    /// events of one revision. Streams therefore share a thread fairly, and unsynced watchers do
    /// not hold up live events.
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
    /// and their previous versions, so one deletion can make it as large as the key space. As the
    /// response grows, `reserve` is called with the total bytes that the poll holds. Between two
    /// past revisions it is asked for a multiple of that, and a denial only ends the response.
    ///
    /// # Errors
    /// [`Fatal::EventsTooLarge`] if `reserve` denies an event. No event is lost: poll again when
    /// there is more memory. Otherwise as [`Self::poll_next`].
    pub fn poll_within(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
        reserve: &mut dyn FnMut(usize) -> bool,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_limited(waker, bytes, others, reserve, true, WorkLimit::NONE)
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
        self.poll_limited(waker, bytes, others, reserve, false, WorkLimit::NONE)
    }

    /// Like [`Self::poll_within`], or [`Self::poll_cached`] unless `may_wait` is true, but stops at
    /// `limit`.
    ///
    /// # Errors
    /// [`Fatal::WorkLimit`], unless a shorter response is possible. No event is lost: poll again
    /// with a higher limit. Otherwise as those functions.
    pub fn poll_limited(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
        reserve: &mut dyn FnMut(usize) -> bool,
        may_wait: bool,
        limit: WorkLimit,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        let mut polling = Polling {
            hub: &self.hub,
            mailbox: &self.mailbox,
            options: &self.options,
            waker,
            coalesced_bytes: bytes,
            others,
            reserve,
            may_wait,
            limit,
        };
        let polled = ready!(self.reader.lock().poll(&mut polling));
        // The waker may poll this stream, so the lock is released first.
        polled.transpose().map_or_else(
            || {
                waker.wake_by_ref();
                Poll::Pending
            },
            Poll::Ready,
        )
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
        let span = Span::new(watch.key.clone(), &watch.range_end).ok_or(EMPTY_RANGE)?;
        let mut state = self.mailbox.lock();
        let id = match watch.watch_id {
            0 => state.watchers.choose_id(),
            id if state.watchers.is_in_use(id) => return Err(DUPLICATE_ID),
            id => id,
        };
        let filter = Filter { no_put: watch.no_put, no_delete: watch.no_delete };
        let next = if watch.start_revision == 0 { hub.published + 1 } else { watch.start_revision };
        let watcher = Watcher::new(id, Topic { span, filter }, &watch, next);
        let handle = state.watchers.insert(hub.add_watcher(), watcher);
        let response = WatchResponse::empty(id, hub.published.min(next - 1));
        let replied = state.push_reply(WatchResponse { created: true, ..response });
        if !hub.offers(next) {
            return Ok([replied, state.push_unsynced(handle)]);
        }
        hub.subscribe(&self.mailbox, &mut state.watchers, handle, next);
        Ok([replied, None])
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        loop {
            let mut hub = self.hub.lock();
            let mut state = self.mailbox.lock();
            let handles = state.watchers.handles(i64::MIN).take(REMOVED_WATCHERS_MAX);
            let handles: Vec<WatcherHandle> = handles.collect();
            if handles.is_empty() {
                return hub.remove_stream(&self.mailbox);
            }
            for handle in handles {
                let id = state.watchers.get(handle).map(|watcher| watcher.id);
                if let Some(Removed::Watcher(watcher)) = id.and_then(|id| state.watchers.remove(id))
                {
                    hub.remove_watcher(&watcher);
                }
            }
        }
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream").field("serial", &self.mailbox.serial).finish_non_exhaustive()
    }
}
