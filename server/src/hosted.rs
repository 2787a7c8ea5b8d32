//! The member that a server hosts, with the server's settings and its counts of the calls to the
//! member. gRPC and HTTP share it.

use std::sync::Arc;

use revd_member::Handle;

use crate::config::Config;
use crate::grpc::Traffic;
use crate::http::Verdicts;
use crate::http::serve::Stopper;
use crate::migration::Migration;
use crate::server::Security;
use crate::spans::Tracer;

/// A member behind its server. Cheap to clone.
#[derive(Clone)]
pub struct Hosted {
    /// The member.
    pub member: Handle,
    /// The settings of the server.
    pub config: Arc<Config>,
    /// The results of health checks.
    pub verdicts: Arc<Verdicts>,
    /// Counts of calls and messages, by method.
    pub traffic: Arc<Traffic>,
    /// Samples calls for distributed tracing, if the settings ask for that.
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// The certificates of the server, if it has ports.
    pub(crate) security: Option<Security>,
    /// The member's part in a live migration, if it runs in a server with ports.
    pub(crate) migration: Option<Migration>,
}

impl Hosted {
    /// Hosts a member. All counts begin at zero.
    #[must_use]
    pub fn new(member: Handle, config: Arc<Config>) -> Self {
        let traffic = Arc::new(Traffic::new(config.extensive_metrics));
        Self {
            member,
            config,
            verdicts: Arc::default(),
            traffic,
            tracer: None,
            security: None,
            migration: None,
        }
    }

    /// Traces calls from now on, if the settings ask for that. The spans are sent on the current
    /// runtime, until `stopper` ends the server.
    pub(crate) fn traced(mut self, stopper: &Stopper) -> Self {
        let spans = self.config.spans.as_ref();
        self.tracer = spans.map(|settings| Tracer::start(settings, stopper.share()));
        self
    }
}

/// With default settings.
impl From<Handle> for Hosted {
    fn from(member: Handle) -> Self {
        Self::new(member, Arc::default())
    }
}
