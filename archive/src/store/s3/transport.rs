//! Sends `object_store`'s requests, and limits their duration and the size of their responses.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};

use super::CONCURRENCY;
use super::connect::{Connector, origin};
use super::failure::Failure;
use crate::store::FILE_BYTES_MAX;

/// A body extends its timeout by the time that it takes at this rate.
const BYTES_PER_SECOND_MIN: usize = 64 << 10;
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Long enough for a follower to reuse its connection in the next poll.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client<Connector, HttpRequestBody>,
    timeout: Duration,
}

impl Transport {
    pub(super) fn new(ca_file: String, timeout: Duration) -> Result<Self, String> {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(CONCURRENCY)
            .build(Connector::new(ca_file)?);
        Ok(Self { client, timeout })
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, Failure> {
        let bytes = request.body().content_length();
        let response = self.in_time(bytes, self.client.request(request)).await?;
        let (head, body) = response.map_err(|error| Failure::connection(&error))?.into_parts();
        if !head.status.is_success() {
            let body = self.read(body, ERROR_BYTES_MAX).await.unwrap_or_default();
            return Err(Failure::response(&head, &String::from_utf8_lossy(&body)));
        }
        Ok(HttpResponse::from_parts(head, self.read(body, FILE_BYTES_MAX).await?.into()))
    }

    async fn read(&self, mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, Failure> {
        let check = |bytes: usize| match bytes <= bytes_max {
            true => Ok(bytes),
            false => Err(Failure::Permanent(format!("the response exceeds {bytes_max} bytes"))),
        };
        let announced = check(body.size_hint().lower().try_into().unwrap_or(usize::MAX))?;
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
        result.map_err(|_| Failure::Permanent(format!("the request timed out after {timeout:?}")))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = origin(request.uri());
        self.exchange(request).await.map_err(|failure| failure.at(&server))
    }
}
