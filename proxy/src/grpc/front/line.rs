//! The line to one client, which its connection and all its calls share.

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

use super::UNSENT;
use super::http2::Head;

/// Fields that most answers have with the same values.
const USUAL: [&str; 3] = ["content-type", "grpc-status", "grpc-accept-encoding"];

/// Fields that are about a connection of HTTP/1.1, and mean nothing here.
const OF_A_CONNECTION: [&str; 4] = ["connection", "keep-alive", "transfer-encoding", "upgrade"];

pub(super) struct Line(Mutex<State>);

pub(super) struct State {
    pub(super) http: Http<Head>,
    inboxes: CallMap<Inbox>,
    /// Wakes the task of the connection.
    task: Waker,
    /// Wakes the calls that go on once the client has taken more.
    stalled: Vec<Waker>,
}

/// What a call has said and nobody has read.
#[derive(Default)]
struct Inbox {
    bytes: BytesMut,
    has_ended: bool,
    is_given_up: bool,
    reader: Option<Waker>,
}

impl Inbox {
    fn give_up(&mut self) {
        self.is_given_up = true;
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl Line {
    pub(super) fn new(http: Http<Head>) -> Self {
        let (inboxes, stalled) = (CallMap::default(), Vec::new());
        Self(Mutex::new(State { http, inboxes, task: Waker::noop().clone(), stalled }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Waits until the client takes more of this call.
    fn poll_room(&self, call: u32, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if state.http.is_waiting(call) || state.http.unsent() >= UNSENT {
            state.stalled.push(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Sends an answer as fast as the client takes it.
    pub(super) async fn answer(&self, call: u32, response: Response<Body>) {
        let (head, mut body) = response.into_parts();
        let is_whole = body.is_end_stream();
        let status = head.status.as_u16();
        let begins = self.lock().http.answer(call, status, &fields(&head.headers), is_whole);
        if !begins || is_whole {
            return;
        }
        loop {
            let frame = std::future::poll_fn(|cx| {
                ready!(self.poll_room(call, cx));
                Pin::new(&mut body).poll_frame(cx)
            });
            let trailers = match frame.await {
                None => HeaderMap::new(),
                Some(Err(status)) => trailers(&status),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => match self.lock().http.send(call, data) {
                        true => continue,
                        // Nobody wants the answer any more.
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

/// The fields behind an answer that has failed.
fn trailers(status: &Status) -> HeaderMap {
    let mut fields = HeaderMap::new();
    // Details that are no header fields are left out.
    let _ = status.add_header(&mut fields);
    fields
}

fn fields(headers: &HeaderMap) -> Vec<Field<'_>> {
    let sent = headers.iter().filter(|(name, _)| !OF_A_CONNECTION.contains(&name.as_str()));
    sent.map(|(name, value)| match USUAL.contains(&name.as_str()) {
        true => Field::usual(name.as_str(), value),
        false => Field::new(name.as_str(), value),
    })
    .collect()
}

impl State {
    /// Notes which task serves the connection.
    pub(super) fn serve_with(&mut self, task: &Waker) {
        if !self.task.will_wake(task) {
            self.task.clone_from(task);
        }
    }

    /// Lets all calls go on that wait for room.
    pub(super) fn go_on(&mut self) {
        self.stalled.drain(..).for_each(Waker::wake);
    }

    /// Opens the inbox of a new call.
    pub(super) fn open(&mut self, call: u32, has_ended: bool) {
        self.inboxes.insert(call, Inbox { has_ended, ..Inbox::default() });
    }

    /// Takes what a call says.
    pub(super) fn receive(&mut self, call: u32, data: &Bytes, ends: bool) {
        match self.inboxes.get_mut(&call) {
            Some(inbox) => {
                // Many small pieces would take more memory than they have bytes.
                inbox.bytes.extend_from_slice(data);
                inbox.has_ended = ends;
                inbox.reader.take().into_iter().for_each(Waker::wake);
            }
            None => self.http.release(call, data.len()),
        }
    }

    /// Tells the reader that the client does not want the answer any more.
    pub(super) fn give_up(&mut self, call: u32) {
        self.inboxes.get_mut(&call).into_iter().for_each(Inbox::give_up);
    }

    pub(super) fn give_all_up(&mut self) {
        self.inboxes.values_mut().for_each(Inbox::give_up);
    }
}

/// What a call says, as a body. It may be read by any task.
pub(super) struct Question {
    line: Arc<Line>,
    call: u32,
}

impl Question {
    pub(super) const fn new(line: Arc<Line>, call: u32) -> Self {
        Self { line, call }
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        let mut state = self.line.lock();
        let unread =
            forget_call(&mut state.inboxes, self.call).map_or(0, |inbox| inbox.bytes.len());
        if unread > 0 {
            state.http.release(self.call, unread);
            state.task.wake_by_ref();
        }
    }
}

impl http_body::Body for Question {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (mut state, call) = (self.line.lock(), self.call);
        let Some(inbox) = state.inboxes.get_mut(&call) else { return Poll::Ready(None) };
        if inbox.is_given_up {
            return Poll::Ready(Some(Err(Status::cancelled("the client has given up"))));
        }
        if !inbox.bytes.is_empty() {
            // A split would leave the call with spare capacity for as long as it is open.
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
        let state = self.line.lock();
        state.inboxes.get(&self.call).is_none_or(|inbox| inbox.has_ended && inbox.bytes.is_empty())
    }
}
