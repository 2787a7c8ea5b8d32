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
pub(crate) mod setting_names;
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
pub use revd_member::DEFAULT_QUOTA;
pub use revd_member::auto_compaction::{AutoCompaction, CompactionMode};
pub use revd_net::tls::{Protocol, Settings as TlsSettings};
pub use revd_net::url::{Scheme, Url, UrlError, Urls};
pub use self_managed::{ClusterSize, SelfManaged};
pub use setting_names::name_flags_in_errors;
pub use validate::Invalid;

use revd_member::MemberConfig;

use crate::{ETCD_VERSION, limits};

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
    /// The accepted `Host` names of clients' HTTP requests; any if empty or `*`.
    pub host_whitelist: Vec<String>,
    /// The origins that CORS allows, such as `https://pages.example:8443`; any if empty or `*`.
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
    /// Whether to make this member a single-member cluster, keeping its data.
    pub force_new_cluster: bool,
    /// Whether to reject membership changes that put the quorum at risk.
    pub strict_reconfig_check: bool,
    /// The maximum number of learners in the cluster.
    pub max_learners: u32,
    /// Whether the leader automatically promotes learners that have caught up.
    pub promote_learners: bool,
    /// Whether this member, as a learner, serves clients and is never promoted automatically.
    pub read_replica: bool,
    /// Whether the leader gives up leadership if it makes less progress than its peers.
    pub hand_over_if_slow: bool,
    /// Leadership goes to a healthy voter with the highest priority.
    pub leader_priority: i32,
    /// The cluster token, which is hashed into the initial member ids and the cluster id.
    pub initial_cluster_token: String,
    /// The maximum size of an encoded proposal, in bytes.
    pub max_request_bytes: u32,
    /// The maximum number of operations in one branch of a transaction.
    pub max_txn_ops: u32,
    /// The leader's heartbeat interval in milliseconds; must be positive.
    pub heartbeat_interval: u32,
    /// The election timeout in milliseconds: at least 5 heartbeat intervals, and at most 50 s.
    pub election_timeout: u32,
    /// Whether a frozen or partitioned leader is replaced before the election timeout. With `None`,
    /// it is if `election_timeout` has its default value.
    pub fast_failover: Option<bool>,
    /// See [`MemberConfig::write_batch_interval`].
    pub write_batch_interval: Duration,
    /// The storage quota in bytes: 0 means the default, and a negative number no quota. See
    /// [`Config::quota`].
    pub quota_backend_bytes: i64,
    /// A warning is logged if applying entries or reading a range takes longer than this.
    pub warning_apply: Duration,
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
    /// The client memory budget in bytes: 0 means half of the machine's memory, and a negative
    /// number no limit. See [`Config::client_bytes`].
    pub max_client_bytes: i64,
    /// The auto-compaction mode and retention.
    pub auto_compaction: AutoCompaction,
    /// How many applied entries the Raft log retains for lagging followers.
    pub catch_up_entries: u32,
    /// Whether the leader replicates the remaining TTLs of leases.
    pub lease_checkpoint: bool,
    /// Whether `/metrics` has a latency histogram for each gRPC method.
    pub extensive_metrics: bool,
    /// The maximum number of applied entries between database checkpoints; must be positive.
    pub checkpoint_entries: u32,
    /// Whether to use Raft pre-vote, so that a member that returns from a partition does not depose
    /// the leader.
    pub pre_vote: bool,
    /// The interval of the corruption check, which compares this member's state hash with its
    /// peers'; zero disables it.
    pub comparison_interval: Duration,
    /// The idle time after which a watcher gets a progress notification, if it requested them. At
    /// least 100 ms; zero means 10 minutes.
    pub watch_progress_interval: Duration,
    /// The maximum number of revisions per compaction step, rounded up to whole pages of the
    /// history; 0 lets the member choose.
    pub compaction_batch: u32,
    /// The pause between compaction steps, at most a day; zero lets the member choose.
    pub compaction_pause: Duration,
    /// Whether to skip disk syncs. This is faster, but a machine failure can lose acknowledged
    /// writes, or all data.
    pub without_sync: bool,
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
    /// Whether the first election timeout is shortened once a quorum is connected.
    pub initial_election_tick_advance: bool,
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
            force_new_cluster: false,
            strict_reconfig_check: true,
            max_learners: 1,
            promote_learners: false,
            read_replica: false,
            hand_over_if_slow: true,
            leader_priority: 0,
            initial_cluster_token: "etcd-cluster".to_owned(),
            max_request_bytes: 1_572_864,
            max_txn_ops: 128,
            heartbeat_interval: 100,
            election_timeout: 1000,
            fast_failover: None,
            write_batch_interval: Duration::ZERO,
            quota_backend_bytes: 0,
            warning_apply: Duration::from_millis(100),
            warning_request: Duration::from_millis(300),
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            keepalive_min_time: Duration::from_secs(5),
            max_concurrent_streams: u32::MAX,
            max_client_bytes: 0,
            auto_compaction: AutoCompaction::default(),
            catch_up_entries: 5000,
            lease_checkpoint: false,
            extensive_metrics: false,
            checkpoint_entries: 10_000,
            pre_vote: true,
            comparison_interval: Duration::from_secs(60),
            watch_progress_interval: Duration::from_secs(600),
            compaction_batch: 0,
            compaction_pause: Duration::ZERO,
            without_sync: false,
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
            initial_election_tick_advance: true,
            peer_source_address: None,
            archive: None,
        }
    }
}

