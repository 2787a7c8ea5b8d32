//! The ports of a server, for other members, for clients and for monitoring, each with its bounds.
//!
//! They are open for the whole life of a server. Until the member's files are open, the HTTP
//! endpoints tell what the start is doing, other members are told to come back, and gRPC clients
//! wait ([`Gate`]).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode};
use hyper::body::Incoming;
use revd_member::Handle;
use revd_member::connection::Connection;
use revd_member::fields::list;
use revd_member::port::Port;
use revd_member::questions::change::NeedsConfirmation;
use revd_member::questions::reply;
use revd_member::tls::Side;
use tokio::sync::Semaphore;

use super::Security;
use super::error::StartError;
use crate::config::{Config, Url, Urls};
use crate::gateway::Gateway;
use crate::grpc::{Services, Traffic};
use crate::hosted::Hosted;
use crate::http::clients::Clients;
use crate::http::door::{Entrance, Offer};
use crate::http::front::Front;
use crate::http::gate::Gate;
use crate::http::http2::Rules;
use crate::http::listen::{ListenError, Listener, Sockets};
use crate::http::serve::{Bounds, Keepalive, Place, Stopper, accept_all, serve};
use crate::http::workers::Workers;
use crate::http::{Access, Starting};
use crate::limits::Budget;
use crate::migration::Migration;
use crate::rpc;

/// Most connections from other members together. Each member needs a few.
const PEER_CONNECTIONS: usize = 1024;

/// Most connections for monitoring.
const METRICS_CONNECTIONS: usize = 64;

/// Most threads that serve clients.
const WORKERS_MAX: usize = 16;

/// The open ports of a server.
pub(super) struct Ports {
    config: Arc<Config>,
    security: Security,
    urls: Listened,
    front: Arc<Front>,
    gate: Gate,
    /// Stops serving clients and monitoring.
    pub(super) stopper: Stopper,
    /// Stops serving other members. They are needed until the last call has been answered.
    pub(super) peer_stopper: Stopper,
    pub(super) workers: Option<Arc<Workers>>,
}

/// The URLs on which a server listens, with the ports that the system chose for port 0.
#[derive(Clone)]
struct Listened {
    peers: Urls,
    clients: Urls,
    http: Urls,
    metrics: Urls,
}

impl Ports {
    /// Opens all ports. At most `connections` clients are served at a time.
    ///
    /// # Errors
    /// An address cannot be listened on, or a thread not be started. Then nothing is left open.
    pub(super) async fn open(
        config: &Arc<Config>,
        security: Security,
        connections: usize,
    ) -> Result<Self, StartError> {
        let [peers, clients, http, metrics] = listen(config, &security).await?;
        let has_clients = !(clients.is_empty() && http.is_empty());
        let workers = if has_clients { Some(Workers::start(worker_count())?) } else { None };
        let traffic = Traffic::new(config.extensive_metrics);
        let start = Starting::new(traffic, "it looks for the other members");
        let urls = |listeners: &[Listener]| -> Urls {
            listeners.iter().flat_map(Listener::urls).cloned().collect::<Vec<_>>().into()
        };
        let ports = Self {
            config: Arc::clone(config),
            security,
            urls: Listened {
                peers: urls(&peers),
                clients: urls(&clients),
                http: urls(&http),
                metrics: urls(&metrics),
            },
            front: Arc::new(Front::new(start)),
            gate: Gate::default(),
            stopper: Stopper::default(),
            peer_stopper: Stopper::default(),
            workers: workers.map(Arc::new),
        };
        ports.serve_metrics(metrics);
        ports.serve_peers(peers);
        let bounds = ports.bounds(connections);
        let offer = if http.is_empty() { Offer::Both } else { Offer::Grpc };
        for (listeners, offer) in [(clients, offer), (http, Offer::Http)] {
            for listener in listeners {
                ports.serve_clients(listener, offer, bounds.clone());
            }
        }
        Ok(ports)
    }

    /// Notes what the start does next.
    pub(super) fn start_goes_on(&self, does: &'static str) {
        self.front.start().goes_on(does);
    }

