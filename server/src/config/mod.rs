//! The settings of a server as plain values, whether they come from flags, a file or a program.

mod auth;
mod cluster;
mod discovery;
mod follow;
pub(crate) mod setting_names;
mod validate;

use std::path::PathBuf;
use std::time::Duration;

pub use auth::AuthSettings;
pub use cluster::{ClusterError, InitialCluster};
pub use discovery::{Discovery, Registry, RegistryUser, Service, Srv};
pub use follow::{Source, SourceUser};
pub use revd_member::DEFAULT_QUOTA;
pub use revd_member::auto_compaction::{AutoCompaction, CompactionMode};
pub use revd_member::tls::{Protocol, Settings as TlsSettings};
pub use revd_member::url::{Scheme, Url, UrlError, Urls};
pub use setting_names::name_flags_in_errors;
pub use validate::Invalid;

use revd_member::Options;
use revd_member::tls::Dialler;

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
    /// The value as the flag has it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            ClusterState::New => "new",
            ClusterState::Existing => "existing",
        }
    }
}

/// The settings of a server. [`Config::default`] has those of a start without any flag.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The name of this member.
    pub name: String,
    /// The directory that holds all files of this member.
    pub data_dir: PathBuf,
    /// Where to listen for clients: addresses or Unix sockets, with TLS or without. Two URLs with
    /// one address and different schemes share a port.
    pub listen_client_urls: Urls,
    /// Where clients reach this member; may be empty.
    pub advertise_client_urls: Urls,
    /// Where to listen for other members, likewise.
    pub listen_peer_urls: Urls,
    /// Where to serve HTTP without gRPC. If there are such URLs, `listen_client_urls` serve gRPC
    /// alone.
    pub listen_client_http_urls: Urls,
    /// Where else to serve metrics and health checks, likewise; nowhere by default.
    pub listen_metrics_urls: Urls,
    /// Whether other processes may listen on the same ports (`SO_REUSEPORT`).
    pub reuse_port: bool,
    /// The host names under which HTTP requests of clients may come; all if empty or `*`.
    pub host_whitelist: Vec<String>,
    /// The web sites whose scripts may read the answers to HTTP requests, such as
    /// `https://pages.example:8443`; all if empty or `*`.
    pub cors: Vec<String>,
    /// Whether the services can be called with JSON over HTTP, below `/v3/`.
    pub json_gateway: bool,
    /// Where other members reach this one, at its first start.
    pub initial_advertise_peer_urls: Urls,
    /// The members of a new cluster, as `name=url,name=url`. Read only when the data directory is
    /// empty.
    pub initial_cluster: String,
    /// How to find the initial cluster instead. Used only when the data directory is empty.
    pub discovery: Option<Discovery>,
    /// Who reads and writes the keys of [`Discovery::Registry`].
    pub registry_user: Option<RegistryUser>,
    /// The cluster that this one follows until it takes its place. For a cluster without keys.
    pub follow: Option<Source>,
    /// Whether an empty data directory starts a cluster or joins one.
    pub initial_cluster_state: ClusterState,
    /// Whether this member goes on as the only one of its cluster, with the data that it has.
    pub force_new_cluster: bool,
    /// Whether changes of members that put the quorum at risk are refused.
    pub strict_reconfig_check: bool,
    /// Most learners that the cluster may have at one time.
    pub max_learners: u32,
    /// Whether a leader promotes learners by itself once they have caught up.
    pub promote_learners: bool,
    /// Whether a leader hands leadership over if its disk is slower than the other members' disks.
    pub hand_over_if_slow: bool,
    /// A part of what the ids of member and cluster are computed from.
    pub initial_cluster_token: String,
    /// Largest encoded proposal, in bytes.
    pub max_request_bytes: u32,
    /// Most operations in one branch of a transaction.
    pub max_txn_ops: u32,
    /// Time between two heartbeats of a leader, in milliseconds; above zero.
    pub heartbeat_interval: u32,
    /// How long a follower waits for a leader before it starts an election, in milliseconds; 5
    /// heartbeats to 50 s.
    pub election_timeout: u32,
    /// The storage quota in bytes, as given: 0 means the default, a negative number no quota. See
    /// [`Config::quota`].
    pub quota_backend_bytes: i64,
    /// A warning is logged when applying entries, or answering a range, takes longer.
    pub warning_apply: Duration,
    /// A warning is logged when a request of the key space takes longer.
    pub warning_request: Duration,
    /// After this long without traffic, the server pings a client; never if zero.
    pub keepalive_interval: Duration,
    /// How long a client may take to answer the ping. If zero, there are no pings.
    pub keepalive_timeout: Duration,
    /// How far the pings of a client have to be apart. Three that come sooner end its connection.
    pub keepalive_min_time: Duration,
    /// Most calls that one connection may have open; 0 and [`u32::MAX`] mean no limit.
    pub max_concurrent_streams: u32,
    /// How many bytes of memory clients may hold, as given: 0 means half of the machine's memory, a
    /// negative number no bound. See [`Config::client_bytes`].
    pub max_client_bytes: i64,
    /// Which history the member compacts by itself.
    pub auto_compaction: AutoCompaction,
    /// How many applied entries stay in the log for members that lag behind.
    pub catch_up_entries: u32,
    /// Whether the leader replicates the remaining time of its leases.
    pub lease_checkpoint: bool,
    /// Whether `/metrics` shows how long calls take.
    pub extensive_metrics: bool,
    /// How many applied entries lead to a checkpoint of the tree at the latest; above zero.
    pub checkpoint_entries: u32,
    /// Whether a member asks the others before it begins an election, so that one that was cut off
    /// does not depose a leader when it comes back.
    pub pre_vote: bool,
    /// The time between two comparisons of this member's state with the other members' states; zero
    /// means that it is never compared.
    pub comparison_interval: Duration,
    /// A watcher that asked for progress notifications gets one after this long without an event:
    /// at least 100 ms; 10 minutes if zero.
    pub watch_progress_interval: Duration,
    /// Most revisions that a compaction handles in one step, rounded up to whole pages of the
    /// history; 0 leaves it to the member.
    pub compaction_batch: u32,
    /// The pause between two steps of a compaction, at most a day; zero leaves it to the member.
    pub compaction_pause: Duration,
    /// Whether acknowledged writes may be lost when the machine fails, for the sake of speed.
    pub without_sync: bool,
    /// Whether profiles of the process are served under `/debug/pprof`.
    pub profiling: bool,
    /// Whether clients are served etcd's v2 API, and new clusters find each other through it.
    pub enable_v2: bool,
    /// How users log in.
    pub auth: AuthSettings,
    /// Where the spans of calls are sent; nowhere by default.
    pub spans: Option<Spans>,
    /// A directory of its own for the log, best on a disk of its own; by default the log is in the
    /// data directory. Counts at the first start; the data directory remembers it.
    pub wal_dir: Option<PathBuf>,
    /// The TLS options of the ports for clients and monitoring.
    pub client_tls: TlsSettings,
    /// The TLS options of the ports for other members, and of the connections to them.
    pub peer_tls: TlsSettings,
    /// The versions and cipher suites of TLS, on all ports.
    pub tls: Protocol,
    /// For how many years certificates are made that the server makes itself; above zero.
    pub self_signed_cert_validity: u32,
    /// How long each step of the first start waits for DNS records that are missing or stale.
    pub dns_wait: Duration,
    /// Whether the first election timeout is shortened once a quorum is connected.
    pub initial_election_tick_advance: bool,
    /// The local IP address of connections to peers; by default the kernel chooses it.
    pub peer_source_address: Option<std::net::IpAddr>,
}

