//! What is asked for over plain HTTP: the servers' metrics and health, and the proxy's own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{Empty, Full};
use hyper_util::rt::TokioIo;
use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_net::tls::Dialler;
use revd_net::url::Url;
use serde_json::json;
use tokio::time::timeout;
use tonic::Code;
use tonic::body::Body;

use super::identity::Identity;
use super::meters::Meters;
use super::upstream::Upstream;

/// How long a server may take until its answer begins.
const PATIENCE: Duration = Duration::from_secs(10);

/// After this time the next server is asked as well, so that a frozen one does not fail a probe.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(500);

/// The type of metrics.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

pub(super) struct Pages {
    pub(super) servers: Upstream,
    pub(super) dialler: Dialler,
    pub(super) meters: Arc<Meters>,
    /// Which server is asked next, counted on for ever.
    pub(super) turn: AtomicUsize,
}

impl Pages {
    pub(super) async fn answer(&self, request: &Request<()>) -> Response<Body> {
        let path = request.uri().path();
        let is_known = ["/metrics", "/health", "/proxy/metrics", "/proxy/health"].contains(&path);
        if !is_known {
            return page(StatusCode::NOT_FOUND, TEXT, "404 page not found\n".to_owned());
        }
        if request.method() != Method::GET {
            return page(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n".to_owned());
        }
        match path {
            "/proxy/metrics" => page(StatusCode::OK, EXPOSITION, self.meters.exposition()),
            "/proxy/health" => self.health().await,
            _ => self.relay(request).await,
        }
    }

    /// Whether the proxy reaches a server that can read.
    async fn health(&self) -> Response<Body> {
        let range = RangeRequest { key: "health".into(), limit: 1, ..Default::default() };
        let asked = KvClient::new(self.servers.clone()).range(Identity::default().ask(range)).await;
        let refusals = [Code::PermissionDenied, Code::InvalidArgument, Code::Unauthenticated];
        let (status, health, reason) = match asked {
            // A server that refuses to answer somebody without a name is there.
            Err(status) if !refusals.contains(&status.code()) => {
                let reason = format!("GET ERROR:{}", status.message());
                (StatusCode::SERVICE_UNAVAILABLE, "false", reason)
            }
            _ => (StatusCode::OK, "true", String::new()),
        };
        page(status, TEXT, json!({ "health": health, "reason": reason }).to_string())
    }

    /// The answer of the first server that gives one.
    async fn relay(&self, request: &Request<()>) -> Response<Body> {
        let urls = self.servers.urls();
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % urls.len();
        let (behind, ahead) = urls.split_at(first);
        let (mut waiting, mut failed) = (ahead.iter().chain(behind), Vec::new());
        let mut attempts = FuturesUnordered::new();
        loop {
            let attempt =
                |url| async move { (url, timeout(PATIENCE, self.ask(url, request)).await) };
            attempts.extend(waiting.next().map(attempt));
            match timeout(NEXT_SERVER_DELAY, attempts.next()).await {
                Ok(Some((_, Ok(Ok(response))))) => return response,
                Ok(Some((url, Ok(Err(error))))) => failed.push(format!("{url}: {error}")),
                Ok(Some((url, Err(_)))) => {
                    failed.push(format!("{url}: no answer within {PATIENCE:?}"))
                }
                Ok(None) => break,
                Err(_) => {}
            }
        }
        let text = format!("no server answers, check --endpoints: {}\n", failed.join("; "));
        page(StatusCode::SERVICE_UNAVAILABLE, TEXT, text)
    }

    async fn ask(
        &self,
        url: &Url,
        request: &Request<()>,
    ) -> Result<Response<Body>, Box<dyn std::error::Error + Send + Sync>> {
        let stream = self.dialler.dial_offering(url.as_str(), &["http/1.1"]).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // It ends with the answer.
        tokio::spawn(connection);
        let host = url.as_str().split_once("://").map_or("", |(_, host)| host);
        let asked = Request::get(request.uri().clone()).header(HOST, host);
        let (head, body) =
            sender.send_request(asked.body(Empty::<Bytes>::new())?).await?.into_parts();
        let mut response = Response::new(Body::new(body));
        *response.status_mut() = head.status;
        if let Some(kind) = head.headers.get(CONTENT_TYPE) {
            response.headers_mut().insert(CONTENT_TYPE, kind.clone());
        }
        Ok(response)
    }
}

fn page(status: StatusCode, kind: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
