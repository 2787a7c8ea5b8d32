//! Accepts incoming peer streams, reads their Raft messages, and tracks which peers are connected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_net::connection::Connection;
use revd_net::task::boxed;
use revd_raft::{NodeId, RaftMessage};
use tokio::sync::watch;

use super::deployment::status_of;
use super::frame::{FrameError, FrameReader};
use super::handshake::{ClusterView, Handshake, StreamKind, dialled, write_upgrade};
use super::outgoing::into_connection;
use super::polled::{self, Polling};
use super::routes::Routes;
use super::traffic::Traffic;
use super::{Deployment, EventHandler, Origin, PeerEvent, SnapshotReceiver, logging};

/// The HTTP path of the stream handshake.
pub const PATH: &str = "/revd/stream";

/// The peers that have an open stream to this member, and when each one connected.
#[derive(Clone, Debug, Default)]
pub struct ConnectedPeers(Arc<Mutex<BTreeMap<u64, PeerStreams>>>);

#[derive(Debug)]
struct PeerStreams {
    streams: usize,
    since: Instant,
    /// Notified when another process has taken over the peer's ID.
    replaced: watch::Sender<()>,
}

impl ConnectedPeers {
    /// Returns how long a peer has been continuously connected, or `None` if it is not connected.
    pub fn of(&self, member: u64) -> Option<Duration> {
        self.0.lock().get(&member).map(|peer| peer.since.elapsed())
    }

    /// Records a new stream. It must close when the returned receiver is notified.
    fn stream_opened(&self, member: u64) -> watch::Receiver<()> {
        let mut all = self.0.lock();
        let first = || PeerStreams { streams: 0, since: Instant::now(), replaced: <_>::default() };
        let peer = all.entry(member).or_insert_with(first);
        peer.streams += 1;
        peer.replaced.subscribe()
    }

    pub(super) fn close_streams(&self, member: u64) {
        self.0.lock().get(&member).inspect(|peer| peer.replaced.send_replace(()));
    }

    /// Records that a stream has closed. Returns whether it was the peer's last one.
    fn stream_closed(&self, member: u64) -> bool {
        let mut all = self.0.lock();
        let peer = all.get_mut(&member).expect("a peer with an open stream is in the map");
        peer.streams -= 1;
        let is_last = peer.streams == 0;
        if is_last {
            all.remove(&member);
        }
        is_last
    }
}

/// The destinations for everything that arrives on incoming streams.
#[derive(Clone)]
pub struct Arrivals {
    listener: EventHandler,
    connected_peers: ConnectedPeers,
    snapshot_receiver: SnapshotReceiver,
    traffic: Traffic,
    /// Stores the reverse connections that peers open.
    routes: Routes,
    polling: Option<Polling>,
}

/// Counts one stream as open until it is dropped.
struct StreamGuard {
    from: u64,
    arrivals: Arrivals,
    replaced: watch::Receiver<()>,
}

impl Arrivals {
    /// Sends events to `listener` and snapshots to `snapshot_receiver`, and keeps `connected_peers`
    /// and `traffic` up to date.
    #[must_use]
    pub(crate) fn with_handler(
        listener: EventHandler,
        connected_peers: ConnectedPeers,
        snapshot_receiver: SnapshotReceiver,
        traffic: Traffic,
    ) -> Self {
        Self {
            listener,
            connected_peers,
            snapshot_receiver,
            traffic,
            routes: Routes::default(),
            polling: None,
        }
    }

    /// Shares the member's routes, so that it can use the reverse connections that arrive.
    pub(crate) fn with_routes(self, routes: Routes) -> Self {
        Self { routes, ..self }
    }

    /// Lets the member's event loop read the streams.
    pub(crate) fn with_polling(self, polling: Polling) -> Self {
        Self { polling: Some(polling), ..self }
    }

    fn track_stream(&self, from: u64) -> StreamGuard {
        let replaced = self.connected_peers.stream_opened(from);
        StreamGuard { from, arrivals: self.clone(), replaced }
    }

