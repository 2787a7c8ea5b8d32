//! HTTP request and response bodies, independent of the HTTP version.
//!
//! Request bodies have backpressure: the client can send only as fast as the handler reads. A
//! response body is either complete in memory, or a stream of chunks that are sent as they are
//! produced.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use crate::transport::reply;
use bytes::{Bytes, BytesMut};
use http::{Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio_stream::Stream;

use crate::grpc::COPIES;
use crate::limits::{self, Account, Exhausted, LARGE_BYTES, Need, Reservation, UNCHARGED_BYTES};

/// The connection is woken to reopen the client's window once this many bytes are consumed. It also
/// checks whenever it polls the request.
const WAKE_THRESHOLD_BYTES: usize = 32 << 10;

/// An incoming request body.
#[derive(Debug)]
pub(crate) enum RequestBody {
    /// Over HTTP/1.1.
    Incoming(Incoming),
    /// Over HTTP/2.
    BodyBuffer(BodyBuffer),
    /// Wraps a body so that reading it in full also reserves the memory for the copies made from
    /// it. The reservation outlives the bytes.
    Reserving(Box<RequestBody>, Arc<Mutex<Reservation>>),
}

/// An error while reading a request body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    /// The body exceeds this many bytes.
    #[error("the request body exceeds the limit of {0} bytes")]
    TooLong(usize),
    /// The body was not complete within [`limits::BODY_TIMEOUT`].
    #[error("timed out reading the request body")]
    TooSlow,
    /// The connection's memory is exhausted.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The client has disconnected or violated the protocol.
    #[error("cannot read the request body: {0}")]
    Broken(String),
}

impl RequestBody {
    /// The next chunk, or `None` at the end. A handler with a streaming response must keep polling
    /// until then, because over HTTP/1.1 nothing else reveals a disconnect.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BodyError>>> {
        let body = match self {
            Self::Incoming(body) => body,
            Self::BodyBuffer(buffer) => return buffer.poll_next(cx),
            Self::Reserving(body, _) => return body.poll_next(cx),
        };
        loop {
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                // Trailers are ignored.
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
                Some(Err(error)) => {
                    return Poll::Ready(Some(Err(BodyError::Broken(error.to_string()))));
                }
                None => return Poll::Ready(None),
            }
        }
    }

    /// Whether the body is known to have ended.
    pub(crate) fn is_over(&self) -> bool {
        match self {
            Self::Incoming(body) => body.is_end_stream(),
            Self::BodyBuffer(buffer) => buffer.is_over(),
            Self::Reserving(body, _) => body.is_over(),
        }
    }

    /// Reads the whole body. If it arrives in several chunks, it is charged to `account` until the
    /// returned bytes are dropped.
    ///
    /// # Errors
    /// [`BodyError`], for example after `bytes_max` bytes or [`limits::BODY_TIMEOUT`].
    pub(crate) async fn read_to_end(
        &mut self,
        bytes_max: usize,
        account: &Account,
    ) -> Result<Bytes, BodyError> {
        let whole = self.read_whole(bytes_max, account).await?;
        if let Self::Reserving(_, reservation) = self {
            reservation.lock().add(COPIES * whole.len())?;
        }
        Ok(whole)
    }

    async fn read_whole(
        &mut self,
        bytes_max: usize,
        account: &Account,
    ) -> Result<Bytes, BodyError> {
        let Some(first) = self.next().await? else { return Ok(Bytes::new()) };
        if self.is_over() {
            return if first.len() > bytes_max {
                Err(BodyError::TooLong(bytes_max))
            } else {
                Ok(first)
            };
        }
        let rest = self.gather(first, bytes_max, account);
        tokio::time::timeout(limits::BODY_TIMEOUT, rest).await.unwrap_or(Err(BodyError::TooSlow))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.is_over() {
            return Ok(None);
        }
        poll_fn(|cx| self.poll_next(cx)).await.transpose()
    }

    /// The size of the rest, if the client has stated it.
    fn announced_bytes(&self) -> usize {
        match self {
            Self::Incoming(body) => body.size_hint().lower().try_into().unwrap_or(usize::MAX),
            Self::BodyBuffer(_) => 0,
            Self::Reserving(body, _) => body.announced_bytes(),
        }
    }

    /// Concatenates `first` and the remaining chunks.
    async fn gather(
        &mut self,
        first: Bytes,
        bytes_max: usize,
        account: &Account,
    ) -> Result<Bytes, BodyError> {
        let (mut whole, mut reservation) = (Vec::new(), Reservation::new(account));
        let announced = match self.announced_bytes().checked_add(first.len()) {
            Some(bytes @ LARGE_BYTES..) if bytes <= bytes_max => bytes,
            _ => first.len(),
        };
        if announced >= LARGE_BYTES && account.is_light_without(0) {
            drop(account.clone().reserve(Need::Start, announced).await?);
        }
        let _expected = account.expect(announced);
        reservation.grow(&mut whole, announced)?;
        whole.extend_from_slice(&first);
        drop(first);
        while let Some(piece) = self.next().await? {
            let length = whole.len() + piece.len();
            if length > bytes_max {
                drop((whole, reservation, piece));
                // Discard more of the body: a client that is cut off while sending may miss the
                // response.
                let mut rest = bytes_max;
                while rest > 0
                    && let Some(piece) = self.next().await?
                {
                    rest = rest.saturating_sub(piece.len());
                }
                return Err(BodyError::TooLong(bytes_max));
            }
            reservation.grow(&mut whole, piece.len())?;
            whole.extend_from_slice(&piece);
        }
        if whole.len() > bytes_max {
            return Err(BodyError::TooLong(bytes_max));
        }
        whole.shrink_to_fit();
        drop(reservation);
        Ok(account.charge(whole.len())?.tie(whole.into()))
    }
}

