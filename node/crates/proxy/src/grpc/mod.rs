//! The gRPC proxy: serves the etcd API to many clients, and forwards their calls to a cluster.
//!
//! ```text
//!                     ┌ Watch ──────────► watch: one server watch per key range ─────┐
//! transport ─ router ─┼ LeaseKeepAlive ─► renewals: one shared stream ───────────────┼─► servers
//!                     └ other calls ────► forwarded, with a namespace prefix if set ─┘
//! ```
//!
//! A call is forwarded with the caller's auth token, and never under the identity of the proxy's
//! own client certificate. That certificate must not have a common name, because the servers would
//! treat the name as a user. TLS terminates at the proxy, so a client that normally authenticates
//! with its certificate has to log in instead.
//!
//! Responses are not cached. With several proxies and servers, a cache could serve a serializable
//! read with older data than the same client has already seen.

mod auto_sync;
mod call_log;
mod identity;
mod members;
mod memory;
mod messages;
mod metrics;
mod monitoring;
mod namespace;
mod ordering;
mod renewals;
mod response_limit;
mod router;
mod transport;
mod txn_size;
mod upstream;
mod watch;
mod work;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures_util::future::BoxFuture;
use revd_client::ConnectError;
use revd_net::task::boxed;
use revd_net::tls::{Acceptor, Settings, TlsContext, TlsError, TlsRole, self_signed};
use revd_net::url::{Url, UrlError, Urls};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::Config;
use crate::endpoints::{self, EndpointError};
use crate::listener::{self, ListenError, Listener};
use auto_sync::AutoSync;
use members::Members;
use metrics::Metrics;
use monitoring::Monitoring;
use namespace::Namespace;
use ordering::Ordering;
use renewals::Renewals;
use router::{Handlers, Router};
use transport::ConnectionOptions;
use upstream::{Connector, Upstream};
use watch::Broadcasts;

pub use members::Registration;
pub use revd_http2::Keepalive;
pub(crate) use transport::CALLS;
#[cfg(test)]
pub(crate) use watch::MESSAGES;

/// The HTTP/2 flow-control window for one response from a server: how many bytes the proxy buffers
/// while the client is not reading.
pub(crate) const RESPONSE_WINDOW: u32 = 256 << 10;

/// Why a proxy cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listen address is invalid, in use, or not local.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The server endpoints are missing or invalid.
    #[error(transparent)]
    Places(#[from] EndpointError),
    /// A certificate, key or revocation list cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The TLS options are inconsistent.
    #[error("invalid TLS options: {0}")]
    Settings(String),
    /// The connection to the servers cannot be set up.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The proxy's client certificate has a common name, which the servers would treat as a user.
    #[error(
        "the certificate {file} (--cert) has the common name {name:?}, so the servers would treat \
         every client as that user: use a certificate without one"
    )]
    Named {
        /// The certificate file.
        file: String,
        /// The common name.
        name: String,
    },
    /// The metrics address is malformed.
    #[error("invalid URL {url:?} in --metrics-addr: {why}; expected http://host:port")]
    Metrics {
        /// The address as configured.
        url: String,
        /// The parse error.
        #[source]
        why: UrlError,
    },
    /// A resolver prefix is set, but the registration TTL is 0.
    #[error("invalid resolver-ttl 0: with --resolver-prefix, set --resolver-ttl to 1 or more")]
    Ttl,
}

/// A running gRPC proxy. Dropping it stops the proxy and closes all its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    metrics_addresses: Vec<SocketAddr>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy. Clients can connect when this returns, even if no server is reachable yet.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn bind(config: Config) -> Result<Self, StartError> {
        Self::bind_boxed(config).await
    }

    /// The trait object keeps this code from being compiled again in each crate that awaits it.
    #[inline(never)]
    fn bind_boxed(config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::listen(config))
    }

    async fn listen(config: Config) -> Result<Self, StartError> {
        let Registration { resolver_prefix, resolver_ttl, .. } = &config.registration;
        if !resolver_prefix.is_empty() && *resolver_ttl == 0 {
            return Err(StartError::Ttl);
        }
        let has_tls = config.server_tls != Settings::default();
        let urls =
            config.servers.resolve(if has_tls { "https" } else { "http" }, config.dns_wait).await?;
        let tls = listener_tls(&config)?;
        let connector = Connector {
            tls: upstream_tls(&config)?,
            cert_file: config.server_tls.cert_file.clone(),
        };
        let (listener, address) =
            listener::listen(&config.listen_addr, "--listen-addr", config.dns_wait).await?;
        for own in &listener.addresses {
            endpoints::reject_own_address(*own, &urls).await?;
        }
        let metrics_listeners = metrics_listeners(&config.metrics_addr, config.dns_wait).await?;

        let connection = connector.open(&urls).await?;
        let servers = Upstream::new(urls, connection, config.receive_bytes_max);
        let handlers = Arc::new(handlers(&config, servers.clone(), &connector.tls));
        let connection_options = ConnectionOptions {
            calls_max: config.max_concurrent_streams,
            keepalive: config.client_keepalive,
            ping_interval_min: config.client_ping_interval_min,
        };
        let mut tasks = JoinSet::new();
        if let Some(interval) = config.auto_sync_interval {
            let own = listener.addresses.clone();
            tasks.spawn(boxed(AutoSync::new(servers.clone(), connector, own).run(interval)));
        }
        if let Some(keepalive) = config.server_keepalive {
            tasks.spawn(boxed(servers.keep_alive(keepalive)));
        }
        let acceptor = tls.as_ref().map_or_else(Acceptor::default, |tls| tls.acceptor(false));
        tasks.spawn(boxed(serve(
            listener,
            acceptor,
            Router::All(Arc::clone(&handlers)),
            connection_options.clone(),
        )));
        let mut metrics_addresses = Vec::new();
        for (url, (listener, address)) in metrics_listeners {
            metrics_addresses.push(address);
            let tls = tls.as_ref().filter(|_| url.is_secure());
            let acceptor = tls.map_or_else(Acceptor::default, |tls| tls.acceptor(false));
            tasks.spawn(boxed(serve(
                listener,
                acceptor,
                Router::Monitoring(Arc::clone(&handlers)),
                connection_options.clone(),
            )));
        }
        tasks.spawn(boxed(Arc::clone(&handlers.members).register(handlers.renewals.clone())));
        tracing::info!(address = %address, "started gRPC proxy");
        Ok(Self { address, metrics_addresses, _tasks: tasks })
    }

    /// The address on which the proxy listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bound addresses of the listeners in [`Config::metrics_addr`].
    #[must_use]
    pub fn metrics(&self) -> &[SocketAddr] {
        &self.metrics_addresses
    }
}

