//! Builds the gateway's HTTP responses and errors, in the format of etcd's gateway.

use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use http::{Response, StatusCode};
use http_body_util::Full;
use revd_mvcc::internal::work;
use revd_net::task::{BoxFuture, boxed};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::Stream;

use super::write::Writer;
use super::{PREFIX, transcode, wait_for, write_error_status};
use crate::errors;
use crate::grpc::schema::MessageId;
use crate::grpc::{LocalCall, Step, framed_length};
use crate::limits::{self, Account, Reservation, SHARED_BYTES_MIN, turn};
use crate::services::blocking;
use crate::status::{Code, Status};
use crate::transport::body::{BodyAborted, ResponseBody};
use crate::transport::shutdown::Call as ShutdownGuard;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Maps a gRPC status code to an HTTP status.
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
    StatusCode::from_u16(number).expect("all of these are valid HTTP status codes")
}

fn json_response(body: impl Into<ResponseBody>) -> Response<ResponseBody> {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// A response whose JSON body is complete.
pub(super) fn buffered(json: Bytes) -> Response<ResponseBody> {
    json_response(Full::new(json))
}

/// The response to a failed request.
pub(super) fn error_response(status: &Status) -> Response<ResponseBody> {
    let body = json!({ "code": status.code() as i32, "message": status.message() });
    failed(status, body.to_string())
}

fn failed(status: &Status, body: String) -> Response<ResponseBody> {
    let mut response = buffered(body.into());
    *response.status_mut() = http_status(status.code());
    if status.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, text);
    }
    response
}

/// The response to a browser request from an origin that `--cors` does not allow.
pub(crate) fn origin_not_allowed() -> Response<ResponseBody> {
    let text = "--cors does not have the origin of this request; add the origin to allow it";
    error_response(&Status::new(Code::PermissionDenied, text))
}

/// The last line of a failed stream. It includes the HTTP status, which clients of older gateways
/// expect.
fn error_line(status: &Status) -> String {
    let http = http_status(status.code());
    let error = json!({
        "code": status.code() as i32,
        "message": status.message(),
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
    });
    format!("{}\n", json!({ "error": error }))
}

/// The response to a server-streaming call: one JSON line per message, sent immediately. The
/// response headers wait for the first message, so that an early error sets the HTTP status.
pub(super) async fn stream(
    mut call: LocalCall,
    id: MessageId,
    account: Account,
    held: Option<ShutdownGuard>,
) -> Response<ResponseBody> {
    let first = loop {
        match call.next().await {
            Step::Begun => {}
            Step::Message(batch) => break batch,
            Step::Done => return buffered(Bytes::new()),
            Step::Failed(failure) => return failed(&failure.status, error_line(&failure.status)),
        }
    };
    let (call, reservation) = (Some((call, held)), Reservation::new(&account));
    let mut lines = Lines {
        call,
        id,
        batch: first,
        parts: Vec::new(),
        missing: 0,
        account,
        reservation,
        line: None,
    };
    match poll_fn(|cx| lines.poll_line(cx)).await {
        Some(Err(status)) => error_response(&status),
        first => {
            lines.line = first.map(|first| boxed(ready(first)));
            json_response(ResponseBody::stream(lines))
        }
    }
}