    /// Puts the member behind the ports. gRPC clients still wait.
    pub(super) fn lead_to(&self, member: &Handle, migration: Migration) {
        let Starting { verdicts, traffic, .. } = self.front.start().clone();
        let (member, config) = (member.clone(), Arc::clone(&self.config));
        let (security, migration) = (Some(self.security.clone()), Some(migration));
        let hosted =
            Hosted { member, config, verdicts, traffic, tracer: None, security, migration };
        let hosted = hosted.traced(&self.stopper);
        let (services, port) = (rpc::routes(hosted.clone()), Port::new(hosted.member.clone()));
        self.front.lead_to(hosted, services, port);
        for address in places(&self.urls.peers) {
            tracing::info!(address, "serving peer traffic");
        }
    }

    /// What dials the cluster that this one follows.
    pub(super) fn source_side(&self) -> Option<Side> {
        self.security.source.clone()
    }

    /// Lets gRPC clients in.
    pub(super) fn let_clients_in(&self) {
        self.gate.open();
    }

    /// The services, once there is a member.
    pub(super) fn services(&self) -> Option<&Services> {
        self.front.services()
    }

    /// Logs that clients are served.
    pub(super) fn report_clients(&self) {
        let offer = if self.urls.http.is_empty() { Offer::Both } else { Offer::Grpc };
        for (urls, offer) in [(&self.urls.clients, offer), (&self.urls.http, Offer::Http)] {
            for (url, address) in urls.iter().zip(places(urls)) {
                let message = if url.is_secure() {
                    "serving client traffic securely"
                } else {
                    "serving client traffic insecurely; this is strongly discouraged!"
                };
                tracing::info!(traffic = offer.text(), address, "{message}");
            }
        }
    }

    /// The addresses for gRPC clients, without Unix sockets.
    pub(super) fn client_addresses(&self) -> Vec<SocketAddr> {
        self.urls.clients.iter().filter_map(Url::listen_address).collect()
    }

    /// The addresses for other members, without Unix sockets.
    pub(super) fn peer_addresses(&self) -> Vec<SocketAddr> {
        self.urls.peers.iter().filter_map(Url::listen_address).collect()
    }

    /// Where other members are served, for the log.
    pub(super) fn peer_places(&self) -> Vec<String> {
        places(&self.urls.peers).collect()
    }

    /// Writes the ports that the system chose into the settings, so that the next life has the same
    /// ones.
    pub(super) fn keep_in(&self, config: &mut Config) {
        let Listened { peers, clients, http, metrics } = self.urls.clone();
        config.listen_peer_urls = peers;
        config.listen_client_urls = clients;
        config.listen_client_http_urls = http;
        config.listen_metrics_urls = metrics;
    }

    /// Closes the ports of a start that has failed.
    pub(super) async fn close(self, flush: Duration) {
        for stopper in [self.peer_stopper, self.stopper] {
            stopper.stop_accepting(Duration::ZERO).await.ended(flush).await;
        }
    }

    /// Serves other members.
    fn serve_peers(&self, listeners: Vec<Listener>) {
        let limit = Arc::new(Semaphore::new(PEER_CONNECTIONS));
        for listener in listeners {
            let stopping = self.peer_stopper.share();
            let (front, streams) = (Arc::clone(&self.front), stopping.clone());
            let answer = move |mut request: Request<Incoming>| {
                let (front, mut streams) = (Arc::clone(&front), streams.clone());
                async move {
                    let Some(port) = front.port() else {
                        let text = "the member is starting";
                        return reply::failure(StatusCode::SERVICE_UNAVAILABLE, text);
                    };
                    // The member itself learns of a live migration only once the source responds.
                    if front.services().is_some_and(|it| it.all().follow.source().is_some()) {
                        request.extensions_mut().insert(NeedsConfirmation::default());
                    }
                    port.answer(request, async move { streams.requested().await }).await
                }
            };
            tokio::spawn(serve(listener, Arc::clone(&limit), stopping, answer));
        }
    }

    /// Serves clients, on the threads for them.
    fn serve_clients(&self, listener: Listener, offer: Offer, bounds: Bounds) {
        let (access, gate) = (Access::of(&self.config), self.gate.clone());
        let place = self.workers.clone().map_or(Place::Here, Place::Workers);
        self.serve_with(listener, offer, (access, gate), bounds, place);
    }

