//! The event loop's bounded queue of requests, which provides backpressure.
//!
//! One thread at a time *claims* the inbox, and processes all queued items as one batch. A push
//! holds a lock briefly, and wakes a thread only if none would otherwise see the item.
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

/// A bounded queue with many senders, and receivers that exclude each other.
pub(crate) struct Inbox<T> {
    state: Mutex<State<T>>,
    /// Signals an urgent item to a lingering receiver.
    urgent: Condvar,
    /// Makes some thread call [`Inbox::claim`].
    wake: Box<dyn Fn() + Send + Sync>,
    capacity: usize,
}

struct State<T> {
    items: Vec<T>,
    /// Whether any queued item is urgent, which cuts lingering short.
    is_urgent: bool,
    receiver: Receiver,
    closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receiver {
    /// The queue is empty and unclaimed.
    Idle,
    /// Some thread is about to claim the queue.
    Expected,
    Busy,
}

impl<T> Inbox<T> {
    /// Creates a queue that holds up to `capacity` items.
    pub(crate) fn new(capacity: usize, wake: impl Fn() + Send + Sync + 'static) -> Self {
        let (items, receiver) = (Vec::new(), Receiver::Idle);
        let state = Mutex::new(State { items, is_urgent: false, receiver, closed: false });
        Self { state, urgent: Condvar::new(), wake: Box::new(wake), capacity }
    }

    /// Queues an item unless the queue is full. Does not wake a lingering receiver.
    pub(crate) fn push(&self, item: T) -> Result<(), PushError> {
        self.add(item, false, &self.wake)
    }

    /// Queues an item regardless of the capacity, and wakes a lingering receiver. Use it only for
    /// items whose number is bounded elsewhere, such as job results.
    pub(crate) fn push_urgent(&self, item: T) -> Result<(), PushError> {
        self.add(item, true, &self.wake)
    }

    /// Like [`Inbox::push`], for a thread that calls [`Inbox::claim`] before it blocks.
    pub(crate) fn push_local(&self, item: T) -> Result<(), PushError> {
        self.add(item, false, || {})
    }

    /// Like [`Inbox::push_urgent`], for a thread that calls [`Inbox::claim`] before it blocks.
    pub(crate) fn push_local_urgent(&self, item: T) -> Result<(), PushError> {
        self.add(item, true, || {})
    }

    fn add(&self, item: T, is_urgent: bool, wake: impl Fn()) -> Result<(), PushError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(PushError::Closed);
        }
        if !is_urgent && state.items.len() >= self.capacity {
            return Err(PushError::Full);
        }
        state.items.push(item);
        state.is_urgent |= is_urgent;
        if state.receiver == Receiver::Idle {
            state.receiver = Receiver::Expected;
            drop(state);
            wake();
        } else if is_urgent {
            drop(state);
            self.urgent.notify_one();
        }
        Ok(())
    }

    /// Makes the caller the receiver until [`Inbox::release`]. Returns false if there are no items,
    /// or if another thread is the receiver and will see them.
    pub(crate) fn claim(&self) -> bool {
        let mut state = self.state.lock();
        let is_claimed = state.receiver == Receiver::Expected;
        if is_claimed {
            state.receiver = Receiver::Busy;
        }
        is_claimed
    }

    /// Moves all queued items into `items`, which must be empty.
    pub(crate) fn take(&self, items: &mut Vec<T>) {
        assert!(items.is_empty(), "the output vector still holds {} items", items.len());
        let mut state = self.state.lock();
        assert_eq!(state.receiver, Receiver::Busy, "the inbox is not claimed");
        state.is_urgent = false;
        std::mem::swap(&mut state.items, items);
    }

    /// Whether some thread is the receiver.
    pub(crate) fn is_claimed(&self) -> bool {
        self.state.lock().receiver == Receiver::Busy
    }

    /// Removes the queued items that `is_wanted` selects, on behalf of a receiver that is busy.
    pub(crate) fn extract(&self, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
        self.state.lock().items.extract_if(.., |item| is_wanted(item)).collect()
    }

    /// Ends the caller's claim. Returns true if more items have arrived; the caller must then claim
    /// the inbox again, or wake another thread.
    #[must_use]
    pub(crate) fn release(&self) -> bool {
        let mut state = self.state.lock();
        state.receiver = if state.items.is_empty() { Receiver::Idle } else { Receiver::Expected };
        state.receiver == Receiver::Expected
    }

    /// Waits up to `time` for items to accumulate. Returns early if an urgent item is queued.
    pub(crate) fn linger(&self, time: Duration) {
        let is_waiting = |state: &mut State<T>| !state.is_urgent && !state.closed;
        self.urgent.wait_while_until(&mut self.state.lock(), is_waiting, Instant::now() + time);
    }

    /// Closes the inbox, and returns the items that were still queued.
    pub(crate) fn close(&self) -> Vec<T> {
        let mut state = self.state.lock();
        state.closed = true;
        self.urgent.notify_one();
        std::mem::take(&mut state.items)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    fn batch(inbox: &Inbox<u8>) -> Vec<u8> {
        let mut items = Vec::new();
        assert!(inbox.claim());
        inbox.take(&mut items);
        items
    }

    #[test]
    fn all_queued_items_form_one_batch() {
        let inbox = Inbox::new(3, || {});
        for n in 0..3 {
            inbox.push(n).unwrap();
        }
        assert_eq!(inbox.push(9), Err(PushError::Full));
        assert_eq!(inbox.push_local(9), Err(PushError::Full));
        inbox.push_urgent(3).unwrap();
        assert_eq!(batch(&inbox), [0, 1, 2, 3]);
    }

    #[test]
    fn a_thread_is_woken_only_if_none_would_see_the_item() {
        let (wake, woken) = mpsc::channel();
        let inbox = Inbox::new(9, move || wake.send(()).unwrap());
        assert!(!inbox.claim());
        (0..2).for_each(|n| inbox.push(n).unwrap());
        assert_eq!((batch(&inbox), woken.try_iter().count()), (vec![0, 1], 1));
        inbox.push(2).unwrap();
        assert!(!inbox.claim(), "a second receiver");
        assert!(inbox.release());
        assert_eq!(batch(&inbox), [2]);
        assert!(!inbox.release());
        inbox.push_local(3).unwrap();
        assert_eq!((batch(&inbox), woken.try_iter().count()), (vec![3], 0));
    }

    #[test]
    fn an_urgent_item_ends_the_linger() {
        const LONG: Duration = Duration::from_secs(600);
        let inbox = Arc::new(Inbox::new(9, || {}));
        inbox.push(0).unwrap();
        batch(&inbox);
        let sender = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || {
            (0..3).for_each(|n| sender.push(n).unwrap());
            sender.push_urgent(3).unwrap();
        });
        inbox.linger(LONG);
        assert!(inbox.release());
        assert_eq!(batch(&inbox), [0, 1, 2, 3]);
        thread.join().unwrap();
        // Without an urgent item, lingering ends at the timeout, or immediately once closed.
        inbox.push(4).unwrap();
        inbox.linger(Duration::from_millis(1));
        assert_eq!(inbox.close(), [4]);
        inbox.linger(LONG);
    }

    #[test]
    fn a_closed_inbox_rejects_items() {
        let inbox = Inbox::new(2, || {});
        inbox.push(1).unwrap();
        assert_eq!(inbox.close(), [1]);
        assert_eq!(inbox.push(2), Err(PushError::Closed));
    }
}