/// Transcodes one message of a stream to a `{"result":…}` line.
async fn line(id: MessageId, mut parts: Vec<Bytes>, account: Account) -> Result<Bytes, Status> {
    let (message, _charge) = if parts.len() == 1 {
        (parts.remove(0), None)
    } else {
        let bytes = parts.iter().map(Bytes::len).sum();
        let charge = wait_for(bytes, &account).await.map_err(errors::response_exhausted)?;
        let join = move || Ok(Bytes::from(parts.concat()));
        (blocking::sized(&account, bytes / work::UNIT_BYTES, join).await?, charge)
    };
    let json = Writer::with_prefix(id, b"{\"result\":").charged_to(&account);
    let mut json = transcode(json, message.slice(PREFIX..), &account).await?;
    json.end().map_err(write_error_status)?;
    let mut line = json.take();
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

/// The body of a streaming response.
struct Lines {
    /// `None` once the call has ended. Until then, graceful shutdown may wait for it.
    call: Option<(LocalCall, Option<ShutdownGuard>)>,
    id: MessageId,
    /// Received messages that have not been transcoded yet.
    batch: Bytes,
    /// The parts of the message before `batch`, and how many of its bytes are missing.
    parts: Vec<Bytes>,
    missing: usize,
    account: Account,
    /// The memory reservation for `batch`, and for the message of `line`.
    reservation: Reservation,
    /// The next line, while it is transcoded.
    line: Option<BoxFuture<'static, Result<Bytes, Status>>>,
}

impl Lines {
    /// Transcodes the next received message, if there is one.
    fn poll_line(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let pending = match &mut self.line {
            Some(pending) => pending,
            None => {
                if self.missing == 0 {
                    self.missing = framed_length(&self.batch).unwrap_or(0);
                }
                if self.batch.is_empty() {
                    return Poll::Ready(None);
                }
                // A larger batch has its own charge.
                let bytes = if self.batch.len() < SHARED_BYTES_MIN { self.batch.len() } else { 0 };
                self.reservation.resize(bytes).map_err(errors::response_exhausted)?;
                let part = self.batch.split_to(self.missing.min(self.batch.len()));
                self.missing -= part.len();
                self.parts.push(part);
                if self.missing > 0 {
                    return Poll::Ready(None);
                }
                let parts = std::mem::take(&mut self.parts);
                self.line.insert(boxed(line(self.id, parts, self.account.clone())))
            }
        };
        let line = ready!(pending.as_mut().poll(cx));
        self.line = None;
        if self.batch.is_empty() {
            // An empty slice still keeps its buffer.
            self.batch = Bytes::new();
            self.reservation.resize(0).map_err(errors::response_exhausted)?;
        }
        Poll::Ready(Some(line))
    }
}

impl Stream for Lines {
    type Item = Result<Bytes, BodyAborted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match ready!(self.poll_line(cx)) {
                Some(Ok(line)) => return Poll::Ready(Some(Ok(line))),
                Some(Err(status)) => {
                    (self.call, self.batch) = (None, Bytes::new());
                    return Poll::Ready(Some(Ok(error_line(&status).into())));
                }
                None => {}
            }
            let Some((call, _)) = &mut self.call else { return Poll::Ready(None) };
            match ready!(call.step(cx)) {
                Step::Begun => {}
                Step::Message(batch) => self.batch = batch,
                Step::Failed(failure) => {
                    self.call = None;
                    return Poll::Ready(Some(Ok(error_line(&failure.status).into())));
                }
                Step::Done => self.call = None,
            }
        }
    }
}

/// The response to a large range, which is read while it is sent. `json` holds its first part.
pub(super) fn chunked(
    call: LocalCall,
    json: Writer,
    account: Account,
    held: Option<ShutdownGuard>,
) -> Response<ResponseBody> {
    let (sender, chunks) = mpsc::channel(1);
    // The call pins a state of the store. It runs in a separate task, so that the timeout fires
    // even if the client stops reading.
    let sends = turn::take_turns(async move {
        let _held = held;
        send(call, json, &account, sender).await;
    });
    tokio::spawn(tokio::time::timeout(limits::LARGE_RESPONSE_TIMEOUT, sends));
    json_response(ResponseBody::stream(Chunks { chunks, is_complete: false }))
}

/// Sends a response chunk by chunk. An empty chunk marks successful completion. Without it the
/// body is aborted, so the client sees the failure.
async fn send(
    mut call: LocalCall,
    mut json: Writer,
    account: &Account,
    chunks: mpsc::Sender<Bytes>,
) {
    loop {
        let chunk = json.take();
        if !chunk.is_empty() && chunks.send(chunk.into()).await.is_err() {
            return;
        }
        // The writer's reservation covers the chunk until the transport has taken it.
        if chunks.reserve().await.is_err() {
            return;
        }
        match call.next().await {
            Step::Begun => {}
            Step::Message(chunk) => {
                let Ok(writer) = transcode(json, chunk, account).await else { return };
                json = writer;
            }
            Step::Done if json.end().is_ok() => break,
            Step::Done | Step::Failed(_) => return,
        }
    }
    for last in [json.take().into(), Bytes::new()] {
        // Sending fails only if the client has disconnected.
        let _ = chunks.send(last).await;
    }
}

/// The body of a large response.
struct Chunks {
    chunks: mpsc::Receiver<Bytes>,
    is_complete: bool,
}

impl Stream for Chunks {
    type Item = Result<Bytes, BodyAborted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_complete {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.chunks.poll_recv(cx)) {
            Some(chunk) if chunk.is_empty() => {
                self.is_complete = true;
                None
            }
            Some(chunk) => Some(Ok(chunk)),
            None => Some(Err(BodyAborted("the range failed or timed out".to_owned()))),
        })
    }
}