/// The TLS context for the proxy's listeners; `None` without TLS.
fn listener_tls(config: &Config) -> Result<Option<TlsContext>, StartError> {
    let settings = config.client_tls.clone();
    let invalid = |error: &dyn std::fmt::Display| StartError::Settings(error.to_string());
    settings.check(TlsRole::Clients).map_err(|error| invalid(&error))?;
    config.protocol.check().map_err(|error| invalid(&error))?;
    if !settings.has_certificate() {
        if !settings.trusted_ca_file.is_empty() {
            return Err(invalid(
                &"--trusted-ca-file needs --cert-file and --key-file: without them the proxy \
                  serves clients without TLS and cannot verify their certificates. To verify the \
                  servers' certificates, use --cacert instead",
            ));
        }
        return Ok(None);
    }
    let host = config.listen_addr.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
    let dir = config.data_dir.join("fixtures").join("proxy");
    let years = config.self_signed_cert_validity;
    let settings = self_signed::complete(settings, TlsRole::Clients, &dir, vec![host], years)?;
    Ok(Some(TlsContext::open(TlsRole::Clients, settings, &config.protocol)?))
}

/// The TLS context for connections to the servers. Rejects a certificate with a common name.
fn upstream_tls(config: &Config) -> Result<TlsContext, StartError> {
    let settings = config.server_tls.clone();
    let invalid = |error: &dyn std::fmt::Display| StartError::Settings(error.to_string());
    settings.check(TlsRole::Servers).map_err(|error| invalid(&error))?;
    let file = settings.cert_file.clone();
    let tls = TlsContext::open(TlsRole::Servers, settings, &config.protocol)?;
    match tls.common_name() {
        Some(name) => Err(StartError::Named { file, name }),
        None => Ok(tls),
    }
}

/// Binds the listeners for `--metrics-addr`.
async fn metrics_listeners(
    addresses: &str,
    dns_wait: Duration,
) -> Result<Vec<(Url, (Listener, SocketAddr))>, StartError> {
    let urls = Urls::parse(addresses);
    let urls = urls.map_err(|why| StartError::Metrics { url: addresses.to_owned(), why })?;
    let mut listeners = Vec::new();
    for url in &urls {
        let address = url.as_str().split_once("://").map_or("", |(_, address)| address);
        listeners.push((url.clone(), listener::listen(address, "--metrics-addr", dns_wait).await?));
    }
    Ok(listeners)
}

fn handlers(config: &Config, servers: Upstream, tls: &TlsContext) -> Handlers {
    let (namespace, metrics) = (Namespace::new(&config.namespace), Arc::new(Metrics::default()));
    let (registration, dialler) = (config.registration.clone(), tls.dialler());
    Handlers {
        broadcasts: Broadcasts::new(servers.clone(), namespace.clone(), Arc::clone(&metrics)),
        renewals: Renewals::new(servers.clone(), Arc::clone(&metrics)),
        members: Arc::new(Members::new(registration, servers.clone(), namespace.clone())),
        monitoring: Monitoring {
            servers: servers.clone(),
            dialler,
            metrics,
            next_server: AtomicUsize::new(0),
        },
        servers,
        namespace,
        ordering: config.serializable_ordering.then(Ordering::default),
        send_bytes_max: config.send_bytes_max.filter(|bytes| *bytes <= messages::REQUEST_BYTES_MAX),
        log_calls: config.log_calls,
        profiles: config.profiles,
    }
}

/// Accepts and serves connections on one listener until the proxy is dropped.
async fn serve(
    listener: Listener,
    acceptor: Acceptor,
    router: Router,
    connection_options: ConnectionOptions,
) {
    let serve = |stream: TcpStream| {
        let (acceptor, router, connection_options) =
            (acceptor.clone(), router.clone(), connection_options.clone());
        async move {
            let metrics = router.metrics();
            metrics.clients.add(1);
            transport::serve(stream, acceptor, router, connection_options).await;
            metrics.clients.sub(1);
        }
    };
    listener::serve(listener, listener::connections_max(1), serve).await;
}