/// Buffers a request body between an HTTP/2 connection and the handler. Flow control bounds its
/// size. Clones share the buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct BodyBuffer(Arc<Mutex<BufferState>>);

#[derive(Debug, Default)]
struct BufferState {
    /// Contiguous, so that many small frames use no more memory than their data.
    data: BytesMut,
    /// Consumed bytes that have not been released to flow control yet.
    taken: usize,
    /// `Ok` once the request is complete, `Err` if it was aborted.
    end: Option<Result<(), ()>>,
    reader: Option<Waker>,
    connection: Option<Waker>,
}

impl BodyBuffer {
    /// Appends data from the client. `ends` marks the end of the body.
    pub(crate) fn receive(&self, data: &[u8], ends: bool) {
        self.change(|state| {
            state.data.extend_from_slice(data);
            if ends {
                state.end.get_or_insert(Ok(()));
            }
        });
    }

    /// Makes the reader fail, unless the body is already complete.
    pub(super) fn abort(&self) {
        self.change(|state| {
            state.end.get_or_insert(Err(()));
        });
    }

    fn change(&self, change: impl FnOnce(&mut BufferState)) {
        let mut state = self.0.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Returns and resets the number of consumed bytes, which the caller releases to flow control.
    /// Registers `connection` to be woken when many more are consumed.
    pub(crate) fn taken(&self, connection: &Waker) -> usize {
        let mut state = self.0.lock();
        if !state.connection.as_ref().is_some_and(|known| known.will_wake(connection)) {
            state.connection = Some(connection.clone());
        }
        std::mem::take(&mut state.taken)
    }

    /// The bytes that must be released to flow control if the request ends now.
    pub(crate) fn held(&self) -> usize {
        let state = self.0.lock();
        state.taken + state.data.len()
    }

    /// The memory allocated for unread data.
    pub(crate) fn allocated(&self) -> usize {
        self.0.lock().data.capacity()
    }

    fn is_over(&self) -> bool {
        let state = self.0.lock();
        state.data.is_empty() && state.end == Some(Ok(()))
    }

    fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        let mut state = self.0.lock();
        if state.data.is_empty() {
            return match state.end {
                Some(Ok(())) => Poll::Ready(None),
                Some(Err(())) => {
                    let why = BodyError::Broken("the client aborted the request".to_owned());
                    state.end = Some(Ok(()));
                    Poll::Ready(Some(Err(why)))
                }
                None => {
                    state.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        }
        let data = std::mem::take(&mut state.data).freeze();
        state.taken += data.len();
        let connection =
            if state.taken >= WAKE_THRESHOLD_BYTES { state.connection.take() } else { None };
        drop(state);
        if let Some(connection) = connection {
            connection.wake();
        }
        Poll::Ready(Some(Ok(data)))
    }
}

/// A response body.
pub(crate) enum ResponseBody {
    /// A body that is complete in memory.
    Whole(Full<Bytes>),
    /// Each item is sent immediately as its own chunk. The stream is dropped if the client
    /// disconnects.
    Stream(Pin<Box<dyn Stream<Item = Result<Bytes, BodyAborted>> + Send>>),
}

/// The reason why a streaming response was aborted. The client can tell that it is incomplete.
#[derive(Debug, thiserror::Error)]
#[error("the response was aborted: {0}")]
pub(crate) struct BodyAborted(pub(crate) String);

impl ResponseBody {
    /// A body that sends each chunk as it is produced.
    pub(crate) fn stream(
        pieces: impl Stream<Item = Result<Bytes, BodyAborted>> + Send + 'static,
    ) -> Self {
        Self::Stream(Box::pin(pieces))
    }
}

/// The response to a request for which the connection has no memory.
pub(super) fn exhausted(why: Exhausted) -> Response<ResponseBody> {
    reply::failure(StatusCode::TOO_MANY_REQUESTS, &why.to_string()).map(ResponseBody::from)
}

/// What replaces a response for which the connection has no memory.
pub(super) fn response_exhausted(why: Exhausted) -> Response<ResponseBody> {
    reply::failure(StatusCode::TOO_MANY_REQUESTS, &why.of_response()).map(ResponseBody::from)
}

/// Frees the spare capacity of a buffer before it is queued for sending, because only its length is
/// charged.
pub(super) fn trimmed(bytes: Bytes) -> Bytes {
    if bytes.len() <= UNCHARGED_BYTES {
        return bytes;
    }
    match bytes.try_into_mut() {
        Ok(owned) if owned.capacity() - owned.len() > owned.len() / 8 => {
            Vec::from(owned).into_boxed_slice().into()
        }
        Ok(owned) => owned.freeze(),
        Err(shared) => shared,
    }
}

impl From<Full<Bytes>> for ResponseBody {
    fn from(whole: Full<Bytes>) -> Self {
        Self::Whole(whole)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyAborted>>> {
        match &mut *self {
            Self::Whole(whole) => {
                let frame = ready!(Pin::new(whole).poll_frame(cx));
                Poll::Ready(frame.map(|frame| frame.map_err(|never| match never {})))
            }
            Self::Stream(pieces) => {
                let piece = ready!(pieces.as_mut().poll_next(cx));
                Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(whole) => whole.is_end_stream(),
            Self::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(whole) => whole.size_hint(),
            Self::Stream(_) => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Budget;
    use crate::test_waker::Woken;

    #[tokio::test]
    async fn a_body_is_gathered_up_to_a_length() {
        let account = Account::unlimited();
        for (pieces, bytes_max, expected) in [
            (&[][..], 0, Some("")),
            (&["abc"], 3, Some("abc")),
            (&["abc"], 2, None),
            (&["ab", "cd", "e"], 5, Some("abcde")),
            (&["ab", "cd", "e"], 4, None),
        ] {
            let buffer = BodyBuffer::default();
            let mut body = RequestBody::BodyBuffer(buffer.clone());
            let sends = async {
                for piece in pieces {
                    buffer.receive(piece.as_bytes(), false);
                    tokio::task::yield_now().await;
                }
                buffer.receive(b"", true);
            };
            let (whole, ()) = tokio::join!(body.read_to_end(bytes_max, &account), sends);
            match (whole, expected) {
                (Ok(whole), Some(expected)) => assert_eq!(whole, expected),
                (Err(BodyError::TooLong(_)), None) => {}
                (whole, _) => panic!("{pieces:?}: {whole:?}"),
            }
        }
    }

    #[tokio::test]
    async fn a_long_body_is_charged_and_rejected_without_memory() {
        let budget = Budget::new(1 << 20);
        let account = budget.open(None);
        let before = budget.held();
        let read = async |length: usize| {
            let buffer = BodyBuffer::default();
            let mut body = RequestBody::BodyBuffer(buffer.clone());
            buffer.receive(&vec![7; length], false);
            let whole = body.read_to_end(usize::MAX, &account);
            tokio::pin!(whole);
            let early = poll_fn(|cx| Poll::Ready(whole.as_mut().poll(cx))).await;
            buffer.receive(b"7", true);
            if let Poll::Ready(rejected) = early { rejected } else { whole.await }
        };
        let whole = read(1000).await.unwrap();
        assert_eq!((whole.len(), budget.held() - before), (1001, 1001));
        drop(whole);
        assert!(matches!(read(1 << 20).await, Err(BodyError::Exhausted(_))));
        assert_eq!(budget.held(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_body_times_out() {
        let buffer = BodyBuffer::default();
        buffer.receive(b"a", false);
        let mut body = RequestBody::BodyBuffer(buffer);
        let whole = body.read_to_end(9, &Account::unlimited()).await;
        assert!(matches!(whole, Err(BodyError::TooSlow)), "{whole:?}");
    }

    #[test]
    fn a_client_may_send_more_once_its_data_are_read() {
        let (buffer, woken) = (BodyBuffer::default(), Woken::default());
        let (connection, mut body) = (woken.waker(), RequestBody::BodyBuffer(buffer.clone()));
        let mut cx = Context::from_waker(Waker::noop());
        buffer.receive(&[0; 10], false);
        assert_eq!((buffer.taken(&connection), buffer.held()), (0, 10));
        assert!(body.poll_next(&mut cx).is_ready());
        assert_eq!((woken.times(), buffer.taken(&connection)), (0, 10));
        buffer.receive(&[0; WAKE_THRESHOLD_BYTES], false);
        assert!(body.poll_next(&mut cx).is_ready());
        assert_eq!(
            (woken.times(), buffer.taken(&connection), buffer.held()),
            (1, WAKE_THRESHOLD_BYTES, 0)
        );
        assert!(body.poll_next(&mut cx).is_pending());
        buffer.abort();
        assert!(matches!(body.poll_next(&mut cx), Poll::Ready(Some(Err(BodyError::Broken(_))))));
        assert!(matches!(body.poll_next(&mut cx), Poll::Ready(None)));
    }
}
