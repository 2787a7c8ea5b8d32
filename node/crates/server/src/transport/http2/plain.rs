//! Serves a plain (non-gRPC) HTTP request on an HTTP/2 stream.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Method, Response};
use hyper::body::{Body, Frame};
use revd_http2::{Code, Connection as Http, Field};

use super::{Head, MESSAGES_PER_POLL_MAX, SEND_BUFFER_BYTES_MAX};
use crate::limits::{Exhausted, UNCHARGED_BYTES};
use crate::transport::body::{BodyBuffer, ResponseBody, exhausted, response_exhausted, trimmed};

/// The handler's future response.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send>>;

/// The state of one plain HTTP request and its response.
pub(crate) struct PlainStream {
    is_without_body: bool,
    request_body: BodyBuffer,
    stage: Stage,
}

enum Stage {
    Pending(ResponseFuture),
    Body(ResponseBody),
}

/// What a stream waits for after it was polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Its waker, or `Event::Room`.
    Wakeup,
    /// The client, which must read the connection's unsent output (backpressure).
    Client,
    /// The next iteration, after other streams have been polled.
    Yield,
    /// Nothing: the stream has finished.
    Finished,
}

impl PlainStream {
    /// Creates the stream for a request whose handler reads `request_body` and produces `response`.
    pub(crate) fn new(method: &Method, request_body: BodyBuffer, response: ResponseFuture) -> Self {
        let is_without_body = method == Method::HEAD;
        Self { is_without_body, request_body, stage: Stage::Pending(response) }
    }

    /// The body of the request.
    pub(crate) const fn request_body(&self) -> &BodyBuffer {
        &self.request_body
    }

    /// Whether the handler has not responded yet.
    pub(crate) const fn awaits_response(&self) -> bool {
        matches!(self.stage, Stage::Pending(_))
    }

    /// Drops the handler, and responds with status 429. The response must not have started.
    pub(crate) fn reject(&mut self, why: Exhausted) {
        self.stage = Stage::Pending(Box::pin(async move { exhausted(why) }));
    }

    /// Polls the handler and sends what is ready. `cover` reserves the memory that the connection
    /// is about to retain.
    pub(super) fn poll_response(
        &mut self,
        http: &mut Http<Head>,
        call: u32,
        cx: &mut Context<'_>,
        cover: impl FnMut(usize) -> Result<(), Exhausted>,
    ) -> Wait {
        let wait = self.advance(http, call, cx, cover);
        if wait != Wait::Finished {
            http.release(call, self.request_body.taken(cx.waker()));
        }
        wait
    }

    fn advance(
        &mut self,
        http: &mut Http<Head>,
        call: u32,
        cx: &mut Context<'_>,
        mut cover: impl FnMut(usize) -> Result<(), Exhausted>,
    ) -> Wait {
        // Small bodies are not charged, so that an error message can be sent without memory.
        let mut cover = |http: &Http<Head>, bytes: usize| match bytes <= UNCHARGED_BYTES {
            true => Ok(()),
            false => cover(http.retained() + bytes),
        };
        for _ in 0..MESSAGES_PER_POLL_MAX {
            if http.is_waiting(call) {
                return Wait::Wakeup;
            }
            // Only a streaming body is produced on demand, so only it can be paused.
            if http.unsent() > SEND_BUFFER_BYTES_MAX
                && matches!(self.stage, Stage::Body(ResponseBody::Stream(_)))
            {
                return Wait::Client;
            }
            let body = match &mut self.stage {
                Stage::Pending(response) => {
                    let Poll::Ready(response) = response.as_mut().poll(cx) else {
                        return Wait::Wakeup;
                    };
                    let length = response.body().size_hint().lower() as usize;
                    let response =
                        cover(http, length).map_or_else(response_exhausted, |()| response);
                    let (head, body) = response.into_parts();
                    let ends = self.is_without_body || body.is_end_stream();
                    begin(http, call, &head, &body, ends);
                    if ends {
                        return Wait::Finished;
                    }
                    self.stage = Stage::Body(body);
                    continue;
                }
                Stage::Body(body) => body,
            };
            let Poll::Ready(piece) = Pin::new(&mut *body).poll_frame(cx) else {
                return Wait::Wakeup;
            };
            let is_last = piece.is_none() || body.is_end_stream();
            match piece.map(|piece| piece.map(Frame::into_data)) {
                Some(Ok(Ok(data))) if cover(http, data.len()).is_err() => {
                    http.reset(call, Code::ENHANCE_YOUR_CALM);
                    return Wait::Finished;
                }
                Some(Ok(Ok(data))) => _ = http.send(call, trimmed(data)),
                Some(Err(error)) => {
                    tracing::debug!(error = %error, "reset a stream because its response failed");
                    http.reset(call, Code::INTERNAL_ERROR);
                    return Wait::Finished;
                }
                Some(Ok(Err(_))) | None => {}
            }
            if is_last {
                http.end(call, &[]);
                return Wait::Finished;
            }
        }
        Wait::Yield
    }
}

impl Drop for PlainStream {
    /// Tells a reader on another task that the request was aborted.
    fn drop(&mut self) {
        self.request_body.abort();
    }
}

/// Sends the response headers.
fn begin(
    http: &mut Http<Head>,
    call: u32,
    head: &http::response::Parts,
    body: &ResponseBody,
    ends: bool,
) {
    let length = body.size_hint().exact().map(|length| length.to_string());
    let fields = head.headers.iter().map(|(name, value)| Field::new(name.as_str(), value));
    let length = length.as_ref().map(|length| Field::new("content-length", length));
    let fields: Vec<_> = fields.chain(length).collect();
    http.send_response(call, head.status.as_u16(), &fields, ends);
}
