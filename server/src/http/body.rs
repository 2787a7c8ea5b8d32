//! The bodies of requests and answers, whichever version of HTTP they travel by.
//!
//! A request's body is read by whoever answers the request, and only as fast as that one asks for
//! it: what nobody has asked for stays with the client. An answer's body is whole, or a stream of
//! pieces that are sent as they come.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http::{Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use revd_member::questions::reply;
use tokio_stream::Stream;

use crate::grpc::COPIES;
use crate::limits::{self, Account, Exhausted, Reservation, UNCHARGED_BYTES};

/// So many bytes are taken before the connection is woken to let the client send more. It also
/// looks by itself, whenever it serves the request.
const MANY: usize = 32 << 10;

/// The body of a request as it comes.
#[derive(Debug)]
pub(crate) enum RequestBody {
    /// Over HTTP/1.1.
    Incoming(Incoming),
    /// Over HTTP/2.
    Inflow(Inflow),
    /// A body that reserves the memory for everything that is made of it, once it is read as a
    /// whole. The reservation outlives the bytes.
    Reserving(Box<RequestBody>, Arc<Mutex<Reservation>>),
}

/// Why the body of a request cannot be had.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    /// It is longer than this.
    #[error("the body of the request has more than the {0} bytes that are allowed here")]
    TooLong(usize),
    /// It does not come to its end.
    #[error("the rest of the request's body has not come in time")]
    TooSlow,
    /// There is no memory for it.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The client has gone, or has broken the rules of HTTP.
    #[error("the body of the request breaks off: {0}")]
    Broken(String),
}

