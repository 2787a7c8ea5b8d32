//! A page over HTTP/2: the answer to a request that is no call of gRPC.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::{Method, Response};
use hyper::body::{Body, Frame};
use revd_http2::{Code, Connection as Http, Field};

use super::{Head, MESSAGES, UNSENT};
use crate::http::body::{AnswerBody, Inflow, exhausted, trimmed};
use crate::limits::{Exhausted, UNCHARGED_BYTES};

/// The answer, once it is known.
pub(in crate::http) type Answering = Pin<Box<dyn Future<Output = Response<AnswerBody>> + Send>>;

/// A page on its way to the client.
pub(in crate::http) struct Page {
    is_without_body: bool,
    question: Inflow,
    stage: Stage,
}

enum Stage {
    Asked(Answering),
    Answered(AnswerBody),
}

/// What a call or page waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// For something that rings the bell of the call, or for the event `Room`.
    News,
    /// Until the client has taken what the connection has for it.
    Client,
    /// For its next turn.
    Turn,
    /// For nothing: it is over.
    Nothing,
}

impl Page {
    /// The answer to a request whose body is `question`.
    pub(in crate::http) fn new(method: &Method, question: Inflow, answer: Answering) -> Self {
        let is_without_body = method == Method::HEAD;
        Self { is_without_body, question, stage: Stage::Asked(answer) }
    }

    /// The body of the request.
    pub(super) const fn question(&self) -> &Inflow {
        &self.question
    }

    /// Whether the handler has not responded yet.
    pub(super) const fn awaits_response(&self) -> bool {
        matches!(self.stage, Stage::Asked(_))
    }

    /// Drops the request, and responds with status 429. The response must not have begun.
    pub(super) fn reject(&mut self, why: Exhausted) {
        self.stage = Stage::Asked(Box::pin(async move { exhausted(why) }));
    }

    /// Goes on as far as it can. `cover` charges for what the connection is about to retain.
    pub(super) fn go_on(
        &mut self,
        http: &mut Http<Head>,
        call: u32,
        cx: &mut Context<'_>,
        cover: impl FnMut(usize) -> Result<(), Exhausted>,
    ) -> Wait {
        let wait = self.advance(http, call, cx, cover);
        if wait != Wait::Nothing {
            http.release(call, self.question.taken(cx.waker()));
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
        // An error message goes out even without memory.
        let mut cover = |http: &Http<Head>, bytes: usize| match bytes <= UNCHARGED_BYTES {
            true => Ok(()),
            false => cover(http.retained() + bytes),
        };
        for _ in 0..MESSAGES {
            if http.is_waiting(call) {
                return Wait::News;
            }
            // Only the pieces of a stream are made on demand.
            if http.unsent() > UNSENT
                && matches!(self.stage, Stage::Answered(AnswerBody::Stream(_)))
            {
                return Wait::Client;
            }
            let body = match &mut self.stage {
                Stage::Asked(answer) => {
                    let Poll::Ready(answer) = answer.as_mut().poll(cx) else { return Wait::News };
                    let length = answer.body().size_hint().lower() as usize;
                    let answer = cover(http, length).map_or_else(exhausted, |()| answer);
                    let (head, body) = answer.into_parts();
                    let is_all = self.is_without_body || body.is_end_stream();
                    begin(http, call, &head, &body, is_all);
                    if is_all {
                        return Wait::Nothing;
                    }
                    self.stage = Stage::Answered(body);
                    continue;
                }
                Stage::Answered(body) => body,
            };
            let Poll::Ready(piece) = Pin::new(&mut *body).poll_frame(cx) else { return Wait::News };
            let is_last = piece.is_none() || body.is_end_stream();
            match piece.map(|piece| piece.map(Frame::into_data)) {
                Some(Ok(Ok(data))) if cover(http, data.len()).is_err() => {
                    http.reset(call, Code::ENHANCE_YOUR_CALM);
                    return Wait::Nothing;
                }
                Some(Ok(Ok(data))) => _ = http.send(call, trimmed(data)),
                Some(Err(error)) => {
                    tracing::debug!(error = %error, "a call is reset");
                    http.reset(call, Code::INTERNAL_ERROR);
                    return Wait::Nothing;
                }
                Some(Ok(Err(_))) | None => {}
            }
            if is_last {
                http.end(call, &[]);
                return Wait::Nothing;
            }
        }
        Wait::Turn
    }
}

impl Drop for Page {
    /// Tells a reader on another task that the client has gone.
    fn drop(&mut self) {
        self.question.break_off();
    }
}

/// Sends the header fields of an answer.
fn begin(
    http: &mut Http<Head>,
    call: u32,
    head: &http::response::Parts,
    body: &AnswerBody,
    is_all: bool,
) {
    let length = body.size_hint().exact().map(|length| length.to_string());
    let fields = head.headers.iter().map(|(name, value)| Field::new(name.as_str(), value));
    let length = length.as_ref().map(|length| Field::new("content-length", length));
    let fields: Vec<_> = fields.chain(length).collect();
    http.answer(call, head.status.as_u16(), &fields, is_all);
}