/// How the spans of calls are exported, by OTLP over gRPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spans {
    /// The collector, as `host:port`.
    pub address: String,
    /// The name of the service that the spans belong to.
    pub service_name: String,
    /// What tells this member from others of the service; may be empty.
    pub instance_id: String,
    /// How many of a million calls are sampled, if the caller has not decided that.
    pub sampling_rate: u32,
}

impl Default for Config {
    fn default() -> Config {
        let local = |port| {
            let text = format!("http://localhost:{port}");
            Urls::parse(&text).expect("the default URLs are well-formed")
        };
        Config {
            name: "default".to_owned(),
            data_dir: PathBuf::from("default.revd"),
            listen_client_urls: local(2379),
            advertise_client_urls: local(2379),
            listen_peer_urls: local(2380),
            listen_client_http_urls: Urls::default(),
            listen_metrics_urls: Urls::default(),
            reuse_port: false,
            host_whitelist: Vec::new(),
            cors: Vec::new(),
            json_gateway: true,
            initial_advertise_peer_urls: local(2380),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            discovery: None,
            registry_user: None,
            follow: None,
            initial_cluster_state: ClusterState::New,
            force_new_cluster: false,
            strict_reconfig_check: true,
            max_learners: 1,
            promote_learners: false,
            hand_over_if_slow: true,
            initial_cluster_token: "etcd-cluster".to_owned(),
            max_request_bytes: 1_572_864,
            max_txn_ops: 128,
            heartbeat_interval: 100,
            election_timeout: 1000,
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
            spans: None,
            wal_dir: None,
            client_tls: TlsSettings::default(),
            peer_tls: TlsSettings::default(),
            tls: Protocol::default(),
            self_signed_cert_validity: 1,
            dns_wait: revd_net::dns::STARTUP_WAIT,
            initial_election_tick_advance: true,
            peer_source_address: None,
        }
    }
}

