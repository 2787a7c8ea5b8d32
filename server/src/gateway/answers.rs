//! Answers and refusals in the words of etcd's gateway.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use http::{Response, StatusCode};
use http_body_util::Full;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::Stream;

use super::schema::MessageId;
use super::write::{WriteError, Writer};
use super::{PREFIX, unwritten};
use crate::grpc::{LocalCall, Step, messages};
use crate::http::body::{AnswerBody, BreaksOff};
use crate::http::serve::Call as Held;
use crate::limits::{self, Account, Reservation};
use crate::status::{Code, Status};

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The status of HTTP that stands for a code.
fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    StatusCode::from_u16(number).expect("these are numbers of HTTP")
}

fn with_type(body: impl Into<AnswerBody>) -> Response<AnswerBody> {
    let mut answer = Response::new(body.into());
    answer.headers_mut().insert(CONTENT_TYPE, JSON);
    answer
}

/// An answer with one message.
pub(super) fn whole(json: Bytes) -> Response<AnswerBody> {
    with_type(Full::new(json))
}

/// The answer to a request that has failed.
pub(super) fn refused(status: &Status) -> Response<AnswerBody> {
    let body = json!({ "code": status.code() as i32, "message": status.message() });
    failed(status, body.to_string())
}

fn failed(status: &Status, body: String) -> Response<AnswerBody> {
    let mut answer = whole(body.into());
    *answer.status_mut() = http_status(status.code());
    if status.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        answer.headers_mut().insert(WWW_AUTHENTICATE, text);
    }
    answer
}

/// The answer to a page of a site that may not call services.
pub(crate) fn foreign() -> Response<AnswerBody> {
    let text = "--cors does not have the site of this page. If it may call this server, add it \
                there.";
    refused(&Status::new(Code::PermissionDenied, text))
}

/// How a stream ends that has failed. Clients of older gateways look for the status of HTTP, too.
fn last_line(status: &Status) -> String {
    let http = http_status(status.code());
    let error = json!({
        "code": status.code() as i32,
        "message": status.message(),
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
    });
    format!("{}\n", json!({ "error": error }))
}

/// The answer to a call that may have many messages: a line of JSON for each, sent at once. It
/// begins with the first message.
pub(super) async fn stream(
    mut call: LocalCall,
    id: MessageId,
    account: Account,
    held: Option<Held>,
) -> Response<AnswerBody> {
    let first = loop {
        match call.next().await {
            Step::Begun => {}
            Step::Message(together) => break together,
            Step::Done => return whole(Bytes::new()),
            Step::Failed(failure) => return failed(&failure.status, last_line(&failure.status)),
        }
    };
    let (call, reservation) = (Some((call, held)), Reservation::new(&account));
    let mut lines = Lines { call, id, together: first, account, reservation, first: None };
    match lines.take() {
        Some(Err(error)) => refused(&unwritten(error)),
        first => {
            lines.first = first.and_then(Result::ok);
            with_type(AnswerBody::stream(lines))
        }
    }
}

/// One message of a stream.
fn line(id: MessageId, message: &[u8], account: &Account) -> Result<Bytes, WriteError> {
    let mut json = Writer::within(id, b"{\"result\":").charged_to(account);
    json.add(&message[PREFIX..])?;
    json.end()?;
    let mut line = json.take();
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

/// The messages of a stream.
struct Lines {
    /// `None` at the end. Until then a stop of the server may wait.
    call: Option<(LocalCall, Option<Held>)>,
    id: MessageId,
    /// Messages that have come, and are no lines yet.
    together: Bytes,
    account: Account,
    /// Pays for `together`.
    reservation: Reservation,
    first: Option<Bytes>,
}

impl Lines {
    /// The line of the next message that has come.
    fn take(&mut self) -> Option<Result<Bytes, WriteError>> {
        let length = messages(&self.together).next()?.len();
        Some(self.take_line(length))
    }

    fn take_line(&mut self, length: usize) -> Result<Bytes, WriteError> {
        self.reservation.resize(self.together.len())?;
        let line = line(self.id, &self.together.split_to(length), &self.account)?;
        if self.together.is_empty() {
            self.reservation.resize(0)?;
        }
        Ok(line)
    }
}

impl Stream for Lines {
    type Item = Result<Bytes, BreaksOff>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        loop {
            match self.take() {
                Some(Ok(line)) => return Poll::Ready(Some(Ok(line))),
                Some(Err(error)) => {
                    (self.call, self.together) = (None, Bytes::new());
                    return Poll::Ready(Some(Ok(last_line(&unwritten(error)).into())));
                }
                None => {}
            }
            let Some((call, _)) = &mut self.call else { return Poll::Ready(None) };
            match ready!(call.step(cx)) {
                Step::Begun => {}
                Step::Message(together) => self.together = together,
                Step::Failed(failure) => {
                    self.call = None;
                    return Poll::Ready(Some(Ok(last_line(&failure.status).into())));
                }
                Step::Done => self.call = None,
            }
        }
    }
}

/// The answer to a long range, which is read while it is sent. `json` has its beginning.
pub(super) fn long(call: LocalCall, json: Writer, held: Option<Held>) -> Response<AnswerBody> {
    let (sender, pieces) = mpsc::channel(1);
    // It keeps a state of the store in being. So it has a task of its own, which ends in time even
    // if the client does not take a byte.
    let sends = async {
        let _held = held;
        send(call, json, sender).await;
    };
    tokio::spawn(tokio::time::timeout(limits::LONG_ANSWER, sends));
    with_type(AnswerBody::stream(Pieces { pieces, is_whole: false }))
}

/// Sends an answer piece by piece, and an empty piece at its end.
async fn send(mut call: LocalCall, mut json: Writer, pieces: mpsc::Sender<Bytes>) {
    loop {
        let piece = json.take();
        if !piece.is_empty() && pieces.send(piece.into()).await.is_err() {
            return;
        }
        // The writer pays for the piece until the transport has taken it.
        if pieces.reserve().await.is_err() {
            return;
        }
        match call.next().await {
            Step::Begun => {}
            Step::Message(piece) if json.add(&piece).is_ok() => {}
            Step::Done if json.end().is_ok() => break,
            // The client sees that something is missing.
            Step::Message(_) | Step::Done | Step::Failed(_) => return,
        }
    }
    for last in [json.take().into(), Bytes::new()] {
        // An error means that nobody waits any more.
        let _ = pieces.send(last).await;
    }
}

/// The pieces of a long answer.
struct Pieces {
    pieces: mpsc::Receiver<Bytes>,
    is_whole: bool,
}

impl Stream for Pieces {
    type Item = Result<Bytes, BreaksOff>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_whole {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.pieces.poll_recv(cx)) {
            Some(piece) if piece.is_empty() => {
                self.is_whole = true;
                None
            }
            Some(piece) => Some(Ok(piece)),
            None => Some(Err(BreaksOff("it failed, or took too long".to_owned()))),
        })
    }
}
