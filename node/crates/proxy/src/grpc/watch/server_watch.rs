//! The task that reads one watch on the servers, whose events many client watchers share. It
//! reopens the watch with exponential backoff when a server fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, Stream, StreamExt};
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use revd_client::StatusKind;
use revd_net::backoff::Backoff;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};

use super::broadcast::WeakBroadcasts;
use super::responses::NextStep;
use super::{MESSAGES, Topic};
use crate::grpc::upstream::Upstream;

/// The range of the backoff before a failed watch is reopened.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// How long a broadcast that is catching up waits for events before it sends a progress request.
/// The time doubles with each request that the server ignores, because all broadcasts catch up at
/// once after a restart.
const CATCH_UP_POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
const CATCH_UP_POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The maximum number of responses that are delivered together. They fill half of an empty queue.
const RESPONSES_MAX: usize = MESSAGES / 2;

/// The parameters of a broadcast's server watch.
pub(super) struct ServerWatch {
    pub(super) servers: Upstream,
    pub(super) topic: Arc<Topic>,
    /// Notified to send a progress request.
    pub(super) progress_wanted: Arc<Notify>,
}

/// Keeps the server watch open until the broadcast is removed or fails permanently.
pub(super) async fn run(broadcasts: WeakBroadcasts, serial: u64, watch: ServerWatch) {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    // The minimum delay is only for a watch that has been open.
    backoff.next_delay();
    loop {
        let Some(from) = broadcasts.get().and_then(|broadcasts| broadcasts.resume_revision(serial))
        else {
            return;
        };
        let (was_open, status) = match read(&broadcasts, serial, &watch, from).await {
            Ok(()) => return,
            Err(failure) => failure,
        };
        // Any other server would return the same error.
        let is_final = !matches!(
            status.code(),
            Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled
        );
        // A client that requires a leader must learn that there is none. That takes a failed
        // attempt to open the watch, which tries every server. An unreachable server may restart.
        let lacks_leader = !was_open
            && watch.topic.identity.needs_leader()
            && StatusKind::of(&status) == Some(StatusKind::NoLeader);
        if is_final || lacks_leader {
            if let Some(broadcasts) = broadcasts.get() {
                Box::pin(broadcasts.fail(serial, &status)).await;
            }
            return;
        }
        if was_open {
            tracing::debug!(error = %status, "a server watch was interrupted; reopening it");
            backoff.reset();
        } else {
            tracing::warn!(error = %status, "cannot open a watch on any server; retrying");
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Opens a server watch and reads it until it ends. The error holds whether the server has sent a
/// response, and the status that ended it.
async fn read(
    broadcasts: &WeakBroadcasts,
    serial: u64,
    watch: &ServerWatch,
    from: i64,
) -> Result<(), (bool, Status)> {
    let create = WatchCreateRequest {
        key: watch.topic.key.clone(),
        range_end: watch.topic.range_end.clone(),
        start_revision: from,
        progress_notify: true,
        prev_kv: true,
        fragment: true,
        ..Default::default()
    };
    // Ends the request stream when this future is dropped. Otherwise the call would stay open.
    let (_open, closed) = oneshot::channel();
    let requests =
        watch.topic.identity.request(requests(create, Arc::clone(&watch.progress_wanted), closed));
    let mut client = WatchClient::new(watch.servers.clone()).max_decoding_message_size(usize::MAX);
    let opened = client.watch(requests).await;
    let mut responses = opened.map_err(|status| (false, status))?.into_inner();
    let (mut is_open, mut is_catching_up) = (false, false);
    let (mut partial, mut interval) = (Vec::new(), CATCH_UP_POLL_INTERVAL_MIN);
    loop {
        let next = match timeout(interval, responses.message()).await {
            Ok(next) => next,
            Err(_) if is_catching_up => {
                watch.progress_wanted.notify_one();
                interval = CATCH_UP_POLL_INTERVAL_MAX.min(2 * interval);
                continue;
            }
            Err(_) => responses.message().await,
        };
        let (arrived, end) = with_arrived(next, &mut responses);
        (is_open, interval) = (is_open || !arrived.is_empty(), CATCH_UP_POLL_INTERVAL_MIN);
        let Some(broadcasts) = broadcasts.get() else { return Ok(()) };
        // Boxed, so that an idle broadcast does not hold the memory of this future.
        match Box::pin(broadcasts.handle_responses(serial, &mut partial, arrived)).await {
            NextStep::Continue => is_catching_up = false,
            NextStep::CatchUp => is_catching_up = true,
            NextStep::Stop => return Ok(()),
        }
        if let Some(status) = end {
            return Err((is_open, status));
        }
    }
}

/// The response `next` and those that have arrived after it, and the status of an ended stream.
fn with_arrived(
    mut next: Result<Option<WatchResponse>, Status>,
    responses: &mut Streaming<WatchResponse>,
) -> (Vec<WatchResponse>, Option<Status>) {
    let mut arrived = Vec::new();
    loop {
        match next {
            Ok(Some(response)) => arrived.push(response),
            Ok(None) => {
                return (arrived, Some(Status::unavailable("the server closed the watch stream")));
            }
            Err(status) => return (arrived, Some(status)),
        }
        let has_room = arrived.len() < RESPONSES_MAX;
        match has_room.then(|| responses.message().now_or_never()).flatten() {
            Some(later) => next = later,
            None => return (arrived, None),
        }
    }
}

/// The request stream: the create request, then a progress request for each notification.
fn requests(
    create: WatchCreateRequest,
    progress_wanted: Arc<Notify>,
    closed: oneshot::Receiver<()>,
) -> impl Stream<Item = WatchRequest> + Send + 'static {
    let first = stream::iter([RequestUnion::CreateRequest(create)]);
    let later = stream::unfold(progress_wanted, |progress_wanted| async {
        progress_wanted.notified().await;
        Some((RequestUnion::ProgressRequest(WatchProgressRequest {}), progress_wanted))
    });
    let all = first.chain(later).take_until(closed);
    all.map(|request| WatchRequest { request_union: Some(request) })
}
