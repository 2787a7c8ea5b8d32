//! [`ServerContext`]: the member, configuration and call metrics that a server's gRPC and HTTP
//! handlers share.

use std::sync::Arc;

use revd_member::Handle;

use crate::archive::ArchiveStatus;
use crate::config::Config;
use crate::grpc::Traffic;
use crate::limits::FreeSpace;
use crate::migration::Migration;
use crate::observability::HealthResults;
use crate::observability::traces::Tracer;
use crate::self_managed::MembershipStatus;
use crate::tls::ServerTls;
use crate::transport::shutdown::Stopper;

/// A running member and the server state that belongs to it. Cheap to clone.
#[derive(Clone)]
pub struct ServerContext {
    /// The handle to the member.
    pub member: Handle,
    /// The server configuration.
    pub config: Arc<Config>,
    /// The results of health checks.
    pub verdicts: Arc<HealthResults>,
    /// Call and message counters for each method.
    pub traffic: Arc<Traffic>,
    /// Samples calls for distributed tracing, if that is enabled.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// The server's TLS state; `None` for a server without listeners.
    pub(crate) tls: Option<ServerTls>,
    /// The member's part in a live migration; `None` for a server without listeners.
    pub(crate) migration: Option<Migration>,
    /// What self-managed membership waits for, if it is enabled.
    pub(crate) membership: Option<MembershipStatus>,
    /// The state of the archive, if the member has a journal.
    pub(crate) archive: ArchiveStatus,
    pub(crate) free_space: FreeSpace,
}

impl ServerContext {
    /// Creates the context for a member, with all counters at zero.
    #[must_use]
    pub fn new(member: Handle, config: Arc<Config>) -> Self {
        let traffic = Arc::new(Traffic::new(config.extensive_metrics));
        Self {
            member,
            config,
            verdicts: Arc::default(),
            free_space: FreeSpace::default(),
            traffic,
            tracer: None,
            tls: None,
            migration: None,
            membership: None,
            archive: ArchiveStatus::default(),
        }
    }

    /// Starts distributed tracing, if it is configured. Spans are exported on the current runtime
    /// until `stopper` shuts the server down.
    pub(crate) fn with_tracing(mut self, stopper: &Stopper) -> Self {
        let spans = self.config.spans.as_ref();
        self.tracer = spans.map(|settings| Tracer::start(settings, stopper.share()));
        self
    }
}

/// Uses the default configuration.
impl From<Handle> for ServerContext {
    fn from(member: Handle) -> Self {
        Self::new(member, Arc::default())
    }
}
