//! Watch coalescing: all client watches on the same keys share one watch on the servers.
//!
//! ```text
//! client ◄─ WatchStream ◄─┐
//! client ◄─ WatchStream ◄─┼─ Broadcast ◄─ one server watch
//! client ◄─ WatchStream ◄─┘
//! ```
//!
//! Each client keeps its own watch IDs, start revisions, filters and progress notifications, as it
//! would on a server. Before it creates a watcher, the proxy sends a count-only range request with
//! the client's token. This checks the read permission and yields the current revision. If a server
//! fails, the shared watches (broadcasts) resume on another server, transparently to the clients.
//!
//! | resource | limit | at the limit |
//! | --- | --- | --- |
//! | responses queued for a stream | [`MESSAGES`] plus one per watcher; [`BYTES`] | the stream's watchers get the missed events from the servers later |
//! | watchers per stream | [`WATCHES`] | further create requests are rejected |

mod batch;
mod broadcast;
mod responses;
mod server_watch;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    RangeRequest, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use revd_net::task::boxed;
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::{Code, Status};

use super::identity::Identity;
use super::messages::{Messages, grpc_response};
use super::work::{self, pace};
use batch::{EventOptions, Message};
use stream::{Next, RegisterError, WatchStream};
use table::Watcher;

pub(super) use broadcast::Broadcasts;
#[cfg(test)]
use stream::BYTES;
pub(crate) use stream::MESSAGES;
use stream::WATCHES;

/// What watchers must have in common to share a broadcast. The keys include the namespace prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Topic {
    key: Bytes,
    range_end: Bytes,
    /// Only clients with the same token share a watch, so that the servers can cancel it for
    /// exactly those whose user loses the permission.
    identity: Identity,
}

/// Serves a client's `Watch` call.
pub(super) fn serve(broadcasts: &Broadcasts, request: Request<Body>) -> Response<Body> {
    let identity = Identity::of(request.headers());
    let stream = Arc::new(WatchStream::default());
    let handler =
        RequestHandler { broadcasts: broadcasts.clone(), stream: Arc::clone(&stream), identity };
    let (head, body) = request.into_parts();
    let messages = Messages::from_client(body, &head);
    let request_loop = Some(Box::pin(handler.run(messages)) as RequestLoop);
    grpc_response(Body::new(ResponseBody {
        broadcasts: broadcasts.clone(),
        stream,
        request_loop,
        rest: Bytes::new(),
    }))
}

type RequestLoop = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

/// The response body of a `Watch` call. Polling it also handles the client's requests.
struct ResponseBody {
    broadcasts: Broadcasts,
    stream: Arc<WatchStream>,
    /// Handles the client's requests; `None` once the request stream has ended.
    request_loop: Option<RequestLoop>,
    /// The second part of the message that is being sent.
    rest: Bytes,
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // Stop the request loop first: it may be about to create another watcher.
        self.request_loop = None;
        let closed =
            ClosedStream { broadcasts: self.broadcasts.clone(), stream: Arc::clone(&self.stream) };
        // Even a few watchers get a task, because a connection drops all its streams at once.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(boxed(closed.remove_watchers()));
        }
    }
}

/// The stream of a call that has ended, until its watchers are removed.
struct ClosedStream {
    broadcasts: Broadcasts,
    stream: Arc<WatchStream>,
}

impl ClosedStream {
    async fn remove_watchers(self) {
        while self.remove_some() {
            pace().await;
        }
    }

    /// Returns whether there were any watchers.
    fn remove_some(&self) -> bool {
        let watchers = self.stream.watchers_from(i64::MIN);
        watchers.iter().for_each(|(id, _)| drop(self.broadcasts.remove(&self.stream, *id)));
        !watchers.is_empty()
    }
}

/// If the runtime shuts down first, lagging watchers would form a reference cycle with the stream.
impl Drop for ClosedStream {
    fn drop(&mut self) {
        while self.remove_some() {}
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.rest.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.rest)))));
        }
        if let Some(request_loop) = &mut self.request_loop
            && let Poll::Ready(result) = request_loop.as_mut().poll(cx)
        {
            self.request_loop = None;
            // A client that half-closes the stream still receives its events.
            if let Err(status) = result {
                self.stream.end(status);
            }
        }
        match ready!(self.stream.poll_next(cx)) {
            Next::Message(message) => {
                let (first, rest) = message.parts();
                self.rest = rest;
                Poll::Ready(Some(Ok(Frame::data(first))))
            }
            Next::Resume(lagging) => {
                lagging.into_iter().for_each(|watcher| self.broadcasts.join(watcher));
                work::wake_later(cx);
                Poll::Pending
            }
            Next::End(status) => Poll::Ready(Some(Err(status))),
        }
    }
}

/// Handles the requests of one `Watch` call.
struct RequestHandler {
    broadcasts: Broadcasts,
    stream: Arc<WatchStream>,
    identity: Identity,
}

