//! The side towards clients: from what a port has accepted to calls.
//!
//! | what | bound | at the bound |
//! | --- | --- | --- |
//! | connections | file descriptors less 150 | accepting pauses |
//! | time for the handshake of TLS, and again until the protocol shows | 10 s | the connection is closed |
//! | open calls of a connection | `--max-concurrent-streams`, or [`CALLS`] | REFUSED_STREAM |
//! | header fields of a call | 64 KiB | status 431 |
//! | header fields and buffered messages of a connection | 160 MiB | RESOURCE_EXHAUSTED |
//! | bytes of a call that nobody has read | [`CALL_WINDOW`] | the client waits |
//! | the same, for all calls of a connection | [`CONNECTION_WINDOW`] | the client waits |
//! | bytes that the client does not take | [`UNSENT`], and [`ANSWER_WINDOW`] for each call | its calls wait |
//! | the rest of a request that already has its response | 16 MiB, and 2 s (HTTP/1.1) or up to 4 s (HTTP/2) | the connection is closed, or the stream is reset |
//! | pings of a client | two come sooner than `--grpc-keepalive-min-time`, if set | GOAWAY at the next |
//! | time without a sign of life | `--grpc-keepalive-interval`, `-timeout` | the connection is closed |
//!
//! [`ANSWER_WINDOW`]: super::ANSWER_WINDOW
//!
//! The protocol is `revd_http2`, because a proxy may have very many clients that do nothing but
//! wait: such a connection takes few bytes, and what it may take at most is known.

mod http2;
mod line;
mod pings;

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
use super::calls::{Door, is_open_ended};

/// Open calls of a connection, if no other number is set.
pub const CALLS: u32 = 10_000;

/// How many bytes of one call may wait to be read.
pub const CALL_WINDOW: u32 = 256 << 10;

/// How many bytes of all calls of a connection may wait to be read.
pub const CONNECTION_WINDOW: u32 = 1 << 20;

/// So many bytes may wait for a client. Its calls go on when there are fewer.
pub const UNSENT: usize = 64 << 10;

/// How many bytes of a header of HTTP/1.1 are kept, and how long it may take.
const HTTP1_BUFFER: usize = 64 << 10;

/// What holds for all connections of a port.
#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// How many calls a connection may have open.
    pub(super) calls: u32,
    pub(super) keepalive: Option<Keepalive>,
    /// The minimum time between a client's pings.
    pub(super) ping_interval_min: Option<Duration>,
}

/// Serves a connection to its end.
pub(super) async fn serve(stream: TcpStream, acceptor: Acceptor, door: Door, rules: Rules) {
    let Ok(stream) = stream.into_std() else { return };
    let Some(mut stream) = acceptor.accept(stream).await else { return };
    let Ok(Ok(is_http2)) = timeout(HANDSHAKE, speaks_http2(&mut stream)).await else { return };
    let served = match is_http2 {
        true => http2::serve(stream, door, &rules).await,
        false => Box::pin(serve_http1(stream, door)).await.map_err(io::Error::other),
    };
    if let Err(error) = served {
        tracing::debug!(error = %error, "a client's connection has ended with an error");
    }
}

/// Looks at the first bytes of a connection. They can be read again.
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

async fn serve_http1(stream: Connection, door: Door) -> hyper::Result<()> {
    let (peer, ends_at_eof) = (stream.peer_address().ok(), AtomicBool::new(false));
    let answer = service_fn(|request: Request<Incoming>| {
        let request = request.map(Body::new);
        ends_at_eof.store(is_open_ended(&request), Relaxed);
        let answered = door.answer(request, peer);
        async { Ok::<_, Infallible>(answered.await) }
    });
    let stream = SharedStream::new(stream);
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .half_close(true)
        .header_read_timeout(Duration::from_secs(60))
        .max_buf_size(HTTP1_BUFFER)
        .serve_connection(TokioIo::new(stream.clone()), answer);
    let served = tokio::select! {
        biased;
        served = connection => served,
        // A half-close looks the same as a disconnect, which must end a watch.
        () = stream.eof(|| ends_at_eof.load(Relaxed)) => return Ok(()),
    };
    stream.linger().await;
    served
}
