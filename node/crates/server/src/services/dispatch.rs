//! Dispatches a gRPC call: identifies its caller and runs the method's handler, or forwards the
//! call to the source cluster during a live migration.

use std::any::Any;
use std::sync::Arc;

use http::HeaderMap;
use revd_client::FORWARDED;

use super::{ServerContext, ServiceSet, forward, leader_required, receive_bytes_max};
use crate::auth::{CallerIdentity, IdentitySource, NotYetApplied};
use crate::grpc::admission::{Admit, Delay};
use crate::grpc::call::Call;
use crate::grpc::exchange::{CallInput, PendingCall, Work};
use crate::grpc::methods::method_table;
use crate::grpc::services::{Dispatch, Services};
use crate::grpc::span::CallSpan;
use crate::grpc::traffic::Method;
use crate::grpc::work::{self, UnaryResponse};
use crate::observability::traces::Tracer;

type Handler = fn(Arc<ServiceSet>, Call<CallInput>) -> Work;

macro_rules! handlers {
    ($($service:literal $field:ident {
        $($name:literal => $shape:ident $level:ident $function:ident;)+
    })+) => {
        &[$($(|all, call| handlers!($shape, call, all.$field.$function),)+)+]
    };
    // Each nested future stores another copy of the call, so keep to one `async` block.
    (Unary, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::unary($all, $call, |$all, call| async move {
            $all.$field.$function(call).await?.send()
        })
    };
    (ServerStream, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::server_stream($all, $call, |$all, call| async move {
            let account = call.account.clone();
            Ok(work::encoded($all.$field.$function(call).await?, account))
        })
    };
    (BidiStream, $call:ident, $all:ident.$field:ident.$function:ident) => {
        work::bidi_stream($all, $call, |$all, call| async move {
            let account = call.account.clone();
            Ok(work::encoded($all.$field.$function(call).await?, account))
        })
    };
}

/// The handler of each method, indexed by [`Method::row`].
const HANDLERS: &[Handler] = method_table!(handlers);

/// Creates the services of a member. Must be called in the tokio runtime that serves them.
pub(crate) fn start(server: ServerContext) -> (Services, Arc<ServiceSet>) {
    let (traffic, tracer) = (Arc::clone(&server.traffic), server.tracer.clone());
    let mut created = None;
    let services = Services::with_dispatch(traffic, receive_bytes_max(&server.member), |weak| {
        let all = Arc::clone(created.insert(Arc::new(ServiceSet::new(server, weak))));
        Box::new(Dispatcher { services: all, tracer })
    });
    (services, created.expect("`with_dispatch` ran the closure that creates the services"))
}

impl Services {
    /// Creates the services of a member. Must be called in a tokio runtime.
    #[must_use]
    pub fn new(server: ServerContext) -> Self {
        start(server).0
    }
}

struct Dispatcher {
    services: Arc<ServiceSet>,
    tracer: Option<Arc<Tracer>>,
}

impl Dispatch for Dispatcher {
    fn start(&self, pending: PendingCall, input: CallInput) -> Work {
        Arc::clone(&self.services).dispatch(pending, input)
    }

    fn span(&self, method: &Arc<Method>, metadata: &HeaderMap) -> Option<Box<dyn CallSpan>> {
        Some(Box::new(self.tracer.as_ref()?.begin(method, metadata)?))
    }
}

impl Admit for ServiceSet {
    fn admit(&self, call: &mut Call<()>, request: &dyn Any) -> Option<Delay> {
        self.context.limits.admit(call, request)
    }
}

impl ServiceSet {
    /// Serves a call locally, or forwards it during a live migration.
    pub(super) fn dispatch(self: Arc<Self>, mut pending: PendingCall, input: CallInput) -> Work {
        let call = &mut pending.call;
        // The certificate belongs to the proxy or member that forwards the call, not to its caller.
        if matches!(call.identity_source.as_deref(), Some(IdentitySource::Certificate(_)))
            && call.metadata.contains_key(FORWARDED)
        {
            call.identity_source = None;
        }
        if leader_required::is_set(&call.metadata)
            && leader_required::is_electing(&self.context.member)
        {
            return Work::later(pending.method.shape, async move {
                leader_required::await_election(&self.context.member).await;
                self.dispatch(pending, input)
            });
        }
        match self.migration.source().cloned() {
            Some(source) => forward::start(self, &source, pending, input),
            None => self.serve(pending, input),
        }
    }

    /// Identifies the caller and serves the call locally.
    pub(super) fn serve(self: Arc<Self>, pending: PendingCall, input: CallInput) -> Work {
        match self.context.identify(&pending.call) {
            Ok(identity) => self.serve_as(identity, pending, input),
            // This member first has to apply the entries that the caller's token depends on.
            Err(NotYetApplied) => Work::later(pending.method.shape, async move {
                let identity = self.context.identify_after_barrier(&pending.call).await;
                self.serve_as(identity, pending, input)
            }),
        }
    }

    /// Serves a call locally for a caller that is already identified.
    pub(super) fn serve_as(
        self: Arc<Self>,
        identity: CallerIdentity,
        pending: PendingCall,
        input: CallInput,
    ) -> Work {
        let PendingCall { method, mut call, trace } = pending;
        call.account.identify(&identity);
        call.identity = identity;
        let work = HANDLERS[method.row](self, call.with(input));
        match trace {
            Some(trace) => work.follow(trace),
            None => work,
        }
    }
}