impl RequestHandler {
    async fn run(self, mut messages: Messages) -> Result<(), Status> {
        while let Some(request) = messages.decode::<WatchRequest>().await? {
            match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.create(create).await?,
                Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
                Some(RequestUnion::ProgressRequest(_)) => {
                    self.broadcasts.request_progress(&self.stream).await;
                }
                None => {}
            }
            work::add(1);
            pace().await;
        }
        Ok(())
    }

    async fn create(&self, mut create: WatchCreateRequest) -> Result<(), Status> {
        if create.key.is_empty() {
            create.key = Bytes::from_static(b"\0");
        }
        let is_empty = !create.range_end.is_empty()
            && create.range_end != b"\0"[..]
            && create.key >= create.range_end;
        let (mut key, mut range_end) = (create.key.clone(), create.range_end.clone());
        self.broadcasts.namespace().prefix_range(&mut key, &mut range_end);
        let topic = Topic { key, range_end, identity: self.identity.clone() };
        let header = match self.authorize(&topic).await {
            Ok(header) => header,
            Err(status) => return self.reject(cancel_reason(status)?),
        };
        self.broadcasts.latest_header(Some(header));
        let reason = match create.start_revision {
            ..0 => "etcdserver: mvcc: required revision has been compacted",
            _ if is_empty => "mvcc: watcher range is empty",
            _ => return self.add_watcher(&create, topic, header),
        };
        self.reject(reason.to_owned())
    }

    fn add_watcher(
        &self,
        create: &WatchCreateRequest,
        topic: Topic,
        header: ResponseHeader,
    ) -> Result<(), Status> {
        let (serial, topic) = (self.broadcasts.table().next_serial(), Arc::new(topic));
        let id = match self.stream.register(create.watch_id, serial) {
            Ok(id) => id,
            Err(why) => {
                return self.reject(match why {
                    RegisterError::DuplicateId => {
                        "mvcc: duplicate watch ID provided on the WatchStream".into()
                    }
                    RegisterError::TooMany => {
                        format!(
                            "a watch stream is limited to {WATCHES} watchers; open another stream"
                        )
                    }
                });
            }
        };
        self.broadcasts.metrics().watches.add(1);
        let from = match create.start_revision {
            0 => header.revision + 1,
            from => from,
        };
        let created = WatchResponse {
            header: Some(header_before(from, header)),
            watch_id: id,
            created: true,
            ..Default::default()
        };
        // First, so that no progress response without this watcher follows its confirmation.
        let awaits_progress = self.stream.extend_progress();
        self.stream.reply(Message::of(&created));
        let (stream, options) = (Arc::clone(&self.stream), EventOptions::of(create));
        self.broadcasts.join(Watcher { serial, stream, id, topic, from, options, awaits_progress });
        Ok(())
    }

    /// Responds that the watcher was not created.
    fn reject(&self, cancel_reason: String) -> Result<(), Status> {
        self.stream.reply(Message::of(&WatchResponse {
            header: Some(self.broadcasts.latest_header(None)),
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        }));
        Ok(())
    }

    /// Checks with a count-only range request that the client may read the keys. Returns the
    /// response header.
    async fn authorize(&self, topic: &Topic) -> Result<ResponseHeader, Status> {
        let range = RangeRequest {
            key: topic.key.clone(),
            range_end: topic.range_end.clone(),
            limit: 1,
            serializable: true,
            count_only: true,
            ..Default::default()
        };
        let response =
            KvClient::new(self.broadcasts.servers()).range(self.identity.unary(range)).await?;
        let no_header = || Status::internal("the server's range response has no header");
        response.into_inner().header.ok_or_else(no_header)
    }

    fn cancel(&self, id: i64) {
        // If the server cancelled the watcher, the client has already been notified.
        let Some(watcher) = self.broadcasts.remove(&self.stream, id) else { return };
        let header = Some(header_before(watcher.from, self.broadcasts.latest_header(None)));
        let reply = WatchResponse { header, watch_id: id, canceled: true, ..Default::default() };
        self.stream.reply(Message::of(&reply));
        self.stream.release(&watcher);
    }
}

/// The header for a watcher that may lack the events from `revision` on. Clients resume after it.
fn header_before(revision: i64, latest: ResponseHeader) -> ResponseHeader {
    ResponseHeader { revision: latest.revision.min(revision - 1), ..latest }
}

/// Converts an auth error to etcd's `cancel_reason` text. Any other error ends the call.
fn cancel_reason(status: Status) -> Result<String, Status> {
    let code = match status.code() {
        Code::PermissionDenied => "PermissionDenied",
        Code::Unauthenticated => "Unauthenticated",
        Code::InvalidArgument => "InvalidArgument",
        _ => return Err(status),
    };
    Ok(format!("rpc error: code = {code} desc = {}", status.message()))
}
