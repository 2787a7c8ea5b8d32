//! Forwards gRPC calls to the source cluster during a live migration, without decoding them.
//!
//! At cutover, when this cluster takes over from the source, the member itself serves the pending
//! unary calls that the source has not executed. Forwarded streams fail with `UNAVAILABLE`, so that
//! clients reconnect and resume.
//!
//! A member may learn of the cutover late, while the source still serves reads. Those reads would
//! miss the writes that this cluster has accepted since. So before it forwards a call, the member
//! applies all entries that its own cluster has committed. If they include the cutover, it does not
//! forward the call.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use revd_api::RawCodec;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::{AlarmRequest, RangeRequest};
use revd_client::{Connection, StatusKind};
use tokio_stream::{Stream, StreamExt};
use tonic::client::Grpc;

use super::ServiceSet;
use crate::auth::AccessLevel;
use crate::errors;
use crate::grpc::call::Call;
use crate::grpc::exchange::{CallInput, EncodedResponse, PendingCall, Work};
use crate::grpc::traffic::{Method, Shape};
use crate::grpc::wire;
use crate::migration::{ForwardedCall, Migration, Privilege, forwarded_metadata, source_status};
use crate::status::{Code, Status};

/// The services whose data belongs to the source cluster until cutover.
const FORWARDED_SERVICES: [&str; 7] = [
    "etcdserverpb.KV",
    "etcdserverpb.Watch",
    "etcdserverpb.Lease",
    "etcdserverpb.Auth",
    "revdpb.Tokens",
    "v3lockpb.Lock",
    "v3electionpb.Election",
];

/// The error with which etcd rejects writes during cutover, which raises a CORRUPT alarm there.
const SOURCE_BLOCKED_MESSAGE: &str = "etcdserver: corrupt cluster";

/// How long a rejected write waits for the cutover before it is retried at the source. The cutover
/// may have been aborted.
const BLOCKED_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How long a write is retried before the client gets the rejection. This is longer than a cutover
/// with several GiB of data takes, and longer than a new leader takes to recover from a failed one.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a call during a live migration.
pub(super) fn start(
    services: Arc<ServiceSet>,
    migration: &Migration,
    pending: PendingCall,
    input: CallInput,
) -> Work {
    let method = &pending.method;
    if FORWARDED_SERVICES.contains(&method.service) {
        let is_range = method.name == "Range";
        return match is_range && migration.is_open_to_all() && is_serializable(&input) {
            true => services.serve(pending, input),
            false => forward(services, migration.clone(), pending, input),
        };
    }
    let needed = match method.info.level {
        AccessLevel::Public => return services.serve(pending, input),
        AccessLevel::User if !changes_alarm(method, &input) => Privilege::User,
        AccessLevel::User | AccessLevel::Keys | AccessLevel::Admin => Privilege::Admin,
    };
    let migration = migration.clone();
    Work::later(method.shape, async move {
        let caller =
            match migration.authorize(&services.context.authenticator, &pending.call, needed).await
            {
                Ok(caller) => caller,
                Err(status) => return Work::Failed(status.into()),
            };
        if pending.method.name == "Snapshot"
            && let Err(error) = migration.prepare_backup().await
        {
            let text = format!(
                "this member cannot make a complete backup; make it at the source: {error}"
            );
            return Work::Failed(Status::new(Code::Unavailable, text).into());
        }
        services.serve_as(caller, pending, input)
    })
}

fn is_serializable(range: &CallInput) -> bool {
    matches!(range, CallInput::One(message)
        if RangeRequest::decode(message.clone()).is_ok_and(|range| range.serializable))
}

fn changes_alarm(method: &Method, input: &CallInput) -> bool {
    let lists = |alarm: AlarmRequest| alarm.action == AlarmAction::Get as i32;
    matches!(input, CallInput::One(message) if method.name == "Alarm"
        && !AlarmRequest::decode(message.clone()).is_ok_and(lists))
}

fn cutover_status() -> Status {
    let text = "the live migration has been cut over to this cluster; retry the call";
    Status::new(Code::Unavailable, text)
}

/// Forwards a call to the source cluster.
fn forward(
    services: Arc<ServiceSet>,
    migration: Migration,
    pending: PendingCall,
    input: CallInput,
) -> Work {
    match (pending.method.shape, input) {
        (Shape::Unary, CallInput::One(message)) => {
            Work::One(Box::pin(forward_unary(services, migration, pending, message)))
        }
        (_, CallInput::One(message)) => Work::StreamPending(Box::pin(forward_stream(
            migration,
            pending,
            tokio_stream::once(message),
        ))),
        (_, CallInput::Many(messages)) => {
            // An error on the client's stream ends the call anyway.
            let requests = messages.map_while(Result::ok);
            Work::StreamPending(Box::pin(forward_stream(migration, pending, requests)))
        }
    }
}

