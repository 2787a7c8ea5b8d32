//! The target of the router's requests: a placeholder that reports progress while the member is
//! starting, and then the running member.

use std::sync::Arc;

use revd_member::Port;
use tokio::sync::SetOnce;

use crate::grpc::{Services, Traffic};
use crate::observability::Starting;
use crate::services::{self, ServerContext, ServiceSet};

/// The startup state and, once it is attached, the member.
pub(crate) struct Backend {
    start: Starting,
    member: SetOnce<Attached>,
}

/// A running member and its services.
struct Attached {
    context: ServerContext,
    services: Services,
    all: Arc<ServiceSet>,
    port: Port,
}

impl Backend {
    pub(crate) fn new(start: Starting) -> Self {
        Self { start, member: SetOnce::new() }
    }

    /// Attaches the member, which handles all requests from now on.
    ///
    /// # Panics
    /// A member is already attached.
    pub(crate) fn attach(&self, context: ServerContext, port: Port) {
        let (services, all) = services::start(context.clone());
        let is_first = self.member.set(Attached { context, services, all, port }).is_ok();
        assert!(is_first, "a server instance attaches only one member");
    }

    /// Waits until a member is attached.
    #[cfg(feature = "console")]
    pub(crate) async fn attached(&self) -> &ServerContext {
        &self.member.wait().await.context
    }

    pub(crate) const fn start(&self) -> &Starting {
        &self.start
    }

    /// The member's context. Like the next three accessors, it is `None` until a member is
    /// attached.
    pub(crate) fn context(&self) -> Option<&ServerContext> {
        self.member.get().map(|attached| &attached.context)
    }

    /// The gRPC services.
    pub(crate) fn services(&self) -> Option<&Services> {
        self.member.get().map(|attached| &attached.services)
    }

    /// The same services, for callers that bypass gRPC.
    pub(crate) fn service_set(&self) -> Option<&Arc<ServiceSet>> {
        self.member.get().map(|attached| &attached.all)
    }

    /// The handler of the peer port.
    pub(crate) fn port(&self) -> Option<&Port> {
        self.member.get().map(|attached| &attached.port)
    }

    /// The gRPC counters, which the startup state and the member share.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.start.traffic
    }
}
