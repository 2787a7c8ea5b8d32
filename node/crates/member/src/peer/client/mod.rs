//! The HTTP client for peer RPCs, with a connection pool.
//!
//! It reaches peers over the same routes (peer URLs or reverse connections) as the Raft streams. It
//! opens one connection per concurrent request, and keeps up to 16 idle connections per route. A
//! firewall or a NAT device drops connections together, so all idle ones are closed when one hangs.
//!
//! The submodules have the client side of the health, lease, membership change and version RPCs.
//! `peer_rpc` lists and serves all RPCs.

pub(crate) mod change;
pub(crate) mod health;
pub(crate) mod lease;
pub(crate) mod member_json;
pub(crate) mod version;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_net::connection::Connection;
use revd_net::task::{BoxFuture, boxed};
use revd_net::tls::Dialler;
use serde_json::Value;
use tokio::runtime::Handle as Runtime;

use self::change::InFlightChanges;
use super::deployment::rejection_in;
use super::handshake::write_host;
use super::routes::{DialAttempts, Routes};
use crate::error::CallError;

/// The maximum number of idle connections per route.
const IDLE_CONNECTIONS_MAX: usize = 16;

/// A request that is cancelled sooner says nothing about its connection.
const HUNG_AFTER: Duration = Duration::from_millis(100);

/// The maximum size of a response body.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Why a peer RPC failed.
#[derive(Debug, thiserror::Error)]
pub enum PeerRpcError {
    /// The peer is unreachable, or its response is not that of a revd member.
    #[error("the peer is unreachable: {0}")]
    Unreachable(String),
    /// The request was sent, but the connection closed before a complete response arrived.
    #[error("the peer did not respond: {0}")]
    Unanswered(String),
    /// The peer is not the leader.
    #[error("the peer is not the leader")]
    NotLeader,
}

impl From<PeerRpcError> for CallError {
    /// The cause is dropped, because callers retry all of these errors with the current leader.
    fn from(_: PeerRpcError) -> Self {
        Self::NotPrimary
    }
}

/// The client for peer RPCs. Cheap to clone.
#[derive(Clone, Default)]
pub struct PeerClient {
    /// Idle connections by route.
    idle: Arc<Mutex<BTreeMap<String, Vec<PooledConnection>>>>,
    routes: Routes,
    /// The runtime that drives the connections, because they may outlive the caller's runtime. With
    /// `None`, they use the caller's.
    runtime: Option<Runtime>,
    pub(crate) forwarding: InFlightChanges,
    pub(crate) migration: Reporter,
    pub(crate) report: Reporter,
    pub(crate) clients: Arc<OnceLock<ClientsHandler>>,
}

type ClientsHandler = Box<dyn Fn(&str, Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// Produces a report of this member, or `None` once the server has stopped.
type Reporter = Arc<OnceLock<Box<dyn Fn() -> Option<Value> + Send + Sync>>>;

type PooledConnection = SendRequest<Full<Bytes>>;

impl PeerClient {
    /// Creates a client whose connections run on `runtime`.
    #[must_use]
    pub fn new(runtime: Runtime) -> Self {
        Self { runtime: Some(runtime), ..Self::default() }
    }

    /// Shares the member's routes, which provide its dialler and the reverse connections.
    pub(crate) fn with_routes(self, routes: Routes) -> Self {
        Self { routes, ..self }
    }

    /// Sends a POST without a body, and parses the response as JSON. Returns `None` for 404.
    pub(crate) async fn post_json(
        &self,
        urls: &[String],
        path: &str,
    ) -> Result<Option<Value>, PeerRpcError> {
        let response = self.post(urls, path, &HeaderMap::new(), Bytes::new()).await?;
        match response.status() {
            StatusCode::OK => {
                serde_json::from_slice(response.body()).map(Some).map_err(|e| unreachable(&e))
            }
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::CONFLICT => Err(PeerRpcError::NotLeader),
            other => Err(unreachable(&other)),
        }
    }

    /// Sends `GET /version`, which all releases serve. Returns the round-trip time, excluding
    /// connection setup, and the peer's revd version.
    pub(crate) async fn round_trip(
        &self,
        urls: &[String],
    ) -> Result<(Duration, Option<String>), PeerRpcError> {
        let build_request = |url: &str| request(Method::GET, url, "/version", Bytes::new());
        let (response, took) = self.exchange(urls, build_request).await?;
        Ok((took, version::read(response.body())))
    }

    /// Sends a POST to the first reachable URL.
    pub(crate) async fn post(
        &self,
        urls: &[String],
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, PeerRpcError> {
        let build_request = |url: &str| {
            let mut request = request(Method::POST, url, path, body.clone())?;
            request.headers_mut().extend(headers.clone());
            Ok(request)
        };
        self.exchange(urls, build_request).await.map(|(response, _)| response)
    }

    /// Sends a request on a pooled or new connection. Returns the response and the round-trip time.
    async fn exchange(
        &self,
        urls: &[String],
        build_request: impl Fn(&str) -> Result<Request<Full<Bytes>>, PeerRpcError>,
    ) -> Result<(Response<Bytes>, Duration), PeerRpcError> {
        loop {
            let pooled = self.take_pooled(urls);
            let was_pooled = pooled.is_some();
            let (url, mut connection) = match pooled {
                Some(pooled) => pooled,
                None => {
                    let runtime = self.runtime.clone().unwrap_or_else(Runtime::current);
                    let connecting = runtime.spawn(connect(self.routes.attempts(urls.to_vec())));
                    connecting.await.map_err(|error| unreachable(&error))??
                }
            };
            let (mut request, start) = (build_request(&url)?, Instant::now());
            self.routes.deployment.write_request(request.headers_mut());
            let mut pending =
                Pending { client: self, url: &url, start: was_pooled.then_some(start) };
            let outcome = exchange(&mut connection, request).await;
            pending.start.take_if(|_| outcome.is_ok());
            drop(pending);
            match outcome {
                // The pooled connection was already closed. Nothing was sent, so retrying is safe.
                Err(PeerRpcError::Unreachable(_)) if was_pooled => {}
                Err(error) => return Err(error),
                Ok(response) => {
                    if let Some(why) = rejection_in(response.status(), response.headers()) {
                        return Err(unreachable(&why));
                    }
                    let took = start.elapsed();
                    self.return_to_pool(url, connection);
                    return Ok((response, took));
                }
            }
        }
    }

    /// Takes an idle connection to one of `urls` from the pool.
    fn take_pooled(&self, urls: &[String]) -> Option<(String, PooledConnection)> {
        let mut idle = self.idle.lock();
        urls.iter().find_map(|url| {
            let connections = idle.get_mut(url)?;
            connections.retain(|connection| !connection.is_closed());
            connections.pop().map(|connection| (url.clone(), connection))
        })
    }

    /// Makes the next request to `urls` use a new connection.
    pub(crate) fn close_idle(&self, urls: &[String]) {
        self.idle.lock().retain(|url, _| !urls.contains(url));
    }

    fn return_to_pool(&self, url: String, connection: PooledConnection) {
        let mut idle = self.idle.lock();
        if !idle.contains_key(&url) {
            idle.retain(|_, connections| connections.iter().any(|it| !it.is_closed()));
        }
        let connections = idle.entry(url).or_default();
        if connections.len() < IDLE_CONNECTIONS_MAX {
            connections.push(connection);
        }
    }
}

/// A request without a response. If it has a pooled connection, and fails or is cancelled after
/// [`HUNG_AFTER`], the idle connections on its route are closed.
struct Pending<'a> {
    client: &'a PeerClient,
    url: &'a str,
    start: Option<Instant>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.start.is_some_and(|start| start.elapsed() >= HUNG_AFTER) {
            self.client.idle.lock().remove(self.url);
        }
    }
}

