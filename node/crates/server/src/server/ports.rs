//! A server's peer, client, metrics and console listeners, with their connection limits.
//!
//! The ports are open from early in startup until shutdown. While the member is starting, the HTTP
//! endpoints report the current step, peers get status 503, and gRPC clients wait at the [`Gate`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::transport::reply;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use revd_member::Handle;
use revd_member::Port;
use revd_member::peer_rpc::change::NeedsConfirmation;
use revd_member::peer_rpc::report;
use revd_net::connection::Connection;
use revd_net::fields::list;
use revd_net::task::boxed;
use revd_net::tls::TlsContext;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::error::StartError;
use crate::archive::ArchiveStatus;
use crate::config::{Config, Reloadable, Url, Urls, client_bytes};
use crate::gateway::Gateway;
use crate::grpc::{Services, Traffic};
use crate::limits::Budget;
use crate::migration::Migration;
use crate::observability::Starting;
use crate::router::Access;
use crate::router::backend::Backend;
use crate::router::connection::ClientPort;
use crate::router::gate::Gate;
use crate::router::{Offer, Router};
use crate::self_managed::Participant;
use crate::services::{ServerContext, ServiceSet};
use crate::tls::ServerTls;
use crate::transport::accept::{Bounds, Keepalive, Place, accept_all, serve};
use crate::transport::http2::Http2Settings;
use crate::transport::listen::{ListenError, Listener, Sockets, descriptor_limit};
use crate::transport::shutdown::Stopper;
use crate::transport::workers::Workers;

/// The maximum number of peer connections in total. Each peer needs a few.
const PEER_CONNECTIONS_MAX: u64 = 1024;

/// The maximum number of connections to the metrics ports.
const METRICS_CONNECTIONS_MAX: usize = 64;

/// The maximum number of I/O threads for clients.
const WORKERS_MAX: usize = 16;

/// The open ports of a server.
pub(super) struct Ports {
    config: Arc<Config>,
    tls: ServerTls,
    urls: BoundUrls,
    backend: Arc<Backend>,
    gate: Gate,
    /// The memory that all client listeners share.
    budget: Budget,
    /// The task that supervises it, until this is dropped.
    _supervisor: JoinSet<()>,
    /// What `/metrics` reports about the archive.
    pub(super) archive: ArchiveStatus,
    /// Shuts down the client, metrics and console ports.
    pub(super) stopper: Stopper,
    /// Shuts down the peer ports, which are needed until the last client call has completed.
    pub(super) peer_stopper: Stopper,
    pub(super) workers: Option<Arc<Workers>>,
    pub(super) console_thread: Option<Arc<Workers>>,
}

/// The listen URLs, with port 0 replaced by the port that the kernel chose.
#[derive(Clone)]
struct BoundUrls {
    peers: Urls,
    clients: Urls,
    http: Urls,
    metrics: Urls,
    console: Urls,
}

