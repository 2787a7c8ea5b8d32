//! The HTTP endpoints for metrics and health checks.
//!
//! `/metrics` and `/health` are relayed to a server. `/proxy/metrics` and `/proxy/health` describe
//! the proxy itself.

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
use super::metrics::Metrics;
use super::upstream::Upstream;

/// How long a server may take to send the response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// After this delay the next server is queried in parallel, so that a frozen server does not fail a
/// health probe.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(500);

/// The content type of the Prometheus text format.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

pub(super) struct Monitoring {
    pub(super) servers: Upstream,
    pub(super) dialler: Dialler,
    pub(super) metrics: Arc<Metrics>,
    /// The round-robin counter, taken modulo the number of servers.
    pub(super) next_server: AtomicUsize,
}

impl Monitoring {
    pub(super) async fn handle(&self, request: &Request<()>) -> Response<Body> {
        let path = request.uri().path();
        let is_known = ["/metrics", "/health", "/proxy/metrics", "/proxy/health"].contains(&path);
        if !is_known {
            return text_response(StatusCode::NOT_FOUND, TEXT, "404 page not found\n".to_owned());
        }
        if request.method() != Method::GET {
            return text_response(
                StatusCode::METHOD_NOT_ALLOWED,
                TEXT,
                "Method Not Allowed\n".to_owned(),
            );
        }
        match path {
            "/proxy/metrics" => {
                text_response(StatusCode::OK, PROMETHEUS_TEXT, self.metrics.exposition())
            }
            "/proxy/health" => self.health().await,
            _ => self.relay(request).await,
        }
    }

    /// Reports whether the proxy can reach a server that serves linearizable reads.
    async fn health(&self) -> Response<Body> {
        let range = RangeRequest { key: "health".into(), limit: 1, ..Default::default() };
        let result =
            KvClient::new(self.servers.clone()).range(Identity::default().unary(range)).await;
        let auth_errors = [Code::PermissionDenied, Code::InvalidArgument, Code::Unauthenticated];
        let (status, health, reason) = match result {
            // An auth error for this anonymous read still shows that a server is up.
            Err(status) if !auth_errors.contains(&status.code()) => {
                let reason = format!("GET ERROR:{}", status.message());
                (StatusCode::SERVICE_UNAVAILABLE, "false", reason)
            }
            _ => (StatusCode::OK, "true", String::new()),
        };
        text_response(status, TEXT, json!({ "health": health, "reason": reason }).to_string())
    }

    /// Relays a request to the servers, and returns the first response.
    async fn relay(&self, request: &Request<()>) -> Response<Body> {
        let urls = self.servers.urls();
        let first = self.next_server.fetch_add(1, Ordering::Relaxed) % urls.len();
        let (before, after) = urls.split_at(first);
        let (mut waiting, mut failed) = (after.iter().chain(before), Vec::new());
        let mut attempts = FuturesUnordered::new();
        loop {
            let attempt = |url| async move {
                (url, timeout(REQUEST_TIMEOUT, self.fetch(url, request)).await)
            };
            attempts.extend(waiting.next().map(attempt));
            match timeout(NEXT_SERVER_DELAY, attempts.next()).await {
                Ok(Some((_, Ok(Ok(response))))) => return response,
                Ok(Some((url, Ok(Err(error))))) => failed.push(format!("{url}: {error}")),
                Ok(Some((url, Err(_)))) => {
                    failed.push(format!("{url}: timed out after {REQUEST_TIMEOUT:?}"))
                }
                Ok(None) => break,
                Err(_) => {}
            }
        }
        let text = format!("no server responds, check --endpoints: {}\n", failed.join("; "));
        text_response(StatusCode::SERVICE_UNAVAILABLE, TEXT, text)
    }

    async fn fetch(
        &self,
        url: &Url,
        request: &Request<()>,
    ) -> Result<Response<Body>, Box<dyn std::error::Error + Send + Sync>> {
        let stream = self.dialler.dial_offering(url.as_str(), &["http/1.1"]).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The task ends when the response is complete.
        tokio::spawn(connection);
        let host = url.as_str().split_once("://").map_or("", |(_, host)| host);
        let outgoing = Request::get(request.uri().clone()).header(HOST, host);
        let (head, body) =
            sender.send_request(outgoing.body(Empty::<Bytes>::new())?).await?.into_parts();
        let mut response = Response::new(Body::new(body));
        *response.status_mut() = head.status;
        if let Some(kind) = head.headers.get(CONTENT_TYPE) {
            response.headers_mut().insert(CONTENT_TYPE, kind.clone());
        }
        Ok(response)
    }
}

fn text_response(status: StatusCode, kind: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
