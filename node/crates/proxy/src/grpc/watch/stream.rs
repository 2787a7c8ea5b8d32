//! The state of one client's watch stream: its watchers, and a bounded queue of responses.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use revd_api::etcdserverpb::{ResponseHeader, WatchResponse};
use tonic::Status;

use super::batch::Message;
use super::table::Watcher;
use crate::grpc::work::{self, STEP_WATCHERS};

/// The maximum number of responses queued for a watch stream, in addition to one for each of its
/// watchers. When the queue is full, watchers leave their broadcast, and catch up from history
/// after the client has drained the queue.
pub(crate) const MESSAGES: usize = 128;
/// The maximum number of bytes queued for a watch stream, with the same effect as [`MESSAGES`].
pub(crate) const BYTES: usize = 8 << 20;

/// The maximum number of watchers per watch stream.
pub(crate) const WATCHES: usize = 100_000;

/// The part of [`BYTES`] that can be reserved for watchers that resume. The rest remains for the
/// others.
const RESERVED_BYTES_MAX: usize = BYTES / 2;

#[derive(Default)]
pub(super) struct WatchStream(Mutex<State>);

#[derive(Default)]
struct State {
    messages: VecDeque<Message>,
    bytes: usize,
    /// The watchers that left their broadcast because the queue was full, by ID, each with the
    /// space that it needs for the message that it missed.
    lagging: BTreeMap<i64, (Watcher, usize)>,
    /// Lagging watchers resume in the cyclic order of their IDs, from this one on.
    next_to_resume: i64,
    /// The space that is reserved for each watcher that has resumed, until its next message.
    /// Otherwise all would fetch their events from the servers, again and again, to fit in a few.
    reservations: BTreeMap<i64, usize>,
    reserved_bytes: usize,
    end: Option<Status>,
    reader: Option<Waker>,
    /// The serial number of each watcher, by ID.
    watches: BTreeMap<i64, u64>,
    next_id: i64,
    progress: Progress,
    /// The highest revision of any response with events.
    events_revision: i64,
}

/// The state of the client's progress request.
#[derive(Default)]
struct Progress {
    /// Whether a request is to get a response. It gets none if a watcher lags meanwhile.
    is_wanted: bool,
    /// The number of watchers with `awaits_progress`, plus 1 while the request is being passed on.
    awaited: usize,
    /// The lowest revision that has been reported since the request.
    lowest: Option<ResponseHeader>,
}

/// The next action for the response body.
pub(super) enum Next {
    Message(Message),
    /// The queue is drained, so these lagging watchers can join a broadcast again.
    Resume(Vec<Watcher>),
    End(Status),
}

/// Why a watcher cannot be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegisterError {
    DuplicateId,
    TooMany,
}

impl State {
    fn wake(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    fn add(&mut self, message: Message) {
        self.bytes += message.held_bytes();
        self.events_revision = self.events_revision.max(message.events_revision());
        self.messages.push_back(message);
        self.wake();
    }

    fn push(&mut self, message: Message) -> bool {
        self.end_reservation(message.watch_id());
        let has_capacity = self.messages.len() + self.reservations.len()
            < MESSAGES + self.watches.len()
            && self.bytes + self.reserved_bytes + message.held_bytes() <= BYTES;
        let is_accepted = has_capacity || self.messages.is_empty();
        if is_accepted {
            self.add(message);
        }
        is_accepted
    }

    fn end_reservation(&mut self, id: i64) {
        self.reserved_bytes -= self.reservations.remove(&id).unwrap_or(0);
    }

    /// Takes lagging watchers for one step, as far as space can be reserved for them.
    fn resume(&mut self) -> Vec<Watcher> {
        let mut watchers = Vec::new();
        while watchers.len() < STEP_WATCHERS {
            let later = self.lagging.range(self.next_to_resume..).next();
            let Some((&id, &(_, bytes))) = later.or(self.lagging.first_key_value()) else { break };
            if self.reserved_bytes + bytes > RESERVED_BYTES_MAX {
                break;
            }
            work::add(1);
            watchers.extend(self.lagging.remove(&id).map(|(watcher, _)| watcher));
            self.reservations.insert(id, bytes);
            self.reserved_bytes += bytes;
            self.next_to_resume = id.wrapping_add(1);
        }
        watchers
    }

    fn complete_progress(&mut self, header: Option<ResponseHeader>) {
        let Progress { is_wanted, awaited, lowest } = &mut self.progress;
        *lowest = lowest.take().into_iter().chain(header).min_by_key(|header| header.revision);
        *awaited -= 1;
        // Clients resume all watchers after this revision, and would get later events again.
        let is_current = lowest.is_some_and(|header| header.revision >= self.events_revision);
        if *awaited == 0 && std::mem::take(is_wanted) && is_current {
            let reply = WatchResponse { header: *lowest, watch_id: -1, ..Default::default() };
            // If the queue is full, drop it: the client has events to read, and can request
            // progress again.
            self.push(Message::of(&reply));
        }
    }
}

impl WatchStream {
    /// Queues a message and returns true, unless the queue is full. An empty queue accepts a
    /// message of any size.
    pub(super) fn push(&self, message: Message) -> bool {
        self.0.lock().push(message)
    }

    /// Queues a message regardless of the limits. For responses to the client's requests, which are
    /// handled only while the client reads, and for cancellations.
    pub(super) fn reply(&self, message: Message) {
        self.0.lock().add(message);
    }

    /// Parks a watcher whose message of `bytes` did not fit into the queue.
    pub(super) fn add_lagging(&self, mut watcher: Watcher, bytes: usize) {
        let mut state = self.0.lock();
        state.progress.is_wanted = false;
        if std::mem::take(&mut watcher.awaits_progress) {
            state.complete_progress(None);
        }
        state.lagging.insert(watcher.id, (watcher, bytes.min(RESERVED_BYTES_MAX)));
        // The client may have drained the queue in the meantime.
        state.wake();
    }

