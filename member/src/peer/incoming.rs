//! Streams from other members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_raft::NodeId;

use super::frame::{FrameError, Frames};
use super::greeting::{Acquaintance, Greeting, Kind, dialled, write_upgrade};
use super::outgoing::bare;
use super::traffic::{Link, Traffic};
use super::ways::Ways;
use super::{Event, Listener, Origin, Reception, report};

/// The path of a request for a stream.
pub const PATH: &str = "/revd/stream";

/// Which members are connected to this one, and since when.
#[derive(Clone, Debug, Default)]
pub struct Presence(Arc<Mutex<BTreeMap<u64, Present>>>);

#[derive(Debug)]
struct Present {
    streams: usize,
    since: Instant,
}

impl Presence {
    /// How long a member has had streams to this one without a gap.
    pub fn of(&self, member: u64) -> Option<Duration> {
        self.0.lock().get(&member).map(|present| present.since.elapsed())
    }

    fn enters(&self, member: u64) {
        let mut all = self.0.lock();
        let first = || Present { streams: 0, since: Instant::now() };
        all.entry(member).or_insert_with(first).streams += 1;
    }

    /// Counts a stream that has ended. Returns whether it was the member's last.
    fn leaves(&self, member: u64) -> bool {
        let mut all = self.0.lock();
        let present = all.get_mut(&member).expect("it was counted");
        present.streams -= 1;
        let is_gone = present.streams == 0;
        if is_gone {
            all.remove(&member);
        }
        is_gone
    }
}

/// Takes the streams of other members.
#[derive(Clone)]
pub struct Arrivals {
    listener: Listener,
    presence: Presence,
    reception: Reception,
    traffic: Traffic,
    /// Where the connections go that other members lend.
    ways: Ways,
}

/// One open stream. Dropping this counts the stream as ended.
struct Arrival {
    from: u64,
    arrivals: Arrivals,
}

impl Arrivals {
    /// Events go to `listener`, the connected members to `presence`, snapshots to `reception`, and
    /// counts to `traffic`.
    #[must_use]
    pub fn new(
        listener: Listener,
        presence: Presence,
        reception: Reception,
        traffic: Traffic,
    ) -> Self {
        Self { listener, presence, reception, traffic, ways: Ways::default() }
    }

    /// Takes the connections that other members lend, too.
    pub(crate) fn borrowing(self, ways: Ways) -> Self {
        Self { ways, ..self }
    }

    fn enter(&self, from: u64) -> Arrival {
        self.presence.enters(from);
        Arrival { from, arrivals: self.clone() }
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        if self.arrivals.presence.leaves(self.from) {
            self.arrivals.traffic.of(self.from).disconnected();
            (self.arrivals.listener)(Event::Gone(NodeId(self.from)));
        }
    }
}

/// Answers the request for a stream. A task of its own then reads the stream, until it ends or the
/// server stops.
pub fn accept(
    arrivals: &Arrivals,
    known: Acquaintance<'_>,
    stopping: impl Future<Output = ()> + Send + 'static,
    mut request: Request<Incoming>,
) -> Response<()> {
    let Some(greeting) = Greeting::read(request.headers()) else {
        super::greeting::warn_if_upgrade_was_removed(request.headers());
        return status(StatusCode::BAD_REQUEST);
    };
    if let Err(refused) = greeting.judge(known) {
        if refused == StatusCode::PRECONDITION_FAILED {
            tracing::warn!(
                "local-member-cluster-id" = %format_args!("{:x}", known.cluster),
                "remote-peer-id" = %format_args!("{:x}", greeting.from),
                "remote-peer-cluster-id" = %format_args!("{:x}", greeting.cluster),
                "request cluster ID mismatch"
            );
        }
        return status(refused);
    }
    let origins = arrivals.ways.origin().zip(Origin::from_headers(request.headers()));
    if let Some((own, peer)) = origins.filter(|(own, peer)| own.conflicts_with(*peer)) {
        report::origin_conflict(greeting.from, own, peer);
        return status(StatusCode::CONFLICT);
    }
    let mut incarnations = arrivals.ways.incarnations.lock();
    if incarnations.as_mut().is_some_and(|known| !known.admit(greeting.from, request.headers())) {
        report::other_incarnation(greeting.from);
        return status(StatusCode::CONFLICT);
    }
    drop(incarnations);
    let met = Event::Met { id: NodeId(greeting.from), urls: greeting.urls.clone() };
    (arrivals.listener)(met);
    let at = dialled(request.headers());
    arrivals.ways.met(greeting.from, greeting.named.clone(), at);
    let upgrade = hyper::upgrade::on(&mut request);
    match greeting.kind {
        Kind::Append | Kind::Rest => {
            tokio::spawn(receive(arrivals.clone(), greeting, upgrade, stopping));
        }
        Kind::Snapshot => {
            let (link, reception) =
                (arrivals.traffic.of(greeting.from), arrivals.reception.clone());
            let (arrival, listener) = link.receives_snapshot(Arc::clone(&arrivals.listener));
            tokio::spawn(async move {
                reception.receive(greeting, listener, upgrade, stopping).await;
                drop(arrival);
            });
        }
        Kind::Lend => drop(tokio::spawn(borrow(arrivals.clone(), greeting.from, upgrade))),
    }
    let mut response = status(StatusCode::SWITCHING_PROTOCOLS);
    write_upgrade(response.headers_mut());
    response
}

/// Keeps a connection that another member lends.
async fn borrow(arrivals: Arrivals, lender: u64, upgrade: OnUpgrade) {
    let Ok(upgraded) = upgrade.await else { return };
    if let Ok(connection) = bare(upgraded) {
        arrivals.ways.keep(lender, connection);
    }
}

async fn receive(
    arrivals: Arrivals,
    greeting: Greeting,
    upgrade: OnUpgrade,
    stopping: impl Future<Output = ()>,
) {
    let Ok(connection) = upgrade.await else { return };
    let _arrival = arrivals.enter(greeting.from);
    arrivals.ways.stream_from(greeting.from);
    report::arrives(greeting.from, greeting.kind);
    let link = arrivals.traffic.of(greeting.from);
    let mut frames = Frames::new(TokioIo::new(connection));
    let outcome = tokio::select! {
        outcome = read(&arrivals, &greeting, &mut frames, &link) => outcome,
        () = stopping => Ok(()),
    };
    if let Err(error) = outcome {
        report::breaks(greeting.from, greeting.kind, &error);
    }
}

async fn read<R: tokio::io::AsyncRead + Unpin>(
    arrivals: &Arrivals,
    greeting: &Greeting,
    frames: &mut Frames<R>,
    link: &Link,
) -> Result<(), FrameError> {
    while let Some((message, bytes)) = frames.next().await? {
        link.received(bytes);
        // A message with another sender or receiver is ignored. It is no reason to end the stream.
        let is_its_own = message.from.0 == greeting.from && message.to.0 == greeting.to;
        if is_its_own && !(arrivals.listener)(Event::Message(message)) {
            return Ok(());
        }
    }
    Ok(())
}

fn status(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response
}
