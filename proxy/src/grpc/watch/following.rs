//! The task of one feed: keeps a watch at the servers, whatever becomes of a single one of them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::Topic;
use super::feeds::{Then, Weak};
use crate::grpc::upstream::Upstream;

/// How long to wait after a watch has broken off, first and at most.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// How often a feed in the history asks whether it has caught up.
const CATCHING_UP: Duration = Duration::from_millis(200);

/// What servers say without a leader.
const NO_LEADER: &str = "etcdserver: no leader";

/// What a feed asks the servers for.
pub(super) struct Question {
    pub(super) servers: Upstream,
    pub(super) topic: Arc<Topic>,
    /// Notified when somebody wants to know how far the feed is.
    pub(super) ask: Arc<Notify>,
}

/// Follows the events of a feed until nobody wants them any more.
pub(super) async fn follow(feeds: Weak, number: u64, question: Question) {
    let mut pause = FIRST_PAUSE;
    loop {
        let Some(from) = feeds.get().and_then(|feeds| feeds.needs(number)) else { return };
        let (was_open, status) = match read(&feeds, number, &question, from).await {
            Ok(()) => return,
            Err(broken) => broken,
        };
        // Others will not say anything else.
        let is_final = !matches!(
            status.code(),
            Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled
        );
        // A client that needs a leader has to hear of it when there is none. A server that has gone
        // is no reason: there may be others, or it comes back.
        let lacks_leader = question.topic.identity.needs_leader() && status.message() == NO_LEADER;
        if is_final || lacks_leader {
            return feeds.get().into_iter().for_each(|feeds| feeds.fail(number, &status));
        }
        if was_open {
            tracing::debug!(error = %status, "a watch at the servers has broken off");
        } else {
            tracing::warn!(error = %status, "no server gives a watch; it is asked for again");
        }
        pause = if was_open { FIRST_PAUSE } else { LONGEST_PAUSE.min(pause * 2) };
        sleep(pause).await;
    }
}

/// Reads one watch to its end. Returns whether the servers have answered at all, and why it has
/// ended.
async fn read(
    feeds: &Weak,
    number: u64,
    question: &Question,
    from: i64,
) -> Result<(), (bool, Status)> {
    let create = WatchCreateRequest {
        key: question.topic.key.clone(),
        range_end: question.topic.range_end.clone(),
        start_revision: from,
        progress_notify: true,
        prev_kv: true,
        fragment: true,
        ..Default::default()
    };
    // Dropped with this future. A call whose requests go on would go on, too.
    let (_open, closed) = oneshot::channel();
    let requests =
        question.topic.identity.stream(requests(create, Arc::clone(&question.ask), closed));
    let mut client =
        WatchClient::new(question.servers.clone()).max_decoding_message_size(usize::MAX);
    let opened = client.watch(requests).await;
    let mut responses = opened.map_err(|status| (false, status))?.into_inner();
    let mut is_behind = false;
    loop {
        let next = match timeout(CATCHING_UP, responses.message()).await {
            Ok(next) => next,
            Err(_) if is_behind => {
                question.ask.notify_one();
                continue;
            }
            Err(_) => responses.message().await,
        };
        let ended = || Status::unavailable("the server has ended the watch");
        let response =
            next.and_then(|next| next.ok_or_else(ended)).map_err(|status| (true, status))?;
        let Some(feeds) = feeds.get() else { return Ok(()) };
        match feeds.take(number, response) {
            Then::GoOn => is_behind = false,
            Then::Ask => is_behind = true,
            Then::End => return Ok(()),
        }
    }
}

/// The request for the watch, and one for its progress whenever somebody wants to know.
fn requests(
    create: WatchCreateRequest,
    ask: Arc<Notify>,
    closed: oneshot::Receiver<()>,
) -> impl Stream<Item = WatchRequest> + Send + 'static {
    let first = stream::iter([RequestUnion::CreateRequest(create)]);
    let later = stream::unfold(ask, |ask| async {
        ask.notified().await;
        Some((RequestUnion::ProgressRequest(WatchProgressRequest {}), ask))
    });
    let all = first.chain(later).take_until(closed);
    all.map(|request| WatchRequest { request_union: Some(request) })
}