    /// Stops waiting for the events and the progress of a cancelled watcher. The caller queues the
    /// cancellation first, because the progress of the others does not hold for this watcher.
    pub(super) fn release(&self, watcher: &Watcher) {
        let mut state = self.0.lock();
        state.end_reservation(watcher.id);
        if watcher.awaits_progress {
            state.complete_progress(None);
        }
    }

    /// Ends the stream with `status` after the queued messages.
    pub(super) fn end(&self, status: Status) {
        let mut state = self.0.lock();
        state.end.get_or_insert(status);
        state.wake();
    }

    pub(super) fn poll_next(&self, cx: &Context<'_>) -> Poll<Next> {
        let mut state = self.0.lock();
        if let Some(message) = state.messages.pop_front() {
            state.bytes -= message.held_bytes();
            if state.messages.is_empty() {
                // Free the buffer: most streams are idle most of the time.
                state.messages.shrink_to(0);
            }
            return Poll::Ready(Next::Message(message));
        }
        if let Some(status) = state.end.clone() {
            return Poll::Ready(Next::End(status));
        }
        let resumed = state.resume();
        if !resumed.is_empty() {
            return Poll::Ready(Next::Resume(resumed));
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Registers a watcher under the ID `wanted`, or under the next free ID if that is 0.
    pub(super) fn register(&self, wanted: i64, serial: u64) -> Result<i64, RegisterError> {
        let mut state = self.0.lock();
        if state.watches.len() >= WATCHES {
            return Err(RegisterError::TooMany);
        }
        let mut id = wanted;
        if wanted == 0 {
            while state.watches.contains_key(&state.next_id) {
                state.next_id += 1;
            }
            id = state.next_id;
            state.next_id += 1;
        } else if state.watches.contains_key(&id) {
            return Err(RegisterError::DuplicateId);
        }
        state.watches.insert(id, serial);
        Ok(id)
    }

    /// The serial number of the watcher with this ID.
    pub(super) fn find(&self, id: i64) -> Option<u64> {
        self.0.lock().watches.get(&id).copied()
    }

    /// Removes a watcher that has left its broadcast. Returns it if it was lagging.
    pub(super) fn unregister(&self, id: i64) -> Option<Watcher> {
        let mut state = self.0.lock();
        state.watches.remove(&id);
        state.lagging.remove(&id).map(|(watcher, _)| watcher)
    }

    /// The IDs and serial numbers of the watchers for one step, from the ID `first` on.
    pub(super) fn watchers_from(&self, first: i64) -> Vec<(i64, u64)> {
        let state = self.0.lock();
        let watchers = state.watches.range(first..).take(STEP_WATCHERS);
        watchers.map(|(id, serial)| (*id, *serial)).inspect(|_| work::add(1)).collect()
    }

    /// Starts a progress request, which replaces an earlier one. Returns false if it can get no
    /// response. Otherwise the caller passes it on, and then calls [`Self::complete_progress`].
    pub(super) fn begin_progress(&self) -> bool {
        let mut state = self.0.lock();
        if !state.lagging.is_empty() || state.end.is_some() {
            return false;
        }
        let awaited = state.progress.awaited + 1;
        state.progress = Progress { is_wanted: true, awaited, lowest: None };
        true
    }

    /// Makes the current progress request wait for one more watcher.
    pub(super) fn await_progress(&self) {
        self.0.lock().progress.awaited += 1;
    }

    /// Like [`Self::await_progress`], if there is such a request. Returns whether there is.
    pub(super) fn extend_progress(&self) -> bool {
        let progress = &mut self.0.lock().progress;
        progress.awaited += usize::from(progress.is_wanted);
        progress.is_wanted
    }

    /// Records up to which revision a watcher has all its events. After the last watcher, the
    /// client gets the lowest of these revisions.
    pub(super) fn complete_progress(&self, header: Option<ResponseHeader>) {
        self.0.lock().complete_progress(header);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(bytes: usize) -> Message {
        Message::of(&WatchResponse { cancel_reason: "a".repeat(bytes), ..Default::default() })
    }

    #[test]
    fn the_queue_is_limited_in_messages_and_bytes() {
        let stream = WatchStream::default();
        let accepted = (0..2 * MESSAGES).filter(|_| stream.push(message(1))).count();
        assert_eq!(accepted, MESSAGES);
        let stream = WatchStream::default();
        assert!(stream.push(message(BYTES)), "an empty queue accepts any message");
        assert!(!stream.push(message(1)));
        let stream = WatchStream::default();
        let accepted = (0..MESSAGES).filter(|_| stream.push(message(1 << 20))).count();
        assert_eq!(accepted, (BYTES >> 20) - 1);
    }

    #[test]
    fn rule_5_11_and_5_13_free_ids_are_assigned_and_duplicates_rejected() {
        let stream = WatchStream::default();
        let ids = [1, 0, 0, 1, -1].map(|id| stream.register(id, 1));
        assert_eq!(ids, [Ok(1), Ok(0), Ok(2), Err(RegisterError::DuplicateId), Ok(-1)]);
        assert!(stream.find(1).is_some());
        stream.unregister(1);
        assert!(stream.find(1).is_none());
    }

    #[test]
    fn watches_per_stream_are_limited() {
        let stream = WatchStream::default();
        let accepted = (0..=WATCHES).filter(|_| stream.register(0, 1).is_ok()).count();
        assert_eq!(accepted, WATCHES);
        assert_eq!(stream.register(0, 1), Err(RegisterError::TooMany));
    }
}
