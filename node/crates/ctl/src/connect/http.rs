//! Plain HTTP requests to a member, for `/metrics`, `/version` and the v2 API.

use std::error::Error;

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use super::Target;
use crate::failure::{Failure, Outcome};

/// Far more than the metrics of a member take.
const PAGE_BYTES_MAX: usize = 64 << 20;

type AnyError = Box<dyn Error + Send + Sync>;

impl Target {
    /// Sends a request, whose URI is a path, on a new connection. Only connecting has a timeout.
    pub(crate) async fn http(
        &self,
        endpoint: &str,
        mut request: Request<Full<Bytes>>,
    ) -> Outcome<Response<Incoming>> {
        let url = self.url(endpoint);
        let exchange = async {
            let dialling = self.dialler.dial_offering(&url, &["http/1.1"]);
            let stream = timeout(self.dial_timeout, dialling).await??;
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            let host = url.split_once("://").filter(|(scheme, _)| scheme.starts_with("http"));
            let host = host.map_or("localhost", |(_, host)| host.trim_end_matches('/'));
            request.headers_mut().insert(header::HOST, host.parse()?);
            Ok::<_, AnyError>(sender.send_request(request).await?)
        };
        let failed = |error: AnyError| format!("{url}: {}", Failure::from_error(&*error));
        exchange.await.map_err(|error| Failure::error(failed(error)))
    }

    /// Reads a page within the request timeout. The response may have any status.
    pub(crate) async fn http_get(&self, endpoint: &str, path: &str) -> Outcome<Response<Bytes>> {
        let read = async {
            let request = Request::get(path).body(Full::default())?;
            let (head, body) = self.http(endpoint, request).await?.into_parts();
            let body = Limited::new(body, PAGE_BYTES_MAX).collect().await?.to_bytes();
            Ok::<_, AnyError>(Response::from_parts(head, body))
        };
        let page =
            timeout(self.request_timeout, read).await.unwrap_or_else(|late| Err(late.into()));
        page.map_err(|error| Failure::error(format!("cannot read {path} of {endpoint}: {error}")))
    }
}