impl Ports {
    /// Opens all ports. `connections` is the maximum number of client connections.
    ///
    /// # Errors
    /// An address cannot be bound, or a thread cannot be started. No port stays open.
    pub(super) async fn open(
        config: &Arc<Config>,
        tls: ServerTls,
        connections: usize,
        participant: Option<&Participant>,
    ) -> Result<Self, StartError> {
        let [peers, clients, http, metrics, console] = listen(config, &tls).await?;
        let has_clients = !(clients.is_empty() && http.is_empty());
        let workers = if has_clients { Some(Workers::start(worker_count())?) } else { None };
        let budget = Budget::new(client_bytes(&config.reloadable).unwrap_or(u64::MAX));
        let traffic = Traffic::new(config.extensive_metrics).with_budget(budget.clone());
        let mut start = Starting::new(traffic, "looking for the other members");
        start.membership = participant.map(|participant| participant.status().clone());
        let urls = |listeners: &[Listener]| -> Urls {
            listeners.iter().flat_map(Listener::urls).cloned().collect::<Vec<_>>().into()
        };
        let ports = Self {
            config: Arc::clone(config),
            tls,
            urls: BoundUrls {
                peers: urls(&peers),
                clients: urls(&clients),
                http: urls(&http),
                metrics: urls(&metrics),
                console: urls(&console),
            },
            backend: Arc::new(Backend::new(start)),
            gate: Gate::default(),
            _supervisor: JoinSet::from_iter([boxed(budget.clone().supervise())]),
            budget,
            archive: ArchiveStatus::default(),
            stopper: Stopper::default(),
            peer_stopper: Stopper::default(),
            workers: workers.map(Arc::new),
            console_thread: None,
        };
        let bounds = ports.bounds(connections);
        #[cfg(feature = "console")]
        let ports = {
            let Self { backend, gate, stopper, .. } = &ports;
            let console_thread =
                crate::console::start(config, console, backend, gate, &bounds, stopper)?;
            Self { console_thread, ..ports }
        };
        ports.serve_metrics(metrics);
        ports.serve_peers(peers, participant);
        let offer = if http.is_empty() { Offer::Both } else { Offer::Grpc };
        for (listeners, offer) in [(clients, offer), (http, Offer::Http)] {
            for listener in listeners {
                ports.serve_clients(listener, offer, bounds.clone());
            }
        }
        Ok(ports)
    }

    /// Sets the startup step that health checks report.
    pub(super) fn set_startup_step(&self, step: &'static str) {
        self.backend.start().goes_on(step);
    }

    /// Sets the startup step from another task.
    pub(super) fn startup(&self) -> Starting {
        self.backend.start().clone()
    }

    /// Routes requests to the opened member. gRPC clients wait until [`Self::admit_clients`].
    pub(super) fn attach(&self, member: &Handle, migration: Migration) -> Arc<ServiceSet> {
        let Starting { verdicts, traffic, membership, .. } = self.backend.start().clone();
        let (member, config) = (member.clone(), Arc::clone(&self.config));
        let (tls, migration) = (Some(self.tls.clone()), Some(migration));
        let (tracer, archive) = (None, self.archive.clone());
        let context = ServerContext {
            member,
            config,
            verdicts,
            traffic,
            tracer,
            tls,
            migration,
            membership,
            archive,
            free_space: crate::limits::FreeSpace::default(),
        };
        let context = context.with_tracing(&self.stopper);
        let port = Port::new(context.member.clone());
        let backend = Arc::downgrade(&self.backend);
        report::serve(&context.member, move || Some(backend.upgrade()?.context()?.report()));
        self.backend.attach(context, port);
        for address in endpoints(&self.urls.peers) {
            tracing::info!(address, "serving peer traffic");
        }
        Arc::clone(self.backend.service_set().expect("the member was just attached"))
    }

    /// The TLS context for the source cluster of a live migration.
    pub(super) fn source_tls(&self) -> Option<TlsContext> {
        self.tls.source.clone()
    }

    /// Starts serving gRPC clients.
    pub(super) fn admit_clients(&self) {
        self.gate.open();
    }

    /// The task that rejects clients while `member` is a read replica that is cut off.
    pub(super) fn suspension(&self, member: Handle) -> impl Future<Output = ()> + use<> {
        super::suspension::run(member, self.gate.clone(), self.budget.clone())
    }

    /// The gRPC services; `None` before [`Self::attach`].
    pub(super) fn services(&self) -> Option<&Services> {
        self.backend.services()
    }

    /// Logs each client endpoint, with etcd's messages.
    pub(super) fn report_clients(&self) {
        let offer = if self.urls.http.is_empty() { Offer::Both } else { Offer::Grpc };
        for (urls, offer) in [(&self.urls.clients, offer), (&self.urls.http, Offer::Http)] {
            for (url, address) in urls.iter().zip(endpoints(urls)) {
                let message = if url.is_secure() {
                    "serving client traffic securely"
                } else {
                    "serving client traffic insecurely; this is strongly discouraged!"
                };
                tracing::info!(traffic = offer.text(), address, "{message}");
            }
        }
    }

