//! One HTTP/2 connection: its handshake, and the health probe that distinguishes a slow call from a
//! dead server.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, Request, Response, Uri};
use http_body_util::Full;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::futures::OwnedNotified;
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tonic::body::Body;

use super::diagnosis::{self, Diagnosis, causes};
use super::dial::{Address, Connector, Io};
use super::response::Reply;
use crate::HAS_FAILOVER;
use crate::call::HAS_LEADER;
use crate::failure::FailureKind;
use crate::planted::{Bug, planted};
use crate::status_kind::NO_LEADER;

/// The connection window is the maximum, so flow control applies only per stream. Otherwise a few
/// unread responses would block all others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// Longer keepalive times mean "never", and would overflow the clock.
const KEEPALIVE_MAX: Duration = Duration::from_secs(1 << 30);

/// The probe is a call, because servers close a connection that sends pings less than 5 s apart.
/// This method needs no credentials and reads no keys.
const PROBE_PATH: &str = "/grpc.health.v1.Health/Check";

/// An empty gRPC message.
const PROBE_BODY: &[u8] = &[0; 5];

/// How connections are made.
pub(super) struct Settings {
    pub(super) connector: Connector,
    pub(super) tls_by_default: bool,
    pub(super) connect_timeout: Duration,
    pub(super) stream_window_bytes: u32,
    pub(super) keepalive_interval: Duration,
    pub(super) keepalive_timeout: Duration,
}

pub(super) struct Transport {
    sender: SendRequest<Body>,
    origin: Uri,
    /// Both the delay before a probe and its timeout: half of the connect timeout.
    probe_interval: Duration,
    /// The end time and result of the last probe. All waiting calls share one probe.
    last_probe: Mutex<Option<(Instant, Result<(), Diagnosis>)>>,
    unhealthy: Arc<Notify>,
}

