//! Answers etcd's gRPC API before a cluster, for very many clients.
//!
//! ```text
//!              ┌ Watch ──────────► watch: one at the servers for all on the same keys ─┐
//! front ─ calls┼ LeaseKeepAlive ─► renewals: one stream for all ───────────────────────┼─ servers
//!              └ all others ─────► as they are, or with the keys of a namespace ───────┘
//! ```
//!
//! A call goes to the servers in the name of its caller: with its token, never with a name in the
//! proxy's own certificate. So that certificate must have none. A client's certificate ends at the
//! proxy: a user that is known by it alone has to log in.
//!
//! Answers are not cached. A serializable read may be old, but never older than one that the same
//! client has had; with several proxies and servers, a cache could not promise that.

mod auto_sync;
mod call_log;
mod calls;
mod front;
mod identity;
mod members;
mod memory;
mod messages;
mod meters;
mod namespace;
mod ordering;
mod pages;
mod renewals;
mod response_limit;
mod txn_size;
mod upstream;
mod watch;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures_util::future::BoxFuture;
use revd_client::ConnectError;
use revd_net::tls::{Acceptor, Protocol, Settings, Side, TlsError, Towards, self_made};
use revd_net::url::{Url, UrlError, Urls};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::ExtraOptions;
use crate::listener::{self, ListenError, Listener};
use crate::places::{self, PlaceError, Places};
use auto_sync::AutoSync;
use calls::{Calls, Door};
use front::Rules;
use members::Members;
use meters::Meters;
use namespace::Namespace;
use ordering::Ordering;
use pages::Pages;
use renewals::Renewals;
use upstream::{Connector, Upstream};
use watch::Feeds;

pub use front::{CALL_WINDOW, CALLS, CONNECTION_WINDOW, UNSENT};
pub use members::Registration;
pub use renewals::{IDLE, OF_A_CALL, ON_A_STREAM};
pub use watch::{BYTES, MESSAGES, WATCHES};

/// How many bytes of an answer the proxy takes from a server while the client does not take them.
pub const ANSWER_WINDOW: u32 = 256 << 10;

/// How a proxy finds out that a silent client has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// A client that says nothing for so long is asked for a sign of life.
    pub interval: Duration,
    /// So much time it has to give it.
    pub timeout: Duration,
}

/// What a proxy does.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where clients come, `host:port`.
    pub listen_addr: String,
    /// URLs with a port for monitoring alone, with commas between them; none if empty.
    pub metrics_addr: String,
    /// Where the servers are.
    pub places: Places,
    /// What all keys of clients begin with at the servers.
    pub namespace: String,
    /// What clients are told of proxies.
    pub registration: Registration,
    /// TLS towards clients.
    pub clients: Settings,
    /// TLS towards the servers. An address without a scheme has TLS if anything is set here.
    pub servers: Settings,
    /// The versions and cipher suites of both.
    pub protocol: Protocol,
    /// Where a certificate is kept that the proxy makes for itself, and for how many years it is
    /// made.
    pub data_dir: PathBuf,
    /// As `data_dir`.
    pub self_signed_cert_validity: u32,
    /// How many calls a client may have open, if not [`CALLS`].
    pub max_concurrent_streams: Option<u32>,
    /// Whether silent clients are asked for signs of life.
    pub keepalive: Option<Keepalive>,
}

impl Default for Options {
    /// etcd's defaults.
    fn default() -> Self {
        let keepalive =
            Keepalive { interval: Duration::from_secs(7200), timeout: Duration::from_secs(20) };
        Self {
            listen_addr: "127.0.0.1:23790".to_owned(),
            metrics_addr: String::new(),
            places: Places { endpoints: vec!["127.0.0.1:2379".to_owned()], discovery: None },
            namespace: String::new(),
            registration: Registration {
                advertise_client_url: "127.0.0.1:23790".to_owned(),
                ..Registration::default()
            },
            clients: Settings::default(),
            servers: Settings::default(),
            protocol: Protocol::default(),
            data_dir: "default.proxy".into(),
            self_signed_cert_validity: 1,
            max_concurrent_streams: None,
            keepalive: Some(keepalive),
        }
    }
}

