//! Sends a request over gRPC, HTTP or a websocket, and returns the response in a common form.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost_reflect::MethodDescriptor;
use revd_net::tls::Dialler;
use serde_json::Value;

use super::messages;
use crate::support::http::{self as http1, Headers, Socket};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The maximum number of idle HTTP/1.1 connections from one client to one URL. The metrics port
/// accepts only 64 connections.
const IDLE_MAX: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Grpc,
    Http1,
    Http2,
    WebSocket,
}

pub struct Request {
    protocol: Protocol,
    /// `None` for an HTTP route.
    rpc: Option<MethodDescriptor>,
    http: http1::Request,
    /// Reading stops when the response contains this text.
    pub until: Option<&'static str>,
}

impl Request {
    /// A call of the gRPC method with this short name.
    pub fn rpc(name: &str, protocol: Protocol, path: &str, fields: &str, headers: Headers) -> Self {
        let rpc = messages::method(name);
        let message = messages::build(rpc.input(), &messages::parse(fields));
        let body = match protocol {
            Protocol::Grpc => messages::frame(&message),
            _ => messages::to_json(&message).to_string().into_bytes(),
        };
        let mut http = http1::Request { headers, ..http1::Request::post(path, body) };
        if protocol == Protocol::Grpc {
            http.headers.push(("content-type".to_owned(), "application/grpc".to_owned()));
        }
        Self { protocol, rpc: Some(rpc), http, until: None }
    }

    /// A request to an HTTP route. The body is a form, or fields that are sent as JSON.
    pub fn http(method: &str, path: &str, body: &str, mut headers: Headers) -> Self {
        let (kind, body) = match body.contains(": ") || path.starts_with("/api/") {
            true => ("application/json", messages::parse(body).to_string()),
            false => ("application/x-www-form-urlencoded", body.to_owned()),
        };
        headers.push(("content-type".to_owned(), kind.to_owned()));
        let (method, path) = (method.to_owned(), path.to_owned());
        let http = http1::Request { method, path, headers, body: Some(body.into_bytes()) };
        Self { protocol: Protocol::Http1, rpc: None, http, until: None }
    }
}

#[derive(Debug, Default)]
pub struct Response {
    /// The response messages of a gRPC method, or the body of an HTTP route as one string.
    pub messages: Vec<Value>,
    /// The error message, after the HTTP status if that is an error too.
    pub error: Option<String>,
    pub timed_out: bool,
    /// Received bytes that are not a complete message yet.
    pending: Vec<u8>,
}

impl std::fmt::Display for Response {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl Response {
    pub fn contains(&self, text: &str) -> bool {
        self.messages.iter().any(|message| messages::contains(message, text))
            || self.error.as_ref().is_some_and(|error| error.contains(text))
    }

    fn is_complete(&self, request: &Request) -> bool {
        self.error.is_some() || request.until.is_some_and(|text| self.contains(text))
    }

    fn push(&mut self, mut message: Value) {
        if let Some(inner) = message.get_mut("result") {
            message = inner.take();
        }
        // An error can be in the body of a stream, and a watch is rejected by cancelling it.
        let errors = [&message["error"]["message"], &message["message"], &message["cancel_reason"]];
        let error = errors.into_iter().find_map(Value::as_str).map(str::to_owned);
        match error {
            Some(error) if message.get("events").is_none() => self.error = Some(error),
            _ => self.messages.push(message),
        }
    }

    /// Processes a part of a response body.
    fn receive(&mut self, request: &Request, status: u16, bytes: &[u8]) {
        self.pending.extend(bytes);
        let Some(rpc) = request.rpc.as_ref().filter(|_| status == 200) else { return };
        if request.protocol == Protocol::Grpc {
            while let Some(message) = messages::take_frame(&mut self.pending, rpc.output()) {
                self.push(message);
            }
            return;
        }
        let mut values = serde_json::Deserializer::from_slice(&self.pending).into_iter();
        let complete: Vec<Value> = values.by_ref().map_while(std::result::Result::ok).collect();
        let length = values.byte_offset();
        self.pending.drain(..length);
        complete.into_iter().for_each(|message| self.push(message));
    }

    /// Processes the end of a response body.
    fn finish(&mut self, request: &Request, status: u16) {
        let body = String::from_utf8_lossy(&std::mem::take(&mut self.pending)).into_owned();
        if !(200..300).contains(&status) {
            self.error = Some(format!("{status} {body}"));
        } else if request.rpc.is_none() {
            self.messages.push(body.into());
        }
    }

