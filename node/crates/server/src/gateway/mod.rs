//! The JSON gateway: serves the gRPC services as JSON over HTTP under `/v3/`, like etcd's
//! grpc-gateway.
//!
//! ```text
//! JSON ──► protobuf ──► service ──► protobuf ──► JSON
//!      read       LocalCall                 write
//! ```
//!
//! Paths and message types come from the .proto files, through `grpc::schema`, so the gateway has
//! no per-service code.
//!
//! - `read`, `write`: transcoding between JSON and encoded protobuf;
//! - `requests`: splits a streaming request body into JSON values;
//! - `responses`: HTTP responses and errors;
//! - `websocket`: the gateway over a websocket, for browsers (cargo feature `websockets`).
//!
//! A gateway call takes the same path as a gRPC call, with the same limits, metrics, deadlines,
//! tokens and permissions. The one difference is that the common name of a client certificate does
//! not authenticate a gateway caller as a user.

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod read;
mod requests;
mod responses;
#[cfg(test)]
mod tests;
#[cfg(feature = "websockets")]
mod websocket;
#[cfg(not(feature = "websockets"))]
mod websocket_disabled;
mod write;

use std::collections::HashMap;

use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderValue, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method as HttpMethod, Response};

use crate::errors;
use crate::grpc::schema::{MessageId, Method, SCHEMA};
use crate::grpc::{BoxedBody, GRPC_TIMEOUT, LocalCall, PREFIX, RequestHead, Services, Step};
use crate::limits::{self, Account, Charge, Exhausted, LARGE_BYTES, Need, Reservation};
use crate::services::blocking;
use crate::status::{Code, Status};
use crate::transport::body::{BodyError, RequestBody, ResponseBody};
use crate::transport::shutdown::Call as ShutdownGuard;
use requests::RequestStream;
use write::{WriteError, Writer};

pub(crate) use responses::origin_not_allowed;

/// HTTP headers with this prefix are passed to the service as gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// A response is buffered up to this size. The rest of a large range is streamed.
const BUFFERED_RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Transcoding JSON needs up to this multiple of its size: for the message, and for one value both
/// unescaped and base64-decoded.
const TRANSLATION_COPIES: usize = 3;

/// Transcoding this many bytes counts as one unit of work. It is much slower than a copy.
const UNIT_BYTES: usize = 64;

/// The routing table from HTTP paths to gRPC methods.
pub(crate) struct Gateway {
    /// Keyed by path, without the `/v3/` prefix.
    routes: HashMap<&'static str, Route>,
}

/// The gRPC method for one path.
struct Route {
    method: &'static Method,
    /// The request head for a call without metadata, built once.
    call_head: RequestHead,
}

/// The body of a gateway request, and the resources that the request holds.
pub(crate) struct GatewayRequest {
    pub(crate) body: RequestBody,
    /// Charged for the memory of the request and its response.
    pub(crate) account: Account,
    /// Graceful shutdown waits for the response while this is held.
    pub(crate) held: Option<ShutdownGuard>,
}

/// Whether a path belongs to the gateway.
pub(crate) fn matches_path(path: &str) -> bool {
    strip_api_prefix(path).is_some()
}

/// Whether the method at a path may block indefinitely.
pub(crate) fn is_open_ended(path: &str) -> bool {
    matches!(
        strip_api_prefix(path),
        Some("watch" | "lock/lock" | "election/campaign" | "election/observe")
    )
}

/// Whether a request asks to upgrade to a websocket. Some clients offer other upgrades, which are
/// ignored.
pub(crate) fn is_websocket(head: &Parts) -> bool {
    let protocol = head.headers.get(UPGRADE).map(HeaderValue::as_bytes);
    protocol.is_some_and(|name| name.eq_ignore_ascii_case(b"websocket"))
}

/// Strips `/v3/` from a path, or `/v3beta/`, the prefix of etcd 3.3 that some clients still use.
fn strip_api_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

