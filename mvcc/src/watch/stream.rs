//! The stream of one client, with its watchers.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use super::bell::Bell;
use super::budget::QueueBudget;
use super::catch_up::{CHUNK_WATCHERS, Chunk, Laggard, read_chunk};
use super::event::Reserve;
use super::history::{History, Scanned};
use super::hub::{Core, Hub, wake};
use super::key_index::Span;
use super::mailbox::{Delivery, Mailbox, Taken};
use super::request::{Watch, WatchOptions, WatchResponse};
use super::roster::{Filter, Freed, Ticket, Watcher};
use crate::error::Fatal;
use crate::lock::Mutex;
use crate::planted::{Bug, planted};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// How many responses are taken from the queue between two reads of the history. Marks do not
/// count, so one read serves the watchers that fell behind together.
const QUEUE_TURN: usize = 128;

/// A stream of watchers. It takes requests, and returns all responses in one order.
///
/// It is made for two tasks. One turns the client's requests into calls of
/// [`create`](Self::create), [`cancel`](Self::cancel) and
/// [`request_progress`](Self::request_progress), and waits for [`poll_ready`](Self::poll_ready)
/// before each. The other polls [`poll_next`](Self::poll_next). When the stream is dropped, its
/// watchers end.
///
/// Promises for each watcher:
/// - Its `created` answer comes first. Answers come in the order of the requests.
/// - Its events come once, in ascending order of (main, sub). None is missing between the first
///   wanted revision and the last response, unless a response says that compaction has ended the
///   watcher.
/// - All events of a revision come in one response, or in the parts of one.
/// - Progress at a revision comes after every event up to it.
///
/// The memory has limits: [`WatchOptions`] for the queue, and the caller's requests for the
/// watchers and answers.
///
/// A task without a loop of its own awaits [`next`](Self::next), with any runtime. A thread calls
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
    /// Held during a whole poll, including a read of the history. Taken before the hub's lock.
    reader: Mutex<Reader>,
}

/// The state that only `poll_next` uses.
#[derive(Debug, Default)]
struct Reader {
    /// The remaining parts of a response that was split. They come before everything else.
    parts: VecDeque<WatchResponse>,
    /// The size of that response.
    parts_bytes: usize,
    /// Responses from the last read of the history.
    ready: VecDeque<Ready>,
    /// The size of that read.
    ready_bytes: usize,
    /// Watchers that are behind and whose mark was taken from the queue. The first has waited
    /// longest.
    behind: VecDeque<Ticket>,
    /// Responses taken from the queue since the last read of the history, so that both get their
    /// turn.
    taken: usize,
}

/// A response from the history.
#[derive(Debug)]
enum Ready {
    Events { ticket: Ticket, fragment: bool, response: WatchResponse },
    Compacted(WatchResponse),
}

impl WatchStream {
    pub(super) fn new(hub: Hub, mailbox: Arc<Mailbox>, options: WatchOptions) -> WatchStream {
        WatchStream { hub, mailbox, options, reader: Mutex::new(Reader::default()) }
    }

    /// Limits the queue by a budget, in addition to the options. To be called before the first
    /// watcher is created.
    #[must_use]
    pub fn with_budget(self, budget: Box<dyn QueueBudget>) -> WatchStream {
        self.mailbox.lock().budget = Some(budget);
        self
    }

