//! Passes calls on to the cluster that this one follows, as bytes.
//!
//! When this cluster takes the place of the other one, calls that have changed nothing are answered
//! here. Streams end with a status after which clients ask anew, and go on where they were.
//!
//! A member may hear late that this has happened, and the other cluster still answers reads then.
//! So each call first waits for what the members have decided up to now.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use prost::Message;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::{AlarmRequest, RangeRequest};
use revd_client::Connection;
use tokio_stream::{Stream, StreamExt};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::exchange::{Asked, Sent, Waiting, Work};
use super::traffic::{Method, Shape};
use super::wire;
use crate::auth::Level;
use crate::call::Call;
use crate::migration::{ForwardedCall, Migration, Privilege, forwarded_metadata, source_status};
use crate::rpc::errors;
use crate::status::{Code, Status};

/// The services about what the other cluster has until this one takes its place.
const ABOUT_CONTENT: [&str; 7] = [
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Auth",
    "revdpb.Tokens",
    "v3lockpb.Lock",
    "v3electionpb.Election",
];

/// What etcd says to whoever wants to change something while this cluster takes its place.
const STOPPED: &str = "etcdserver: corrupt cluster";

/// So long a refused change waits for this cluster. Then the other one is asked again, which may go
/// on after all.
const TURN: Duration = Duration::from_millis(250);

/// After this time with rejections the client gets one. Cutover takes less with some GiB of data,
/// and so does the next leader's recovery from one that has failed.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a call during a live migration.
pub(super) fn start(migration: &Migration, waiting: Waiting, asked: Asked) -> Work {
    let method = &waiting.method;
    if ABOUT_CONTENT.contains(&method.service) {
        let is_range = method.name == "Range";
        return match is_range && migration.is_open_to_all() && is_serializable(&asked) {
            true => waiting.start_here(asked),
            false => pass_on(migration.clone(), waiting, asked),
        };
    }
    let needed = match method.called.level {
        Level::Anybody => return waiting.start_here(asked),
        Level::User if !changes_alarm(method, &asked) => Privilege::User,
        Level::User | Level::Keys | Level::Admin => Privilege::Admin,
    };
    let migration = migration.clone();
    Work::later(method.shape, async move {
        let caller = match migration.authorize(waiting.door(), &waiting.call, needed).await {
            Ok(caller) => caller,
            Err(status) => return Work::Failed(status.into()),
        };
        if waiting.method.name == "Snapshot"
            && let Err(error) = migration.prepare_backup().await
        {
            let text =
                format!("cannot make a complete backup here; make it at the source: {error}");
            return Work::Failed(Status::new(Code::Unavailable, text).into());
        }
        waiting.serve_as(caller, asked)
    })
}

fn is_serializable(range: &Asked) -> bool {
    matches!(range, Asked::One(message)
        if RangeRequest::decode(message.clone()).is_ok_and(|range| range.serializable))
}

fn changes_alarm(method: &Method, asked: &Asked) -> bool {
    let lists = |alarm: AlarmRequest| alarm.action == AlarmAction::Get as i32;
    matches!(asked, Asked::One(message) if method.name == "Alarm"
        && !AlarmRequest::decode(message.clone()).is_ok_and(lists))
}

fn over() -> Status {
    let what = "the cluster has taken the place of the one that it followed: ask again";
    Status::new(Code::Unavailable, what)
}

/// Passes a call on.
fn pass_on(migration: Migration, waiting: Waiting, asked: Asked) -> Work {
    match (waiting.method.shape, asked) {
        (Shape::Unary, Asked::One(message)) => {
            Work::One(Box::pin(answer(migration, waiting, message)))
        }
        (_, Asked::One(message)) => {
            Work::Begins(Box::pin(stream(migration, waiting, tokio_stream::once(message))))
        }
        (_, Asked::Many(line)) => {
            // What goes wrong on the client's side ends the call anyway.
            let requests = line.map_while(Result::ok);
            Work::Begins(Box::pin(stream(migration, waiting, requests)))
        }
    }
}