    fn take_grpc_status(&mut self, headers: &HeaderMap) {
        let status = tonic::Status::from_header_map(headers);
        if let Some(status) = status.filter(|status| status.code() != tonic::Code::Ok) {
            self.error = Some(status.message().to_owned());
        }
    }
}

/// The connections of one client certificate, or of the callers without one.
pub struct Client {
    dialler: Dialler,
    idle: Mutex<BTreeMap<String, Vec<http1::Connection>>>,
    http2: tokio::sync::Mutex<BTreeMap<String, http2::SendRequest<Full<Bytes>>>>,
}

impl Client {
    pub fn new(dialler: Dialler) -> Self {
        Self { dialler, idle: Mutex::default(), http2: tokio::sync::Mutex::default() }
    }

    /// Closes the connections, because a server has restarted.
    pub async fn disconnect(&self) {
        self.idle.lock().clear();
        self.http2.lock().await.clear();
    }

    /// Sends a request, and reads the response until it is complete or `timeout` resolves.
    pub async fn send(&self, url: &str, request: &Request, timeout: impl Future) -> Response {
        let mut response = Response::default();
        let exchange = async {
            match request.protocol {
                Protocol::Grpc | Protocol::Http2 => self.http2(url, request, &mut response).await,
                Protocol::Http1 => self.http1(url, request, &mut response).await,
                Protocol::WebSocket => self.websocket(url, request, &mut response).await,
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = exchange => Some(outcome),
            _ = timeout => None,
        };
        match outcome {
            Some(Ok(())) if response.messages.is_empty() && response.error.is_none() => {
                response.error = Some("the response has no message".to_owned());
            }
            Some(Ok(())) => {}
            Some(Err(error)) => response.error = Some(format!("connection failed: {error}")),
            None => response.timed_out = true,
        }
        response
    }

    async fn connect_http1(&self, url: &str) -> Result<http1::Connection> {
        Ok(http1::Connection::over(self.dialler.dial_offering(url, &["http/1.1"]).await?))
    }

    async fn http1(&self, url: &str, request: &Request, response: &mut Response) -> Result<()> {
        let mut idle = self.idle.lock().get_mut(url).and_then(Vec::pop);
        let (mut connection, head) = loop {
            let is_new = idle.is_none();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect_http1(url).await?,
            };
            let sent = connection.send(&request.http).await;
            match async { sent.and(connection.head().await) }.await {
                Ok(head) => break (connection, head),
                Err(error) if is_new => return Err(error.into()),
                // The server has closed the idle connection.
                Err(_) => {}
            }
        };
        let has_body = request.http.method != "HEAD" && head.status != 204;
        if has_body && head.has_chunks() {
            while let Some(chunk) = connection.chunk().await? {
                response.receive(request, head.status, &chunk);
                if response.is_complete(request) {
                    return Ok(());
                }
            }
        } else if has_body {
            response.receive(request, head.status, &connection.body(&head).await?);
        }
        response.finish(request, head.status);
        let mut idle = self.idle.lock();
        let idle = idle.entry(url.to_owned()).or_default();
        if head.stays_open && idle.len() < IDLE_MAX {
            idle.push(connection);
        }
        Ok(())
    }

    async fn connect_http2(&self, url: &str) -> Result<http2::SendRequest<Full<Bytes>>> {
        let mut open = self.http2.lock().await;
        if let Some(sender) = open.get(url).filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let stream = TokioIo::new(self.dialler.dial_offering(url, &["h2"]).await?);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(connection);
        open.insert(url.to_owned(), sender.clone());
        Ok(sender)
    }

    async fn http2(&self, url: &str, request: &Request, response: &mut Response) -> Result<()> {
        let http1::Request { method, path, headers, body } = &request.http;
        let mut head = http::Request::builder().method(&**method).uri(format!("{url}{path}"));
        for (name, value) in headers {
            head = head.header(name, value);
        }
        let sent = head.body(Full::from(body.clone().unwrap_or_default()))?;
        let (head, mut body) =
            self.connect_http2(url).await?.send_request(sent).await?.into_parts();
        response.take_grpc_status(&head.headers);
        while !response.is_complete(request) {
            let Some(frame) = body.frame().await else { break };
            match frame?.into_data() {
                Ok(data) => response.receive(request, head.status.as_u16(), &data),
                Err(trailers) => response.take_grpc_status(trailers.trailers_ref().unwrap()),
            }
        }
        response.finish(request, head.status.as_u16());
        Ok(())
    }

    async fn websocket(&self, url: &str, request: &Request, response: &mut Response) -> Result<()> {
        let http1::Request { path, headers, body, .. } = &request.http;
        let (head, socket) = Socket::upgrade(self.connect_http1(url).await?, path, headers).await?;
        let Some(mut socket) = socket else {
            response.finish(request, head.status);
            return Ok(());
        };
        socket.send(std::str::from_utf8(body.as_deref().unwrap_or_default())?).await?;
        while !response.is_complete(request) {
            let Some(text) = socket.next().await? else { break };
            response.push(serde_json::from_str(&text)?);
        }
        Ok(())
    }
}
