//! The connection to the servers, whose endpoints can be replaced while the proxy runs.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::header::{CONTENT_TYPE, TE};
use http::{Request, Response};
use http_body_util::Full;
use parking_lot::{Mutex, RwLock};
use revd_client::{ConnectError, Connection};
use revd_http2::grpc::frame;
use revd_net::tls::TlsContext;
use revd_net::url::Url;
use tonic::body::Body;
use tonic::{Code, Status};
use tower_service::Service;

use super::response_limit::limited;
use super::{Keepalive, RESPONSE_WINDOW, StartError};

/// The shortest time between two warnings about unreachable endpoints.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Opens connections with the proxy's TLS options.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) tls: TlsContext,
    /// The file with the proxy's client certificate, for error messages.
    pub(super) cert_file: String,
}

impl Connector {
    /// Opens a connection that dials `urls` on demand.
    pub(super) async fn open(&self, urls: &[Url]) -> Result<Connection, ConnectError> {
        let Self { tls, cert_file } = self.clone();
        let dial = move |url: String| {
            let (tls, file) = (tls.clone(), cert_file.clone());
            async move {
                // Check again: a certificate reload may have introduced a common name.
                let check = || {
                    let error = |name| StartError::Named { file: file.clone(), name };
                    tls.common_name().map_or(Ok(()), |name| Err(io::Error::other(error(name))))
                };
                check()?;
                let connection = tls.dialler().dial(&url).await?;
                // The handshake can itself cause that reload.
                check().map(|()| connection)
            }
        };
        let mut options = revd_client::Options::new(urls.iter().map(ToString::to_string));
        options.unread_bytes = RESPONSE_WINDOW;
        Connection::open_with(options, dial).await
    }
}

/// A gRPC channel to the current endpoints. Cheap to clone.
#[derive(Clone)]
pub(super) struct Upstream {
    current: Arc<RwLock<(Vec<Url>, Connection)>>,
    receive_bytes_max: Option<usize>,
    warned_at: Arc<Mutex<Option<Instant>>>,
}

impl Upstream {
    pub(super) fn new(
        urls: Vec<Url>,
        connection: Connection,
        receive_bytes_max: Option<usize>,
    ) -> Self {
        let current = Arc::new(RwLock::new((urls, connection)));
        Self { current, receive_bytes_max, warned_at: Arc::default() }
    }

    pub(super) fn urls(&self) -> Vec<Url> {
        self.current.read().0.clone()
    }

    /// The current connection, which does not enforce the response size limit.
    pub(super) fn connection(&self) -> Connection {
        self.current.read().1.clone()
    }

    /// Sends new calls to other endpoints. Calls in flight stay on their connection.
    pub(super) fn replace(&self, urls: Vec<Url>, connection: Connection) {
        *self.current.write() = (urls, connection);
    }

    /// Sends a health check at each interval. It keeps idle connections open through NAT and load
    /// balancers, and its timeout makes the connection fail over before a client's call has to.
    pub(super) async fn keep_alive(self, Keepalive { interval, timeout }: Keepalive) {
        loop {
            tokio::time::sleep(interval).await;
            let mut deadline = tonic::Request::new(());
            deadline.set_timeout(timeout);
            let mut probe = Request::post("/grpc.health.v1.Health/Check")
                .header(CONTENT_TYPE, "application/grpc")
                .header(TE, "trailers")
                .body(Body::new(Full::new(frame(&[]))))
                .expect("the health check request has a constant, valid URI and headers");
            probe.headers_mut().extend(deadline.into_parts().0.into_headers());
            if let Err(status) = self.connection().call(probe).await {
                tracing::warn!(error = status.message(), "keepalive probe of a server failed");
            }
        }
    }
}

impl Service<Request<Body>> for Upstream {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let response = self.connection().call(request);
        let (bytes_max, warned_at) = (self.receive_bytes_max, Arc::clone(&self.warned_at));
        Box::pin(async move {
            let response = response.await.inspect_err(|status| warn(&warned_at, status))?;
            Ok(match bytes_max {
                Some(bytes_max) => response.map(|body| limited(body, bytes_max)),
                None => response,
            })
        })
    }
}

/// Logs a rate-limited warning if no server is available. Clients retry such calls and then report
/// only a timeout, so the cause has to appear in the proxy's log output.
fn warn(warned_at: &Mutex<Option<Instant>>, status: &Status) {
    let mut warned_at = warned_at.lock();
    if status.code() == Code::Unavailable
        && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
    {
        *warned_at = Some(Instant::now());
        tracing::warn!(error = status.message(), "cannot forward a call to any endpoint");
    }
}
