//! Mock gRPC servers for tests. They follow a script, so a test can trigger failures that are hard
//! to cause in a real server.

use std::collections::VecDeque;
use std::future::{Ready, pending, poll_fn, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Body as HttpBody, Frame};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::DuplexStream;
use tonic::Status;
use tonic::body::Body;

use crate::{Client, Connection, Options};

/// What a server does once it has read the first message of a call.
pub(crate) enum Reply {
    /// Never responds, like a frozen machine.
    Silence,
    /// Rejects the call immediately.
    Error(Status),
    /// Sends the headers, these messages, and this status. Without a status, the stream stays open.
    Stream(Vec<Vec<u8>>, Option<Status>),
}

impl Reply {
    /// A successful response with one message.
    pub(crate) fn message(message: &[u8]) -> Self {
        Self::Stream(vec![message.to_vec()], Some(Status::ok("")))
    }
}

/// The body of a [`Reply::Stream`].
struct ScriptedBody {
    messages: VecDeque<Vec<u8>>,
    end: Option<Status>,
    /// Dropping it would end the call.
    _request: Incoming,
}

impl HttpBody for ScriptedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        if let Some(message) = self.messages.pop_front() {
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let frame = [&[0], &length[..], &message].concat();
            return Poll::Ready(Some(Ok(Frame::data(frame.into()))));
        }
        let Some(end) = &self.end else { return Poll::Pending };
        let mut trailers = HeaderMap::new();
        end.add_header(&mut trailers).unwrap();
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

async fn respond(mut request: Request<Incoming>, reply: Reply) -> io::Result<Response<Body>> {
    poll_fn(|cx| Pin::new(request.body_mut()).poll_frame(cx)).await;
    Ok(match reply {
        Reply::Silence => pending().await,
        Reply::Error(status) => status.into_http(),
        Reply::Stream(messages, end) => {
            let (messages, _request) = (messages.into(), request.into_body());
            Response::new(Body::new(ScriptedBody { messages, end, _request }))
        }
    })
}

/// A connector to scripted servers. `reply` gets the endpoint and the name of the method.
pub(crate) fn connector(
    reply: impl Fn(&str, &str) -> Reply + Clone + Send + Sync + 'static,
) -> impl Fn(String) -> Ready<io::Result<DuplexStream>> + Clone + Send + 'static {
    move |url: String| {
        let reply = reply.clone();
        let (near, far) = tokio::io::duplex(1 << 16);
        let service = service_fn(move |request: Request<Incoming>| {
            let method = request.uri().path().rsplit('/').next().unwrap();
            let reply = reply(&url, method);
            respond(request, reply)
        });
        let server = Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(far), service));
        ready(Ok(near))
    }
}

/// A client of scripted servers at these endpoints.
pub(crate) async fn client(
    endpoints: &[&str],
    reply: impl Fn(&str, &str) -> Reply + Clone + Send + Sync + 'static,
) -> Client<Connection> {
    let options = Options::new(endpoints.iter().copied());
    Client::new(Connection::open_with(options, connector(reply)).await.unwrap())
}

/// An encoded `WatchResponse` that confirms the creation of watch 1.
pub(crate) const WATCH_CREATED: [u8; 4] = [0x10, 1, 0x18, 1];

/// An encoded `WatchResponse` for watch 1, with one put at each of these revisions.
pub(crate) fn changes(revisions: &[u8], is_fragment: bool) -> Vec<u8> {
    let change = |revision: &u8| [0x5a, 7, 0x12, 5, 0x0a, 1, b'k', 0x18, *revision];
    let head = [0x10, 1, 0x38, u8::from(is_fragment)];
    revisions.iter().map(change).fold(head.to_vec(), |all, change| [&all[..], &change].concat())
}