/// Sends a single GET on a new connection. Any status other than 200 is an error.
pub(crate) async fn get(
    dialler: &Dialler,
    url: &str,
    path: &str,
) -> Result<Response<Bytes>, PeerRpcError> {
    let response = send_once(dialler, url, request(Method::GET, url, path, Bytes::new())?).await?;
    match response.status() {
        StatusCode::OK => Ok(response),
        other => Err(unreachable(&other)),
    }
}

/// Sends a single request on a new connection.
pub(crate) async fn send_once(
    dialler: &Dialler,
    url: &str,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>, PeerRpcError> {
    let stream = dialler.dial(url).await.map_err(|error| unreachable(&error))?;
    exchange(&mut http_handshake(stream).await?, request).await
}

pub(crate) fn request(
    method: Method,
    url: &str,
    path: &str,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, PeerRpcError> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = path.parse().map_err(|error| unreachable(&error))?;
    write_host(request.headers_mut(), url);
    Ok(request)
}

/// Sends one request, and reads the whole response.
async fn exchange(
    connection: &mut PooledConnection,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>, PeerRpcError> {
    let response = connection.try_send_request(request).await.map_err(|mut error| {
        let was_sent = error.take_message().is_none();
        let error = error.into_error().to_string();
        if was_sent { PeerRpcError::Unanswered(error) } else { PeerRpcError::Unreachable(error) }
    })?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| PeerRpcError::Unanswered(error.to_string()))?.to_bytes();
    Ok(Response::from_parts(head, body))
}

fn unreachable(error: &dyn std::fmt::Display) -> PeerRpcError {
    PeerRpcError::Unreachable(error.to_string())
}

/// Returns the first connection that is established, with its route.
async fn connect(mut attempts: DialAttempts) -> Result<(String, PooledConnection), PeerRpcError> {
    let mut first = None;
    while let Some((route, outcome)) = attempts.next().await {
        match outcome {
            Ok(stream) => return Ok((route, http_handshake(stream).await?)),
            Err(error) => drop(first.get_or_insert(unreachable(&error))),
        }
    }
    let no_address = || PeerRpcError::Unreachable("the peer has no known URL".to_owned());
    Err(first.unwrap_or_else(no_address))
}

async fn http_handshake(stream: Connection) -> Result<PooledConnection, PeerRpcError> {
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (connection, driver) = handshake.map_err(|error| unreachable(&error))?;
    tokio::spawn(boxed(async move {
        // An error closes the connection, which the next request on it detects.
        let _ = driver.await;
    }));
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Responds to one request on each of `count` new connections, and returns them still open.
    async fn respond_once(listener: &TcpListener, count: usize) -> Vec<TcpStream> {
        let mut connections = Vec::new();
        for _ in 0..count {
            connections.push(listener.accept().await.unwrap().0);
        }
        for connection in &mut connections {
            assert!(connection.read(&mut [0; 1024]).await.unwrap() > 0);
            connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n7").await.unwrap();
        }
        connections
    }

    #[tokio::test]
    async fn one_request_that_hangs_closes_all_idle_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let urls = [format!("http://{}", listener.local_addr().unwrap())];
        let client = PeerClient::default();
        let call = || client.post_json(&urls, "/");
        let (_silent, ..) = tokio::join!(respond_once(&listener, 3), call(), call(), call());
        assert_eq!(client.idle.lock()[&urls[0]].len(), 3);

        assert!(tokio::time::timeout(2 * HUNG_AFTER, call()).await.is_err());
        assert!(client.idle.lock().is_empty());
        let (_new, response) = tokio::join!(respond_once(&listener, 1), call());
        assert_eq!(response.unwrap(), Some(7.into()));
    }
}
