//! The configuration of the gateway and of the gRPC proxy.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, Uri};
use http_body_util::Full;
use revd_net::tls::{Protocol, Settings};

use crate::Endpoints;
use crate::grpc::{CALLS, Keepalive, Registration};

/// Handles a request for a path under `/debug/pprof`.
pub type ProfileHandler = fn(Method, Uri) -> BoxFuture<'static, Response<Full<Bytes>>>;

/// The configuration of a [`Gateway`](crate::gateway::Gateway) or a [`Proxy`](crate::grpc::Proxy).
///
/// The gateway does not look into connections, so it uses only `listen_addr`, `servers`,
/// `dns_wait`, `retry_delay` and the CA file of `server_tls`.
#[derive(Clone, Debug)]
pub struct Config {
    /// The address to listen on for clients, as `host:port`.
    pub listen_addr: String,
    /// The servers to forward to.
    pub servers: Endpoints,
    /// How long startup waits for SRV records to appear and for a listen address to resolve.
    pub dns_wait: Duration,
    /// How long after a failed connection attempt the gateway tries a server only as a last resort.
    pub retry_delay: Duration,
    /// The TLS settings for connections to the servers. If any is set, the gRPC proxy uses TLS for
    /// endpoints without a scheme. The gateway verifies the servers only if there is a CA file.
    pub server_tls: Settings,
    /// The TLS settings for connections from clients.
    pub client_tls: Settings,
    /// The TLS versions and cipher suites, for both clients and servers.
    pub protocol: Protocol,
    /// The directory in which the proxy stores its self-signed certificate.
    pub data_dir: PathBuf,
    /// The validity of the self-signed certificate, in years.
    pub self_signed_cert_validity: u32,
    /// Comma-separated URLs of additional listeners that serve only metrics and health checks; may
    /// be empty.
    pub metrics_addr: String,
    /// A prefix that is added to all client keys before they reach the servers.
    pub namespace: String,
    /// How the proxy advertises itself in `MemberList` responses.
    pub registration: Registration,
    /// The maximum number of concurrent calls per connection.
    pub max_concurrent_streams: u32,
    /// The interval and timeout of HTTP/2 keepalive pings to idle clients; `None` disables them.
    pub client_keepalive: Option<Keepalive>,
    /// How often the endpoints are replaced by the client URLs of the cluster's voting members.
    pub auto_sync_interval: Option<Duration>,
    /// The size limit for the uncompressed request of a unary or server-streaming call. A limit
    /// above 64 MiB is not enforced by the proxy.
    pub send_bytes_max: Option<usize>,
    /// The size limit for a message received from a server.
    pub receive_bytes_max: Option<usize>,
    /// Whether a serializable read never returns an older revision than an earlier response did.
    pub serializable_ordering: bool,
    /// How often the current server is probed, and how long it may take to respond.
    pub server_keepalive: Option<Keepalive>,
    /// The minimum time between a client's pings.
    pub client_ping_interval_min: Option<Duration>,
    /// Whether each gRPC call is logged, without its messages.
    pub log_calls: bool,
    /// Serves `/debug/pprof` on the client port.
    pub profiles: Option<ProfileHandler>,
}

impl Default for Config {
    /// etcd's defaults.
    fn default() -> Self {
        let keepalive =
            Keepalive { interval: Duration::from_secs(7200), timeout: Duration::from_secs(20) };
        Self {
            listen_addr: "127.0.0.1:23790".to_owned(),
            servers: Endpoints { endpoints: vec!["127.0.0.1:2379".to_owned()], discovery: None },
            dns_wait: revd_net::dns::STARTUP_WAIT,
            retry_delay: Duration::from_secs(60),
            server_tls: Settings::default(),
            client_tls: Settings::default(),
            protocol: Protocol::default(),
            data_dir: "default.proxy".into(),
            self_signed_cert_validity: 1,
            metrics_addr: String::new(),
            namespace: String::new(),
            registration: Registration {
                advertise_client_url: "127.0.0.1:23790".to_owned(),
                ..Registration::default()
            },
            max_concurrent_streams: CALLS,
            client_keepalive: Some(keepalive),
            auto_sync_interval: None,
            send_bytes_max: None,
            receive_bytes_max: None,
            serializable_ordering: false,
            server_keepalive: None,
            client_ping_interval_min: None,
            log_calls: false,
            profiles: None,
        }
    }
}
