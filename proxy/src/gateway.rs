//! Forwards connections of TCP to the servers of a cluster, which live, in turn.
//!
//! The bytes are not looked at, so clients and servers agree on TLS, users and all else by
//! themselves. The gateway can check the certificate of a server, with a handshake of its own
//! before each connection; otherwise nothing is checked, and the log says so.
//!
//! | what | bound | at the bound |
//! | --- | --- | --- |
//! | connections | two file descriptors each, 150 are kept | accepting pauses |
//! | bytes under way | [`BUFFER`] for each direction of a connection | the sender waits |
//! | time until a server answers | [`ANSWER`] | the next one is tried |

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use revd_net::connection::Connection;
use revd_net::tls::{Dialler, Protocol, Settings, Side, TlsError, Towards};
use revd_net::url::Url;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::ExtraOptions;
use crate::listener::{self, ListenError};
use crate::places::{self, PlaceError, Places};

/// How long a server may take to accept a connection.
pub const ANSWER: Duration = Duration::from_secs(5);

/// How many bytes of one direction are under way at a time.
pub const BUFFER: usize = 16 << 10;

/// What a gateway does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Where clients come, `host:port`.
    pub listen_addr: String,
    /// Where the servers are.
    pub places: Places,
    /// A file with the authorities of the servers' certificates. Without it, no certificate is
    /// checked.
    pub trusted_ca_file: String,
    /// How long a server that has failed comes after all others.
    pub retry_delay: Duration,
}

impl Default for Options {
    /// etcd's defaults.
    fn default() -> Self {
        Self {
            listen_addr: "127.0.0.1:23790".to_owned(),
            places: Places { endpoints: vec!["127.0.0.1:2379".to_owned()], discovery: None },
            trusted_ca_file: String::new(),
            retry_delay: Duration::from_secs(60),
        }
    }
}

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address is in use, or belongs to another machine.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// No servers are known.
    #[error(transparent)]
    Places(#[from] PlaceError),
    /// The authorities cannot be read.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A gateway that runs. It ends, with all its connections, when this is dropped.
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
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::start_with(options, ExtraOptions::default()).await
    }

    /// As [`Gateway::start`], with further options.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_with(options: Options, extra: ExtraOptions) -> Result<Self, StartError> {
        Self::start_boxed(options, extra.dns_wait).await
    }

    /// The trait object keeps this code from being compiled again in each crate that awaits it.
    #[inline(never)]
    fn start_boxed(
        options: Options,
        dns_wait: Duration,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::listen(options, dns_wait))
    }

    async fn listen(options: Options, dns_wait: Duration) -> Result<Self, StartError> {
        let servers = options.places.find("http", dns_wait).await?;
        let checks = checks(&options)?;
        let (listener, address) =
            listener::listen(&options.listen_addr, "--listen-addr", dns_wait).await?;
        for own in &listener.addresses {
            places::refuse_itself(*own, &servers).await?;
        }
        let names: Vec<&str> = servers.iter().map(Url::as_str).collect();
        tracing::info!(
            address = %address,
            endpoints = names.join(","),
            "ready to proxy client requests"
        );
        let servers = servers.into_iter().map(|url| Server { url, failed: Mutex::new(None) });
        let forwarder = Arc::new(Forwarder {
            servers: servers.collect(),
            turn: AtomicUsize::new(0),
            retry_delay: options.retry_delay,
            checks,
        });
        let task = tokio::spawn(async move {
            // An operator should hear now, and not from the first client, that nobody answers.
            let look = async { drop(forwarder.connect().await) };
            let forward = |client| Arc::clone(&forwarder).forward(client);
            let serve = listener::serve(listener, listener::most_clients(2), forward);
            tokio::join!(look, serve);
        });
        Ok(Self { address, task: task.abort_handle() })
    }

    /// The address on which the gateway listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// What checks the certificates of servers, if that is asked for.
fn checks(options: &Options) -> Result<Option<Dialler>, TlsError> {
    if options.trusted_ca_file.is_empty() {
        tracing::warn!(
            "the gateway checks no server's certificate: clients have to, or set --trusted-ca-file"
        );
        return Ok(None);
    }
    // The records of a domain are as good as the name server's word. The certificates of its
    // servers have the name of the domain, as in etcd.
    let server_name = options.places.discovery.as_ref().map(|found| found.domain.clone());
    let settings = Settings {
        trusted_ca_file: options.trusted_ca_file.clone(),
        server_name: server_name.unwrap_or_default().trim_end_matches('.').to_owned(),
        ..Settings::default()
    };
    Ok(Some(Side::open(Towards::Clients, settings, &Protocol::default())?.dialler()))
}

struct Server {
    url: Url,
    /// When it has last failed, unless it has answered since.
    failed: Mutex<Option<Instant>>,
}

struct Forwarder {
    servers: Vec<Server>,
    /// Which server is next, counted on for ever.
    turn: AtomicUsize,
    retry_delay: Duration,
    checks: Option<Dialler>,
}

impl Forwarder {
    /// The servers in the order in which they are tried: those that live in turn, then the others.
    fn order(&self) -> Vec<&Server> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.servers.len();
        let (behind, ahead) = self.servers.split_at(first);
        let (mut order, mut failed) = (Vec::new(), Vec::new());
        for server in ahead.iter().chain(behind) {
            let since = *server.failed.lock();
            let is_out = since.is_some_and(|since| since.elapsed() < self.retry_delay);
            if is_out { &mut failed } else { &mut order }.push(server);
        }
        order.append(&mut failed);
        order
    }

    /// A connection to the first server that answers. `None` if there is none, which is logged.
    async fn connect(&self) -> Option<Connection> {
        let mut failed = Vec::new();
        for server in self.order() {
            let reached = timeout(ANSWER, self.reach(&server.url)).await;
            let late = |_| Err(io::Error::other(format!("no answer within {ANSWER:?}")));
            match reached.unwrap_or_else(late) {
                Ok(connection) => {
                    *server.failed.lock() = None;
                    return Some(connection);
                }
                Err(error) => {
                    failed.push(format!("{}: {error}", server.url));
                    *server.failed.lock() = Some(Instant::now());
                }
            }
        }
        tracing::warn!(
            error = failed.join("; "),
            "no endpoint answers, so clients are turned away: check --endpoints and the servers"
        );
        None
    }

    async fn reach(&self, url: &Url) -> io::Result<Connection> {
        let (address, is_file) = match url.socket() {
            Some(path) => (path.to_owned(), true),
            None => (url.as_str().split_once("://").map_or("", |parts| parts.1).to_owned(), false),
        };
        if let Some(checks) = &self.checks {
            let scheme = if is_file { "unixs" } else { "https" };
            // What clients of etcd offer, so that every port takes part.
            checks.dial_offering(&format!("{scheme}://{address}"), &["h2", "http/1.1"]).await?;
        }
        let scheme = if is_file { "unix" } else { "http" };
        Connection::dial(&format!("{scheme}://{address}")).await
    }

    /// Carries the bytes of a client to a server and back, until both have no more to say.
    async fn forward(self: Arc<Self>, client: TcpStream) {
        let client = client.into_std().and_then(Connection::accepted);
        let (Ok(mut client), Some(mut server)) = (client, self.connect().await) else { return };
        let copied =
            tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER, BUFFER);
        if let Err(error) = copied.await {
            tracing::debug!(error = %error, "a forwarded connection has ended with an error");
        }
    }
}