fn request<T>(waiting: &Waiting, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    *request.metadata_mut() = forwarded_metadata(&waiting.call.metadata);
    if let Some(deadline) = waiting.call.deadline {
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    }
    request
}

fn path(method: &Method) -> PathAndQuery {
    let path = format!("/{}/{}", method.service, method.name);
    path.parse().expect("names of methods make a path")
}

/// A client of the source for this call, unless the source could not tell who its caller is.
async fn client(migration: &Migration, call: &Call<()>) -> Result<Grpc<Connection>, Status> {
    if call.method.level != Level::Anybody {
        migration.check_forwarded(call).await?;
    }
    let connection = migration.callers_connection().await?;
    let mut client = Grpc::new(connection).max_decoding_message_size(usize::MAX);
    let ready = client.ready().await;
    ready.map_err(|error| Status::new(Code::Unavailable, format!("cannot ask: {error}")))?;
    Ok(client)
}

/// Whether the call still is for the other cluster.
async fn is_for_source(migration: &Migration) -> Result<bool, Status> {
    migration.is_on_everywhere().await.map_err(errors::call_failed)
}

/// A call with one answer. If the other cluster takes no changes any more, this one answers as soon
/// as it has its place.
async fn answer(migration: Migration, waiting: Waiting, message: Bytes) -> Result<Sent, Status> {
    let mut stopped = None;
    // These wait for others, and find their places again.
    let waits = ["Lock", "Campaign"].contains(&waiting.method.name);
    while is_for_source(&migration).await? {
        let mut client = client(&migration, &waiting.call).await?;
        let request = request(&waiting, message.clone());
        let counted = migration.count_call(waiting.method.service, waiting.method.name);
        let answered = tokio::select! {
            answered = client.unary(request, path(&waiting.method), Raw) => answered,
            () = migration.ended(), if waits => Err(tonic::Status::data_loss(STOPPED)),
        };
        drop(counted);
        match answered {
            Ok(answer) => {
                return Ok(Sent { first: wire::framed(&answer.into_inner()), records: None });
            }
            Err(refused)
                if refused.message() == STOPPED
                    && stopped.get_or_insert_with(Instant::now).elapsed() < BLOCKED_TIMEOUT =>
            {
                let _ = tokio::time::timeout(TURN, migration.ended()).await;
            }
            Err(refused) => return Err(source_status(&refused)),
        }
    }
    match waiting.start(Asked::One(message)) {
        Work::One(here) => here.await,
        Work::Failed(failure) => Err(failure.status),
        _ => unreachable!("the shape of a method does not change"),
    }
}

async fn stream(
    migration: Migration,
    waiting: Waiting,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<super::exchange::Messages, Status> {
    if !is_for_source(&migration).await? {
        return Err(over());
    }
    let mut client = client(&migration, &waiting.call).await?;
    let request = request(&waiting, requests);
    let _counted = migration.count_call(waiting.method.service, waiting.method.name);
    let answers = client.streaming(request, path(&waiting.method), Raw).await;
    let answers = answers.map_err(|refused| source_status(&refused))?.into_inner();
    let ended = Box::pin(async move { migration.ended().await });
    Ok(Box::pin(Until { answers, ended: Some(ended), _counted }))
}

/// Answers until the cluster goes on alone.
struct Until {
    answers: tonic::Streaming<Bytes>,
    /// `None` once that has happened.
    ended: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _counted: ForwardedCall,
}

impl Stream for Until {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(ended) = &mut self.ended else { return Poll::Ready(None) };
        if ended.as_mut().poll(cx).is_ready() {
            self.ended = None;
            return Poll::Ready(Some(Err(over())));
        }
        let answer = ready!(Pin::new(&mut self.answers).poll_next(cx));
        Poll::Ready(answer.map(|answer| match answer {
            Ok(message) => Ok(wire::framed(&message)),
            Err(refused) => Err(source_status(&refused)),
        }))
    }
}

/// Messages that stay bytes.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = tonic::Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), tonic::Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = tonic::Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, tonic::Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
