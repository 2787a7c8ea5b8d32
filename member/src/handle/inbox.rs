//! A bounded multi-producer queue that provides backpressure. The core thread (the member's event
//! loop) and the WAL thread each consume one such queue.
//!
//! The consumer takes all queued items at once, and processes them as one batch. A push holds a
//! lock briefly, and wakes the consumer only if it is sleeping.
//!
//! Under load, a fast consumer would be woken for every single item. To avoid that, it can
//! *linger*: wait briefly for more items to accumulate.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Why an item was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    /// The queue is at capacity. The caller may retry later.
    Full,
    /// The receiver has stopped.
    Closed,
}

/// A bounded queue with many senders and one receiver.
#[derive(Debug)]
pub(crate) struct Inbox<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
    capacity: usize,
}

#[derive(Debug)]
struct State<T> {
    items: Vec<T>,
    /// Whether any queued item is urgent, which cuts lingering short.
    is_urgent: bool,
    receiver: ReceiverState,
    closed: bool,
}

/// What the receiver is doing, which determines whether a push must wake it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiverState {
    Busy,
    /// Waiting for more items. Only an urgent one wakes it.
    Lingering,
    Sleeping,
}

impl<T> Inbox<T> {
    /// Creates a queue that holds up to `capacity` items.
    pub(crate) fn new(capacity: usize) -> Self {
        let (items, receiver) = (Vec::new(), ReceiverState::Busy);
        let state = State { items, is_urgent: false, receiver, closed: false };
        Self { state: Mutex::new(state), arrived: Condvar::new(), capacity }
    }

    /// Queues an item unless the queue is full. Does not wake a lingering receiver.
    pub(crate) fn push(&self, item: T) -> Result<(), PushError> {
        self.add(item, self.capacity, false)
    }

    /// Queues an item regardless of the capacity, and wakes a lingering receiver. Use it only for
    /// items whose number is bounded elsewhere, such as job results.
    pub(crate) fn push_urgent(&self, item: T) -> Result<(), PushError> {
        self.add(item, usize::MAX, true)
    }

    fn add(&self, item: T, capacity: usize, is_urgent: bool) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(PushError::Closed);
        }
        if state.items.len() >= capacity {
            return Err(PushError::Full);
        }
        state.items.push(item);
        state.is_urgent |= is_urgent;
        let must_wake = match state.receiver {
            ReceiverState::Busy => false,
            ReceiverState::Lingering => is_urgent,
            ReceiverState::Sleeping => true,
        };
        if must_wake {
            state.receiver = ReceiverState::Busy;
        }
        drop(state);
        if must_wake {
            self.arrived.notify_one();
        }
        Ok(())
    }

    /// Waits up to `time` for items to accumulate. Returns early if an urgent item is queued.
    pub(crate) fn linger(&self, time: Duration) {
        let end = Instant::now() + time;
        let mut state = self.state.lock();
        while !state.is_urgent && !state.closed {
            state.receiver = ReceiverState::Lingering;
            if self.arrived.wait_until(&mut state, end).timed_out() {
                break;
            }
        }
        state.receiver = ReceiverState::Busy;
    }

    /// Moves all queued items into `items`, which must be empty. Blocks until an item arrives, the
    /// deadline passes, or the inbox is closed. Returns false if the inbox is closed.
    pub(crate) fn recv_batch(&self, items: &mut Vec<T>, deadline: Option<Instant>) -> bool {
        assert!(items.is_empty(), "the output vector still holds {} items", items.len());
        let mut state = self.state.lock();
        while state.items.is_empty() && !state.closed {
            state.receiver = ReceiverState::Sleeping;
            match deadline {
                None => self.arrived.wait(&mut state),
                Some(at) => {
                    if self.arrived.wait_until(&mut state, at).timed_out() {
                        break;
                    }
                }
            }
        }
        (state.receiver, state.is_urgent) = (ReceiverState::Busy, false);
        std::mem::swap(&mut state.items, items);
        !state.closed
    }

    /// Closes the inbox, and returns the items that were still queued.
    pub(crate) fn close(&self) -> Vec<T> {
        let mut state = self.state.lock();
        state.closed = true;
        let rest = std::mem::take(&mut state.items);
        drop(state);
        self.arrived.notify_one();
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn all_queued_items_form_one_batch() {
        let inbox = Inbox::new(3);
        for n in 0..3 {
            inbox.push(n).unwrap();
        }
        assert_eq!(inbox.push(9), Err(PushError::Full));
        inbox.push_urgent(3).unwrap();
        let mut items = Vec::new();
        inbox.recv_batch(&mut items, None);
        assert_eq!(items, [0, 1, 2, 3]);
    }

    #[test]
    fn a_sleeping_receiver_is_woken() {
        let inbox = Arc::new(Inbox::new(1));
        let sender = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || sender.push(7));
        let mut items = Vec::new();
        inbox.recv_batch(&mut items, None);
        assert_eq!(items, [7]);
        thread.join().unwrap().unwrap();
    }

    #[test]
    fn the_deadline_ends_the_sleep() {
        let inbox: Inbox<u8> = Inbox::new(1);
        let mut items = Vec::new();
        inbox.recv_batch(&mut items, Some(Instant::now() + Duration::from_millis(1)));
        assert!(items.is_empty());
    }

    #[test]
    fn an_urgent_item_ends_the_linger() {
        const LONG: Duration = Duration::from_secs(600);
        let inbox = Arc::new(Inbox::new(9));
        let sender = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || {
            (0..3).for_each(|n| sender.push(n).unwrap());
            sender.push_urgent(3).unwrap();
        });
        inbox.linger(LONG);
        let mut items = Vec::new();
        inbox.recv_batch(&mut items, None);
        assert_eq!(items, [0, 1, 2, 3]);
        thread.join().unwrap();
        // Without an urgent item, lingering ends at the timeout, or immediately once closed.
        inbox.push(4).unwrap();
        inbox.linger(Duration::from_millis(1));
        assert_eq!(inbox.close(), [4]);
        inbox.linger(LONG);
    }

    #[test]
    fn a_closed_inbox_rejects_items() {
        let inbox = Inbox::new(2);
        inbox.push(1).unwrap();
        assert_eq!(inbox.close(), [1]);
        assert_eq!(inbox.push(2), Err(PushError::Closed));
        assert!(!inbox.recv_batch(&mut Vec::new(), None), "nothing can arrive any more");
    }
}
