//! The gRPC services of the etcd v3 API, one module per service.
//!
//! A handler receives a [`Call`](crate::grpc::call::Call), runs the admission checks ([`checks`]),
//! validates the request, passes it to the member's `Handle`, and adds a response header
//! ([`header`]). Services hold no stored data. They check for errors in etcd's order, and take
//! etcd's error messages from [`crate::errors`].
//!
//! Keys and values are not copied. In a request, they are slices of the received frame. In a
//! response, they stay in the protobuf encoding that the storage layer produced when it read them.

mod auth;
mod backup;
pub(crate) mod blocking;
pub(crate) mod checks;
pub(crate) mod cluster;
mod deferred;
mod dispatch;
mod downgrade;
mod election;
mod forward;
pub(crate) mod header;
mod health;
mod kv;
mod large_response;
mod leader_required;
mod lease;
mod lock;
mod maintenance;
mod migration;
mod monitoring;
mod range_stream;
mod read_limit;
mod report;
mod responses;
mod server_context;
mod slow_requests;
mod tenancy;
mod wait_queues;
mod watch;
pub(crate) mod writes;

use revd_member::Handle;

use crate::grpc::{Services, WeakServices};
use crate::limits::GRPC_OVERHEAD_BYTES;
use checks::ServiceContext;
pub(crate) use dispatch::start;
pub use downgrade::PREVIOUS_RELEASE;
pub(crate) use server_context::ServerContext;

/// The maximum size of a received message. Watch responses are fragmented at the same size.
pub(crate) fn receive_bytes_max(member: &Handle) -> usize {
    (member.options().max_request_bytes as usize).saturating_add(GRPC_OVERHEAD_BYTES)
}

/// All gRPC services of a member.
pub(crate) struct ServiceSet {
    /// The state and checks that the services share.
    pub(crate) context: ServiceContext,
    pub(crate) kv: kv::KvService,
    pub(crate) watch: watch::WatchService,
    pub(crate) lease: lease::LeaseService,
    pub(crate) cluster: cluster::ClusterService,
    pub(crate) maintenance: maintenance::MaintenanceService,
    pub(crate) auth: auth::AuthService,
    pub(crate) lock: lock::LockService,
    pub(crate) election: election::ElectionService,
    pub(crate) health: health::HealthService,
    pub(crate) migration: migration::MigrationService,
    pub(crate) tenancy: tenancy::TenancyService,
}

impl ServiceSet {
    /// Lock and Election use `services` to call the other services in process.
    pub(crate) fn new(server: ServerContext, services: WeakServices) -> Self {
        let (migration, budget) = (server.migration.clone(), server.traffic.budget.clone());
        let context = ServiceContext::new(server);
        let queues = wait_queues::WaitQueues::new(context.clone(), services);
        Self {
            kv: kv::KvService::new(context.clone()),
            watch: watch::WatchService::new(context.clone()),
            lease: lease::LeaseService::new(context.clone()),
            cluster: cluster::ClusterService::new(context.clone()),
            maintenance: maintenance::MaintenanceService::new(context.clone()),
            auth: auth::AuthService::new(context.clone()),
            lock: lock::LockService::new(queues.clone()),
            election: election::ElectionService::new(queues),
            health: health::HealthService::new(context.clone()),
            migration: migration::MigrationService::new(context.clone(), migration),
            tenancy: tenancy::TenancyService::new(context.clone(), budget),
            context,
        }
    }
}

/// Creates the gRPC services of a member. Must be called in the tokio runtime that serves them.
pub fn routes(server: impl Into<ServerContext>) -> Services {
    Services::new(server.into())
}