impl Transport {
    /// Connects, and waits for the server's HTTP/2 preface. A frozen server accepts TCP
    /// connections, so only the preface shows that a request can be sent.
    pub(super) async fn connect(address: &Address, settings: &Settings) -> Result<Self, Diagnosis> {
        let limit = match planted(Bug::NoHandshakeTimeout) {
            true => Duration::MAX,
            false => settings.connect_timeout,
        };
        let sender = timeout(limit, handshake(address, settings)).await;
        let late = |_| (FailureKind::Timeout, format!("no connection within {limit:?}"));
        Ok(Self {
            sender: sender.map_err(late)??,
            origin: address.origin.clone(),
            probe_interval: settings.connect_timeout / 2,
            last_probe: Mutex::default(),
            unhealthy: Arc::default(),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and waits for the response headers, or for the first frame after them.
    pub(super) async fn send(
        &self,
        mut request: Request<Body>,
        awaits_first_frame: bool,
    ) -> Result<Reply, Diagnosis> {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned().or(uri.path_and_query);
        *request.uri_mut() =
            Uri::from_parts(uri).expect("the endpoint URI has a scheme, an authority and a path");
        let agent = HeaderValue::from_static(concat!("revd-client/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().entry(USER_AGENT).or_insert(agent);
        let lost = |error: hyper::Error| (FailureKind::ConnectionLost, causes(&error));
        let response: Response<_> =
            self.sender.clone().send_request(request).await.map_err(lost)?;
        Reply::read(response, awaits_first_frame).await.map_err(lost)
    }

    /// Probes the server periodically. Resolves when it does not respond, has no leader or is
    /// degraded.
    pub(super) async fn until_unhealthy(&self) -> Diagnosis {
        loop {
            sleep(self.probe_interval).await;
            if let Err(found) = self.health().await {
                return found;
            }
        }
    }

    /// Resolves when a probe on behalf of any call fails.
    pub(super) fn found_unhealthy(&self) -> OwnedNotified {
        Arc::clone(&self.unhealthy).notified_owned()
    }

    async fn health(&self) -> Result<(), Diagnosis> {
        let mut last = self.last_probe.lock().await;
        if let Some((_, health)) =
            last.as_ref().filter(|(at, _)| at.elapsed() < self.probe_interval)
        {
            return health.clone();
        }
        let health = self.probe().await;
        if health.is_err() {
            self.unhealthy.notify_waiters();
        }
        *last = Some((Instant::now(), health.clone()));
        health
    }

    async fn probe(&self) -> Result<(), Diagnosis> {
        let mut request = Request::new(Body::new(Full::new(Bytes::from_static(PROBE_BODY))));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = PathAndQuery::from_static(PROBE_PATH).into();
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(HAS_LEADER, HeaderValue::from_static("true"));
        headers.insert(HAS_FAILOVER, HeaderValue::from_static("true"));
        match timeout(self.probe_interval, self.send(request, true)).await {
            Ok(Ok(reply)) if reply.error().is_some_and(|error| error.message() == NO_LEADER) => {
                Err((FailureKind::NoLeader, NO_LEADER.to_owned()))
            }
            // If the connection broke, the waiting calls fail by themselves.
            Ok(_) => Ok(()),
            Err(_) => Err((FailureKind::Timeout, "the server has stopped responding".to_owned())),
        }
    }
}

async fn handshake(address: &Address, settings: &Settings) -> Result<SendRequest<Body>, Diagnosis> {
    let has_tls = address.has_tls;
    let io = settings.connector.dial(address).await;
    let io = io.map_err(|error| diagnosis::of_dial(&error, has_tls))?;
    let (report, mut preface) = oneshot::channel();
    let is_usable = |time: &Duration| (Duration::from_nanos(1)..KEEPALIVE_MAX).contains(time);
    let has_keepalive =
        [settings.keepalive_interval, settings.keepalive_timeout].iter().all(is_usable);
    let started = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(settings.stream_window_bytes.clamp(1, CONNECTION_WINDOW_BYTES))
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(has_keepalive.then_some(settings.keepalive_interval))
        .keep_alive_timeout(settings.keepalive_timeout)
        .handshake(TokioIo::new(PrefaceCheck { io, has_tls, report: Some(report) }))
        .await;
    let (sender, connection) = started.map_err(|error| match preface.try_recv() {
        Ok(Err(found)) => found,
        _ => (FailureKind::ConnectionLost, causes(&error)),
    })?;
    // The task exits when the last sender and stream are dropped. The calls receive its errors.
    tokio::spawn(connection);
    let closed = || (FailureKind::ConnectionLost, "the connection was closed".to_owned());
    preface.await.map_err(|_| closed())??;
    Ok(sender)
}

/// A stream wrapper that reports the server's first byte, or the error in its place. hyper would
/// reduce every failure at this point to "connection closed".
struct PrefaceCheck {
    io: Box<dyn Io>,
    has_tls: bool,
    /// `None` after the report.
    report: Option<oneshot::Sender<Result<(), Diagnosis>>>,
}

impl PrefaceCheck {
    fn report(&mut self, first: Result<Option<u8>, &io::Error>) {
        let Some(report) = self.report.take() else { return };
        let failed = |error: &io::Error| Err(diagnosis::of_preface_error(error, self.has_tls));
        // An error means that the handshake has timed out.
        let _ = report.send(match first {
            Ok(Some(byte)) => diagnosis::of_preface(byte),
            Ok(None) => failed(&io::ErrorKind::UnexpectedEof.into()),
            Err(error) => failed(error),
        });
    }

    /// After a failed write, the server's TLS alert may still be in the receive buffer.
    fn written<T>(&mut self, cx: &mut Context<'_>, result: io::Result<T>) -> Poll<io::Result<T>> {
        if let (Err(error), Some(_)) = (&result, &self.report) {
            let _ = Pin::new(&mut *self).poll_read(cx, &mut ReadBuf::new(&mut [0]));
            self.report(Err(error));
        }
        Poll::Ready(result)
    }
}

impl AsyncRead for PrefaceCheck {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.io).poll_read(cx, buffer));
        self.report(result.as_ref().map(|()| buffer.filled().get(start).copied()));
        Poll::Ready(result)
    }
}

impl AsyncWrite for PrefaceCheck {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.io).poll_write(cx, bytes));
        self.written(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices));
        self.written(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = ready!(Pin::new(&mut self.io).poll_flush(cx));
        self.written(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