    /// The TCP addresses for gRPC clients.
    pub(super) fn client_addresses(&self) -> Vec<SocketAddr> {
        self.urls.clients.iter().filter_map(Url::listen_address).collect()
    }

    /// The TCP addresses for peers.
    pub(super) fn peer_addresses(&self) -> Vec<SocketAddr> {
        self.urls.peers.iter().filter_map(Url::listen_address).collect()
    }

    /// The TCP addresses of the console.
    pub(super) fn console_addresses(&self) -> Vec<SocketAddr> {
        self.urls.console.iter().filter_map(Url::listen_address).collect()
    }

    /// The peer addresses and socket paths, for log lines.
    pub(super) fn peer_endpoints(&self) -> Vec<String> {
        endpoints(&self.urls.peers).collect()
    }

    /// Writes the bound ports into the configuration, so that the next instance uses the same ones.
    pub(super) fn store_listen_urls(&self, config: &mut Config) {
        let BoundUrls { peers, clients, http, metrics, console } = self.urls.clone();
        config.listen_peer_urls = peers;
        config.listen_client_urls = clients;
        config.listen_client_http_urls = http;
        config.listen_metrics_urls = metrics;
        config.listen_console_urls = console;
    }

    /// Closes the ports after a failed start.
    pub(super) async fn close(self, flush: Duration) {
        for stopper in [self.peer_stopper, self.stopper] {
            stopper.stop_accepting(Duration::ZERO).await.ended(flush).await;
        }
    }

    fn serve_peers(&self, listeners: Vec<Listener>, participant: Option<&Participant>) {
        // Idle connections to this port must leave descriptors for clients.
        let limit = (descriptor_limit().unwrap_or(u64::MAX) / 4).min(PEER_CONNECTIONS_MAX);
        let limit = Arc::new(Semaphore::new(limit as usize));
        for listener in listeners {
            let stopping = self.peer_stopper.share();
            let (backend, streams) = (Arc::clone(&self.backend), stopping.clone());
            let participant = participant.cloned();
            let handler = move |mut request: Request<Incoming>| {
                let (backend, mut streams) = (Arc::clone(&backend), streams.clone());
                let participant = participant.clone().filter(|_| Participant::serves(&request));
                async move {
                    if let Some(participant) = participant {
                        return participant.respond(request).await;
                    }
                    let Some(port) = backend.port() else {
                        let text = "the member is starting";
                        return reply::failure(StatusCode::SERVICE_UNAVAILABLE, text);
                    };
                    // The member itself learns of a live migration only once the source responds.
                    if backend.service_set().is_some_and(|it| it.migration.source().is_some()) {
                        request.extensions_mut().insert(NeedsConfirmation);
                    }
                    port.handle_request(request, async move { streams.requested().await }).await
                }
            };
            tokio::spawn(boxed(serve(listener, Arc::clone(&limit), stopping, handler)));
        }
    }

    /// Serves a client listener on the I/O threads.
    fn serve_clients(&self, listener: Listener, offer: Offer, bounds: Bounds) {
        let router = self.router(offer, Access::of(&self.config), self.gate.clone());
        let place = self.workers.clone().map_or(Place::Here, Place::Workers);
        let listener = listener.preferring_http1(self.gate.prefers_http1());
        self.serve_with(listener, router, bounds, place);
    }

    fn router(&self, offer: Offer, access: Access, gate: Gate) -> Router {
        let (access, backend) = (Arc::new(access), Arc::clone(&self.backend));
        let gateway = self.config.json_gateway.then(|| Arc::new(Gateway::new()));
        let has_v2 = self.config.enable_v2;
        Router { offer, access, backend, gate, gateway, has_v2 }
    }

    fn serve_with(&self, listener: Listener, router: Router, bounds: Bounds, place: Place) {
        let plain = ClientPort { router, settings: Arc::new(self.http2_settings()) };
        let secure = plain.with_tls();
        let serve = move |stream: Connection, account, stopping| {
            let clients = if stream.is_secure() { &secure } else { &plain };
            clients.clone().serve(stream, account, stopping)
        };
        tokio::spawn(boxed(accept_all(listener, bounds, self.stopper.share(), place, serve)));
    }

