//! The state of one client's watch stream: its watchers, and a bounded queue of responses.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tonic::Status;

use super::Topic;
use super::batch::Message;
use super::broadcast::Watcher;

/// The maximum number of responses queued for a watch stream. When the queue is full, watchers
/// leave their broadcast, and catch up from history after the client has drained the queue.
pub const MESSAGES: usize = 128;
/// The maximum number of bytes queued for a watch stream, with the same effect as [`MESSAGES`].
pub const BYTES: usize = 8 << 20;

/// The maximum number of watchers per watch stream.
pub const WATCHES: usize = 100_000;

/// Locates a stream's watcher among the broadcasts.
#[derive(Clone, Debug)]
pub(super) struct WatchHandle {
    pub(super) serial: u64,
    pub(super) topic: Arc<Topic>,
}

#[derive(Default)]
pub(super) struct WatchStream(Mutex<State>);

#[derive(Default)]
struct State {
    messages: VecDeque<Message>,
    bytes: usize,
    /// The watchers that left their broadcast because the queue was full.
    lagging: Vec<Watcher>,
    end: Option<Status>,
    reader: Option<Waker>,
    watches: HashMap<i64, WatchHandle>,
    next_id: i64,
    /// The broadcasts that have yet to report their progress for the client's progress request.
    awaited_progress: Vec<u64>,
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
        self.bytes += message.len();
        self.messages.push_back(message);
        self.wake();
    }
}

impl WatchStream {
    /// Queues a message and returns true, unless the queue is full. An empty queue accepts a
    /// message of any size.
    pub(super) fn push(&self, message: Message) -> bool {
        let mut state = self.0.lock();
        let has_capacity = state.messages.len() < MESSAGES && state.bytes + message.len() <= BYTES;
        if has_capacity || state.messages.is_empty() {
            state.add(message);
            return true;
        }
        false
    }

    /// Queues a message regardless of the limits. For responses to the client's requests, which are
    /// handled only while the client reads, and for cancellations.
    pub(super) fn reply(&self, message: Message) {
        self.0.lock().add(message);
    }

    /// Parks a watcher whose events did not fit into the queue.
    pub(super) fn add_lagging(&self, watcher: Watcher) {
        let mut state = self.0.lock();
        state.lagging.push(watcher);
        // The client may have drained the queue in the meantime.
        state.wake();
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
            state.bytes -= message.len();
            if state.messages.is_empty() {
                // Free the buffer: most streams are idle most of the time.
                state.messages.shrink_to(0);
            }
            return Poll::Ready(Next::Message(message));
        }
        if let Some(status) = state.end.clone() {
            return Poll::Ready(Next::End(status));
        }
        if !state.lagging.is_empty() {
            return Poll::Ready(Next::Resume(std::mem::take(&mut state.lagging)));
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Registers a watcher under the ID `wanted`, or under the next free ID if that is 0.
    pub(super) fn register(&self, wanted: i64, handle: WatchHandle) -> Result<i64, RegisterError> {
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
        state.watches.insert(id, handle);
        Ok(id)
    }

    /// Looks up a watcher by its ID.
    pub(super) fn find(&self, id: i64) -> Option<WatchHandle> {
        self.0.lock().watches.get(&id).cloned()
    }

    /// Removes a watcher that has left its broadcast. Returns whether it was lagging.
    pub(super) fn unregister(&self, id: i64) -> bool {
        let mut state = self.0.lock();
        let Some(handle) = state.watches.remove(&id) else { return false };
        let before = state.lagging.len();
        state.lagging.retain(|watcher| watcher.serial != handle.serial);
        state.lagging.len() < before
    }

    /// Drops the lagging watchers, which form a reference cycle with this stream.
    pub(super) fn clear_lagging(&self) {
        let lagging = std::mem::take(&mut self.0.lock().lagging);
        drop(lagging);
    }

    /// All watchers of the stream.
    pub(super) fn watches(&self) -> Vec<WatchHandle> {
        self.0.lock().watches.values().cloned().collect()
    }

    /// Records the broadcasts that must report their progress before the client gets a response.
    pub(super) fn await_progress(&self, broadcasts: Vec<u64>) {
        self.0.lock().awaited_progress = broadcasts;
    }

    /// Records that a broadcast has reported its progress. Returns whether it was the last one
    /// outstanding.
    pub(super) fn complete_progress(&self, broadcast: u64) -> bool {
        let awaited_progress = &mut self.0.lock().awaited_progress;
        let before = awaited_progress.len();
        awaited_progress.retain(|other| *other != broadcast);
        awaited_progress.is_empty() && before > 0
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb::WatchResponse;

    use super::*;

    fn message(bytes: usize) -> Message {
        Message::of(&WatchResponse { cancel_reason: "a".repeat(bytes), ..Default::default() })
    }

    fn handle(serial: u64) -> WatchHandle {
        WatchHandle { serial, topic: Arc::default() }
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
        let ids = [1, 0, 0, 1, -1].map(|id| stream.register(id, handle(1)));
        assert_eq!(ids, [Ok(1), Ok(0), Ok(2), Err(RegisterError::DuplicateId), Ok(-1)]);
        assert!(stream.find(1).is_some());
        stream.unregister(1);
        assert!(stream.find(1).is_none());
    }

    #[test]
    fn watches_per_stream_are_limited() {
        let stream = WatchStream::default();
        let accepted = (0..=WATCHES).filter(|_| stream.register(0, handle(1)).is_ok()).count();
        assert_eq!(accepted, WATCHES);
        assert_eq!(stream.register(0, handle(1)), Err(RegisterError::TooMany));
    }
}
