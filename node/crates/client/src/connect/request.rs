//! Replayable requests: the body is buffered until the response starts, so that it can be resent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Request};
use http_body::Frame;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

use crate::call::{HAS_LEADER, Idempotent};

/// The maximum number of buffered frames. A single message is one frame. A stream that sends more
/// before its response starts is not retried.
const FRAMES_MAX: usize = 16;

const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";

/// The read-only methods, which are idempotent.
const READ_METHODS: [&str; 14] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    WATCH_PATH,
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/RoleGet",
    "/etcdserverpb.Auth/RoleList",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
];

/// The header with the token.
const TOKEN_HEADER: &str = "token";

pub(super) struct Replayable {
    head: Parts,
    buffer: Arc<Mutex<Buffer>>,
}

struct Buffer {
    body: Body,
    frames: Vec<Bytes>,
    /// Whether `frames` has everything that was read from the body.
    is_replayable: bool,
    has_ended: bool,
    /// The number of the attempt that may read the body.
    attempt: usize,
    /// Whether that attempt has read any of it.
    is_sent: bool,
}

impl Replayable {
    pub(super) fn new(request: Request<Body>) -> Self {
        let (head, body) = request.into_parts();
        let (frames, is_replayable, has_ended) = (Vec::new(), true, false);
        let buffer = Buffer { body, frames, is_replayable, has_ended, attempt: 0, is_sent: false };
        Self { head, buffer: Arc::new(Mutex::new(buffer)) }
    }

    /// Whether the request has credentials of its own.
    pub(super) fn has_token(&self) -> bool {
        [TOKEN_HEADER, "authorization"].iter().any(|name| self.head.headers.contains_key(*name))
    }

    pub(super) fn needs_leader(&self) -> bool {
        self.head.headers.get(HAS_LEADER).is_some_and(|value| value == "true")
    }

    /// The value of `grpc-timeout`.
    pub(super) fn timeout(&self) -> Option<Duration> {
        let text = self.head.headers.get("grpc-timeout")?.to_str().ok()?;
        let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let unit = match unit {
            "H" => Duration::from_secs(3600),
            "M" => Duration::from_secs(60),
            "S" => Duration::from_secs(1),
            "m" => Duration::from_millis(1),
            "u" => Duration::from_micros(1),
            "n" => Duration::from_nanos(1),
            _ => return None,
        };
        unit.checked_mul(number.parse().ok()?)
    }

    fn is_marked(&self) -> bool {
        self.head.extensions.get::<Idempotent>().is_some()
    }

    pub(super) fn is_idempotent(&self) -> bool {
        self.is_marked() || READ_METHODS.contains(&self.head.uri.path())
    }

    /// Whether this is a [`Watch`](crate::Watch), which resumes by itself if its stream fails.
    pub(super) fn is_resumable(&self) -> bool {
        self.is_marked() && self.head.uri.path() == WATCH_PATH
    }

    /// Whether a message or a status follows the response headers without further input. This is
    /// not true of every bidirectional stream: its caller may wait for the headers before sending.
    pub(super) fn expects_prompt_response(&self) -> bool {
        let path = self.head.uri.path();
        let is_bidirectional = path == WATCH_PATH || path == "/etcdserverpb.Lease/LeaseKeepAlive";
        self.is_marked() || path.starts_with("/etcdserverpb.") && !is_bidirectional
    }

    /// Whether the whole request can be sent again.
    pub(super) fn is_replayable(&self) -> bool {
        self.buffer.lock().is_replayable
    }

    /// Stops the current attempt from sending more. Returns whether it has sent any of the body.
    pub(super) fn end_attempt(&self) -> bool {
        let mut buffer = self.buffer.lock();
        buffer.attempt += 1;
        std::mem::take(&mut buffer.is_sent)
    }

    /// The request for the next attempt.
    pub(super) fn attempt(&self, token: Option<&HeaderValue>) -> Request<Body> {
        self.end_attempt();
        let attempt = self.buffer.lock().attempt;
        let body = AttemptBody { buffer: Arc::clone(&self.buffer), attempt, next: 0 };
        let mut request = Request::from_parts(self.head.clone(), Body::new(body));
        if let Some(token) = token {
            request.headers_mut().insert(TOKEN_HEADER, token.clone());
        }
        request
    }
}

/// No further attempt follows, so buffering stops.
impl Drop for Replayable {
    fn drop(&mut self) {
        self.buffer.lock().is_replayable = false;
    }
}

struct AttemptBody {
    buffer: Arc<Mutex<Buffer>>,
    attempt: usize,
    /// The index of the next buffered frame.
    next: usize,
}

impl http_body::Body for AttemptBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let buffer = Arc::clone(&self.buffer);
        let mut buffer = buffer.lock();
        if buffer.attempt != self.attempt {
            return Poll::Ready(None);
        }
        if let Some(data) = buffer.frames.get(self.next).cloned() {
            self.next += 1;
            buffer.is_sent = true;
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if buffer.has_ended {
            return Poll::Ready(None);
        }
        let frame = ready!(Pin::new(&mut buffer.body).poll_frame(cx));
        buffer.is_sent = true;
        match &frame {
            None => buffer.has_ended = true,
            Some(Ok(frame)) if buffer.is_replayable && buffer.frames.len() < FRAMES_MAX => {
                buffer.frames.extend(frame.data_ref().cloned());
                self.next = buffer.frames.len();
            }
            Some(_) => {
                buffer.is_replayable = false;
                // This attempt has already sent the buffered frames.
                buffer.frames.clear();
                self.next = 0;
            }
        }
        Poll::Ready(frame)
    }
}
