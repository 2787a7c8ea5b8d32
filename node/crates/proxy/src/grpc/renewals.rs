//! Lease keepalive multiplexing: the renewals of many clients share one `LeaseKeepAlive` stream to
//! the servers.
//!
//! Concurrent renewals of the same lease are coalesced into one request. Each auth token has its
//! own stream, because the servers authorize a stream by its token.
//!
//! | resource | limit | at the limit |
//! | --- | --- | --- |
//! | renewals in flight per client call | [`CALL_RENEWALS_MAX`] | the client's next requests wait |
//! | leases in flight per server stream | [`STREAM_RENEWALS_MAX`] | further renewals wait |
//! | idle time of a server stream | [`IDLE`] | the stream is closed |

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use http::{Request, Response};
use parking_lot::Mutex;
use prost::Message as _;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use revd_http2::grpc::frame;
use revd_net::task::boxed;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tonic::body::Body;
use tonic::{Status, Streaming};

use super::identity::Identity;
use super::messages::{Messages, decoded, streaming_response};
use super::metrics::Metrics;
use super::upstream::Upstream;

/// The maximum number of lease renewals in flight for one client call.
pub(crate) const CALL_RENEWALS_MAX: usize = 64;

/// The maximum number of leases with a renewal in flight on one stream to the servers.
pub(crate) const STREAM_RENEWALS_MAX: usize = 1024;

/// How long a lease keepalive stream to the servers stays open without a renewal.
pub(crate) const IDLE: Duration = Duration::from_secs(60);

type RenewalResult = Result<LeaseKeepAliveResponse, Status>;

/// A request to renew a lease, with the channel for its result.
struct Renewal {
    lease: i64,
    reply: oneshot::Sender<RenewalResult>,
}

/// The shared keepalive streams, one per identity. Cheap to clone.
#[derive(Clone)]
pub(super) struct Renewals(Arc<Shared>);

struct Shared {
    servers: Upstream,
    metrics: Arc<Metrics>,
    streams: Mutex<HashMap<Identity, mpsc::Sender<Renewal>>>,
}

impl Renewals {
    pub(super) fn new(servers: Upstream, metrics: Arc<Metrics>) -> Self {
        Self(Arc::new(Shared { servers, metrics, streams: Mutex::default() }))
    }

    /// Serves a client's `LeaseKeepAlive` call.
    pub(super) fn serve(&self, request: Request<Body>) -> Response<Body> {
        let identity = Identity::of(request.headers());
        let (head, body) = request.into_parts();
        let messages = Messages::from_client(body, &head);
        let renewals = self.clone();
        let responses = messages.into_stream().map(move |message| {
            let (renewals, identity) = (renewals.clone(), identity.clone());
            let request = message.and_then(decoded);
            async move {
                let LeaseKeepAliveRequest { id } = request?;
                Ok(frame(&renewals.renew(&identity, id).await?.encode_to_vec()))
            }
        });
        streaming_response(responses.buffered(CALL_RENEWALS_MAX))
    }

    /// Renews a lease.
    pub(super) async fn renew(&self, identity: &Identity, lease: i64) -> RenewalResult {
        self.0.metrics.renewals.add(1);
        let mut last_error = Status::unavailable("the proxy's lease keepalive stream was closed");
        // Retry once: the stream's server may have failed, and a renewal is idempotent.
        for _ in 0..2 {
            let (reply, result) = oneshot::channel();
            let stream = self.stream(identity);
            if stream.send(Renewal { lease, reply }).await.is_err() {
                continue;
            }
            match result.await {
                Ok(Ok(renewed)) => return Ok(renewed),
                Ok(Err(status)) => last_error = status,
                Err(_) => {}
            }
        }
        Err(last_error)
    }

