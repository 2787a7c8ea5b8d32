//! Server configuration: [`Config`] and the types of its fields.
//!
//! These are plain values. Parsing flags, environment variables and configuration files is left to
//! the application.

mod archive;
mod auth;
mod cluster;
mod discovery;
mod exposure;
mod migration;
mod origin;
mod placement;
mod self_managed;
mod validate;

use std::path::PathBuf;
use std::time::Duration;

pub use archive::{ArchiveSettings, RestorePoint};
pub use auth::AuthSettings;
pub use cluster::{ClusterError, InitialCluster};
pub use discovery::{Discovery, Registry, RegistryUser, Service, Srv};
pub(crate) use exposure::{is_local, requires_certificates};
pub use migration::{Source, SourceUser};
pub(crate) use origin::{is_valid_origin, parse_origin};
pub use revd_archive::{Location as ArchiveLocation, Target as RestoreTarget};
pub use revd_member::auto_compaction::{AutoCompaction, CompactionMode};
pub use revd_member::{DEFAULT_QUOTA, MemberOptions, Reloadable};
pub use revd_net::tls::{Protocol, Settings as TlsSettings};
pub use revd_net::url::{Scheme, Url, UrlError, Urls};
pub use self_managed::{ClusterSize, SelfManaged};
pub use validate::Invalid;

use revd_member::MemberConfig;

use crate::ETCD_VERSION;

/// The values of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Start a new cluster.
    New,
    /// Join a running cluster.
    Existing,
}

impl ClusterState {
    /// The flag value: `new` or `existing`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            ClusterState::New => "new",
            ClusterState::Existing => "existing",
        }
    }
}

/// The configuration of a server. Most fields are named after etcd's flags.
///
/// [`Config::default`] is the configuration of `revd` without flags, which listens on localhost.
/// [`Config::new`] listens nowhere.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The name of this member.
    pub name: String,
    /// The directory that holds all files of this member.
    pub data_dir: PathBuf,
    /// The settings of Raft and of the storage.
    pub member: MemberOptions,
    /// The settings that [`Server::reconfigure`](crate::Server::reconfigure) can change.
    pub reloadable: Reloadable,
    /// The listen URLs for clients: TCP addresses or Unix sockets, with or without TLS. Two URLs
    /// that differ only in their scheme share a port.
    pub listen_client_urls: Urls,
    /// The client URLs to advertise to the cluster; may be empty.
    pub advertise_client_urls: Urls,
    /// The listen URLs for peers, in the same forms as `listen_client_urls`.
    pub listen_peer_urls: Urls,
    /// The listen URLs for HTTP without gRPC. If any are set, `listen_client_urls` serve only gRPC.
    pub listen_client_http_urls: Urls,
    /// Additional listen URLs for metrics and health checks; none by default.
    pub listen_metrics_urls: Urls,
    /// The listen URLs of the web console; none by default. A URL that is neither loopback nor a
    /// Unix socket needs TLS and authentication. Requires the cargo feature `console`.
    pub listen_console_urls: Urls,
    /// Whether the web console may change keys, members and alarms.
    pub console_allow_writes: bool,
    /// Whether other processes may listen on the same ports (`SO_REUSEPORT`).
    pub reuse_port: bool,
    /// The accepted `Host` names of clients' HTTP requests; any with `*`. If it is empty, only
    /// browsers are limited, to IP addresses and the server's own names.
    pub host_whitelist: Vec<String>,
    /// The origins that CORS allows, such as `https://pages.example:8443`; any with `*`.
    pub cors: Vec<String>,
    /// Whether to serve the JSON gateway under `/v3/`.
    pub json_gateway: bool,
    /// The peer URLs to advertise to the cluster.
    pub initial_advertise_peer_urls: Urls,
    /// The members of a new cluster, as `name=url,name=url`. A member with data uses it only to
    /// find the others after its own URL has changed.
    pub initial_cluster: String,
    /// Whether an operator has set `initial_cluster`. If it names only this member, at a new URL,
    /// the whole cluster has then moved. Otherwise only this member has.
    pub is_initial_cluster_set: bool,
    /// How to discover the initial cluster instead. Used only when the data directory is empty.
    pub discovery: Option<Discovery>,
    /// Lets the members manage the membership themselves, in place of the initial cluster.
    pub self_managed: Option<SelfManaged>,
    /// The credentials for [`Discovery::Registry`].
    pub registry_user: Option<RegistryUser>,
    /// The source cluster of a live migration. This cluster must have no data of its own.
    pub follow: Option<Source>,
    /// Whether a member without data bootstraps a new cluster or joins an existing one.
    pub initial_cluster_state: ClusterState,
    /// The cluster token, which is hashed into the initial member ids and the cluster id.
    pub initial_cluster_token: String,
    /// A warning is logged if a KV request takes longer than this.
    pub warning_request: Duration,
    /// The idle time after which the server pings a client; zero disables keepalive pings.
    pub keepalive_interval: Duration,
    /// How long a client may take to acknowledge a ping; zero disables keepalive pings.
    pub keepalive_timeout: Duration,
    /// The minimum interval between a client's pings. Three violations close its connection.
    pub keepalive_min_time: Duration,
    /// The maximum number of concurrent streams per connection; 0 and [`u32::MAX`] mean no limit.
    pub max_concurrent_streams: u32,
    /// Whether `/metrics` has a latency histogram for each gRPC method.
    pub extensive_metrics: bool,
    /// The idle time after which a watcher gets a progress notification, if it requested them. At
    /// least 100 ms; zero means 10 minutes.
    pub watch_progress_interval: Duration,
    /// Whether to serve CPU profiles under `/debug/pprof`. Requires the cargo feature `pprof`.
    pub profiling: bool,
    /// Whether to serve etcd's v2 API, which other clusters can also use for v2 discovery.
    pub enable_v2: bool,
    /// Token and password settings.
    pub auth: AuthSettings,
    /// A file with the password of the user `root`. If authentication is off, the server enables it
    /// with that password before it admits clients.
    pub root_password_file: Option<PathBuf>,
    /// Distributed tracing settings; `None`, the default, disables tracing.
    pub spans: Option<Spans>,
    /// A separate directory for the WAL, ideally on its own disk. By default the WAL is in the data
    /// directory. It takes effect at the first start, and the data directory remembers it.
    pub wal_dir: Option<PathBuf>,
    /// TLS settings for the client, metrics and console ports.
    pub client_tls: TlsSettings,
    /// TLS settings for the peer ports, and for connections to peers.
    pub peer_tls: TlsSettings,
    /// TLS versions and cipher suites, for all ports.
    pub tls: Protocol,
    /// The validity of self-signed certificates in years; must be positive.
    pub self_signed_cert_validity: u32,
    /// How long each step of the first start waits for DNS records that are missing or stale.
    pub dns_wait: Duration,
    /// The local IP address of connections to peers; by default the kernel chooses it.
    pub peer_source_address: Option<std::net::IpAddr>,
    /// Continuous backup; off by default.
    pub archive: Option<ArchiveSettings>,
}

