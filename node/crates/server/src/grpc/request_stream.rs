//! The queue that carries a client's streamed requests from the connection to the service.
//!
//! HTTP/2 flow control provides backpressure: the client's window reopens only as the service
//! consumes messages. Flow control counts compressed bytes, so the messages are also charged to the
//! connection's memory account.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tokio_stream::{Stream, StreamExt};

use super::wire;
use crate::limits::{Account, Exhausted, Reservation};
use crate::status::{Code, Status};

/// The connection is woken to reopen the client's window once this many bytes are consumed. It also
/// checks whenever it polls the call.
const WAKE_THRESHOLD_BYTES: usize = 32 << 10;

/// The queue limit for transports without flow control, such as in-process calls.
const QUEUED_MESSAGES_MAX: usize = 64;

/// The overhead of a queued message: a slot in a queue that may be only 25% full, and the
/// bookkeeping of its allocation.
const QUEUED_BYTES: usize = 4 * size_of::<Queued>() + 64;

/// The sending end, which the connection owns. Dropping it cancels the service's request stream.
#[derive(Debug)]
pub(super) struct RequestQueue(Arc<Mutex<State>>);

#[derive(Debug)]
struct Queued {
    message: Bytes,
    /// The bytes that it holds in the flow-control window.
    window_bytes: usize,
    /// How much memory is reserved for it.
    cost: usize,
}

#[derive(Debug)]
struct State {
    messages: VecDeque<Queued>,
    reservation: Reservation,
    /// The cost of the queued messages and of the one in use.
    cost: usize,
    /// The cost of the message that the service took last. It is in use until the next poll.
    cost_in_use: usize,
    /// How the stream ends after the queued messages, once that is known.
    end: Option<Result<(), Status>>,
    /// Consumed bytes that have not been released to flow control yet.
    taken: usize,
    service: Option<Waker>,
    connection: Option<Waker>,
    /// Whether the connection is waiting for queue capacity.
    is_full: bool,
}

impl RequestQueue {
    pub(super) fn new(account: &Account) -> Self {
        Self(Arc::new(Mutex::new(State {
            messages: VecDeque::new(),
            reservation: Reservation::new(account),
            cost: 0,
            cost_in_use: 0,
            end: None,
            taken: 0,
            service: None,
            connection: None,
            is_full: false,
        })))
    }

    /// The receiving end, for the service.
    pub(super) fn receiver(&self) -> RequestReceiver {
        RequestReceiver(Arc::clone(&self.0))
    }

    /// Queues a message that holds `window_bytes` of the flow-control window and `cost` bytes of
    /// memory.
    pub(super) fn push(
        &self,
        message: Bytes,
        window_bytes: usize,
        cost: usize,
    ) -> Result<(), Exhausted> {
        let cost = cost + QUEUED_BYTES;
        self.change(|state| {
            state.reservation.resize(state.cost + cost)?;
            state.cost += cost;
            state.messages.push_back(Queued { message, window_bytes, cost });
            Ok(())
        })
    }

    /// Ends the stream, unless it has already ended.
    pub(super) fn end(&self, end: Result<(), Status>) {
        self.change(|state| state.end = state.end.take().or(Some(end)));
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let changed = change(&mut state);
        let service = state.service.take();
        drop(state);
        if let Some(service) = service {
            service.wake();
        }
        changed
    }

    /// Returns and resets the number of consumed bytes, which the caller releases to flow control.
    /// Registers `connection` to be woken when many more are consumed.
    pub(super) fn taken(&self, connection: &Waker) -> usize {
        let mut state = self.0.lock();
        if !state.connection.as_ref().is_some_and(|known| known.will_wake(connection)) {
            state.connection = Some(connection.clone());
        }
        std::mem::take(&mut state.taken)
    }

    /// The bytes that must be released to flow control if the call ends now.
    pub(super) fn held(&self) -> usize {
        let state = self.0.lock();
        state.taken + state.messages.iter().map(|queued| queued.window_bytes).sum::<usize>()
    }