fn request<T>(pending: &PendingCall, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    *request.metadata_mut() = forwarded_metadata(&pending.call.metadata);
    if let Some(deadline) = pending.call.deadline {
        request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    }
    request
}

fn path(method: &Method) -> PathAndQuery {
    let path = format!("/{}/{}", method.service, method.name);
    path.parse().expect("service and method names form a valid path")
}

/// Returns a client for the source. Fails if the source would be unable to identify the caller.
async fn client(migration: &Migration, call: &Call<()>) -> Result<Grpc<Connection>, Status> {
    if call.method.level != AccessLevel::Public {
        migration.check_forwarded(call).await?;
    }
    let connection = migration.callers_connection().await?;
    let mut client = Grpc::new(connection).max_decoding_message_size(usize::MAX);
    let ready = client.ready().await;
    ready.map_err(|error| {
        Status::new(Code::Unavailable, format!("cannot reach the source cluster: {error}"))
    })?;
    Ok(client)
}

/// Whether the call must still be forwarded, because the cutover has not been committed.
async fn is_for_source(migration: &Migration) -> Result<bool, Status> {
    migration.is_on_everywhere().await.map_err(errors::call_failed)
}

/// Forwards a unary call. If the source blocks writes for cutover, the call is served locally as
/// soon as the cutover completes.
async fn forward_unary(
    services: Arc<ServiceSet>,
    migration: Migration,
    pending: PendingCall,
    message: Bytes,
) -> Result<EncodedResponse, Status> {
    let mut blocked_since = None;
    // These calls block indefinitely. Retried locally, they keep their position in the wait queue.
    let is_blocking = ["Lock", "Campaign"].contains(&pending.method.name);
    while is_for_source(&migration).await? {
        let mut client = client(&migration, &pending.call).await?;
        let request = request(&pending, message.clone());
        let counted = migration.count_call(pending.method.service, pending.method.name);
        let result = tokio::select! {
            result = client.unary(request, path(&pending.method), RawCodec) => result,
            () = migration.ended(), if is_blocking => {
                Err(tonic::Status::data_loss(SOURCE_BLOCKED_MESSAGE))
            }
        };
        drop(counted);
        match result {
            Ok(response) => {
                return Ok(EncodedResponse {
                    first: wire::framed(&response.into_inner()),
                    records: None,
                });
            }
            Err(status)
                if blocked_since.get_or_insert_with(Instant::now).elapsed()
                    < retry_time(&status, &services) =>
            {
                let _ = tokio::time::timeout(BLOCKED_RETRY_INTERVAL, migration.ended()).await;
            }
            Err(status) => return Err(source_status(&status)),
        }
    }
    match services.dispatch(pending, CallInput::One(message)) {
        Work::One(local) => local.await,
        Work::Failed(failure) => Err(failure.status),
        _ => unreachable!("a call keeps its method type (unary or streaming)"),
    }
}

/// For how long a call that the source has not executed is retried. Zero after any other error.
fn retry_time(status: &tonic::Status, services: &ServiceSet) -> Duration {
    match StatusKind::of(status) {
        _ if status.message() == SOURCE_BLOCKED_MESSAGE => BLOCKED_TIMEOUT,
        // A direct client would wait for a source that restarts.
        Some(StatusKind::NotServing) => services.context.member.request_timeout(),
        _ => Duration::ZERO,
    }
}

async fn forward_stream(
    migration: Migration,
    pending: PendingCall,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<crate::grpc::exchange::Messages, Status> {
    if !is_for_source(&migration).await? {
        return Err(cutover_status());
    }
    let mut client = client(&migration, &pending.call).await?;
    let request = request(&pending, requests);
    let _counted = migration.count_call(pending.method.service, pending.method.name);
    let responses = client.streaming(request, path(&pending.method), RawCodec).await;
    let responses = responses.map_err(|status| source_status(&status))?.into_inner();
    let ended = Box::pin(async move { migration.ended().await });
    Ok(Box::pin(UntilCutover { responses, ended: Some(ended), _counted }))
}

/// Relays the source's responses until cutover, and then fails the stream.
struct UntilCutover {
    responses: tonic::Streaming<Bytes>,
    /// Resolves at cutover; `None` afterwards.
    ended: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _counted: ForwardedCall,
}

impl Stream for UntilCutover {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(ended) = &mut self.ended else { return Poll::Ready(None) };
        if ended.as_mut().poll(cx).is_ready() {
            self.ended = None;
            return Poll::Ready(Some(Err(cutover_status())));
        }
        let response = ready!(Pin::new(&mut self.responses).poll_next(cx));
        Poll::Ready(response.map(|response| match response {
            Ok(message) => Ok(wire::framed(&message)),
            Err(status) => Err(source_status(&status)),
        }))
    }
}
