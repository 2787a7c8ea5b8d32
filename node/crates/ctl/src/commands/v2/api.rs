//! Requests to the v2 HTTP API: failover, timeouts, authentication and errors.

use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use revd_client::StatusKind;
use revd_net::fields::redact;
use serde_json::Value;
use tokio::time::timeout;

use super::options::Options;
use super::{code, items, text};
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::json::base64;
use crate::output::terminal::note;

const RESPONSE_BYTES_MAX: usize = 256 << 20;

pub(super) const MEMBERS_PATH: &str = "/v2/members";

pub(super) struct Request {
    pub(super) method: Method,
    /// The path and the query, percent-encoded.
    pub(super) path: String,
    /// The content type and the content.
    pub(super) body: Option<(&'static str, String)>,
    /// A watch has no timeout.
    pub(super) is_watch: bool,
}

impl Request {
    pub(super) fn new(method: Method, path: impl Into<String>) -> Self {
        Self { method, path: path.into(), body: None, is_watch: false }
    }
}

/// A successful response.
pub(super) struct Reply {
    /// `Null` if the body is empty.
    pub(super) body: Value,
    /// The index of the v2 store.
    pub(super) index: u64,
}

pub(super) struct Api<'a> {
    /// Its first endpoint is the one that responded last.
    pub(super) target: Target,
    options: &'a Options,
}

impl<'a> Api<'a> {
    pub(super) async fn new(options: &'a Options) -> Outcome<Self> {
        Ok(Self { target: options.target().await?, options })
    }

    /// Finds an endpoint that responds, because a write is sent only once. Unless `--no-sync` is
    /// set, adds the client URLs that the members advertise.
    pub(super) async fn connect(options: &'a Options) -> Outcome<Self> {
        let mut api = Self::new(options).await?;
        if options.no_sync && api.target.endpoints.len() == 1 {
            return Ok(api);
        }
        let response = match api.exchange(&Request::new(Method::GET, MEMBERS_PATH)).await {
            _ if options.no_sync => return Ok(api),
            response => response.map_err(|failure| failure.with_code(code::BAD_CONNECTION))?,
        };
        // If the server rejects this request, the command's own request reports the cause.
        let list: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let mut endpoints: Vec<_> =
            api.target.endpoints.iter().map(|endpoint| api.target.url(endpoint)).collect();
        let has_tls = |url: &str| url.starts_with("https:") || url.starts_with("unixs:");
        let requires_tls = endpoints.iter().all(|url| has_tls(url));
        let urls = items(&list["members"]).iter().flat_map(|member| items(&member["clientURLs"]));
        for url in urls.map(text).filter(|url| has_tls(url) || !requires_tls) {
            if !endpoints.iter().any(|known| known == url) {
                endpoints.push(url.to_owned());
            }
        }
        api.target.endpoints = endpoints;
        Ok(api)
    }

    pub(super) async fn send(&mut self, request: &Request) -> Outcome<Reply> {
        let response = self.exchange(request).await?;
        let endpoint = redact::addresses(&self.target.endpoints[0]);
        let fail = |message: String| Err(Failure::new(code::SERVER_ERROR, message));
        let index = response.headers().get("x-etcd-index");
        let index = index.and_then(|index| index.to_str().ok()?.parse().ok()).unwrap_or(0);
        let status = response.status();
        let may_be_empty = request.is_watch || status == StatusCode::NO_CONTENT;
        match serde_json::from_slice::<Value>(response.body()) {
            Ok(body) if status.is_success() && body.is_object() => Ok(Reply { body, index }),
            Ok(body) if request.method != Method::GET && is_uncertain(&body) => fail(format!(
                "{}; the request may have been applied",
                describe_error(status, &body)
            )),
            Ok(body) if body["message"].is_string() => fail(describe_error(status, &body)),
            _ if status.is_success() && may_be_empty && response.body().is_empty() => {
                Ok(Reply { body: Value::Null, index })
            }
            Err(error) if status.is_success() => {
                fail(format!("cannot read the response of {endpoint} as JSON: {error}"))
            }
            _ if status == StatusCode::NOT_FOUND => fail(format!(
                "{endpoint} does not serve the v2 API; start it with --enable-v2, or unset \
                 ETCDCTL_API to use the v3 commands"
            )),
            _ => {
                let body = String::from_utf8_lossy(response.body());
                fail(format!("{endpoint} responded with {status}: {:.200}", body.trim()))
            }
        }
    }