/// Why a proxy cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// An address is in use, or belongs to another machine.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// No servers are known.
    #[error(transparent)]
    Places(#[from] PlaceError),
    /// A certificate, a key or a list cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Options for TLS do not go together.
    #[error("the options for TLS do not go together: {0}")]
    Settings(String),
    /// The servers cannot be dialled.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The certificate for the servers names somebody.
    #[error(
        "the certificate {file} (--cert) has the common name {name:?}, so the servers would take \
         every client for that user: use a certificate without one"
    )]
    Named {
        /// The file with the certificate.
        file: String,
        /// The name.
        name: String,
    },
    /// The address for monitoring is malformed.
    #[error("--metrics-addr {url:?} is no URL: {why}; write it as http://host:port")]
    Metrics {
        /// The address as it was given.
        url: String,
        /// What is wrong with it.
        #[source]
        why: UrlError,
    },
    /// Proxies would register for no time.
    #[error("invalid resolver-ttl 0: with --resolver-prefix, set --resolver-ttl to 1 or more")]
    Ttl,
}

/// A proxy that runs. It ends, with all its connections, when this is dropped.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    metrics: Vec<SocketAddr>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy. Clients can connect when this returns, also before any server answers.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(options: Options) -> Result<Self, StartError> {
        Self::start_with(options, ExtraOptions::default()).await
    }

    /// As [`Proxy::start`], with further options.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start_with(options: Options, extra: ExtraOptions) -> Result<Self, StartError> {
        Self::start_boxed(options, extra).await
    }

    /// The trait object keeps this code from being compiled again in each crate that awaits it.
    #[inline(never)]
    fn start_boxed(
        options: Options,
        extra: ExtraOptions,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::listen(options, extra))
    }

    async fn listen(options: Options, extra: ExtraOptions) -> Result<Self, StartError> {
        let Registration { resolver_prefix, resolver_ttl, .. } = &options.registration;
        if !resolver_prefix.is_empty() && *resolver_ttl == 0 {
            return Err(StartError::Ttl);
        }
        let has_tls = options.servers != Settings::default();
        let urls =
            options.places.find(if has_tls { "https" } else { "http" }, extra.dns_wait).await?;
        let side = clients_side(&options)?;
        let connector = Connector {
            side: servers_side(&options)?,
            cert_file: options.servers.cert_file.clone(),
        };
        let (listener, address) =
            listener::listen(&options.listen_addr, "--listen-addr", extra.dns_wait).await?;
        for own in &listener.addresses {
            places::refuse_itself(*own, &urls).await?;
        }
        let monitoring = monitoring(&options.metrics_addr, extra.dns_wait).await?;

        let connection = connector.open(&urls).await?;
        let servers = Upstream::new(urls, connection, extra.receive_bytes_max);
        let calls = Arc::new(calls(&options, &extra, servers.clone(), &connector.side));
        let rules = Rules {
            calls: options.max_concurrent_streams.unwrap_or(CALLS),
            keepalive: options.keepalive,
            ping_interval_min: extra.client_ping_interval_min,
        };
        let mut tasks = JoinSet::new();
        if let Some(interval) = extra.auto_sync_interval {
            let own = listener.addresses.clone();
            tasks.spawn(AutoSync::new(servers.clone(), connector, own).run(interval));
        }
        if let Some(keepalive) = extra.server_keepalive {
            tasks.spawn(servers.keep_alive(keepalive));
        }
        let acceptor = side.as_ref().map_or_else(Acceptor::default, |side| side.acceptor(false));
        tasks.spawn(serve(listener, acceptor, Door::All(Arc::clone(&calls)), rules.clone()));
        let mut metrics = Vec::new();
        for (url, (listener, address)) in monitoring {
            metrics.push(address);
            let side = side.as_ref().filter(|_| url.is_secure());
            let acceptor = side.map_or_else(Acceptor::default, |side| side.acceptor(false));
            tasks.spawn(serve(listener, acceptor, Door::Pages(Arc::clone(&calls)), rules.clone()));
        }
        tasks.spawn(Arc::clone(&calls.members).register(calls.renewals.clone()));
        tracing::info!(address = %address, "started gRPC proxy");
        Ok(Self { address, metrics, _tasks: tasks })
    }

    /// The address on which the proxy listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The addresses for monitoring alone.
    #[must_use]
    pub fn metrics(&self) -> &[SocketAddr] {
        &self.metrics
    }
}