impl Config {
    /// Copies the settings that can change while the server runs.
    pub(crate) fn adopt(&mut self, other: &Self) {
        self.quota_backend_bytes = other.quota_backend_bytes;
        self.auto_compaction.clone_from(&other.auto_compaction);
        self.compaction_pause = other.compaction_pause;
        self.max_learners = other.max_learners;
        self.max_txn_ops = other.max_txn_ops;
        self.max_client_bytes = other.max_client_bytes;
    }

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
        let mut member = MemberConfig::default();
        member.name = self.name.clone();
        member.version = ETCD_VERSION.to_owned();
        member.peer_urls = self.initial_advertise_peer_urls.to_strings();
        member.client_urls = self.advertised_client_urls();
        member.heartbeat_interval = self.heartbeat_interval;
        member.election_timeout = self.election_timeout;
        member.max_request_bytes = self.max_request_bytes;
        member.quota_backend_bytes = self.quota_backend_bytes;
        member.catch_up_entries = self.catch_up_entries;
        member.slow_apply_threshold = self.warning_apply;
        member.auto_compaction = self.auto_compaction.clone();
        member.lease_checkpoint = self.lease_checkpoint;
        member.strict_reconfig_check = self.strict_reconfig_check;
        // A learner that is down must not keep a self-managed cluster from adding others.
        member.max_learners = match self.self_managed {
            Some(_) => self.max_learners.max(revd_replica::self_managed::SIZE_MAX),
            None => self.max_learners,
        };
        member.promote_learners = self.promote_learners;
        member.read_replica = self.read_replica;
        member.transfer_leadership_if_slow = self.hand_over_if_slow;
        member.leader_priority = self.leader_priority;
        member.force_new_cluster = self.force_new_cluster;
        member.checkpoint_entries = self.checkpoint_entries;
        member.pre_vote = self.pre_vote;
        member.consistency_check_interval = self.comparison_interval;
        member.compaction_batch = self.compaction_batch;
        member.compaction_pause = self.compaction_pause;
        member.write_batch_interval = self.write_batch_interval;
        member.no_sync = self.without_sync;
        member.fast_failover = self.has_fast_failover();
        member.initial_election_tick_advance = self.initial_election_tick_advance;
        member.recover_lost_entries = self.self_managed.is_some();
        member.journal = self.archive.is_some();
        member
    }

    /// The storage quota in bytes; `None` if there is none.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        self.member_config().quota()
    }

    /// The client memory budget in bytes; `None` if there is no limit.
    #[must_use]
    pub fn client_bytes(&self) -> Option<u64> {
        match self.max_client_bytes {
            0 => Some(limits::machine_memory() / 2),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// The timeout for writes, linearizable reads, and draining calls during graceful shutdown: 5 s
    /// plus two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.member_config().request_timeout()
    }

    /// The advertised client URLs as text, in order.
    #[must_use]
    pub fn advertised_client_urls(&self) -> Vec<String> {
        self.advertise_client_urls.to_strings()
    }

    /// Whether fast failover is enabled. See [`Config::fast_failover`].
    #[must_use]
    pub fn has_fast_failover(&self) -> bool {
        self.fast_failover.unwrap_or(self.election_timeout == Self::default().election_timeout)
    }

    /// The number of heartbeat intervals in an election timeout.
    #[must_use]
    pub fn election_ticks(&self) -> u32 {
        self.election_timeout / self.heartbeat_interval.max(1)
    }
}
