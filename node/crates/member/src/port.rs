//! The HTTP handler for the peer port, which serves Raft streams and peer RPCs.
//!
//! The application owns the listener and passes each request to [`Port::handle_request`]. The same
//! handler serves the requests that arrive on reverse connections.

use std::future::Future;
use std::sync::Arc;

use http::Request;
use hyper::body::Incoming;

use crate::handle::Handle;
use crate::peer::deployment::status_of;
use crate::peer::{self, Arrivals, ClusterView, RequestHandler};
use crate::peer_rpc::reply::{self, Reply};
use crate::peer_rpc::{self, members, self_managed};

/// Handles the requests on a member's peer port. Cheap to clone.
#[derive(Clone)]
pub struct Port {
    handle: Handle,
    arrivals: Arrivals,
}

impl Port {
    /// Creates the handler for a member.
    ///
    /// Serve it with hyper's HTTP/1.1 server, with upgrades enabled. Reverse connections from peers
    /// are usable only if hyper's I/O type is exactly `TokioIo<revd_net::connection::Connection>`.
    #[must_use]
    pub fn new(handle: Handle) -> Self {
        let listener = handle.clone();
        let arrivals = Arrivals::with_handler(
            Arc::new(move |event| listener.on_peer_event(event)),
            handle.connected_peers().clone(),
            handle.snapshot_receiver().clone(),
            handle.peer_traffic().clone(),
        );
        let arrivals = arrivals.with_routes(handle.routes().clone()).with_polling(handle.polling());
        Self { handle, arrivals }
    }

    /// Handles a request from a peer. If the request opens a stream, the stream runs in its own
    /// task until the peer closes it or `stopping` resolves.
    pub async fn handle_request(
        &self,
        request: Request<Incoming>,
        stopping: impl Future<Output = ()> + Send + 'static,
    ) -> Reply {
        let (path, deployment) = (request.uri().path(), &self.handle.routes().deployment);
        if path == peer::PATH {
            return self.accept(request, stopping);
        }
        let mut reply = match deployment.check_request(request.headers()) {
            // A self-managed peer learns from the claim who has this URL.
            _ if path == self_managed::PATH => reply::not_found(),
            // etcd serves the two to anyone.
            Err(why) if !["/version", members::PATH].contains(&path) => {
                reply::failure(status_of(why), &why.to_string())
            }
            _ => return peer_rpc::answer(&self.handle, request).await,
        };
        deployment.write_response(request.headers(), reply.headers_mut());
        reply
    }

    /// Wraps the port in a handler for requests on reverse connections.
    pub(crate) fn into_handler(self) -> RequestHandler {
        Arc::new(move |request, stopping| {
            let port = self.clone();
            Box::pin(async move { port.handle_request(request, stopping).await })
        })
    }

    fn accept(
        &self,
        request: Request<Incoming>,
        stopping: impl Future<Output = ()> + Send + 'static,
    ) -> Reply {
        let (status, members) = (self.handle.status(), self.handle.members());
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        let cluster = ClusterView {
            cluster: status.cluster_id,
            member: status.member_id,
            members: &ids,
            generation: self.handle.generation(),
            removed: &self.handle.removed(),
        };
        peer::accept(&self.arrivals, cluster, stopping, request).map(|_: ()| Default::default())
    }
}
