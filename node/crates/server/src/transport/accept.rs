//! The accept loop: accepts connections and spawns a task for each, until the server shuts down.
//!
//! At the connection limit, it applies backpressure by not accepting. [`limits`](crate::limits)
//! lists all limits. Connections that outlast a graceful shutdown are dropped after a timeout.

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::{Body, Incoming};
use revd_member::audit::REMOTE;
use revd_mvcc::internal::work;
use revd_net::connection::{Accepted, Connection};
use revd_net::task::boxed;
use revd_net::tls::Acceptor;
use tokio::sync::Semaphore;

use super::detect;
use super::http1;
use super::listen::Listener;
use super::shutdown::Stopping;
use super::workers::Workers;
use crate::limits::{Account, Budget, turn};

pub(crate) use revd_http2::Keepalive;

/// The delay after an accept error that would recur immediately, such as no free file descriptor.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// What a step of a TLS handshake counts as. A signature takes about a millisecond.
const HANDSHAKE_UNITS: usize = 2048;

/// The limits that a group of connections shares.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    /// One permit for each concurrent connection.
    pub connections: Arc<Semaphore>,
    /// Their memory budget.
    pub budget: Budget,
}

/// The runtime on which connections are served.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    /// The runtime that accepts them.
    Here,
    /// The dedicated I/O threads.
    Workers(Arc<Workers>),
}

impl Place {
    fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let connection = turn::take_turns(connection);
        match self {
            Place::Here => drop(tokio::spawn(connection)),
            Place::Workers(workers) => workers.spawn(connection),
        }
    }
}

/// Serves HTTP/1.1 on `listener` until shutdown, with at most `limit` concurrent connections.
/// `handler` runs on the current runtime.
pub(crate) async fn serve<F, A, B>(
    listener: impl Into<Listener>,
    limit: Arc<Semaphore>,
    stopping: Stopping,
    handler: F,
) where
    F: Fn(Request<Incoming>) -> A + Clone + Send + 'static,
    A: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let bounds = Bounds { connections: limit, budget: Budget::unlimited() };
    let connection = move |mut stream: Connection, _: Account, mut stopping: Stopping| {
        let handler = handler.clone();
        async move {
            if let Some((first, _)) = detect::detect_protocol(&mut stream, &mut stopping).await {
                stream.unread(first.freeze());
                http1::serve(stream, stopping, handler).await;
            }
        }
    };
    accept_all(listener.into(), bounds, stopping, Place::Here, connection).await;
}

/// Accepts connections within `bounds` until shutdown, and runs `serve` for each on the runtime
/// `place`.
pub(crate) async fn accept_all<S, F>(
    listener: Listener,
    bounds: Bounds,
    mut stopping: Stopping,
    place: Place,
    serve: S,
) where
    S: Fn(Connection, Account, Stopping) -> F + Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let mut was_at_limit = false;
    loop {
        if bounds.connections.available_permits() == 0 && !mem::replace(&mut was_at_limit, true) {
            tracing::warn!(
                "a port has reached its limit of connections, so new ones wait; for clients, raise \
                 the limit of open files (ulimit -n)"
            );
        }
        let accepted = async {
            let permit = Arc::clone(&bounds.connections).acquire_owned().await;
            bounds.budget.ready_to_accept().await;
            (permit, accept(&listener).await)
        };
        let (permit, stream) = tokio::select! {
            accepted = accepted => accepted,
            () = stopping.requested() => return,
        };
        let account = bounds.budget.open(stream.peer_address());
        if listener.acceptor().is_secure() {
            account.add_tls();
        }
        let (serve, mut stopping) = (serve.clone(), stopping.clone());
        let acceptor = listener.acceptor().clone();
        place.spawn(boxed(REMOTE.scope(account.address(), async move {
            let (_permit, watched) = (permit, account.clone());
            let connection = async move {
                // A tokio socket is bound to the runtime that registers it, so register it here, on
                // the runtime that serves the connection.
                let stream = tokio::select! {
                    biased;
                    stream = establish(&acceptor, stream) => stream,
                    () = stopping.requested() => return,
                };
                if let Some(stream) = stream {
                    serve(stream, account, stopping).await;
                }
            };
            // The connection is polled once more, so that it can tell its client.
            let evicted = async {
                watched.evicted().await;
                tokio::task::yield_now().await;
            };
            tokio::select! {
                biased;
                () = connection => {}
                () = evicted => {}
            }
        })));
    }
}