    /// Returns the queue of the stream for `identity`, starting the stream if necessary.
    fn stream(&self, identity: &Identity) -> mpsc::Sender<Renewal> {
        let mut streams = self.0.streams.lock();
        if let Some(stream) = streams.get(identity).filter(|stream| !stream.is_closed()) {
            return stream.clone();
        }
        let (sender, queue) = mpsc::channel(STREAM_RENEWALS_MAX);
        streams.insert(identity.clone(), sender.clone());
        let (servers, metrics) = (self.0.servers.clone(), Arc::clone(&self.0.metrics));
        let (shared, identity) = (Arc::downgrade(&self.0), identity.clone());
        tokio::spawn(boxed(async move {
            run(servers, metrics, identity.clone(), queue).await;
            let Some(shared) = shared.upgrade() else { return };
            let mut streams = shared.streams.lock();
            // A caller may have started the next stream already.
            if streams.get(&identity).is_some_and(mpsc::Sender::is_closed) {
                streams.remove(&identity);
            }
        }));
        sender
    }
}

/// The renewals in flight on one stream.
struct InFlight {
    metrics: Arc<Metrics>,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    waiting: HashMap<i64, Vec<oneshot::Sender<RenewalResult>>>,
}

impl InFlight {
    fn add(&mut self, Renewal { lease, reply }: Renewal) {
        let waiting = self.waiting.entry(lease).or_default();
        if waiting.is_empty() {
            self.metrics.sent_renewals.add(1);
            // The channel has capacity for all leases in flight. If it is closed, the response
            // stream reports the error.
            let _ = self.requests.try_send(LeaseKeepAliveRequest { id: lease });
        }
        waiting.push(reply);
    }

    /// Sends the result to all callers that wait for `lease`, ignoring those that have cancelled.
    fn complete(&mut self, lease: i64, renewed: &RenewalResult) {
        let waiting = self.waiting.remove(&lease).unwrap_or_default();
        waiting.into_iter().for_each(|reply| drop(reply.send(renewed.clone())));
    }
}

/// Runs one keepalive stream until it fails or becomes idle.
async fn run(
    servers: Upstream,
    metrics: Arc<Metrics>,
    identity: Identity,
    mut queue: mpsc::Receiver<Renewal>,
) {
    let (requests, sent) = mpsc::channel(STREAM_RENEWALS_MAX);
    let mut in_flight = InFlight { metrics, requests, waiting: HashMap::new() };
    // Queue a renewal before opening the call: a server sends its response headers only with the
    // first response.
    let Some(first) = queue.recv().await else { return };
    in_flight.add(first);
    let sent = stream::unfold(sent, |mut sent| async { Some((sent.recv().await?, sent)) });
    let opened = LeaseClient::new(servers).lease_keep_alive(identity.request(sent)).await;
    let ended = match opened {
        Ok(responses) => renew(&mut in_flight, responses.into_inner(), &mut queue).await,
        Err(status) => Err(status),
    };
    // Later callers start a new stream.
    queue.close();
    if let Err(status) = ended {
        let leases: Vec<i64> = in_flight.waiting.keys().copied().collect();
        leases.into_iter().for_each(|lease| in_flight.complete(lease, &Err(status.clone())));
        // Queued callers have the same token, and need the error to decide whether to log in again.
        while let Some(renewal) = queue.recv().await {
            drop(renewal.reply.send(Err(status.clone())));
        }
    }
}

async fn renew(
    in_flight: &mut InFlight,
    mut responses: Streaming<LeaseKeepAliveResponse>,
    queue: &mut mpsc::Receiver<Renewal>,
) -> Result<(), Status> {
    loop {
        let has_capacity = in_flight.waiting.len() < STREAM_RENEWALS_MAX;
        tokio::select! {
            Some(renewal) = queue.recv(), if has_capacity => in_flight.add(renewal),
            reply = responses.message() => {
                let ended = || Status::unavailable("the server closed the lease keepalive stream");
                let renewed = reply?.ok_or_else(ended)?;
                in_flight.complete(renewed.id, &Ok(renewed));
            }
            () = sleep(IDLE), if in_flight.waiting.is_empty() => return Ok(()),
        }
    }
}