/// Distributed tracing settings. Spans are exported with OTLP over gRPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spans {
    /// The collector, as `host:port`.
    pub address: String,
    /// The OpenTelemetry `service.name`.
    pub service_name: String,
    /// The OpenTelemetry `service.instance.id`; omitted if empty.
    pub instance_id: String,
    /// Calls to sample per million. A `traceparent` header from the client takes precedence.
    pub sampling_rate: u32,
}

fn local(port: u16) -> Urls {
    Urls::parse(&format!("http://localhost:{port}")).expect("the default URLs are well-formed")
}

impl Default for Config {
    fn default() -> Config {
        Config {
            name: "default".to_owned(),
            data_dir: PathBuf::from("default.revd"),
            member: MemberOptions::default(),
            reloadable: Reloadable::default(),
            listen_client_urls: local(2379),
            advertise_client_urls: local(2379),
            listen_peer_urls: local(2380),
            listen_client_http_urls: Urls::default(),
            listen_metrics_urls: Urls::default(),
            listen_console_urls: Urls::default(),
            console_allow_writes: false,
            reuse_port: false,
            host_whitelist: Vec::new(),
            cors: Vec::new(),
            json_gateway: true,
            initial_advertise_peer_urls: local(2380),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            is_initial_cluster_set: false,
            discovery: None,
            self_managed: None,
            registry_user: None,
            follow: None,
            initial_cluster_state: ClusterState::New,
            initial_cluster_token: "etcd-cluster".to_owned(),
            warning_request: Duration::from_millis(300),
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            keepalive_min_time: Duration::from_secs(5),
            max_concurrent_streams: u32::MAX,
            extensive_metrics: false,
            watch_progress_interval: Duration::from_secs(600),
            profiling: false,
            enable_v2: false,
            auth: AuthSettings::default(),
            root_password_file: None,
            spans: None,
            wal_dir: None,
            client_tls: TlsSettings::default(),
            peer_tls: TlsSettings::default(),
            tls: Protocol::default(),
            self_signed_cert_validity: 1,
            dns_wait: revd_net::dns::STARTUP_WAIT,
            peer_source_address: None,
            archive: None,
        }
    }
}

impl Config {
    /// The configuration of a single-member cluster without listeners. Unless the application adds
    /// listen URLs, it calls the server through [`Server::channel`](crate::Server::channel).
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Config {
        let (name, data_dir) = (name.into(), data_dir.into());
        let default = Config::default();
        // The URL only determines the member and cluster ids; it is never dialled.
        let initial_cluster = format!("{name}={}", default.initial_advertise_peer_urls);
        Config {
            name,
            data_dir,
            initial_cluster,
            listen_client_urls: Urls::default(),
            advertise_client_urls: Urls::default(),
            listen_peer_urls: Urls::default(),
            ..default
        }
    }

    /// The configuration of the member. It has the default dialler: the server replaces that
    /// after it has loaded the peer TLS files.
    #[must_use]
    pub fn member_config(&self) -> MemberConfig {
        MemberConfig {
            name: self.name.clone(),
            version: ETCD_VERSION.to_owned(),
            peer_urls: self.initial_advertise_peer_urls.to_strings(),
            client_urls: self.advertise_client_urls.to_strings(),
            options: self.member.clone(),
            is_self_managed: self.self_managed.is_some(),
            journal: self.archive.is_some(),
            ..MemberConfig::default()
        }
    }
}

/// The client memory budget in bytes; `None` if there is no limit.
pub(crate) fn client_bytes(settings: &Reloadable) -> Option<u64> {
    match settings.max_client_bytes {
        0 => Some(crate::limits::machine_memory() / 2),
        bytes => u64::try_from(bytes).ok(),
    }
}
