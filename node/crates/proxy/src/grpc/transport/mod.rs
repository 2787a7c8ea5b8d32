//! The client-facing transport: TLS termination, protocol detection, HTTP/2 and HTTP/1.1.
//!
//! | resource | limit | at the limit |
//! | --- | --- | --- |
//! | connections | file descriptor limit - 150 | no more are accepted until one closes |
//! | TLS handshake; protocol detection | 10 s each | the connection is closed |
//! | concurrent calls per connection | `--max-concurrent-streams`, or [`CALLS`] | `REFUSED_STREAM` |
//! | request headers | 64 KiB | HTTP status 431 |
//! | headers and buffered messages per connection | 160 MiB | `RESOURCE_EXHAUSTED` |
//! | unread request bytes per call | [`CALL_WINDOW`] | flow control blocks the client |
//! | unread request bytes per connection | [`CONNECTION_WINDOW`] | flow control blocks the client |
//! | unsent response bytes | [`SEND_BUFFER_BYTES_MAX`], plus [`RESPONSE_WINDOW`] per call | backpressure on the calls |
//! | request bytes discarded after the response was sent | 16 MiB, and 2 s (HTTP/1.1) or up to 4 s (HTTP/2) | the connection is closed, or the stream is reset |
//! | client pings sooner than `--grpc-keepalive-min-time`, if set | 2 pings | the third causes `GOAWAY` |
//! | time without data from the client | `--grpc-keepalive-interval` plus `--grpc-keepalive-timeout` | the connection is closed |
//!
//! [`RESPONSE_WINDOW`]: super::RESPONSE_WINDOW
//!
//! HTTP/2 is served by `revd_http2` rather than tonic, because a proxy may have very many idle
//! clients. With `revd_http2`, an idle connection uses little memory, and the worst case is
//! bounded.

mod http2;
mod send_queue;
mod shared;

use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use revd_http2::PREFACE;
use revd_net::closing::SharedStream;
use revd_net::connection::Connection;
use revd_net::tls::{Acceptor, HANDSHAKE};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::body::Body;

use super::Keepalive;
use super::router::{Router, is_open_ended};

/// The default limit on concurrent calls per connection.
pub(crate) const CALLS: u32 = 10_000;

/// The HTTP/2 flow-control window for the request of one call, in bytes.
pub(crate) const CALL_WINDOW: u32 = 256 << 10;

/// The HTTP/2 flow-control window for all requests of a connection, in bytes.
pub(crate) const CONNECTION_WINDOW: u32 = 1 << 20;

/// Backpressure threshold: the calls of a connection pause while this many bytes are waiting to be
/// sent.
pub(crate) const SEND_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The size of the HTTP/1.1 buffer, which also limits the request headers.
const HTTP1_BUFFER_BYTES: usize = 64 << 10;

/// The options for all connections of a listener.
#[derive(Clone, Debug)]
pub(super) struct ConnectionOptions {
    /// The maximum number of concurrent calls per connection.
    pub(super) calls_max: u32,
    pub(super) keepalive: Option<Keepalive>,
    /// The minimum time between a client's pings.
    pub(super) ping_interval_min: Option<Duration>,
}

/// Serves an accepted connection until it closes.
pub(super) async fn serve(
    stream: TcpStream,
    acceptor: Acceptor,
    router: Router,
    options: ConnectionOptions,
) {
    let Ok(stream) = stream.into_std() else { return };
    let Some(mut stream) = acceptor.accept(stream).await else { return };
    let Ok(Ok(is_http2)) = timeout(HANDSHAKE, speaks_http2(&mut stream)).await else { return };
    let served = match is_http2 {
        true => http2::serve(stream, router, &options).await,
        false => Box::pin(serve_http1(stream, router)).await.map_err(io::Error::other),
    };
    if let Err(error) = served {
        tracing::debug!(error = %error, "a client connection failed");
    }
}

/// Checks for the HTTP/2 preface without consuming it.
async fn speaks_http2(stream: &mut Connection) -> io::Result<bool> {
    let mut first = [0; PREFACE.len()];
    let mut length = 0;
    while length < first.len() && PREFACE.starts_with(&first[..length]) {
        match stream.read(&mut first[length..]).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => length += count,
        }
    }
    stream.unread(first[..length].to_vec().into());
    Ok(PREFACE.starts_with(&first[..length]))
}

async fn serve_http1(stream: Connection, router: Router) -> hyper::Result<()> {
    let (peer, ends_at_eof) = (stream.peer_address().ok(), AtomicBool::new(false));
    let service = service_fn(|request: Request<Incoming>| {
        let request = request.map(Body::new);
        ends_at_eof.store(is_open_ended(&request), Relaxed);
        let response = router.handle(request, peer);
        async { Ok::<_, Infallible>(response.await) }
    });
    let stream = SharedStream::new(stream);
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .half_close(true)
        .header_read_timeout(Duration::from_secs(60))
        .max_buf_size(HTTP1_BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream.clone()), service);
    let served = tokio::select! {
        biased;
        served = connection => served,
        // A half-close looks the same as a disconnect, which must end a watch.
        () = stream.eof(|| ends_at_eof.load(Relaxed)) => return Ok(()),
    };
    stream.linger().await;
    served
}