impl Gateway {
    pub(crate) fn new() -> Self {
        let routes = SCHEMA.methods.iter().flat_map(|method| {
            let call_head = RequestHead::new(&method.name, HeaderMap::new());
            method.paths.iter().map(move |path| {
                let path = strip_api_prefix(path)
                    .expect("every path in the .proto files starts with /v3/");
                (path, Route { method, call_head: call_head.clone() })
            })
        });
        Self { routes: routes.collect() }
    }

    /// Handles a request. `services` is `None` while the member is starting.
    pub(crate) async fn handle(
        &self,
        services: Option<&Services>,
        head: &Parts,
        input: GatewayRequest,
    ) -> Response<ResponseBody> {
        match self.serve(services, head, input).await {
            Ok(response) => response,
            Err(status) => responses::error_response(&status),
        }
    }

    async fn serve(
        &self,
        services: Option<&Services>,
        head: &Parts,
        input: GatewayRequest,
    ) -> Result<Response<ResponseBody>, Status> {
        let route = self.route(head)?;
        let call_head = route.call_head(&head.headers)?;
        let services = services.ok_or_else(starting)?;
        if route.method.is_client_streaming {
            call_with_request_stream(services, route.method, &call_head, input).await
        } else {
            call_with_one_request(services, route.method, &call_head, input).await
        }
    }

    fn route(&self, head: &Parts) -> Result<&Route, Status> {
        let route = strip_api_prefix(head.uri.path()).and_then(|path| self.routes.get(path));
        let route = route.ok_or_else(|| Status::new(Code::NotFound, "Not Found"))?;
        match head.method {
            HttpMethod::POST => Ok(route),
            _ => Err(Status::new(Code::Unimplemented, "Method Not Allowed")),
        }
    }
}

fn starting() -> Status {
    Status::new(Code::Unavailable, "the member is starting")
}

