//! Configures `object_store`'s HTTP client, reqwest, limits the duration of its requests and the
//! size of their responses, and rejects responses that are not from S3.
//!
//! `ClientOptions` cannot turn off redirects and the proxy variables, either of which would send
//! the session token to another host, nor verify certificates as the rest of revd does.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::Uri;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::response::Parts;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use revd_net::tls::{Protocol, Settings, TlsContext, TlsRole};

use super::failure::{Failure, name_ca_variable};
use super::{CONCURRENCY, listing};
use crate::store::{FILE_BYTES_MAX, OnRetry};

/// A body extends its timeout by the time that it takes at this rate.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Below the 20 s after which AWS closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Client {
    client: reqwest::Client,
    timeout: Duration,
    restore: Option<Arc<Restore>>,
}

/// The state of a client that retries for minutes.
struct Restore {
    on_retry: OnRetry,
    reported_at: Mutex<Option<Instant>>,
    has_connected: AtomicBool,
}

impl Restore {
    fn observe(&self, server: &str, failure: Failure) -> Failure {
        let why = match failure {
            // A wrong endpoint is more likely than an outage.
            Failure::Connection(why) if !self.has_connected.load(Relaxed) => {
                return Failure::Permanent(why);
            }
            Failure::Connection(why) | Failure::Transient(why) => why,
            failure => return failure,
        };
        if let Ok(mut at) = self.reported_at.lock()
            && at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
        {
            *at = Some(Instant::now());
            (self.on_retry)(&format!("{server}: {why}"));
        }
        Failure::Transient(why)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    /// Trusts the system's CAs if the path is empty.
    pub(super) fn new(
        trusted_ca_file: String,
        proxy: Option<reqwest::Proxy>,
        timeout: Duration,
        on_retry: Option<OnRetry>,
    ) -> Result<Self, String> {
        let settings = Settings { trusted_ca_file, ..Settings::default() };
        let tls = TlsContext::open(TlsRole::Servers, settings, &Protocol::default());
        let tls = tls.map_err(|error| name_ca_variable(&error.to_string()))?;
        let client = proxy
            .into_iter()
            .fold(reqwest::Client::builder().no_proxy(), reqwest::ClientBuilder::proxy)
            .tls_backend_preconfigured(tls.http1_client_config().map_err(|it| it.to_string())?)
            .redirect(reqwest::redirect::Policy::none())
            // An application may enable these features, but files must arrive as they are stored.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(CONCURRENCY)
            .build()
            .map_err(|error| format!("cannot create the S3 client: {error}"))?;
        let (reported_at, has_connected) = Default::default();
        let restore =
            on_retry.map(|on_retry| Arc::new(Restore { on_retry, reported_at, has_connected }));
        Ok(Self { client, timeout, restore })
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let bytes = request.body().content_length();
        // Other requests are for credentials.
        let is_s3 = request
            .headers()
            .get(AUTHORIZATION)
            .is_some_and(|it| it.as_bytes().starts_with(b"AWS4"));
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = self.in_time(bytes, self.client.call(request)).await?;
        let (mut head, body) = response.map_err(|error| Failure::connection(&error))?.into_parts();
        self.restore.iter().for_each(|it| it.has_connected.store(true, Relaxed));
        if !head.status.is_success() {
            let body = self.read(&head, body, ERROR_BYTES_MAX).await.unwrap_or_default();
            return Err(Failure::response(&head, &String::from_utf8_lossy(&body)));
        }
        let body = self.read(&head, body, FILE_BYTES_MAX).await?;
        let is_page = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        let body = match is_listing {
            true => listing::check(&String::from_utf8_lossy(&body))?.into_bytes(),
            false if is_s3 && is_page => return Err(Failure::not_from_s3("is a web page")),
            false => body,
        };
        // `object_store` requires a length. Without either header, the body may be truncated.
        if head.headers.remove(TRANSFER_ENCODING).is_some() {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    async fn read(
        &self,
        head: &Parts,
        mut body: HttpResponseBody,
        bytes_max: usize,
    ) -> Result<Vec<u8>, Failure> {
        let check = |bytes: usize| match bytes <= bytes_max {
            true => Ok(bytes),
            false => Err(Failure::Permanent(format!("the response exceeds {bytes_max} bytes"))),
        };
        let length = head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
        let announced = check(length.unwrap_or(0))?;
        let read = async {
            let mut bytes = Vec::with_capacity(announced);
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|error| Failure::connection(&error))?;
                let data = frame.into_data().unwrap_or_default();
                check(bytes.len() + data.len())?;
                bytes.extend_from_slice(&data);
            }
            Ok(bytes)
        };
        self.in_time(announced, read).await?
    }

    async fn in_time<T>(&self, bytes: usize, work: impl Future<Output = T>) -> Result<T, Failure> {
        let timeout = self.timeout + Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64);
        let result = tokio::time::timeout(timeout, work).await;
        result.map_err(|_| Failure::Transient(format!("the request timed out after {timeout:?}")))
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = origin(request.uri());
        self.exchange(request).await.map_err(|failure| match &self.restore {
            Some(restore) => restore.observe(&server, failure).at(&server),
            None => failure.at(&server),
        })
    }
}

/// The scheme, host and port. The rest of a URI can contain a token.
fn origin(uri: &Uri) -> String {
    let (scheme, host) = (uri.scheme_str().unwrap_or("https"), uri.host().unwrap_or_default());
    let port = uri.port_u16().unwrap_or(if scheme == "http" { 80 } else { 443 });
    format!("{scheme}://{host}:{port}")
}
