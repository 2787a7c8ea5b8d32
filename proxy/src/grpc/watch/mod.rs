//! Watches of many clients on the same keys, which are one watch at the servers.
//!
//! ```text
//! client ─ Call ─ Outlet ◄─┐
//! client ─ Call ─ Outlet ◄─┼─ Feed ◄─ one watch at the servers
//! client ─ Call ─ Outlet ◄─┘
//! ```
//!
//! A client sees what it would see at a server: its own ids, start, filters and progress. Before
//! its watch begins, the servers are asked whether it may read the keys; the answer also says at
//! which revision it begins. If a server ends, its feeds go on at another one, and no client
//! notices.
//!
//! | what | bound | at the bound |
//! | --- | --- | --- |
//! | messages and bytes that a client does not take | [`MESSAGES`], [`BYTES`] | its watches go on later, with the history |
//! | watches of one call | [`WATCHES`] | a further one is refused |

mod batch;
mod feeds;
mod following;
mod outlet;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    RangeRequest, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tonic::body::Body;
use tonic::{Code, Status};

use super::identity::Identity;
use super::messages::{Messages, respond};
use batch::{Message, Wishes};
use feeds::Watcher;
use outlet::{Held, Next, NoPlace, Outlet};

pub(super) use feeds::Feeds;
pub use outlet::{BYTES, MESSAGES, WATCHES};

/// What a watch is about, as the servers know it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Topic {
    key: Bytes,
    range_end: Bytes,
    /// Only clients with the same token share a watch, so that the servers can cancel it for
    /// exactly those whose user loses the permission.
    identity: Identity,
}

/// Answers a call of a client that watches.
pub(super) fn serve(feeds: &Feeds, request: Request<Body>) -> Response<Body> {
    let identity = Identity::of(request.headers());
    let outlet = Arc::new(Outlet::default());
    let call = Call { feeds: feeds.clone(), outlet: Arc::clone(&outlet), identity };
    let (head, body) = request.into_parts();
    let messages = Messages::of_client(body, &head);
    let listening = Some(Box::pin(call.listen(messages)) as Listening);
    respond(Body::new(Answer { feeds: feeds.clone(), outlet, listening, rest: Bytes::new() }))
}

type Listening = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

/// What a client gets.
struct Answer {
    feeds: Feeds,
    outlet: Arc<Outlet>,
    /// Takes the client's requests, until it has no more.
    listening: Option<Listening>,
    /// The second part of a message.
    rest: Bytes,
}

impl Drop for Answer {
    fn drop(&mut self) {
        // Its requests may have one more watch under way.
        self.listening = None;
        for Held { number, topic } in self.outlet.held() {
            self.feeds.leave(number, &topic);
            self.feeds.meters().watches.sub(1);
        }
        // Only now does no feed pass them anything.
        self.outlet.forget_behind();
    }
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.rest.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.rest)))));
        }
        if let Some(listening) = &mut self.listening
            && let Poll::Ready(heard) = listening.as_mut().poll(cx)
        {
            self.listening = None;
            // A client that has no more to say still gets its events.
            if let Err(status) = heard {
                self.outlet.end(status);
            }
        }
        loop {
            match self.outlet.poll_next(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Next::Message(message)) => {
                    let (first, rest) = message.parts();
                    self.rest = rest;
                    return Poll::Ready(Some(Ok(Frame::data(first))));
                }
                Poll::Ready(Next::GoOn(behind)) => {
                    behind.into_iter().for_each(|watcher| self.feeds.join(watcher));
                }
                Poll::Ready(Next::End(status)) => return Poll::Ready(Some(Err(status))),
            }
        }
    }
}

/// The requests of one call.
struct Call {
    feeds: Feeds,
    outlet: Arc<Outlet>,
    identity: Identity,
}

impl Call {
    async fn listen(self, mut messages: Messages) -> Result<(), Status> {
        while let Some(request) = messages.decode::<WatchRequest>().await? {
            match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.create(create).await?,
                Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
                Some(RequestUnion::ProgressRequest(_)) => self.feeds.ask(&self.outlet),
                None => {}
            }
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
        self.feeds.namespace().enter_range(&mut key, &mut range_end);
        let topic = Topic { key, range_end, identity: self.identity.clone() };
        let header = match self.may_read(&topic).await {
            Ok(header) => header,
            Err(status) => return self.refuse(refusal(status)?),
        };
        self.feeds.newest(Some(header));
        let reason = match create.start_revision {
            ..0 => "etcdserver: mvcc: required revision has been compacted",
            _ if is_empty => "mvcc: watcher range is empty",
            _ => return self.begin(&create, topic, header),
        };
        self.refuse(reason.to_owned())
    }

    fn begin(
        &self,
        create: &WatchCreateRequest,
        topic: Topic,
        header: ResponseHeader,
    ) -> Result<(), Status> {
        let (number, topic) = (self.feeds.number(), Arc::new(topic));
        let held = Held { number, topic: Arc::clone(&topic) };
        let id = match self.outlet.hold(create.watch_id, held) {
            Ok(id) => id,
            Err(why) => {
                return self.refuse(match why {
                    NoPlace::Taken => "mvcc: duplicate watch ID provided on the WatchStream".into(),
                    NoPlace::TooMany => {
                        format!("a call has at most {WATCHES} watches: open another")
                    }
                });
            }
        };
        self.feeds.meters().watches.add(1);
        let created = WatchResponse {
            header: Some(header),
            watch_id: id,
            created: true,
            ..Default::default()
        };
        self.outlet.reply(Message::of(&created));
        let from = match create.start_revision {
            0 => header.revision + 1,
            from => from,
        };
        let (outlet, wishes) = (Arc::clone(&self.outlet), Wishes::of(create));
        self.feeds.join(Watcher { number, outlet, id, topic, from, wishes });
        Ok(())
    }

    /// Tells the client that it gets no watch.
    fn refuse(&self, cancel_reason: String) -> Result<(), Status> {
        self.outlet.reply(Message::of(&WatchResponse {
            header: Some(self.feeds.newest(None)),
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        }));
        Ok(())
    }

    /// Asks the servers whether the client may read the keys, without reading any. Returns what
    /// they say of themselves.
    async fn may_read(&self, topic: &Topic) -> Result<ResponseHeader, Status> {
        let range = RangeRequest {
            key: topic.key.clone(),
            range_end: topic.range_end.clone(),
            limit: 1,
            serializable: true,
            count_only: true,
            ..Default::default()
        };
        let answer = KvClient::new(self.feeds.servers()).range(self.identity.ask(range)).await?;
        let no_header = || Status::internal("the servers' answer has no header");
        answer.into_inner().header.ok_or_else(no_header)
    }

    fn cancel(&self, id: i64) {
        let Some(Held { number, topic }) = self.outlet.find(id) else { return };
        let was_there = self.feeds.leave(number, &topic);
        let was_behind = self.outlet.let_go(id);
        self.feeds.meters().watches.sub(1);
        // One that the servers have ended was answered then.
        if was_there || was_behind {
            let header = Some(self.feeds.newest(None));
            let told = WatchResponse { header, watch_id: id, canceled: true, ..Default::default() };
            self.outlet.reply(Message::of(&told));
        }
    }
}

/// The words in which etcd says that a client may not watch. Any other failure ends the call.
fn refusal(status: Status) -> Result<String, Status> {
    let code = match status.code() {
        Code::PermissionDenied => "PermissionDenied",
        Code::Unauthenticated => "Unauthenticated",
        Code::InvalidArgument => "InvalidArgument",
        _ => return Err(status),
    };
    Ok(format!("rpc error: code = {code} desc = {}", status.message()))
}
