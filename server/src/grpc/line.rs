//! The messages of a client's stream, on their way from its connection to the service.
//!
//! The line is as long as the flow control of HTTP/2 lets it be: a client may send more once the
//! service has taken what there was. Flow control counts compressed bytes, so the messages are also
//! charged to the connection's account.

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

/// So many bytes are taken before the connection is woken to let the client send more. Connections
/// also look by themselves, whenever they serve the call.
const MANY: usize = 32 << 10;

/// How many messages may wait if no flow control bounds them, as within the process.
const MESSAGES: usize = 64;

/// What a message takes beside its bytes: a slot in a queue that may be a quarter full, and the
/// bookkeeping of its allocation.
const QUEUED_BYTES: usize = 4 * size_of::<Queued>() + 64;

/// The connection's end. Once it is dropped, the service learns that the client has gone.
#[derive(Debug)]
pub(super) struct Line(Arc<Mutex<State>>);

#[derive(Debug)]
struct Queued {
    message: Bytes,
    /// How many bytes of the client's window it takes.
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
    /// What comes behind them, once that is known.
    end: Option<Result<(), Status>>,
    /// Bytes that the client may send anew.
    taken: usize,
    service: Option<Waker>,
    connection: Option<Waker>,
    /// Whether the connection waits until there is room for more messages.
    is_full: bool,
}

impl Line {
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

    /// The service's end.
    pub(super) fn far_end(&self) -> FarEnd {
        FarEnd(Arc::clone(&self.0))
    }

    /// Adds a message that takes `window_bytes` of the client's window, and `cost` bytes of memory.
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

    /// Ends the line, unless it has ended.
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

    /// How many bytes the client may send anew. The waker is woken when there are more.
    pub(super) fn taken(&self, connection: &Waker) -> usize {
        let mut state = self.0.lock();
        if !state.connection.as_ref().is_some_and(|known| known.will_wake(connection)) {
            state.connection = Some(connection.clone());
        }
        std::mem::take(&mut state.taken)
    }

    /// How many bytes of the client's window are taken by what nobody has asked for.
    pub(super) fn held(&self) -> usize {
        let state = self.0.lock();
        state.taken + state.messages.iter().map(|queued| queued.window_bytes).sum::<usize>()
    }

    /// Waits until fewer than [`MESSAGES`] wait.
    pub(super) fn poll_room(&self, connection: &Waker) -> Poll<()> {
        let mut state = self.0.lock();
        state.is_full = state.messages.len() >= MESSAGES;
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
        if self.messages.capacity() > MESSAGES.max(4 * self.messages.len()) {
            self.messages.shrink_to(2 * self.messages.len());
        }
        next
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.end(Err(Status::new(Code::Cancelled, "the client has ended the call")));
    }
}

/// The service's end, before the messages have a type.
#[derive(Debug)]
pub(super) struct FarEnd(Arc<Mutex<State>>);

impl FarEnd {
    /// The requests that come. Their fields are copies: a watcher keeps its key for long, and a
    /// slice would keep the whole message with it.
    pub(super) fn requests<Q: Message + Default>(
        self,
    ) -> impl Stream<Item = Result<Q, Status>> + Send {
        self.map(|message| wire::decode(&message?[..]))
    }
}

/// The messages that come, as bytes.
impl Stream for FarEnd {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.0.lock();
        let Some(Queued { message, window_bytes, .. }) = state.pop() else {
            return match &mut state.end {
                Some(Ok(())) => Poll::Ready(None),
                // The stream is over with its error.
                Some(end) => Poll::Ready(std::mem::replace(end, Ok(())).err().map(Err)),
                None => {
                    state.service = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        };
        state.taken += window_bytes;
        let is_due = std::mem::take(&mut state.is_full) || state.taken >= MANY;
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
    use crate::woken::Woken;

    #[tokio::test]
    async fn the_client_may_send_more_once_the_service_has_taken_what_there_was() {
        let (line, woken) = (Line::new(&Account::unlimited()), Woken::default());
        let connection = woken.waker();
        let mut requests = line.far_end().requests::<LeaseKeepAliveRequest>();
        let message = Bytes::from(LeaseKeepAliveRequest { id: 7 }.encode_to_vec());
        line.push(message.clone(), 100, 0).unwrap();
        line.push(message.clone(), MANY, 0).unwrap();
        assert_eq!(line.taken(&connection), 0);
        assert_eq!(requests.next().await.unwrap().unwrap().id, 7);
        assert_eq!((woken.times(), line.taken(&connection)), (0, 100));
        assert!(requests.next().await.unwrap().is_ok());
        assert_eq!((woken.times(), line.taken(&connection)), (1, MANY));
        let full = (0..=MESSAGES).position(|_| {
            line.push(message.clone(), 0, 0).unwrap();
            line.poll_room(&connection).is_pending()
        });
        assert_eq!(full, Some(MESSAGES - 1));
        assert!(requests.next().await.unwrap().is_ok());
        assert_eq!(woken.times(), 2, "there is room again");
    }

    #[tokio::test]
    async fn a_service_learns_that_its_client_has_gone() {
        let line = Line::new(&Account::unlimited());
        let mut requests = line.far_end().requests::<LeaseKeepAliveRequest>();
        let waits = tokio::spawn(async move { (requests.next().await, requests.next().await) });
        tokio::task::yield_now().await;
        drop(line);
        let (last, end) = waits.await.unwrap();
        assert_eq!((last.unwrap().unwrap_err().code(), end.is_none()), (Code::Cancelled, true));
        let line = Line::new(&Account::unlimited());
        line.end(Ok(()));
        assert!(line.far_end().requests::<LeaseKeepAliveRequest>().next().await.is_none());
    }

    #[tokio::test]
    async fn messages_are_charged_until_the_service_is_done_with_them() {
        let budget = crate::limits::Budget::new(1 << 20);
        let line = Line::new(&budget.open().unwrap());
        let (before, mut messages) = (budget.held(), line.far_end());
        let queued = std::iter::from_fn(|| line.push(Bytes::new(), 5, 100_000).ok()).count();
        let held = || (budget.held() - before) as usize / (100_000 + QUEUED_BYTES);
        assert_eq!((queued, held()), (4, 4));
        line.end(Ok(()));
        for expected in [4, 3, 2, 1, 0] {
            messages.next().await;
            assert_eq!(held(), expected);
        }
    }
}
