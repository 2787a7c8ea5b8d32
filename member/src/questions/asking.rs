//! Asking another member at its peer port.
//!
//! The member is reached on the same ways as by the streams ([`peer`](crate::peer)). A connection
//! is kept for later questions. There are as many connections as were ever needed at one time, and
//! at most sixteen of them wait unused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Handle as Runtime;

use super::confirm::InFlight;
use crate::connection::Connection;
use crate::peer::{Attempts, Ways, write_host};
use crate::tls::Dialler;

/// Most unused connections that are kept on one way to a member.
const IDLE: usize = 16;

/// The longest answer that is read, in bytes.
const ANSWER: usize = 1 << 20;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The member cannot be reached, or does not answer like a revd member.
    #[error("the member cannot be asked: {0}")]
    Unreachable(String),
    /// The member was asked, but the connection ended before its answer.
    #[error("the member has not answered: {0}")]
    Unanswered(String),
    /// The member that was asked does not lead.
    #[error("the member does not lead")]
    NotLeader,
}

/// Asks other members; cheap to clone.
#[derive(Clone, Default)]
pub struct Calls {
    /// Unused connections, by the way that they have taken.
    idle: Arc<Mutex<BTreeMap<String, Vec<Kept>>>>,
    ways: Ways,
    /// Connections run on this runtime, not on the caller's, which may end before them. The default
    /// has none, and uses the caller's.
    runtime: Option<Runtime>,
    pub(super) forwarding: InFlight,
    pub(super) migration: super::migration::Reporter,
}

type Kept = SendRequest<Full<Bytes>>;

impl Calls {
    /// Runs the connections on `runtime`.
    #[must_use]
    pub fn new(runtime: Runtime) -> Self {
        Self { runtime: Some(runtime), ..Self::default() }
    }

    /// Reaches members over the connections that they lend, too.
    pub(crate) fn borrowing(self, ways: Ways) -> Self {
        Self { ways, ..self }
    }

    /// Asks for a JSON object. `None` if the answer is 404.
    pub(super) async fn ask(&self, urls: &[String], path: &str) -> Result<Option<Value>, AskError> {
        let answer = self.post(urls, path, &HeaderMap::new(), Bytes::new()).await?;
        match answer.status() {
            StatusCode::OK => {
                serde_json::from_slice(answer.body()).map(Some).map_err(|e| unreachable(&e))
            }
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::CONFLICT => Err(AskError::NotLeader),
            other => Err(unreachable(&other)),
        }
    }

    /// The time from a question to its answer, without the time that a new connection takes.
    /// Members of all releases answer this question. Also returns the member's revd version.
    pub(crate) async fn round_trip(
        &self,
        urls: &[String],
    ) -> Result<(Duration, Option<String>), AskError> {
        let question = |url: &str| request(Method::GET, url, "/version", Bytes::new());
        let (response, took) = self.exchange(urls, question).await?;
        Ok((took, super::version::read(response.body())))
    }

    /// Asks at the first address that can be reached.
    pub(super) async fn post(
        &self,
        urls: &[String],
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>, AskError> {
        let question = |url: &str| {
            let mut request = request(Method::POST, url, path, body.clone())?;
            request.headers_mut().extend(headers.clone());
            Ok(request)
        };
        self.exchange(urls, question).await.map(|(answer, _)| answer)
    }

    /// Sends a question on a kept connection, or on a new one. Returns the answer, and how long it
    /// took.
    async fn exchange(
        &self,
        urls: &[String],
        question: impl Fn(&str) -> Result<Request<Full<Bytes>>, AskError>,
    ) -> Result<(Response<Bytes>, Duration), AskError> {
        loop {
            let kept = self.kept(urls);
            let was_kept = kept.is_some();
            let (url, mut connection) = match kept {
                Some(kept) => kept,
                None => {
                    let runtime = self.runtime.clone().unwrap_or_else(Runtime::current);
                    let connecting = runtime.spawn(connect(self.ways.attempts(urls.to_vec())));
                    connecting.await.map_err(|error| unreachable(&error))??
                }
            };
            let start = Instant::now();
            match exchange(&mut connection, question(&url)?).await {
                // The connection has ended since its last use. Nothing was sent.
                Err(AskError::Unreachable(_)) if was_kept => {}
                Err(error) => return Err(error),
                Ok(answer) => {
                    let took = start.elapsed();
                    self.keep(url, connection);
                    return Ok((answer, took));
                }
            }
        }
    }

    /// An unused connection to one of these addresses.
    fn kept(&self, urls: &[String]) -> Option<(String, Kept)> {
        let mut idle = self.idle.lock();
        urls.iter().find_map(|url| {
            let connections = idle.get_mut(url)?;
            connections.retain(|connection| !connection.is_closed());
            connections.pop().map(|connection| (url.clone(), connection))
        })
    }

    fn keep(&self, url: String, connection: Kept) {
        let mut idle = self.idle.lock();
        let connections = idle.entry(url).or_default();
        if connections.len() < IDLE {
            connections.push(connection);
        }
    }
}

/// Asks once at an address, over a new connection.
pub(super) async fn get(
    dialler: &Dialler,
    url: &str,
    path: &str,
) -> Result<Response<Bytes>, AskError> {
    let request = request(Method::GET, url, path, Bytes::new())?;
    let stream = dialler.dial(url).await.map_err(|error| unreachable(&error))?;
    let answer = exchange(&mut shake_hands(stream).await?, request).await?;
    match answer.status() {
        StatusCode::OK => Ok(answer),
        other => Err(unreachable(&other)),
    }
}

fn request(
    method: Method,
    url: &str,
    path: &str,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, AskError> {
    let mut request = Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = path.parse().map_err(|error| unreachable(&error))?;
    write_host(request.headers_mut(), url);
    Ok(request)
}

/// Sends one request and waits for its answer.
async fn exchange(
    connection: &mut Kept,
    request: Request<Full<Bytes>>,
) -> Result<Response<Bytes>, AskError> {
    let answer = connection.try_send_request(request).await.map_err(|mut error| {
        let was_sent = error.take_message().is_none();
        let why = error.into_error().to_string();
        if was_sent { AskError::Unanswered(why) } else { AskError::Unreachable(why) }
    })?;
    let (head, body) = answer.into_parts();
    let body = Limited::new(body, ANSWER).collect().await;
    let body = body.map_err(|error| AskError::Unanswered(error.to_string()))?.to_bytes();
    Ok(Response::from_parts(head, body))
}

fn unreachable(error: &dyn std::fmt::Display) -> AskError {
    AskError::Unreachable(error.to_string())
}

/// The first connection that is made.
async fn connect(mut attempts: Attempts) -> Result<(String, Kept), AskError> {
    let mut first = None;
    while let Some((way, outcome)) = attempts.next().await {
        match outcome {
            Ok(stream) => return Ok((way, shake_hands(stream).await?)),
            Err(error) => drop(first.get_or_insert(unreachable(&error))),
        }
    }
    let nowhere = || AskError::Unreachable("the member has no address".to_owned());
    Err(first.unwrap_or_else(nowhere))
}

async fn shake_hands(stream: Connection) -> Result<Kept, AskError> {
    let shaken = http1::handshake(TokioIo::new(stream)).await;
    let (connection, driver) = shaken.map_err(|error| unreachable(&error))?;
    tokio::spawn(async move {
        // After an error the connection is closed, which the next question on it finds out.
        let _ = driver.await;
    });
    Ok(connection)
}