impl Config {
    /// The settings of a member that founds a cluster of its own and listens nowhere. The embedding
    /// program calls the member within the process, unless it sets URLs to listen on.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Config {
        let (name, data_dir) = (name.into(), data_dir.into());
        let default = Config::default();
        // The URL only goes into the ids of member and cluster. Nobody connects to it.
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

    /// The settings for the member behind the server. The server adds what dials other members with
    /// TLS, which needs files.
    #[must_use]
    pub fn member_options(&self) -> Options {
        Options {
            name: self.name.clone(),
            version: ETCD_VERSION.to_owned(),
            peer_urls: self.initial_advertise_peer_urls.to_strings(),
            client_urls: self.advertised_client_urls(),
            heartbeat_interval: self.heartbeat_interval,
            election_timeout: self.election_timeout,
            max_request_bytes: self.max_request_bytes,
            quota_backend_bytes: self.quota_backend_bytes,
            catch_up_entries: self.catch_up_entries,
            warning_apply: self.warning_apply,
            auto_compaction: self.auto_compaction.clone(),
            lease_checkpoint: self.lease_checkpoint,
            strict_reconfig_check: self.strict_reconfig_check,
            max_learners: self.max_learners,
            promote_learners: self.promote_learners,
            hand_over_if_slow: self.hand_over_if_slow,
            force_new_cluster: self.force_new_cluster,
            checkpoint_entries: self.checkpoint_entries,
            pre_vote: self.pre_vote,
            comparison_interval: self.comparison_interval,
            compaction_batch: self.compaction_batch,
            compaction_pause: self.compaction_pause,
            without_sync: self.without_sync,
            dialler: Dialler::default(),
        }
    }

    /// Bytes of storage at which growth is refused; `None` if there is no quota.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        self.member_options().quota()
    }

    /// Bytes of memory that clients may hold at one time; `None` if there is no bound.
    #[must_use]
    pub fn client_bytes(&self) -> Option<u64> {
        match self.max_client_bytes {
            0 => Some(limits::machine_memory() / 2),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// How long a write, a linearizable read, or the calls in progress at a stop may take: 5 s plus
    /// two election timeouts.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        self.member_options().request_timeout()
    }

    /// The advertised client URLs as text, in order.
    #[must_use]
    pub fn advertised_client_urls(&self) -> Vec<String> {
        self.advertise_client_urls.to_strings()
    }

    /// Heartbeats in an election timeout.
    #[must_use]
    pub fn election_ticks(&self) -> u32 {
        self.election_timeout / self.heartbeat_interval.max(1)
    }
}

impl From<Config> for Options {
    fn from(config: Config) -> Self {
        config.member_options()
    }
}