    async fn exchange(&mut self, request: &Request) -> Outcome<Response<Bytes>> {
        let limit = self.options.total_timeout;
        let response = match request.is_watch {
            true => self.fail_over(request).await,
            false => timeout(limit, self.fail_over(request)).await.unwrap_or_else(|_| {
                let endpoint = redact::addresses(&self.target.endpoints[0]);
                Err(Failure::error(format!(
                    "{endpoint} did not respond within {limit:?}; check 'revctl cluster-health', \
                     or increase --total-timeout"
                )))
            }),
        };
        let doubt = match request.method {
            Method::GET => "",
            _ => "; if the request was sent, it may have been applied",
        };
        response.map_err(|failure| Failure::new(code::SERVER_ERROR, format!("{failure}{doubt}")))
    }

    /// Tries each endpoint for a read, and only the first for a write, which may have been applied
    /// although it failed.
    async fn fail_over(&mut self, request: &Request) -> Outcome<Response<Bytes>> {
        let attempts = if request.method == Method::GET { self.target.endpoints.len() } else { 1 };
        let mut causes = String::new();
        for _ in 1..attempts {
            let response = match request.is_watch {
                true => Ok(self.attempt(request).await),
                false => timeout(self.options.endpoint_timeout(), self.attempt(request)).await,
            };
            let endpoint = redact::addresses(&self.target.endpoints[0]);
            causes += &match response {
                Ok(Ok(response)) if !response.status().is_server_error() => return Ok(response),
                Ok(Ok(response)) => format!("{endpoint}: {}; ", response.status()),
                Ok(Err(failure)) => format!("{failure}; "),
                Err(_) => format!("{endpoint}: no response within --timeout; "),
            };
            self.target.endpoints.rotate_left(1);
        }
        self.attempt(request).await.map_err(|failure| Failure::error(format!("{causes}{failure}")))
    }

    async fn attempt(&self, request: &Request) -> Outcome<Response<Bytes>> {
        let endpoint = &self.target.endpoints[0];
        let shown = redact::addresses(endpoint);
        if self.options.debug {
            note(format_args!("{} {shown}{}", request.method, request.path));
        }
        let mut head = http::Request::builder().method(&request.method).uri(&request.path);
        if let Some((name, password)) = &self.target.user {
            let credentials = base64(format!("{name}:{password}").as_bytes());
            head = head.header(header::AUTHORIZATION, format!("Basic {credentials}"));
        }
        let built = match &request.body {
            Some((kind, body)) => {
                head.header(header::CONTENT_TYPE, *kind).body(body.clone().into())
            }
            None => head.body(Full::default()),
        };
        let built = built.map_err(|error| Failure::error(format!("invalid request: {error}")))?;
        let (head, body) = self.target.http(endpoint, built).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|error| {
            Failure::error(format!("cannot read the response of {shown}: {error}"))
        })?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// Whether an error leaves the outcome of a write unknown.
fn is_uncertain(error: &Value) -> bool {
    let kind = |field: &str| StatusKind::of_message(text(&error[field]));
    matches!(kind("cause").or(kind("message")), Some(StatusKind::Timeout | StatusKind::Stopped))
}

/// Errors about keys have etcdctl's form, because scripts search them for the error code.
fn describe_error(status: StatusCode, error: &Value) -> String {
    let (message, cause) = (text(&error["message"]), text(&error["cause"]));
    let message = match error["errorCode"].as_u64() {
        Some(number) => format!("{number}: {message} ({cause}) [{}]", error["index"]),
        None => message.to_owned(),
    };
    match status {
        StatusCode::UNAUTHORIZED => format!("{message}; check --username"),
        _ => message,
    }
}
