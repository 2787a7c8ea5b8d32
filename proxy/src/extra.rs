//! Proxy options that are passed to `start_with` in addition to
//! [`gateway::Options`](crate::gateway::Options) and [`grpc::Options`](crate::grpc::Options).

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Response, Uri};
use http_body_util::Full;

use crate::grpc::Keepalive;

/// Handles a request for a path under `/debug/pprof`.
pub type ProfileHandler = fn(Method, Uri) -> BoxFuture<'static, Response<Full<Bytes>>>;

/// Additional options for `start_with`. The gateway uses only `dns_wait`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExtraOptions {
    /// How long startup waits for SRV records to appear and for a listen address to resolve.
    pub dns_wait: Duration,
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

impl Default for ExtraOptions {
    /// Waits 60 s for DNS; everything else is off.
    fn default() -> Self {
        Self {
            dns_wait: revd_net::dns::STARTUP_WAIT,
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