    fn serve_with(
        &self,
        listener: Listener,
        offer: Offer,
        (access, gate): (Access, Gate),
        bounds: Bounds,
        place: Place,
    ) {
        let (access, front) = (Arc::new(access), Arc::clone(&self.front));
        let gateway = self.config.json_gateway.then(|| Arc::new(Gateway::new()));
        let has_v2 = self.config.enable_v2;
        let entrance = Entrance { offer, access, front, gate, gateway, has_v2 };
        let plain = Clients { entrance, rules: Arc::new(self.rules()) };
        let secure = plain.with_tls();
        let serve = move |stream: Connection, account, stopping| {
            let clients = if stream.is_secure() { &secure } else { &plain };
            clients.clone().serve(stream, account, stopping)
        };
        tokio::spawn(accept_all(listener, bounds, self.stopper.share(), place, serve));
    }

    /// What holds for connections of HTTP/2.
    fn rules(&self) -> Rules {
        let (interval, timeout) = (self.config.keepalive_interval, self.config.keepalive_timeout);
        let is_kept = !interval.is_zero() && !timeout.is_zero();
        let streams = self.config.max_concurrent_streams;
        Rules {
            // Some clients read numbers above `i32::MAX` as negative ones, so these are not
            // announced as a limit.
            streams: Some(streams).filter(|most| (1..=i32::MAX.unsigned_abs()).contains(most)),
            keepalive: is_kept.then_some(Keepalive { interval, timeout }),
            pings_apart: Some(self.config.keepalive_min_time),
            names_users: self.config.client_tls.client_cert_auth,
        }
    }

    /// The bounds for clients, of whom at most `connections` are connected.
    fn bounds(&self, connections: usize) -> Bounds {
        Bounds {
            connections: Arc::new(Semaphore::new(connections)),
            budget: self.config.client_bytes().map_or_else(Budget::unlimited, Budget::new),
        }
    }

    /// Serves metrics and health checks, on the runtime that accepts connections: monitoring never
    /// waits for clients.
    fn serve_metrics(&self, listeners: Vec<Listener>) {
        let connections = Arc::new(Semaphore::new(METRICS_CONNECTIONS));
        let bounds = Bounds { connections, budget: Budget::unlimited() };
        for address in places(&self.urls.metrics) {
            tracing::info!(address, "serving metrics");
        }
        for listener in listeners {
            let open = Gate::default();
            open.open();
            let access = (Access::default(), open);
            self.serve_with(listener, Offer::Monitoring, access, bounds.clone(), Place::Here);
        }
    }
}

/// Listens on all URLs of the settings: for other members, for clients, for clients of HTTP alone,
/// and for monitoring. Connections wait until they are accepted.
async fn listen(
    config: &Config,
    Security { clients: to_clients, members: to_members, .. }: &Security,
) -> Result<[Vec<Listener>; 4], ListenError> {
    let sockets = Sockets::of(config);
    let urls = list(&config.listen_peer_urls);
    tracing::info!("listen-peer-urls" = urls.as_slice(), "configuring peer listeners");
    let peers = sockets.listen(&config.listen_peer_urls).await?;
    let urls = list(&config.listen_client_urls);
    tracing::info!("listen-client-urls" = urls.as_slice(), "configuring client listeners");
    let clients = sockets.listen(&config.listen_client_urls).await?;
    let http = sockets.listen(&config.listen_client_http_urls).await?;
    let metrics = sockets.listen(&config.listen_metrics_urls).await?;
    let secured = |listeners: Vec<Listener>, side| -> Vec<Listener> {
        listeners.into_iter().map(|listener| listener.secured(side)).collect()
    };
    let metrics = secured(metrics, to_clients).into_iter().map(Listener::checking_address);
    Ok([
        secured(peers, to_members),
        secured(clients, to_clients),
        secured(http, to_clients),
        metrics.collect(),
    ])
}

/// The address or the socket's path of each URL, for the log.
fn places(urls: &Urls) -> impl Iterator<Item = String> + '_ {
    urls.iter().map(|url| match (url.socket(), url.listen_address()) {
        (Some(path), _) => path.to_owned(),
        (None, Some(address)) => address.to_string(),
        (None, None) => url.to_string(),
    })
}

/// One thread for each processor but one, at most [`WORKERS_MAX`]. The core thread has most to do
/// when the clients' threads have, and two threads on one processor only interrupt each other.
fn worker_count() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    processors.saturating_sub(1).clamp(1, WORKERS_MAX)
}
