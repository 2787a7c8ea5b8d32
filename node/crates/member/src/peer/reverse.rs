//! Reverse connections, which let peers reach a member that they cannot dial, for example one
//! behind NAT or a firewall.
//!
//! Each member keeps one idle connection open to every peer. The peer uses that connection only if
//! it cannot dial this member (see [`routes`](super::routes)), and then treats it like an outgoing
//! connection: the peer sends a stream handshake, a snapshot or peer RPCs, and this member serves
//! them as on its peer port. As soon as the first request arrives, this member opens a new idle
//! connection.
//!
//! A reverse connection starts with a handshake of the kind `lend`.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::Upgraded;
use revd_net::task::{BoxFuture, boxed};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::outgoing::{DialError, Target, connect};

/// Serves one peer request. Streams that the request opens are closed when the second argument
/// resolves.
pub(crate) type RequestHandler = Arc<
    dyn Fn(Request<Incoming>, BoxFuture<'static, ()>) -> BoxFuture<'static, Response<Full<Bytes>>>
        + Send
        + Sync,
>;

/// The retry delay after the peer rejected a reverse connection or closed it unused. That happens
/// if the peer does not know this member, or has stopped.
const REJECTED_DELAY: Duration = Duration::from_secs(10);

/// Keeps an idle reverse connection open to a peer, and serves its requests with `handler`.
/// Dropping the future closes all reverse connections to that peer.
pub(super) async fn offer(target: Target, handler: RequestHandler) {
    let (_shutdown_sender, shutdown) = watch::channel(());
    let mut backoff = target.routes.reverse_backoff(target.handshake.to);
    let mut connections = JoinSet::new();
    loop {
        let connection = match connect(&target).await {
            Ok((_, connection)) => connection,
            Err(DialError::Rejected(_)) => {
                backoff.wait_for(REJECTED_DELAY).await;
                continue;
            }
            Err(_) => {
                backoff.wait().await;
                continue;
            }
        };
        backoff.reset();
        let (first_request, used) = oneshot::channel();
        let unused = connections.spawn(boxed(serve(
            connection,
            Arc::clone(&handler),
            first_request,
            shutdown.clone(),
        )));
        tokio::select! {
            biased;
            used = used => if used.is_err() {
                backoff.wait_for(REJECTED_DELAY).await;
            },
            // The peer may have restarted and lost the idle connection, so replace it.
            () = backoff.peer_activity() => unused.abort(),
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Serves the requests on one reverse connection, and signals `first_request` when the first one
/// arrives. Streams on the connection close when the sender of `shutdown` is dropped.
async fn serve(
    connection: Upgraded,
    handler: RequestHandler,
    first_request: oneshot::Sender<()>,
    shutdown: watch::Receiver<()>,
) {
    let first_request = Cell::new(Some(first_request));
    let service = service_fn(move |request| {
        if let Some(first_request) = first_request.take() {
            // `offer` may have just abandoned this connection.
            let _ = first_request.send(());
        }
        let mut shutdown = shutdown.clone();
        let stopping = async move { while shutdown.changed().await.is_ok() {} };
        let response = handler(request, Box::pin(stopping));
        async move { Ok::<_, Infallible>(response.await) }
    });
    let served = http1::Builder::new().serve_connection(connection, service).with_upgrades().await;
    if let Err(error) = served {
        tracing::debug!(error = %error, "a reverse connection failed");
    }
}