/// What the ports show to clients; `None` without TLS.
fn clients_side(options: &Options) -> Result<Option<Side>, StartError> {
    let settings = options.clients.clone();
    let refused = |error: &dyn std::fmt::Display| StartError::Settings(error.to_string());
    settings.check(Towards::Clients).map_err(|error| refused(&error))?;
    options.protocol.check().map_err(|error| refused(&error))?;
    if !settings.has_certificate() {
        if !settings.trusted_ca_file.is_empty() {
            return Err(refused(
                &"--trusted-ca-file needs --cert-file and --key-file, or the proxy would serve \
                  every client without TLS; the CA of the servers is --cacert",
            ));
        }
        return Ok(None);
    }
    let host = options.listen_addr.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
    let dir = options.data_dir.join("fixtures").join("proxy");
    let years = options.self_signed_cert_validity;
    let settings = self_made::complete(settings, Towards::Clients, &dir, vec![host], years)?;
    Ok(Some(Side::open(Towards::Clients, settings, &options.protocol)?))
}

/// What the servers are shown.
fn servers_side(options: &Options) -> Result<Side, StartError> {
    let settings = options.servers.clone();
    let refused = |error: &dyn std::fmt::Display| StartError::Settings(error.to_string());
    settings.check(Towards::Servers).map_err(|error| refused(&error))?;
    let file = settings.cert_file.clone();
    let side = Side::open(Towards::Servers, settings, &options.protocol)?;
    match side.common_name() {
        Some(name) => Err(StartError::Named { file, name }),
        None => Ok(side),
    }
}

/// Listens on the addresses for monitoring.
async fn monitoring(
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

fn calls(options: &Options, extra: &ExtraOptions, servers: Upstream, side: &Side) -> Calls {
    let (namespace, meters) = (Namespace::new(&options.namespace), Arc::new(Meters::default()));
    let (registration, dialler) = (options.registration.clone(), side.dialler());
    Calls {
        feeds: Feeds::new(servers.clone(), namespace.clone(), Arc::clone(&meters)),
        renewals: Renewals::new(servers.clone(), Arc::clone(&meters)),
        members: Arc::new(Members::new(registration, servers.clone(), namespace.clone())),
        pages: Pages { servers: servers.clone(), dialler, meters, turn: AtomicUsize::new(0) },
        servers,
        namespace,
        ordering: extra.serializable_ordering.then(Ordering::default),
        send_bytes_max: extra.send_bytes_max.filter(|bytes| *bytes <= messages::LARGEST),
        log_calls: extra.log_calls,
        profiles: extra.profiles,
    }
}

/// Serves a port for as long as the proxy lives.
async fn serve(listener: Listener, acceptor: Acceptor, door: Door, rules: Rules) {
    let serve = |stream: TcpStream| {
        let (acceptor, door, rules) = (acceptor.clone(), door.clone(), rules.clone());
        async move {
            let meters = door.meters();
            meters.clients.add(1);
            front::serve(stream, acceptor, door, rules).await;
            meters.clients.sub(1);
        }
    };
    listener::serve(listener, listener::most_clients(1), serve).await;
}