impl Route {
    /// Converts HTTP headers to the head of a gRPC request.
    fn call_head(&self, headers: &HeaderMap) -> Result<RequestHead, Status> {
        let mut metadata = HeaderMap::new();
        for (name, value) in headers {
            let name = match name.as_str().strip_prefix(METADATA_PREFIX) {
                Some(name) => HeaderName::from_bytes(name.as_bytes()).ok(),
                None => Some(AUTHORIZATION).filter(|known| known == name),
            };
            if let Some(name) = name {
                metadata.append(name, value.clone());
            }
        }
        let call_head = match metadata.is_empty() {
            true => self.call_head.clone(),
            false => RequestHead::new(&self.method.name, metadata),
        };
        let Some(timeout) = headers.get(GRPC_TIMEOUT) else { return Ok(call_head) };
        let call_head = call_head.with_timeout(Some(timeout.as_bytes()));
        if call_head.has_valid_timeout() {
            return Ok(call_head);
        }
        let timeout = String::from_utf8_lossy(timeout.as_bytes());
        Err(Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {timeout}")))
    }
}

/// The maximum size of a JSON request, derived from the maximum message size.
fn json_bytes_max(services: &Services) -> usize {
    services.receive_bytes_max().saturating_mul(limits::JSON_SIZE_FACTOR)
}

/// Reserves the memory for a large copy of a message.
async fn wait_for(bytes: usize, account: &Account) -> Result<Option<Charge>, Exhausted> {
    if bytes < LARGE_BYTES {
        return Ok(None);
    }
    account.clone().reserve(Need::Continue, bytes).await.map(Some)
}

/// Transcodes JSON to a length-prefixed gRPC message.
async fn framed(id: MessageId, json: Bytes, account: Account) -> Result<Bytes, Status> {
    let bytes = TRANSLATION_COPIES * json.len();
    // A connection's own requests may be what it would wait for.
    if account.is_light_without(json.len()) {
        drop(wait_for(bytes, &account).await.map_err(errors::exhausted)?);
    }
    let mut reservation = Reservation::new(&account);
    reservation.resize(bytes).map_err(errors::exhausted)?;
    blocking::sized(&account, 1 + json.len() / UNIT_BYTES, move || {
        let _reservation = reservation;
        frame(id, &json)
    })
    .await
}

fn frame(id: MessageId, json: &[u8]) -> Result<Bytes, Status> {
    let mut frame = Vec::with_capacity(PREFIX + json.len());
    frame.resize(PREFIX, 0);
    let read = read::message(id, json, &mut frame);
    read.map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
    let length = u32::try_from(frame.len() - PREFIX);
    let length =
        length.map_err(|_| Status::new(Code::ResourceExhausted, "the request exceeds 4 GiB"))?;
    frame[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    Ok(frame.into())
}

/// Transcodes a part of a response, and returns the writer that has its JSON.
async fn transcode(mut json: Writer, part: Bytes, account: &Account) -> Result<Writer, Status> {
    // This is an estimate. The writer charges what it needs, which may fit after all.
    let reserved = wait_for(2 * part.len(), account).await;
    blocking::sized(account, part.len() / UNIT_BYTES, move || {
        drop(reserved);
        json.add(&part).map_err(write_error_status)?;
        Ok(json)
    })
    .await
}

/// The status for a request body that cannot be read.
fn body_error_status(error: BodyError) -> Status {
    match error {
        BodyError::Exhausted(exhausted) => errors::exhausted(exhausted),
        BodyError::TooLong(_) => Status::new(Code::ResourceExhausted, error.to_string()),
        BodyError::TooSlow | BodyError::Broken(_) => {
            Status::new(Code::InvalidArgument, error.to_string())
        }
    }
}

fn write_error_status(error: WriteError) -> Status {
    match error {
        WriteError::Malformed => Status::internal(error.to_string()),
        WriteError::Exhausted(exhausted) => errors::response_exhausted(exhausted),
    }
}

/// Serves a unary or server-streaming call.
async fn call_with_one_request(
    services: &Services,
    method: &'static Method,
    call_head: &RequestHead,
    input: GatewayRequest,
) -> Result<Response<ResponseBody>, Status> {
    let GatewayRequest { mut body, account, held } = input;
    // As with gRPC, shutdown does not wait for a lock or an observer.
    let held =
        held.filter(|_| call_head.method(services.traffic()).is_none_or(|it| it.ends_by_itself()));
    let json =
        body.read_to_end(json_bytes_max(services), &account).await.map_err(body_error_status)?;
    let request = framed(method.request, json, account.clone()).await?;
    let mut call = LocalCall::begin(services, &account, call_head, request, None);
    if method.is_server_streaming {
        return Ok(responses::stream(call, method.response, account, held).await);
    }
    let (mut json, mut prefix_bytes) = (Writer::new(method.response).charged_to(&account), PREFIX);
    loop {
        match call.next().await {
            Step::Begun => {}
            Step::Message(piece) => {
                let mut reservation = Reservation::new(&account);
                reservation.resize(piece.len()).map_err(errors::response_exhausted)?;
                let part = piece.slice(std::mem::take(&mut prefix_bytes)..);
                json = transcode(json, part, &account).await?;
            }
            Step::Done => break,
            Step::Failed(failure) => return Err(failure.status),
        }
        if call.is_long() && json.written() > BUFFERED_RESPONSE_BYTES_MAX {
            return Ok(responses::chunked(call, json, account, held));
        }
    }
    json.end().map_err(write_error_status)?;
    // From here on, the transport charges for the response.
    Ok(responses::buffered(json.take().into()))
}

/// Serves a bidirectional streaming call.
async fn call_with_request_stream(
    services: &Services,
    method: &'static Method,
    call_head: &RequestHead,
    input: GatewayRequest,
) -> Result<Response<ResponseBody>, Status> {
    let GatewayRequest { body, account, held } = input;
    // The client decides when the stream ends, so graceful shutdown does not wait for it.
    drop(held);
    let mut requests = RequestStream::new(method.request, body, json_bytes_max(services), &account);
    let first = requests.next().await.transpose()?.unwrap_or_default();
    let requests: BoxedBody = Box::pin(requests);
    let call = LocalCall::begin(services, &account, call_head, first, Some(requests));
    Ok(responses::stream(call, method.response, account, None).await)
}