    fn http2_settings(&self) -> Http2Settings {
        let (interval, timeout) = (self.config.keepalive_interval, self.config.keepalive_timeout);
        let has_keepalive = !interval.is_zero() && !timeout.is_zero();
        let streams = self.config.max_concurrent_streams;
        Http2Settings {
            // Some clients read values above `i32::MAX` as negative, so those are not advertised as
            // a limit.
            streams: Some(streams).filter(|most| (1..=i32::MAX.unsigned_abs()).contains(most)),
            keepalive: has_keepalive.then_some(Keepalive { interval, timeout }),
            ping_interval_min: Some(self.config.keepalive_min_time),
            has_cert_auth: self.config.client_tls.client_cert_auth,
        }
    }

    /// Adopts the memory budget for clients.
    pub(super) fn reload(&self, settings: &Reloadable) {
        self.budget.set_limit(client_bytes(settings).unwrap_or(u64::MAX));
    }

    /// The connection limit and the memory budget that all client listeners share.
    fn bounds(&self, connections: usize) -> Bounds {
        Bounds { connections: Arc::new(Semaphore::new(connections)), budget: self.budget.clone() }
    }

    /// Serves metrics and health checks on the runtime that accepts connections, so that monitoring
    /// never queues behind clients.
    fn serve_metrics(&self, listeners: Vec<Listener>) {
        let connections = Arc::new(Semaphore::new(METRICS_CONNECTIONS_MAX));
        let bounds = Bounds { connections, budget: Budget::unlimited() };
        for address in endpoints(&self.urls.metrics) {
            tracing::info!(address, "serving metrics");
        }
        for listener in listeners {
            let open = Gate::default();
            open.open();
            let router = self.router(Offer::Monitoring, Access::of(&self.config), open);
            self.serve_with(listener, router, bounds.clone(), Place::Here);
        }
    }
}

/// Binds all listen URLs. Returns the peer, client, HTTP-only, metrics and console listeners, which
/// accept no connections yet.
async fn listen(
    config: &Config,
    ServerTls { clients: client_tls, members: peer_tls, .. }: &ServerTls,
) -> Result<[Vec<Listener>; 5], ListenError> {
    let sockets = Sockets::of(config);
    let urls = list(&config.listen_peer_urls);
    tracing::info!("listen-peer-urls" = urls.as_slice(), "configuring peer listeners");
    let peers = sockets.listen(&config.listen_peer_urls).await?;
    let urls = list(&config.listen_client_urls);
    tracing::info!("listen-client-urls" = urls.as_slice(), "configuring client listeners");
    let clients = sockets.listen(&config.listen_client_urls).await?;
    let http = sockets.listen(&config.listen_client_http_urls).await?;
    let metrics = sockets.listen(&config.listen_metrics_urls).await?;
    let console = sockets.listen(&config.listen_console_urls).await?;
    let secured = |listeners: Vec<Listener>, tls| -> Vec<Listener> {
        listeners.into_iter().map(|listener| listener.secured(tls)).collect()
    };
    let metrics = secured(metrics, client_tls).into_iter().map(Listener::checking_address);
    Ok([
        secured(peers, peer_tls),
        secured(clients, client_tls),
        secured(http, client_tls),
        metrics.collect(),
        secured(console, client_tls).into_iter().map(Listener::without_http2).collect(),
    ])
}

/// The address or socket path of each URL, for log lines.
fn endpoints(urls: &Urls) -> impl Iterator<Item = String> + '_ {
    urls.iter().map(|url| match (url.socket(), url.listen_address()) {
        (Some(path), _) => path.to_owned(),
        (None, Some(address)) => address.to_string(),
        (None, None) => url.to_string(),
    })
}

/// One I/O thread per CPU, less one for the core thread, and at most [`WORKERS_MAX`]. The core
/// thread is busiest when the I/O threads are, and threads that share a CPU only preempt each
/// other.
fn worker_count() -> usize {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    cpus.saturating_sub(1).clamp(1, WORKERS_MAX)
}
