//! The TCP gateway: a layer 4 proxy that forwards connections round robin to the reachable servers
//! of a cluster.
//!
//! The gateway does not inspect the traffic, so TLS and authentication are end to end between
//! client and server. If a CA file is configured, the gateway makes a TLS handshake of its own with
//! the server before it forwards each connection, to verify the server's certificate. Without a CA
//! file, it verifies nothing and logs a warning at startup.
//!
//! | resource | limit | at the limit |
//! | --- | --- | --- |
//! | connections | (file descriptor limit - 150) / 2 | no more are accepted until one closes |
//! | bytes in flight | [`BUFFER`] per connection and direction | backpressure on the sender |
//! | time to connect to a server | [`CONNECT_TIMEOUT`] | the next server is tried |

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use revd_net::connection::Connection;
use revd_net::task::boxed;
use revd_net::tls::{Dialler, Protocol, Settings, TlsContext, TlsError, TlsRole};
use revd_net::url::Url;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::Config;
use crate::endpoints::{self, EndpointError};
use crate::listener::{self, ListenError};

/// How long a server may take to accept a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The size in bytes of the copy buffer for each direction of a connection.
pub const BUFFER: usize = 16 << 10;

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The listen address is invalid, in use, or not local.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The server endpoints are missing or invalid.
    #[error(transparent)]
    Places(#[from] EndpointError),
    /// The CA bundle cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A running gateway. Dropping it stops the gateway and closes all its connections.
#[derive(Debug)]
pub struct Gateway {
    address: SocketAddr,
    task: AbortHandle,
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Gateway {
    /// Starts a gateway. Clients can connect when this returns.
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
        let servers = config.servers.resolve("http", config.dns_wait).await?;
        let verifier = verifier(&config)?;
        let (listener, address) =
            listener::listen(&config.listen_addr, "--listen-addr", config.dns_wait).await?;
        for own in &listener.addresses {
            endpoints::reject_own_address(*own, &servers).await?;
        }
        let names: Vec<&str> = servers.iter().map(Url::as_str).collect();
        tracing::info!(
            address = %address,
            endpoints = names.join(","),
            "ready to proxy client requests"
        );
        let servers = servers.into_iter().map(|url| Server { url, failed_at: Mutex::new(None) });
        let forwarder = Arc::new(Forwarder {
            servers: servers.collect(),
            next_server: AtomicUsize::new(0),
            retry_delay: config.retry_delay,
            verifier,
        });
        let task = tokio::spawn(boxed(async move {
            // Connect once at startup, so that unreachable servers are logged before the first
            // client arrives.
            let probe = async { drop(forwarder.connect().await) };
            let forward = |client| Arc::clone(&forwarder).forward(client);
            let serve = listener::serve(listener, listener::connections_max(2), forward);
            tokio::join!(probe, serve);
        }));
        Ok(Self { address, task: task.abort_handle() })
    }

    /// The address on which the gateway listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Returns a dialler that verifies server certificates, or `None` if no CA bundle is configured.
fn verifier(config: &Config) -> Result<Option<Dialler>, TlsError> {
    if config.server_tls.trusted_ca_file.is_empty() {
        tracing::warn!(
            "the gateway does not verify server certificates; set --trusted-ca-file to enable that"
        );
        return Ok(None);
    }
    // SRV records are not authenticated. As in etcd, the certificate of a discovered server must
    // therefore be valid for the discovery domain.
    let server_name = config.servers.discovery.as_ref().map(|found| found.domain.clone());
    let settings = Settings {
        trusted_ca_file: config.server_tls.trusted_ca_file.clone(),
        server_name: server_name.unwrap_or_default().trim_end_matches('.').to_owned(),
        ..Settings::default()
    };
    Ok(Some(TlsContext::open(TlsRole::Clients, settings, &Protocol::default())?.dialler()))
}

struct Server {
    url: Url,
    /// When the latest connection attempt failed; `None` if it succeeded.
    failed_at: Mutex<Option<Instant>>,
}

struct Forwarder {
    servers: Vec<Server>,
    /// The round-robin counter, taken modulo the number of servers.
    next_server: AtomicUsize,
    retry_delay: Duration,
    verifier: Option<Dialler>,
}

impl Forwarder {
    /// Returns the servers in the order to try them: round robin, with recently failed ones last.
    fn order(&self) -> Vec<&Server> {
        let first = self.next_server.fetch_add(1, Ordering::Relaxed) % self.servers.len();
        let (before, after) = self.servers.split_at(first);
        let (mut order, mut failed) = (Vec::new(), Vec::new());
        for server in after.iter().chain(before) {
            let since = *server.failed_at.lock();
            let is_backing_off = since.is_some_and(|since| since.elapsed() < self.retry_delay);
            if is_backing_off { &mut failed } else { &mut order }.push(server);
        }
        order.append(&mut failed);
        order
    }

    /// Connects to the first reachable server. Logs a warning and returns `None` if there is none.
    async fn connect(&self) -> Option<Connection> {
        let mut failed = Vec::new();
        for server in self.order() {
            let dialled = timeout(CONNECT_TIMEOUT, self.dial(&server.url)).await;
            let timed_out =
                |_| Err(io::Error::other(format!("timed out after {CONNECT_TIMEOUT:?}")));
            match dialled.unwrap_or_else(timed_out) {
                Ok(connection) => {
                    *server.failed_at.lock() = None;
                    return Some(connection);
                }
                Err(error) => {
                    failed.push(format!("{}: {error}", server.url));
                    *server.failed_at.lock() = Some(Instant::now());
                }
            }
        }
        tracing::warn!(
            error = failed.join("; "),
            "no endpoint is reachable, so client connections are closed; check --endpoints and \
             the servers"
        );
        None
    }

    async fn dial(&self, url: &Url) -> io::Result<Connection> {
        let (address, is_unix_socket) = match url.socket() {
            Some(path) => (path.to_owned(), true),
            None => (url.as_str().split_once("://").map_or("", |parts| parts.1).to_owned(), false),
        };
        if let Some(verifier) = &self.verifier {
            let scheme = if is_unix_socket { "unixs" } else { "https" };
            // Offer the same ALPN protocols as etcd clients, so that any client port accepts the
            // handshake.
            verifier.dial_offering(&format!("{scheme}://{address}"), &["h2", "http/1.1"]).await?;
        }
        let scheme = if is_unix_socket { "unix" } else { "http" };
        Connection::dial(&format!("{scheme}://{address}")).await
    }

    /// Copies bytes between a client and a server until both directions are closed.
    async fn forward(self: Arc<Self>, client: TcpStream) {
        let client = client.into_std().and_then(Connection::accepted);
        let (Ok(mut client), Some(mut server)) = (client, self.connect().await) else { return };
        let copied =
            tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER, BUFFER);
        if let Err(error) = copied.await {
            tracing::debug!(error = %error, "a forwarded connection failed");
        }
    }
}