    /// Waits until fewer than [`QUEUED_MESSAGES_MAX`] messages are queued.
    pub(super) fn poll_capacity(&self, connection: &Waker) -> Poll<()> {
        let mut state = self.0.lock();
        state.is_full = state.messages.len() >= QUEUED_MESSAGES_MAX;
        if state.is_full {
            state.connection = Some(connection.clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }
}

impl State {
    /// Takes the next message, and releases the memory of the previous one.
    fn pop(&mut self) -> Option<Queued> {
        let next = self.messages.pop_front();
        let next_cost = next.as_ref().map_or(0, |next| next.cost);
        self.cost -= std::mem::replace(&mut self.cost_in_use, next_cost);
        self.reservation.resize(self.cost).expect("a smaller reservation is never rejected");
        if self.messages.capacity() > QUEUED_MESSAGES_MAX.max(4 * self.messages.len()) {
            self.messages.shrink_to(2 * self.messages.len());
        }
        next
    }
}

impl Drop for RequestQueue {
    fn drop(&mut self) {
        self.end(Err(Status::new(Code::Cancelled, "the client cancelled the call")));
    }
}

/// The receiving end, which yields undecoded messages.
#[derive(Debug)]
pub(crate) struct RequestReceiver(Arc<Mutex<State>>);

impl RequestReceiver {
    /// Decodes the messages. Fields are copied, because a watcher holds its key for a long time,
    /// and a slice would keep the whole message in memory.
    pub(super) fn requests<Q: Message + Default>(
        self,
    ) -> impl Stream<Item = Result<Q, Status>> + Send {
        self.map(|message| wire::decode(&message?[..]))
    }
}

impl Stream for RequestReceiver {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.0.lock();
        let Some(Queued { message, window_bytes, .. }) = state.pop() else {
            return match &mut state.end {
                Some(Ok(())) => Poll::Ready(None),
                // Return the error once, then end the stream.
                Some(end) => Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err)),
                None => {
                    state.service = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        };
        state.taken += window_bytes;
        let is_due = std::mem::take(&mut state.is_full) || state.taken >= WAKE_THRESHOLD_BYTES;
        let connection = if is_due { state.connection.take() } else { None };
        drop(state);
        if let Some(connection) = connection {
            connection.wake();
        }
        Poll::Ready(Some(Ok(message)))
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb::LeaseKeepAliveRequest;
    use tokio_stream::StreamExt;

    use super::*;
    use crate::test_waker::Woken;

    #[tokio::test]
    async fn consumed_messages_reopen_the_window() {
        let (queue, woken) = (RequestQueue::new(&Account::unlimited()), Woken::default());
        let connection = woken.waker();
        let mut requests = queue.receiver().requests::<LeaseKeepAliveRequest>();
        let message = Bytes::from(LeaseKeepAliveRequest { id: 7 }.encode_to_vec());
        queue.push(message.clone(), 100, 0).unwrap();
        queue.push(message.clone(), WAKE_THRESHOLD_BYTES, 0).unwrap();
        assert_eq!(queue.taken(&connection), 0);
        assert_eq!(requests.next().await.unwrap().unwrap().id, 7);
        assert_eq!((woken.times(), queue.taken(&connection)), (0, 100));
        assert!(requests.next().await.unwrap().is_ok());
        assert_eq!((woken.times(), queue.taken(&connection)), (1, WAKE_THRESHOLD_BYTES));
        let full = (0..=QUEUED_MESSAGES_MAX).position(|_| {
            queue.push(message.clone(), 0, 0).unwrap();
            queue.poll_capacity(&connection).is_pending()
        });
        assert_eq!(full, Some(QUEUED_MESSAGES_MAX - 1));
        assert!(requests.next().await.unwrap().is_ok());
        assert_eq!(woken.times(), 2, "the queue has capacity again");
    }

    #[tokio::test]
    async fn a_service_sees_that_its_client_has_disconnected() {
        let queue = RequestQueue::new(&Account::unlimited());
        let mut requests = queue.receiver().requests::<LeaseKeepAliveRequest>();
        let waits = tokio::spawn(async move { (requests.next().await, requests.next().await) });
        tokio::task::yield_now().await;
        drop(queue);
        let (last, end) = waits.await.unwrap();
        assert_eq!((last.unwrap().unwrap_err().code(), end.is_none()), (Code::Cancelled, true));
        let queue = RequestQueue::new(&Account::unlimited());
        queue.end(Ok(()));
        assert!(queue.receiver().requests::<LeaseKeepAliveRequest>().next().await.is_none());
    }

    #[tokio::test]
    async fn messages_are_charged_until_the_service_is_done_with_them() {
        let budget = crate::limits::Budget::new(1 << 20);
        let queue = RequestQueue::new(&budget.open(None));
        let (before, mut messages) = (budget.held(), queue.receiver());
        let queued = std::iter::from_fn(|| queue.push(Bytes::new(), 5, 100_000).ok()).count();
        let held = || (budget.held() - before) as usize / (100_000 + QUEUED_BYTES);
        assert_eq!((queued, held()), (5, 5));
        queue.end(Ok(()));
        for expected in [5, 4, 3, 2, 1, 0] {
            messages.next().await;
            assert_eq!(held(), expected);
        }
    }
}