    /// The memory of the responses that polls have prepared but not returned yet, outside of the
    /// queue: the rest of a read of the history, or of a split response. Only a poll changes it.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let reader = self.reader.lock();
        let parts = if reader.parts.is_empty() { 0 } else { reader.parts_bytes };
        parts + if reader.ready.is_empty() { 0 } else { reader.ready_bytes }
    }

    /// Requests a watcher. [`Self::poll_next`] returns the answer.
    ///
    /// If you check permissions, do it before this call and use [`Self::refuse`]. The exception is
    /// a negative `start_revision`, which must be refused first, so call this method for it.
    pub fn create(&self, watch: Watch) {
        let wakers = {
            let mut core = self.hub.lock();
            match self.subscribe(&mut core, watch) {
                Ok(wakers) => wakers,
                Err(reason) => {
                    let response = WatchResponse::refused(Cow::Borrowed(reason), core.published);
                    [self.mailbox.lock().push_answer(response), None]
                }
            }
        };
        wake(wakers.into_iter().flatten());
    }

    /// Refuses a request for a watcher. The answer comes in the order of the requests.
    pub fn refuse(&self, reason: impl Into<Cow<'static, str>>) {
        let waker = {
            let core = self.hub.lock();
            let response = WatchResponse::refused(reason.into(), core.published);
            self.mailbox.lock().push_answer(response)
        };
        wake(waker);
    }

    /// Ends the watcher `id`. There is an answer unless the id is not in use. Queued events may
    /// still come before the answer, but none after it.
    pub fn cancel(&self, id: i64) {
        let waker = {
            let mut core = self.hub.lock();
            let mut state = self.mailbox.lock();
            match state.roster.remove(id) {
                Some(Freed::Watcher(ticket, watcher)) => core.unsubscribe(ticket, &watcher.span),
                // The client already knows that the watcher has ended. The answer tells that the id
                // is free again (5.14).
                Some(Freed::Reservation) => {}
                None => return,
            }
            let response = WatchResponse::about(id, core.published);
            state.push_answer(WatchResponse { canceled: true, ..response })
        };
        wake(waker);
    }

    /// Requests one response about the progress of all watchers. It comes only if there are
    /// watchers, none is behind, and none starts in the future. Otherwise the client has to ask
    /// again (5.33, 5.34).
    pub fn request_progress(&self) {
        let waker = {
            let core = self.hub.lock();
            let mut state = self.mailbox.lock();
            if !state.have_all_seen(core.published) {
                return;
            }
            state.push_answer(WatchResponse::about(super::NO_WATCHER, core.published))
        };
        wake(waker);
    }

    /// Reports periodic progress. Call this whenever your timer for it fires.
    pub fn notify_progress(&self) {
        let waker = {
            let core = self.hub.lock();
            self.mailbox.lock().push_progress(core.published)
        };
        wake(waker);
    }

    /// Ready when there is room for the answer to another request. Otherwise `waker` is woken when
    /// there is, during a call of [`Self::poll_next`]. It replaces an earlier waker.
    pub fn poll_ready(&self, waker: &Waker) -> Poll<()> {
        if self.mailbox.lock().is_ready(waker) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Waits for the next response, with any runtime. If the future is dropped, no response is
    /// lost. Only one task can wait.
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
        let bell = Arc::new(Bell::default());
        let waker = Waker::from(Arc::clone(&bell));
        loop {
            if let Poll::Ready(response) = self.poll_next(&waker) {
                return response.map(Some);
            }
            if !bell.is_rung_within(timeout) {
                return Ok(None);
            }
        }
    }

    /// The next response. If there is none, `waker` is woken when there may be one. It replaces an
    /// earlier waker.
    ///
    /// For watchers that are behind, this reads the history, but only one bounded chunk in each
    /// poll. So the streams on a thread take turns, and neither a stream nor a watcher that is
    /// behind holds up live events.
    ///
    /// # Errors
    /// [`Fatal::Closed`] after the store was dropped and all remaining responses were returned.
    /// With any other error, storage has failed during a read of the history or of a previous
    /// version. Events may be missing afterwards, so drop the stream.
    pub fn poll_next(&self, waker: &Waker) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_alike(waker, 0, &mut Vec::new())
    }

    /// As [`Self::poll_next`], but returns at once what many watchers of the same keys get alike.
    /// The response is meant for its own watcher and for those whose ids are added to `others`. All
    /// their responses together have at most `bytes` when encoded, unless a single one has more.
    ///
    /// # Errors
    /// As [`Self::poll_next`].
    pub fn poll_alike(
        &self,
        waker: &Waker,
        bytes: usize,
        others: &mut Vec<i64>,
    ) -> Poll<Result<WatchResponse, Fatal>> {
        self.poll_within(waker, bytes, others, &mut |_| true)
    }

    /// As [`Self::poll_alike`], with limited memory. A response has all events of a revision, and
    /// their previous versions, so one deletion can make it as large as the key space. After each
    /// event that is read from the store, `reserve` gets the bytes that the poll holds in total.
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
        let mut reader = self.reader.lock();
        let mut has_read = false;
        loop {
            if let Some(response) = self.take_ready(&mut reader) {
                return Poll::Ready(Ok(response));
            }
            if reader.is_history_due() {
                if has_read {
                    waker.wake_by_ref();
                    return Poll::Pending;
                }
                has_read = true;
                if let Err(fatal) = self.catch_up(&mut reader, reserve) {
                    return Poll::Ready(Err(fatal));
                }
                continue;
            }
            match self.take(&mut reader, waker) {
                Taken::Response(response) => return Poll::Ready(Ok(response)),
                Taken::Delivery(delivery) => {
                    let response = match self.encode(&delivery, reserve) {
                        Ok(response) => response,
                        Err(fatal) => return Poll::Ready(Err(fatal)),
                    };
                    let most = (bytes / response.bytes()).saturating_sub(1);
                    if most > 0 && !delivery.fragment() {
                        let taken = self.mailbox.lock().take_alike(&delivery, most, others);
                        reader.taken = reader.taken.saturating_add(taken);
                    }
                    let response = self.first_part(&mut reader, response, delivery.fragment());
                    if let Some(response) = response {
                        return Poll::Ready(Ok(response));
                    }
                }
                Taken::Behind(ticket) => reader.behind.push_back(ticket),
                Taken::Nothing if reader.behind.is_empty() => return Poll::Pending,
                Taken::Nothing => reader.taken = usize::MAX,
                Taken::Closed => return Poll::Ready(Err(Fatal::Closed)),
            }
        }
    }

    /// The number of responses and of bytes in the queue.
    #[cfg(test)]
    pub(super) fn load(&self) -> (usize, usize) {
        self.mailbox.lock().load()
    }

    /// Registers a watcher and queues the answer. If it starts in the past, also queues the mark to
    /// read the history.
    fn subscribe(&self, core: &mut Core, watch: Watch) -> Result<[Option<Waker>; 2], &'static str> {
        if watch.start_revision < 0 {
            return Err(COMPACTED);
        }
        let span = Span::new(watch.key, &watch.range_end).ok_or(EMPTY_RANGE)?;
        let mut state = self.mailbox.lock();
        let id = match watch.watch_id {
            0 => state.roster.choose_id(),
            id if state.roster.is_in_use(id) => return Err(DUPLICATE_ID),
            id => id,
        };
        let is_behind = (1..=core.published).contains(&watch.start_revision);
        let filter = Filter { no_put: watch.no_put, no_delete: watch.no_delete };
        let watcher = Watcher {
            id,
            span: span.clone(),
            filter,
            prev_kv: watch.prev_kv,
            fragment: watch.fragment,
            progress_notify: watch.progress_notify,
            start_revision: watch.start_revision,
            next: if watch.start_revision == 0 { core.published + 1 } else { watch.start_revision },
            is_behind,
            is_quiet: true,
        };
        let ticket = state.roster.insert(core.next_serial(), watcher);
        core.subscribe(&self.mailbox, ticket, &span, filter);
        let response = WatchResponse::about(id, core.published);
        let answered = state.push_answer(WatchResponse { created: true, ..response });
        let marked = if is_behind { state.push_behind(ticket) } else { None };
        Ok([answered, marked])
    }

    /// Takes the first element of the queue. If there is none and no watcher is behind, `waker` is
    /// woken later.
    fn take(&self, reader: &mut Reader, waker: &Waker) -> Taken {
        let waits = reader.behind.is_empty().then_some(waker);
        let (taken, requester) = self.mailbox.lock().take(waits);
        wake(requester);
        if !matches!(taken, Taken::Behind(_)) {
            reader.taken = reader.taken.saturating_add(1);
        }
        taken
    }

    /// The next response that is ready. Its watcher may have been cancelled meanwhile. It still
    /// gets the response, before the answer to the cancellation, because queued progress may
    /// include it.
    fn take_ready(&self, reader: &mut Reader) -> Option<WatchResponse> {
        if let Some(part) = reader.parts.pop_front() {
            return Some(part);
        }
        match reader.ready.pop_front()? {
            Ready::Compacted(response) => Some(response),
            Ready::Events { ticket, fragment, response } => {
                if let Some(watcher) = self.mailbox.lock().roster.get_mut(ticket) {
                    watcher.is_quiet = false;
                }
                self.first_part(reader, response, fragment)
            }
        }
    }

    /// Encodes live events. The header has the revision of the events (5.23).
    fn encode(&self, delivery: &Delivery, reserve: Reserve<'_>) -> Result<WatchResponse, Fatal> {
        let published = &delivery.published;
        let history = delivery.prev_kv().then(|| self.history());
        let events = published.encoded(delivery.picked(), history.as_deref(), reserve)?;
        Ok(WatchResponse { events, ..WatchResponse::about(delivery.id(), published.main) })
    }

    /// Splits a response if necessary, and returns its first part.
    fn first_part(
        &self,
        reader: &mut Reader,
        response: WatchResponse,
        fragment: bool,
    ) -> Option<WatchResponse> {
        if !fragment {
            return Some(response);
        }
        reader.parts_bytes = response.bytes();
        reader.parts.extend(response.split(self.options.fragment_bytes));
        reader.parts.pop_front()
    }

    fn history(&self) -> Arc<dyn History> {
        Arc::clone(&self.hub.lock().history)
    }

    /// Reads one chunk of the history, for the watchers that have waited longest.
    fn catch_up(&self, reader: &mut Reader, reserve: Reserve<'_>) -> Result<(), Fatal> {
        reader.taken = 0;
        let mut laggards = self.choose_laggards(reader);
        if laggards.is_empty() {
            return Ok(());
        }
        let history = self.history();
        match read_chunk(&*history, &mut laggards, &self.options, reserve) {
            Ok(Chunk::Read(scanned)) => self.settle(reader, laggards, scanned),
            Ok(Chunk::Compacted) => self.end_compacted(reader, &laggards, history.compacted()),
            Err(fatal) => {
                reader.behind.extend(laggards.iter().map(|laggard| laggard.ticket));
                return Err(fatal);
            }
        }
        Ok(())
    }

    /// Removes the watchers from the waiting list that the next read serves: the first one, and
    /// others that need the same or a later revision.
    fn choose_laggards(&self, reader: &mut Reader) -> Vec<Laggard> {
        let state = self.mailbox.lock();
        reader.behind.retain(|ticket| state.roster.get(*ticket).is_some());
        let mut laggards: Vec<Laggard> = Vec::new();
        reader.behind.retain(|ticket| {
            let Some(watcher) = state.roster.get(*ticket) else { return false };
            let from = laggards.first().map_or(watcher.next, |first| first.next);
            let is_chosen = laggards.len() < CHUNK_WATCHERS && watcher.next >= from;
            if is_chosen {
                laggards.push(Laggard::new(*ticket, watcher));
            }
            !is_chosen
        });
        laggards
    }

    /// Queues the events that were read. Watchers that have read everything become live.
    ///
    /// A publish and this step exclude each other with the hub's lock. So a later revision is
    /// either published already, and the watcher reads on, or the watcher will be offered it.
    fn settle(&self, reader: &mut Reader, laggards: Vec<Laggard>, scanned: Scanned) {
        reader.ready_bytes = laggards.iter().map(|laggard| laggard.bytes).sum();
        let core = self.hub.lock();
        let mut state = self.mailbox.lock();
        let mut unserved = Vec::new();
        for Laggard { ticket, next, events, .. } in laggards {
            let Some(watcher) = state.roster.get_mut(ticket) else { continue };
            watcher.next = watcher.next.max(scanned.next);
            let skipped = i64::from(planted(Bug::SkipRevisionAtCatchUp));
            if core.published < scanned.next + skipped {
                watcher.is_behind = false;
            } else if next < scanned.next {
                reader.behind.push_back(ticket);
            } else {
                // The read did not reach this watcher. It stays first in the list, so the next read
                // begins with it.
                unserved.push(ticket);
            }
            if !events.is_empty() {
                let response = WatchResponse::about(watcher.id, scanned.revision);
                let response = WatchResponse { events, ..response };
                let fragment = watcher.fragment;
                reader.ready.push_back(Ready::Events { ticket, fragment, response });
            }
        }
        unserved.into_iter().rev().for_each(|ticket| reader.behind.push_front(ticket));
    }

    /// Ends the watchers that need a revision below `floor` (5.5, 5.39). The others wait again.
    fn end_compacted(&self, reader: &mut Reader, laggards: &[Laggard], floor: i64) {
        let mut core = self.hub.lock();
        let mut state = self.mailbox.lock();
        for Laggard { ticket, next, .. } in laggards {
            if *next >= floor {
                reader.behind.push_back(*ticket);
                continue;
            }
            let Some(watcher) = state.roster.retire(*ticket) else { continue };
            core.unsubscribe(*ticket, &watcher.span);
            reader.ready.push_back(Ready::Compacted(WatchResponse {
                canceled: true,
                compact_revision: floor,
                ..WatchResponse::about(watcher.id, 0)
            }));
        }
    }
}

impl Reader {
    /// True if watchers are behind, and enough responses were taken from the queue.
    fn is_history_due(&self) -> bool {
        !self.behind.is_empty() && self.taken >= QUEUE_TURN
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut core = self.hub.lock();
        let state = self.mailbox.lock();
        for ticket in state.roster.tickets() {
            if let Some(watcher) = state.roster.get(ticket) {
                core.unsubscribe(ticket, &watcher.span);
            }
        }
        core.forget(&self.mailbox);
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream").field("serial", &self.mailbox.serial).finish_non_exhaustive()
    }
}
