//! The HTTP/2 state that a connection task shares with its calls: buffered request bodies, and
//! backpressure on responses.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Response};
use http_body::{Body as _, Frame};
use parking_lot::{Mutex, MutexGuard};
use revd_http2::{CallMap, Connection as Http, Field, forget_call};
use tonic::Status;
use tonic::body::Body;

use super::SEND_BUFFER_BYTES_MAX;
use super::http2::Head;
use super::send_queue::{Kind, SendQueue};
use crate::grpc::work::{self, UNIT_BYTES};

/// Response headers whose values rarely change, so they are worth indexing in HPACK.
const COMMON_HEADERS: [&str; 3] = ["content-type", "grpc-status", "grpc-accept-encoding"];

/// HTTP/1.1 connection headers, which HTTP/2 forbids.
const HOP_BY_HOP_HEADERS: [&str; 4] = ["connection", "keep-alive", "transfer-encoding", "upgrade"];

pub(super) struct SharedConnection(Mutex<State>);

pub(super) struct State {
    pub(super) http: Http<Head>,
    inboxes: CallMap<Inbox>,
    /// Wakes the connection task.
    task: Waker,
    /// The calls that wait for the client's flow-control window.
    blocked: CallMap<Waker>,
    pub(super) send_queue: SendQueue,
}

/// The part of a request body that has been received but not read yet.
#[derive(Default)]
struct Inbox {
    bytes: BytesMut,
    has_ended: bool,
    is_cancelled: bool,
    reader: Option<Waker>,
}

impl Inbox {
    fn cancel(&mut self) {
        self.is_cancelled = true;
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl SharedConnection {
    pub(super) fn new(http: Http<Head>) -> Self {
        Self(Mutex::new(State {
            http,
            inboxes: CallMap::default(),
            task: Waker::noop().clone(),
            blocked: CallMap::default(),
            send_queue: SendQueue::default(),
        }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Ready when `call` may produce a frame.
    fn poll_capacity(&self, call: u32, kind: Kind, cx: &Context<'_>) -> Poll<()> {
        work::add(1);
        let mut state = self.lock();
        if state.http.is_waiting(call) {
            state.blocked.insert(call, cx.waker().clone());
            return Poll::Pending;
        }
        let has_room = state.has_room();
        match state.send_queue.admit(call, kind, has_room, cx.waker()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    /// Queues response data. Returns false if the stream has been reset or closed.
    fn send(&self, call: u32, data: Bytes) -> bool {
        work::add(data.len().min(SEND_BUFFER_BYTES_MAX) / UNIT_BYTES);
        self.lock().http.send(call, data)
    }

    /// Streams a response to the client, with backpressure.
    pub(super) async fn send_response(&self, call: u32, kind: Kind, response: Response<Body>) {
        let (head, mut body) = response.into_parts();
        let is_headers_only = body.is_end_stream();
        let status = head.status.as_u16();
        let is_sent =
            self.lock().http.send_response(call, status, &fields(&head.headers), is_headers_only);
        if !is_sent || is_headers_only {
            return;
        }
        loop {
            let frame = std::future::poll_fn(|cx| {
                ready!(self.poll_capacity(call, kind, cx));
                Pin::new(&mut body).poll_frame(cx)
            });
            let trailers = match frame.await {
                None => HeaderMap::new(),
                Some(Err(status)) => trailers(&status),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => match self.send(call, data) {
                        true => continue,
                        false => return,
                    },
                    Err(frame) => frame.into_trailers().unwrap_or_default(),
                },
            };
            self.lock().http.end(call, &fields(&trailers));
            return;
        }
    }
}

/// The trailers for a response that failed with `status`.
fn trailers(status: &Status) -> HeaderMap {
    let mut fields = HeaderMap::new();
    // Details that cannot be encoded as header fields are omitted.
    let _ = status.add_header(&mut fields);
    fields
}

fn fields(headers: &HeaderMap) -> Vec<Field<'_>> {
    let sent = headers.iter().filter(|(name, _)| !HOP_BY_HOP_HEADERS.contains(&name.as_str()));
    sent.map(|(name, value)| match COMMON_HEADERS.contains(&name.as_str()) {
        true => Field::indexed(name.as_str(), value),
        false => Field::new(name.as_str(), value),
    })
    .collect()
}

impl State {
    /// Registers the waker of the connection task.
    pub(super) fn register_task(&mut self, task: &Waker) {
        if !self.task.will_wake(task) {
            self.task.clone_from(task);
        }
    }

    /// Whether the send buffer has room.
    pub(super) fn has_room(&self) -> bool {
        self.http.unsent() < SEND_BUFFER_BYTES_MAX
    }

    /// Wakes the next call that waits to send. Returns false if none can send now.
    pub(super) fn wake_next(&mut self) -> bool {
        let has_room = self.has_room();
        self.send_queue.wake_next(has_room)
    }

    /// Wakes a call that has waited for the client's flow-control window.
    pub(super) fn unblock(&mut self, call: u32) {
        forget_call(&mut self.blocked, call).into_iter().for_each(Waker::wake);
    }

    /// Creates the inbox for a new call.
    pub(super) fn open(&mut self, call: u32, has_ended: bool) {
        self.inboxes.insert(call, Inbox { has_ended, ..Inbox::default() });
    }

    /// Buffers request data for a call, or discards it if the body has been dropped.
    pub(super) fn receive(&mut self, call: u32, data: &Bytes, ends: bool) {
        match self.inboxes.get_mut(&call) {
            Some(inbox) => {
                // Copy into one buffer: many small chunks would use more memory than flow control
                // accounts for.
                inbox.bytes.extend_from_slice(data);
                inbox.has_ended = ends;
                inbox.reader.take().into_iter().for_each(Waker::wake);
            }
            None => self.http.release(call, data.len()),
        }
    }

    /// Forgets a call that has ended, cancels its request body, and wakes the body's reader.
    pub(super) fn cancel(&mut self, call: u32) {
        forget_call(&mut self.blocked, call);
        self.send_queue.forget(call);
        self.inboxes.get_mut(&call).into_iter().for_each(Inbox::cancel);
    }

    pub(super) fn cancel_all(&mut self) {
        self.inboxes.values_mut().for_each(Inbox::cancel);
    }
}

/// The request body of a call. Any task may read it.
pub(super) struct RequestBody {
    shared: Arc<SharedConnection>,
    call: u32,
}

impl RequestBody {
    pub(super) const fn new(shared: Arc<SharedConnection>, call: u32) -> Self {
        Self { shared, call }
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        let unread =
            forget_call(&mut state.inboxes, self.call).map_or(0, |inbox| inbox.bytes.len());
        if unread > 0 {
            state.http.release(self.call, unread);
            state.task.wake_by_ref();
        }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (mut state, call) = (self.shared.lock(), self.call);
        let Some(inbox) = state.inboxes.get_mut(&call) else { return Poll::Ready(None) };
        if inbox.is_cancelled {
            return Poll::Ready(Some(Err(Status::cancelled("the client cancelled the call"))));
        }
        if !inbox.bytes.is_empty() {
            // Take the whole buffer: a split would retain spare capacity until the call ends.
            let data = std::mem::take(&mut inbox.bytes).freeze();
            state.http.release(call, data.len());
            state.task.wake_by_ref();
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if inbox.has_ended {
            return Poll::Ready(None);
        }
        inbox.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let state = self.shared.lock();
        state.inboxes.get(&self.call).is_none_or(|inbox| inbox.has_ended && inbox.bytes.is_empty())
    }
}
