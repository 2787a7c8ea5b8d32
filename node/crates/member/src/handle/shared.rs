//! The state that the core thread (the member's event loop) shares with every `Handle`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Instant;

use parking_lot::RwLock;
use revd_mvcc::{Hub, View};
use revd_replica::identity::Placement;
use revd_replica::{Alarm, Machine, Member, PublishedPermissions, event_loop, v2};
use tokio::runtime::Handle as Runtime;

use super::long_reads::LongReads;
use super::{Channels, Inbox, Request, Statistics, Status};
use crate::clock::Clock;
use crate::config::{MemberConfig, Reloadable};
use crate::health::Health;
use crate::metric::storage::StorageMeters;
use crate::metric::{Counter, Durations, Meters, PromotionFailures};
use crate::peer::Deployment;
use crate::peer::client::PeerClient;
use crate::peer::{ConnectedPeers, Routes, SnapshotReceiver, Traffic};
use crate::poller::Poller;
use crate::throttle::CommitLatency;

/// The state that the core thread shares with all handles.
pub(crate) struct Shared {
    pub(crate) member_id: u64,
    pub(crate) inbox: Inbox<Request>,
    pub(crate) poller: Arc<Poller>,
    pub(crate) clock: Clock,
    pub(crate) fast_paths: Arc<event_loop::Shared<Channels>>,
    pub(crate) health: Health,
    pub(crate) config: MemberConfig,
    pub(crate) reloadable: RwLock<Reloadable>,
    pub(crate) view: View,
    pub(crate) hub: Hub,
    pub(crate) long_reads: LongReads,
    /// Measured while snapshots or backups are sent.
    pub(crate) commit_latency: Arc<CommitLatency>,
    pub(crate) permissions: PublishedPermissions,
    pub(crate) tenancy: revd_replica::tenancy::Tenancy,
    pub(crate) v2: v2::View,
    pub(crate) meters: Meters,
    pub(crate) storage_meters: StorageMeters,
    pub(crate) delayed_proposals: Counter,
    pub(crate) statistics: Statistics,
    pub(crate) durations: Durations,
    pub(crate) cluster: RwLock<ClusterState>,
    pub(crate) connected_peers: ConnectedPeers,
    pub(crate) peer_traffic: Traffic,
    pub(crate) promotion_failures: PromotionFailures,
    pub(crate) snapshot_receiver: SnapshotReceiver,
    pub(crate) routes: Routes,
    pub(crate) rpc_client: PeerClient,
    pub(crate) pending_proposals: Counter,
    pub(crate) db_size: AtomicI64,
    pub(crate) db_in_use: AtomicI64,
    /// When the member started.
    pub(crate) opened_at: Instant,
    /// A leader has been known at some time since the member started.
    pub(crate) has_had_leader: AtomicBool,
    pub(crate) journal: std::sync::OnceLock<revd_replica::journal::Journal>,
    /// In nanoseconds; see [`Handle::failover_threshold`](super::Handle::failover_threshold).
    pub(crate) failover_threshold: Counter,
    pub(crate) leader_suspicions: Counter,
    pub(crate) needless_elections: Counter,
    pub(crate) automatic_transfers: Counter,
}

/// Cluster state that the core thread publishes at most once per batch.
#[derive(Debug, Default)]
pub(crate) struct ClusterState {
    pub(crate) status: Status,
    pub(crate) members: Arc<Vec<Member>>,
    /// See [`Handle::generation`](super::Handle::generation).
    pub(crate) generation: u64,
    /// The IDs of removed members, sorted.
    pub(crate) removed: Arc<Vec<u64>>,
    pub(crate) alarms: Arc<Vec<Alarm>>,
    pub(crate) damage: Option<Arc<revd_mvcc::internal::DamageReport>>,
    pub(crate) cluster_version: Option<Arc<str>>,
    pub(crate) downgrade_target: Option<Arc<str>>,
    /// Whether a live migration is in progress.
    pub(crate) is_following: bool,
    /// Whether a live migration has been cut over.
    pub(crate) has_followed: bool,
    pub(crate) has_own_data: bool,
    pub(crate) is_recovering: bool,
    pub(crate) leaderless_since: Option<Instant>,
    /// See [`Handle::is_log_unused`](super::Handle::is_log_unused).
    pub(crate) is_log_unused: bool,
    /// The last entry in the Raft log.
    pub(crate) last: revd_raft::Position,
    pub(crate) migration: Option<Arc<revd_replica::MigrationState>>,
    /// Why the member stopped, unless the application stopped it.
    pub(crate) failure: Option<Arc<str>>,
}

impl ClusterState {
    pub(crate) fn set_leader(&mut self, leader: Option<revd_raft::NodeId>) {
        self.status.leader = leader.map_or(0, |id| id.0);
        self.leaderless_since =
            leader.is_none().then(|| self.leaderless_since.unwrap_or_else(Instant::now));
    }
}

impl Shared {
    pub(crate) fn new(
        config: &MemberConfig,
        reloadable: Reloadable,
        machine: &Machine,
        clock: Clock,
        health: Health,
        fast_paths: Arc<event_loop::Shared<Channels>>,
        member_id: u64,
    ) -> std::io::Result<Self> {
        let poller = Arc::new(Poller::new()?);
        let placement = || Placement::new(false, Vec::new(), config.peer_urls.clone());
        let deployment = config.deployment.clone().unwrap_or_else(|| Deployment::new(placement()));
        let routes = Routes::new(config, deployment);
        let monitor = health.clone();
        let on_chunk = Arc::new(move || monitor.with(|it, now| it.receiving_snapshot(now)));
        Ok(Self {
            member_id,
            poller: Arc::clone(&poller),
            inbox: Inbox::new(event_loop::QUEUE_LEN_MAX, move || poller.notify()),
            clock,
            health,
            fast_paths,
            config: config.clone(),
            reloadable: RwLock::new(reloadable),
            view: machine.view(),
            hub: machine.hub(),
            permissions: machine.permissions(),
            tenancy: machine.tenancy().clone(),
            v2: machine.v2().view().clone(),
            meters: Meters::default(),
            storage_meters: StorageMeters::default(),
            delayed_proposals: Counter::default(),
            statistics: Statistics::default(),
            durations: Durations::default(),
            cluster: RwLock::new(ClusterState {
                leaderless_since: Some(Instant::now()),
                ..ClusterState::default()
            }),
            connected_peers: ConnectedPeers::default(),
            peer_traffic: Traffic::default(),
            promotion_failures: PromotionFailures::default(),
            snapshot_receiver: SnapshotReceiver::new(machine.file().clone()).on_chunk(on_chunk),
            rpc_client: PeerClient::new(Runtime::current()).with_routes(routes.clone()),
            routes,
            pending_proposals: Counter::default(),
            db_size: AtomicI64::new(0),
            db_in_use: AtomicI64::new(0),
            long_reads: LongReads::default(),
            commit_latency: Arc::default(),
            opened_at: Instant::now(),
            has_had_leader: AtomicBool::new(false),
            journal: std::sync::OnceLock::new(),
            failover_threshold: Counter::default(),
            leader_suspicions: Counter::default(),
            needless_elections: Counter::default(),
            automatic_transfers: Counter::default(),
        })
    }
}