/// Performs the TLS handshake, if there is one. Its steps wait in the thread's queue, so that
/// thousands of them delay no renewal.
async fn establish(acceptor: &Acceptor, stream: Accepted) -> Option<Connection> {
    let (mut handshake, mut ticket) = (pin!(acceptor.accept(stream)), turn::Ticket::default());
    if !acceptor.is_secure() {
        return handshake.await;
    }
    poll_fn(|cx| {
        ticket.poll(cx, |cx| {
            work::add(HANDSHAKE_UNITS);
            handshake.as_mut().poll(cx)
        })
    })
    .await
}

/// Accepts the next connection, retrying after errors. It is not yet registered with a runtime.
async fn accept(listener: &Listener) -> Accepted {
    loop {
        match listener.accept().await {
            Ok(stream) => return stream,
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                tracing::warn!(error = %error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Whether an accept error affects only one connection, so that an immediate retry can succeed.
fn is_connection_error(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::shutdown::Stopper;
    use bytes::Bytes;
    use http_body_util::Full;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Notify;

    /// A timeout that no passing test reaches.
    const LONG_TIMEOUT: Duration = Duration::from_secs(20);

    /// Starts a server that responds with "hello". For "/slow" it first waits for the returned
    /// signal.
    async fn start(stopper: &Stopper, limit: usize) -> (SocketAddr, Arc<Notify>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (go, stopping) = (Arc::new(Notify::new()), stopper.share());
        let (waits, calls) = (Arc::clone(&go), stopping.clone());
        let handler = move |request: Request<Incoming>| {
            let (call, waits) = (calls.call(), Arc::clone(&waits));
            async move {
                if request.uri().path() == "/slow" {
                    waits.notified().await;
                }
                drop(call);
                Response::new(Full::new(Bytes::from_static(b"hello")))
            }
        };
        let limit = Arc::new(Semaphore::new(limit));
        tokio::spawn(serve(listener, limit, stopping, handler));
        (address, go)
    }

    async fn send_request(address: SocketAddr, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn has_response(stream: &mut TcpStream) -> bool {
        let (mut text, mut buffer) = (String::new(), [0; 512]);
        while !text.ends_with("hello") {
            match stream.read(&mut buffer).await.unwrap() {
                0 => return false,
                length => text.push_str(std::str::from_utf8(&buffer[..length]).unwrap()),
            }
        }
        text.starts_with("HTTP/1.1 200 OK")
    }

    #[tokio::test]
    async fn idle_connections_end_when_the_server_stops() {
        let stopper = Stopper::default();
        let (address, _) = start(&stopper, 10).await;
        let mut stream = send_request(address, "/").await;
        assert!(has_response(&mut stream).await);
        let connections = stopper.stop_accepting(LONG_TIMEOUT).await;
        assert!(connections.ended(LONG_TIMEOUT).await);
        assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0);
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test]
    async fn in_flight_calls_complete_before_shutdown() {
        let stopper = Stopper::default();
        let (address, go) = start(&stopper, 10).await;
        let mut stream = send_request(address, "/slow").await;
        // Once a later request has its response, the slow call has started.
        assert!(has_response(&mut send_request(address, "/").await).await);
        let stop = tokio::spawn(stopper.stop_accepting(LONG_TIMEOUT));
        tokio::task::yield_now().await;
        go.notify_one();
        assert!(has_response(&mut stream).await);
        assert!(stop.await.unwrap().ended(LONG_TIMEOUT).await);
    }

    #[tokio::test]
    async fn shutdown_waits_no_longer_than_its_timeout() {
        let stopper = Stopper::default();
        let (address, _go) = start(&stopper, 10).await;
        let _stream = send_request(address, "/slow").await;
        assert!(has_response(&mut send_request(address, "/").await).await);
        let connections = stopper.stop_accepting(Duration::from_millis(20)).await;
        assert!(!connections.ended(Duration::from_millis(20)).await);
    }

    #[tokio::test]
    async fn more_connections_than_the_limit_wait() {
        let stopper = Stopper::default();
        let (address, _go) = start(&stopper, 1).await;
        let mut first = send_request(address, "/").await;
        assert!(has_response(&mut first).await);
        let mut second = send_request(address, "/").await;
        let early =
            tokio::time::timeout(Duration::from_millis(50), has_response(&mut second)).await;
        assert!(early.is_err(), "the second connection was served while the first was open");
        drop(first);
        assert!(has_response(&mut second).await);
    }
}