    /// Decides whether the sender of a handshake may connect.
    fn admit(
        &self,
        handshake: &Handshake,
        headers: &HeaderMap,
        cluster: ClusterView<'_>,
    ) -> Result<(), StatusCode> {
        let Self { routes, connected_peers, .. } = self;
        let validated = handshake.validate(cluster);
        if validated == Err(StatusCode::PRECONDITION_FAILED) {
            logging::cluster_mismatch(handshake, cluster.cluster);
            return validated;
        }
        let origins = routes.origin().zip(Origin::from_headers(headers));
        let conflict = origins.filter(|(own, peer)| own.conflicts_with(*peer));
        let (from, is_valid) = (handshake.from, validated.is_ok() && conflict.is_none());
        let claim = Deployment::claim_in(headers).filter(|_| is_valid);
        if claim.is_some_and(|claim| routes.deployment.admission().on_dialled(&claim)) {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        let is_connected = connected_peers.of(from).is_some();
        // A process of another deployment must not be told that it was removed.
        let replaces =
            routes.deployment.with_sender(headers, Some(from), |admission, peer, now| {
                admission.check(peer, now)?;
                Ok(is_valid && admission.admit(peer, is_connected, now)?)
            });
        if let Some((own, peer)) = conflict.filter(|_| validated.is_ok()) {
            logging::origin_conflict(from, own, peer);
            return Err(StatusCode::CONFLICT);
        }
        let replaces = replaces.inspect_err(|why| logging::rejected(handshake, *why));
        if replaces.map_err(status_of)? {
            connected_peers.close_streams(from);
        }
        validated
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        if self.arrivals.connected_peers.stream_closed(self.from) {
            self.arrivals.traffic.of(self.from).disconnected();
            (self.arrivals.listener)(PeerEvent::Gone(NodeId(self.from)));
        }
    }
}

/// Responds to a stream handshake. If it is accepted, a new task reads the stream until the peer
/// closes it or `stopping` resolves.
pub fn accept(
    arrivals: &Arrivals,
    cluster: ClusterView<'_>,
    stopping: impl Future<Output = ()> + Send + 'static,
    mut request: Request<Incoming>,
) -> Response<()> {
    let Some(handshake) = Handshake::read(request.headers()) else {
        super::handshake::warn_if_upgrade_was_removed(request.headers());
        return status(StatusCode::BAD_REQUEST);
    };
    let admitted = arrivals.admit(&handshake, request.headers(), cluster);
    let mut response = status(admitted.err().unwrap_or(StatusCode::SWITCHING_PROTOCOLS));
    arrivals.routes.deployment.write_response(request.headers(), response.headers_mut());
    if admitted.is_err() {
        return response;
    }
    let is_leaderless = request.headers().contains_key(super::handshake::LEADERLESS);
    arrivals.routes.set_peer_leaderless(handshake.from, is_leaderless);
    let met = PeerEvent::Met { id: NodeId(handshake.from), urls: handshake.urls.clone() };
    (arrivals.listener)(met);
    let at = dialled(request.headers());
    arrivals.routes.on_handshake(handshake.from, handshake.configured.clone(), at);
    let upgrade = hyper::upgrade::on(&mut request);
    match handshake.kind {
        StreamKind::Append | StreamKind::Rest => {
            tokio::spawn(boxed(receive(arrivals.clone(), handshake, upgrade, stopping)));
        }
        StreamKind::Snapshot => {
            let (stats, snapshot_receiver) =
                (arrivals.traffic.of(handshake.from), arrivals.snapshot_receiver.clone());
            let (guard, listener) = stats.track_incoming_snapshot(Arc::clone(&arrivals.listener));
            tokio::spawn(boxed(async move {
                snapshot_receiver.receive(handshake, listener, upgrade, stopping).await;
                drop(guard);
            }));
        }
        StreamKind::Reverse => {
            drop(tokio::spawn(boxed(accept_reverse(arrivals.clone(), handshake.from, upgrade))))
        }
    }
    write_upgrade(response.headers_mut());
    response
}

/// Stores a reverse connection from a peer for later use.
async fn accept_reverse(arrivals: Arrivals, peer: u64, upgrade: OnUpgrade) {
    let Ok(upgraded) = upgrade.await else { return };
    if let Ok(connection) = into_connection(upgraded) {
        arrivals.routes.add_reverse(peer, connection);
    }
}

async fn receive(
    arrivals: Arrivals,
    handshake: Handshake,
    upgrade: OnUpgrade,
    stopping: impl Future<Output = ()>,
) {
    let Ok(connection) = upgrade.await else { return };
    let mut guard = arrivals.track_stream(handshake.from);
    arrivals.routes.on_incoming_stream(handshake.from);
    logging::incoming_established(handshake.from, handshake.kind);
    let outcome = tokio::select! {
        outcome = read(&arrivals, &handshake, connection) => outcome,
        () = stopping => Ok(()),
        _ = guard.replaced.changed() => Ok(()),
    };
    if let Err(error) = outcome {
        logging::incoming_failed(handshake.from, handshake.kind, &error);
    }
}

async fn read(
    arrivals: &Arrivals,
    &Handshake { from, to, .. }: &Handshake,
    mut upgraded: Upgraded,
) -> Result<(), FrameError> {
    let (stats, deployment) = (arrivals.traffic.of(from), arrivals.routes.deployment.clone());
    // A message whose sender or recipient does not match the handshake is ignored, but the stream
    // stays open. So is one to a duplicate, because it may refer to the other process's log.
    let admit = move |message: &RaftMessage, bytes| {
        stats.received(bytes);
        message.from.0 == from && message.to.0 == to && !deployment.is_duplicate()
    };
    if let Some(Polling { poller, deliver, on_partial }) = arrivals.polling.clone() {
        match upgraded.downcast::<TokioIo<Connection>>() {
            Ok(parts) => {
                let connection = parts.io.into_inner();
                // A peer cannot report that it has aborted this connection during a partition. It
                // would count as connected, and so as a duplicate after its next restart.
                connection.set_keepalive(arrivals.routes.timeouts.delivery)?;
                let connection = connection.detach(&parts.read_buf)?;
                let on_frame = move |message, bytes| !admit(&message, bytes) || deliver(message);
                return polled::read(&poller, on_partial, connection, on_frame).await;
            }
            // A reverse connection, or the application's own kind of connection.
            Err(other) => upgraded = other,
        }
    }
    let mut frames = FrameReader::new(TokioIo::new(upgraded));
    while let Some((message, bytes)) = frames.next().await? {
        if admit(&message, bytes) && !(arrivals.listener)(PeerEvent::Message(message)) {
            break;
        }
    }
    Ok(())
}

fn status(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response
}
