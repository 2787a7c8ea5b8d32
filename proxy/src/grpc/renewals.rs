//! Renewals of leases. Those of all clients go to the servers on one stream, and a lease that many
//! keep alive is renewed once for all who ask at the same time.
//!
//! Callers who have shown different tokens have streams of their own, because the servers judge a
//! stream by its token.
//!
//! | what | bound | at the bound |
//! | --- | --- | --- |
//! | renewals of one call under way | [`OF_A_CALL`] | the client's next requests wait |
//! | leases under way on a stream | [`ON_A_STREAM`] | further ones wait |
//! | time without a renewal | [`IDLE`] | the stream ends |

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use http::{Request, Response};
use parking_lot::Mutex;
use prost::Message as _;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tonic::body::Body;
use tonic::{Status, Streaming};

use super::identity::Identity;
use super::messages::{Messages, answer_with, decoded, frame};
use super::meters::Meters;
use super::upstream::Upstream;

/// How many renewals of one call are under way at a time.
pub const OF_A_CALL: usize = 64;

/// How many leases are under way on a stream to the servers.
pub const ON_A_STREAM: usize = 1024;

/// A stream to the servers ends when nobody has renewed anything for so long.
pub const IDLE: Duration = Duration::from_secs(60);

type Renewed = Result<LeaseKeepAliveResponse, Status>;

/// A lease to renew, and who wants to know.
struct Wish {
    lease: i64,
    answer: oneshot::Sender<Renewed>,
}

/// All renewals. Cheap to clone.
#[derive(Clone)]
pub(super) struct Renewals(Arc<Shared>);

struct Shared {
    servers: Upstream,
    meters: Arc<Meters>,
    streams: Mutex<HashMap<Identity, mpsc::Sender<Wish>>>,
}

impl Renewals {
    pub(super) fn new(servers: Upstream, meters: Arc<Meters>) -> Self {
        Self(Arc::new(Shared { servers, meters, streams: Mutex::default() }))
    }

    /// Answers a call of a client that keeps leases alive.
    pub(super) fn serve(&self, request: Request<Body>) -> Response<Body> {
        let identity = Identity::of(request.headers());
        let (head, body) = request.into_parts();
        let messages = Messages::of_client(body, &head);
        let renewals = self.clone();
        let answers = messages.into_stream().map(move |message| {
            let (renewals, identity) = (renewals.clone(), identity.clone());
            let request = message.and_then(decoded);
            async move {
                let LeaseKeepAliveRequest { id } = request?;
                Ok(frame(&renewals.renew(&identity, id).await?.encode_to_vec()))
            }
        });
        answer_with(answers.buffered(OF_A_CALL))
    }

    /// Renews a lease.
    pub(super) async fn renew(&self, identity: &Identity, lease: i64) -> Renewed {
        self.0.meters.renewals.add(1);
        let mut last = Status::unavailable("the renewals have ended");
        // The stream may be an old one, whose server has gone. A renewal can be repeated.
        for _ in 0..2 {
            let (answer, answered) = oneshot::channel();
            let stream = self.stream(identity);
            if stream.send(Wish { lease, answer }).await.is_err() {
                continue;
            }
            match answered.await {
                Ok(Ok(renewed)) => return Ok(renewed),
                Ok(Err(status)) => last = status,
                Err(_) => {}
            }
        }
        Err(last)
    }

    /// The stream for callers who show this, which begins if there is none.
    fn stream(&self, identity: &Identity) -> mpsc::Sender<Wish> {
        let mut streams = self.0.streams.lock();
        if let Some(stream) = streams.get(identity).filter(|stream| !stream.is_closed()) {
            return stream.clone();
        }
        streams.retain(|_, stream| !stream.is_closed());
        let (sender, wishes) = mpsc::channel(ON_A_STREAM);
        streams.insert(identity.clone(), sender.clone());
        let (servers, meters) = (self.0.servers.clone(), Arc::clone(&self.0.meters));
        tokio::spawn(run(servers, meters, identity.clone(), wishes));
        sender
    }
}

/// What is under way on a stream.
struct Underway {
    meters: Arc<Meters>,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    waiting: HashMap<i64, Vec<oneshot::Sender<Renewed>>>,
}

impl Underway {
    fn ask(&mut self, Wish { lease, answer }: Wish) {
        let waiting = self.waiting.entry(lease).or_default();
        if waiting.is_empty() {
            self.meters.sent_renewals.add(1);
            // There is room for all leases under way; without a reader, the answers fail.
            let _ = self.requests.try_send(LeaseKeepAliveRequest { id: lease });
        }
        waiting.push(answer);
    }

    /// Tells all who wait for a lease. One who has gone need not know.
    fn tell(&mut self, lease: i64, renewed: &Renewed) {
        let waiting = self.waiting.remove(&lease).unwrap_or_default();
        waiting.into_iter().for_each(|answer| drop(answer.send(renewed.clone())));
    }
}

/// Renews leases on one stream, until it fails or nobody needs it.
async fn run(
    servers: Upstream,
    meters: Arc<Meters>,
    identity: Identity,
    mut wishes: mpsc::Receiver<Wish>,
) {
    let (requests, sent) = mpsc::channel(ON_A_STREAM);
    let mut underway = Underway { meters, requests, waiting: HashMap::new() };
    // Servers answer the call with the first renewal.
    let Some(first) = wishes.recv().await else { return };
    underway.ask(first);
    let sent = stream::unfold(sent, |mut sent| async { Some((sent.recv().await?, sent)) });
    let opened = LeaseClient::new(servers).lease_keep_alive(identity.stream(sent)).await;
    let ended = match opened {
        Ok(answers) => renew(&mut underway, answers.into_inner(), &mut wishes).await,
        Err(status) => Err(status),
    };
    // Whoever comes now begins another stream.
    wishes.close();
    if let Err(status) = ended {
        let leases: Vec<i64> = underway.waiting.keys().copied().collect();
        leases.into_iter().for_each(|lease| underway.tell(lease, &Err(status.clone())));
        // Queued callers have the same token, and need the reason to decide on a new login.
        while let Some(wish) = wishes.recv().await {
            drop(wish.answer.send(Err(status.clone())));
        }
    }
}

async fn renew(
    underway: &mut Underway,
    mut answers: Streaming<LeaseKeepAliveResponse>,
    wishes: &mut mpsc::Receiver<Wish>,
) -> Result<(), Status> {
    loop {
        let has_room = underway.waiting.len() < ON_A_STREAM;
        tokio::select! {
            Some(wish) = wishes.recv(), if has_room => underway.ask(wish),
            answer = answers.message() => {
                let ended = || Status::unavailable("the server has ended the renewals");
                let renewed = answer?.ok_or_else(ended)?;
                underway.tell(renewed.id, &Ok(renewed));
            }
            () = sleep(IDLE), if underway.waiting.is_empty() => return Ok(()),
        }
    }
}