impl RequestBody {
    /// The next piece; `None` at the end. Until then, whoever answers with a stream has to go on
    /// asking: over HTTP/1.1, nothing else tells that the client has gone.
    pub(crate) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BodyError>>> {
        let body = match self {
            Self::Incoming(body) => body,
            Self::Inflow(inflow) => return inflow.poll_next(cx),
            Self::Reserving(body, _) => return body.poll_next(cx),
        };
        loop {
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                // Fields behind the body mean nothing.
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

    /// Whether it is known already that nothing more comes.
    pub(crate) fn is_over(&self) -> bool {
        match self {
            Self::Incoming(body) => body.is_end_stream(),
            Self::Inflow(inflow) => inflow.is_over(),
            Self::Reserving(body, _) => body.is_over(),
        }
    }

    /// The whole body. What comes in more than one piece is paid for with `account` until the
    /// returned bytes are dropped.
    ///
    /// # Errors
    /// [`BodyError`]. At most `most` bytes are gathered, for at most [`limits::BODY_TIMEOUT`].
    pub(crate) async fn whole(
        &mut self,
        most: usize,
        account: &Account,
    ) -> Result<Bytes, BodyError> {
        let whole = self.read_whole(most, account).await?;
        if let Self::Reserving(_, reservation) = self {
            reservation.lock().add(COPIES * whole.len())?;
        }
        Ok(whole)
    }

    async fn read_whole(&mut self, most: usize, account: &Account) -> Result<Bytes, BodyError> {
        let Some(first) = self.next().await? else { return Ok(Bytes::new()) };
        if self.is_over() {
            return if first.len() > most { Err(BodyError::TooLong(most)) } else { Ok(first) };
        }
        let rest = self.gather(first, most, account);
        tokio::time::timeout(limits::BODY_TIMEOUT, rest).await.unwrap_or(Err(BodyError::TooSlow))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.is_over() {
            return Ok(None);
        }
        poll_fn(|cx| self.poll_next(cx)).await.transpose()
    }

    /// Puts the further pieces behind the first.
    async fn gather(
        &mut self,
        first: Bytes,
        most: usize,
        account: &Account,
    ) -> Result<Bytes, BodyError> {
        let (mut whole, mut reservation) = (Vec::new(), Reservation::new(account));
        reservation.grow(&mut whole, first.len())?;
        whole.extend_from_slice(&first);
        drop(first);
        while let Some(piece) = self.next().await? {
            let length = whole.len() + piece.len();
            if length > most {
                drop((whole, reservation, piece));
                // A client that is cut off while it sends may not see the answer.
                let mut rest = most;
                while rest > 0
                    && let Some(piece) = self.next().await?
                {
                    rest = rest.saturating_sub(piece.len());
                }
                return Err(BodyError::TooLong(most));
            }
            reservation.grow(&mut whole, piece.len())?;
            whole.extend_from_slice(&piece);
        }
        if whole.len() > most {
            return Err(BodyError::TooLong(most));
        }
        whole.shrink_to_fit();
        drop(reservation);
        Ok(account.charge(whole.len())?.tie(whole.into()))
    }
}

/// The body of a request on its way from a connection of HTTP/2 to its reader. The flow control of
/// HTTP/2 bounds how much waits in it. All clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inflow(Arc<Mutex<Flow>>);

#[derive(Debug, Default)]
struct Flow {
    /// Gathered, so that many small frames take no more memory than their data.
    data: BytesMut,
    /// Bytes that the client may send anew.
    taken: usize,
    /// Whether the client has said all; or that it has gone before.
    end: Option<Result<(), ()>>,
    reader: Option<Waker>,
    connection: Option<Waker>,
}

impl Inflow {
    /// Takes data from the client; `ends` tells whether they were the last.
    pub(crate) fn receive(&self, data: &[u8], ends: bool) {
        self.change(|flow| {
            flow.data.extend_from_slice(data);
            if ends {
                flow.end.get_or_insert(Ok(()));
            }
        });
    }

    /// The connection forgets the request.
    pub(super) fn break_off(&self) {
        self.change(|flow| {
            flow.end.get_or_insert(Err(()));
        });
    }

    fn change(&self, change: impl FnOnce(&mut Flow)) {
        let mut flow = self.0.lock();
        change(&mut flow);
        let reader = flow.reader.take();
        drop(flow);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// How many bytes the client may send anew. The waker is woken when there are more.
    pub(crate) fn taken(&self, connection: &Waker) -> usize {
        let mut flow = self.0.lock();
        if !flow.connection.as_ref().is_some_and(|known| known.will_wake(connection)) {
            flow.connection = Some(connection.clone());
        }
        std::mem::take(&mut flow.taken)
    }

    /// How many bytes of the client's window are taken, if the request ends now.
    pub(crate) fn held(&self) -> usize {
        let flow = self.0.lock();
        flow.taken + flow.data.len()
    }

    /// The memory that the unread data take.
    pub(crate) fn allocated(&self) -> usize {
        self.0.lock().data.capacity()
    }

    fn is_over(&self) -> bool {
        let flow = self.0.lock();
        flow.data.is_empty() && flow.end == Some(Ok(()))
    }

    fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        let mut flow = self.0.lock();
        if flow.data.is_empty() {
            return match flow.end {
                Some(Ok(())) => Poll::Ready(None),
                Some(Err(())) => {
                    let why = BodyError::Broken("the client has ended the request".to_owned());
                    flow.end = Some(Ok(()));
                    Poll::Ready(Some(Err(why)))
                }
                None => {
                    flow.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
        }
        let data = std::mem::take(&mut flow.data).freeze();
        flow.taken += data.len();
        let connection = if flow.taken >= MANY { flow.connection.take() } else { None };
        drop(flow);
        if let Some(connection) = connection {
            connection.wake();
        }
        Poll::Ready(Some(Ok(data)))
    }
}

/// The body of an answer.
pub(crate) enum AnswerBody {
    /// All of it is there.
    Whole(Full<Bytes>),
    /// Each piece is sent at once, as a chunk of its own. The stream is dropped if the client goes.
    Stream(Pin<Box<dyn Stream<Item = Result<Bytes, BreaksOff>> + Send>>),
}

/// Why an answer cannot be completed. The client sees that it is not whole.
#[derive(Debug, thiserror::Error)]
#[error("an answer breaks off: {0}")]
pub(crate) struct BreaksOff(pub(crate) String);

impl AnswerBody {
    /// Sends the pieces as they come.
    pub(crate) fn stream(
        pieces: impl Stream<Item = Result<Bytes, BreaksOff>> + Send + 'static,
    ) -> Self {
        Self::Stream(Box::pin(pieces))
    }
}

/// The response to a request for which the connection has no memory.
pub(super) fn exhausted(why: Exhausted) -> Response<AnswerBody> {
    reply::failure(StatusCode::TOO_MANY_REQUESTS, &why.to_string()).map(AnswerBody::from)
}

/// Frees the spare capacity of a buffer that is about to wait for the client, and is charged by its
/// length.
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

impl From<Full<Bytes>> for AnswerBody {
    fn from(whole: Full<Bytes>) -> Self {
        Self::Whole(whole)
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = BreaksOff;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BreaksOff>>> {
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
    use crate::woken::Woken;

    #[tokio::test]
    async fn a_body_is_gathered_up_to_a_length() {
        let account = Account::unlimited();
        for (pieces, most, expected) in [
            (&[][..], 0, Some("")),
            (&["abc"], 3, Some("abc")),
            (&["abc"], 2, None),
            (&["ab", "cd", "e"], 5, Some("abcde")),
            (&["ab", "cd", "e"], 4, None),
        ] {
            let inflow = Inflow::default();
            let mut body = RequestBody::Inflow(inflow.clone());
            let sends = async {
                for piece in pieces {
                    inflow.receive(piece.as_bytes(), false);
                    tokio::task::yield_now().await;
                }
                inflow.receive(b"", true);
            };
            let (whole, ()) = tokio::join!(body.whole(most, &account), sends);
            match (whole, expected) {
                (Ok(whole), Some(expected)) => assert_eq!(whole, expected),
                (Err(BodyError::TooLong(_)), None) => {}
                (whole, _) => panic!("{pieces:?}: {whole:?}"),
            }
        }
    }

    #[tokio::test]
    async fn a_long_body_is_paid_for_and_refused_without_memory() {
        let budget = Budget::new(1 << 20);
        let account = budget.open().unwrap();
        let before = budget.held();
        let ask = async |length: usize| {
            let inflow = Inflow::default();
            let mut body = RequestBody::Inflow(inflow.clone());
            inflow.receive(&vec![7; length], false);
            let whole = body.whole(usize::MAX, &account);
            tokio::pin!(whole);
            let early = poll_fn(|cx| Poll::Ready(whole.as_mut().poll(cx))).await;
            inflow.receive(b"7", true);
            if let Poll::Ready(refused) = early { refused } else { whole.await }
        };
        let whole = ask(1000).await.unwrap();
        assert_eq!((whole.len(), budget.held() - before), (1001, 1001));
        drop(whole);
        assert!(matches!(ask(1 << 20).await, Err(BodyError::Exhausted(_))));
        assert_eq!(budget.held(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn the_rest_of_a_body_has_to_come_in_time() {
        let inflow = Inflow::default();
        inflow.receive(b"a", false);
        let mut body = RequestBody::Inflow(inflow);
        let whole = body.whole(9, &Account::unlimited()).await;
        assert!(matches!(whole, Err(BodyError::TooSlow)), "{whole:?}");
    }

    #[test]
    fn a_client_may_send_more_once_its_data_are_read() {
        let (inflow, woken) = (Inflow::default(), Woken::default());
        let (connection, mut body) = (woken.waker(), RequestBody::Inflow(inflow.clone()));
        let mut cx = Context::from_waker(Waker::noop());
        inflow.receive(&[0; 10], false);
        assert_eq!((inflow.taken(&connection), inflow.held()), (0, 10));
        assert!(body.poll_next(&mut cx).is_ready());
        assert_eq!((woken.times(), inflow.taken(&connection)), (0, 10));
        inflow.receive(&[0; MANY], false);
        assert!(body.poll_next(&mut cx).is_ready());
        assert_eq!((woken.times(), inflow.taken(&connection), inflow.held()), (1, MANY, 0));
        assert!(body.poll_next(&mut cx).is_pending());
        inflow.break_off();
        assert!(matches!(body.poll_next(&mut cx), Poll::Ready(Some(Err(BodyError::Broken(_))))));
        assert!(matches!(body.poll_next(&mut cx), Poll::Ready(None)));
    }
}
