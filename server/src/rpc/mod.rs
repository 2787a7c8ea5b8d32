//! The services of etcd's interface, one file each.
//!
//! A service gets a [`Call`](crate::call::Call) and has it admitted ([`checks`]). Then it checks
//! the request itself, hands it to the member's `Handle`, and puts the answer under a header
//! ([`header`]). It holds no stored data and decides nothing itself. Calls are refused in etcd's
//! order, and only [`errors`] knows the words.
//!
//! Keys and values pass through without a copy. Those of a request are slices of the received
//! frame. Those of an answer were encoded by the key space when it read them from its pages.

mod answers;
pub(crate) mod audit;
mod auth;
mod backup;
pub mod checks;
mod cluster;
mod deferred;
mod election;
pub mod errors;
mod follow;
pub mod header;
mod health;
mod kv;
mod lease;
mod lock;
mod long;
mod maintenance;
mod queues;
mod range_stream;
mod read_limit;
mod slow;
mod watch;

use revd_member::Handle;

use crate::grpc::{Services, WeakServices};
use crate::hosted::Hosted;
use checks::Door;

/// How many bytes a received message may have beyond the largest request, for framing, metadata,
/// and requests that never reach the log (etcd's figure).
pub(crate) const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The largest message that a member receives, and the size from which watch responses are split.
pub(crate) fn receive_bytes_max(member: &Handle) -> usize {
    (member.options().max_request_bytes as usize).saturating_add(GRPC_OVERHEAD_BYTES)
}

/// One of each service.
pub(crate) struct All {
    /// The checks before all of them.
    pub(crate) door: Door,
    pub(crate) kv: kv::KvService,
    pub(crate) watch: watch::WatchService,
    pub(crate) lease: lease::LeaseService,
    pub(crate) cluster: cluster::ClusterService,
    pub(crate) maintenance: maintenance::MaintenanceService,
    pub(crate) auth: auth::AuthService,
    pub(crate) lock: lock::LockService,
    pub(crate) election: election::ElectionService,
    pub(crate) health: health::HealthService,
    pub(crate) follow: follow::FollowService,
}

impl All {
    /// `services` leads back to all of them, for those that call others.
    pub(crate) fn new(hosted: Hosted, services: WeakServices) -> Self {
        let migration = hosted.migration.clone();
        let door = Door::new(hosted);
        let queues = queues::Queues::new(door.clone(), services);
        Self {
            kv: kv::KvService::new(door.clone()),
            watch: watch::WatchService::new(door.clone()),
            lease: lease::LeaseService::new(door.clone()),
            cluster: cluster::ClusterService::new(door.clone()),
            maintenance: maintenance::MaintenanceService::new(door.clone()),
            auth: auth::AuthService::new(door.clone()),
            lock: lock::LockService::new(queues.clone()),
            election: election::ElectionService::new(queues),
            health: health::HealthService::new(door.clone()),
            follow: follow::FollowService::new(door.clone(), migration),
            door,
        }
    }
}

/// All services of a member as one. Must be called in the runtime that serves them.
pub fn routes(hosted: impl Into<Hosted>) -> Services {
    Services::new(hosted.into())
}
