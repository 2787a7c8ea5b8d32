//! A minimal client for gRPC calls over HTTP/2, unary and streaming.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderValue, Method, Request, Uri, header};
use prost::Message;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The flow-control window of a connection in bytes. It is larger than all its unread streams
/// together.
const CONNECTION_WINDOW: u32 = 64 << 20;

/// The default flow-control window of a stream in bytes. No response in these benchmarks is larger.
const STREAM_WINDOW: u32 = 8 << 20;

/// The length of a message's prefix: a flag, and the length of the message.
const PREFIX: usize = 5;

/// Why a call failed.
#[derive(Debug)]
pub enum CallError {
    /// The connection has failed.
    Transport(h2::Error),
    /// The server responded with this gRPC status.
    Status(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(error) => write!(f, "the connection failed: {error}"),
            Self::Status(status) => write!(f, "the call failed with status {status}"),
        }
    }
}

impl std::error::Error for CallError {}

impl From<CallError> for String {
    fn from(error: CallError) -> Self {
        error.to_string()
    }
}

impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> Self {
        Self::Transport(error)
    }
}

/// For addresses that begin with `https://`.
static TRUSTED: OnceLock<TlsConnector> = OnceLock::new();

/// From now on, trusts only servers with this certificate or authority, and presents `identity`.
///
/// # Errors
/// If the certificate is invalid.
///
/// # Panics
/// If called a second time.
pub fn trust(
    certificate: CertificateDer<'static>,
    identity: Option<(CertificateDer<'static>, PrivateKeyDer<'static>)>,
) -> Result<(), rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate)?;
    let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match identity {
        Some((certificate, key)) => builder.with_client_auth_cert(vec![certificate], key)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    // No session resumption: each connection should pay for a full handshake.
    config.resumption = Resumption::disabled();
    assert!(TRUSTED.set(Arc::new(config).into()).is_ok(), "trust was already called");
    Ok(())
}

/// Performs the HTTP/2 handshake, and spawns the connection's task on the current runtime.
async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    window: u32,
) -> Result<SendRequest<Bytes>, h2::Error> {
    let (sender, connection) = h2::client::Builder::new()
        .initial_window_size(window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake(stream)
        .await?;
    tokio::spawn(async move {
        // Waiting calls report the same error.
        let _ = connection.await;
    });
    Ok(sender)
}

/// A connection. Clones share it.
#[derive(Clone)]
pub struct Connection {
    sender: SendRequest<Bytes>,
    base: String,
    token: Option<HeaderValue>,
}

impl Connection {
    /// Connects to `host:port`, or to `https://host:port`: see [`trust`].
    ///
    /// # Errors
    /// If there is no HTTP/2 server at the address.
    pub async fn open(address: &str) -> Result<Self, String> {
        let connection = Self::with_stream_window(address, STREAM_WINDOW).await;
        connection.map_err(|e| format!("cannot connect to {address}: {e}"))
    }

    /// Opens one connection to each address.
    ///
    /// # Errors
    /// If there is no HTTP/2 server at one of them.
    pub async fn open_each(addresses: &[impl AsRef<str>]) -> Result<Vec<Self>, String> {
        let mut connections = Vec::new();
        for address in addresses.iter().map(AsRef::as_ref) {
            connections.push(Self::open(address).await?);
        }
        Ok(connections)
    }

    /// Connects with this flow-control window for each stream: the number of bytes that the server
    /// can send to a client that does not read.
    ///
    /// # Errors
    /// If there is no HTTP/2 server at the address.
    pub async fn with_stream_window(
        address: &str,
        window: u32,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (host, is_secure) = match address.strip_prefix("https://") {
            Some(host) => (host, true),
            None => (address, false),
        };
        let stream = TcpStream::connect(host).await?;
        stream.set_nodelay(true)?;
        let sender = if is_secure {
            let trusted = TRUSTED.get().ok_or("no trusted certificate: call trust first")?;
            handshake(trusted.connect("localhost".try_into()?, stream).await?, window).await?
        } else {
            handshake(stream, window).await?
        };
        Ok(Self { sender, base: format!("http://{host}"), token: None })
    }

    /// The same connection, whose calls carry this authentication token.
    ///
    /// # Errors
    /// If the token is not valid in a header.
    pub fn with_token(&self, token: &str) -> Result<Self, String> {
        let token = token.parse().map_err(|e| format!("cannot send the token: {e}"))?;
        Ok(Self { token: Some(token), ..self.clone() })
    }

    /// Prepares a method that is called many times.
    ///
    /// # Panics
    /// If the path is not valid in a URL.
    pub fn method(&self, path: &str) -> MethodCall {
        let uri = format!("{}{path}", self.base).parse().expect("a valid path");
        MethodCall { sender: self.sender.clone(), uri, token: self.token.clone() }
    }
}

/// One method on one connection.
#[derive(Clone)]
pub struct MethodCall {
    sender: SendRequest<Bytes>,
    uri: Uri,
    token: Option<HeaderValue>,
}

impl MethodCall {
    /// Calls the method, and returns the encoded response.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn call(&mut self, message: &impl Message) -> Result<Bytes, CallError> {
        let (response, mut body) = self.send_headers().await?;
        body.send_data(frame(message), true)?;
        read(response.await?).await
    }

    /// As [`MethodCall::call`], with a timeout.
    ///
    /// # Errors
    /// If the call fails or times out.
    pub async fn call_within(
        &mut self,
        timeout: Duration,
        message: &impl Message,
    ) -> Result<Bytes, String> {
        match tokio::time::timeout(timeout, self.call(message)).await {
            Ok(response) => response.map_err(|e| format!("{}: {e}", self.uri)),
            Err(_) => Err(format!("{}: no response within {timeout:?}", self.uri)),
        }
    }

    /// Opens a bidirectional stream.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn stream(&mut self) -> Result<(Requests, Responses), CallError> {
        let (response, body) = self.send_headers().await?;
        let responses = Responses { response: Some(response), body: None, unread: BytesMut::new() };
        Ok((Requests { body }, responses))
    }

    async fn send_headers(&self) -> Result<(ResponseFuture, SendStream<Bytes>), CallError> {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        if let Some(token) = &self.token {
            headers.insert("token", token.clone());
        }
        let mut sender = self.sender.clone().ready().await?;
        Ok(sender.send_request(request, false)?)
    }
}

/// The request half of a stream. Dropping it resets the stream.
pub struct Requests {
    body: SendStream<Bytes>,
}

impl Requests {
    /// Sends a message. If the server accepts no more at the moment, the message waits in memory.
    ///
    /// # Errors
    /// [`CallError`] when the stream has ended.
    pub fn send(&mut self, message: &impl Message) -> Result<(), CallError> {
        Ok(self.body.send_data(frame(message), false)?)
    }

    /// Sends the last message.
    ///
    /// # Errors
    /// [`CallError`] when the stream has ended.
    pub fn send_last(&mut self, message: &impl Message) -> Result<(), CallError> {
        Ok(self.body.send_data(frame(message), true)?)
    }
}

/// The response half of a stream.
pub struct Responses {
    /// Present until the headers arrive.
    response: Option<ResponseFuture>,
    body: Option<RecvStream>,
    /// The beginning of an incomplete message.
    unread: BytesMut,
}

impl Responses {
    /// Waits for a message. If several arrive together, returns the last one.
    ///
    /// # Errors
    /// [`CallError`], also if the server ends the stream.
    pub async fn latest(&mut self) -> Result<Vec<u8>, CallError> {
        let mut message = None;
        while self.read(|bytes| message = Some(bytes.to_vec())).await? {
            if let Some(message) = message {
                return Ok(message);
            }
        }
        Err(CallError::Status("the server has ended a stream".to_owned()))
    }

    /// Waits for data, and calls `each` with every complete message, still encoded. False when the
    /// server has ended the stream.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn read(&mut self, mut each: impl FnMut(&[u8])) -> Result<bool, CallError> {
        if let Some(response) = self.response.take() {
            let response = response.await?;
            if let Some(status) = failed(response.headers()) {
                return Err(CallError::Status(status));
            }
            self.body = Some(response.into_body());
        }
        let Some(body) = &mut self.body else { return Ok(false) };
        let Some(data) = body.data().await else {
            return match body.trailers().await?.as_ref().and_then(failed) {
                Some(status) => Err(CallError::Status(status)),
                None => Ok(false),
            };
        };
        let data = data?;
        body.flow_control().release_capacity(data.len())?;
        if self.unread.is_empty() {
            let rest = take_messages(&data, &mut each);
            self.unread.extend_from_slice(&data[rest..]);
        } else {
            self.unread.extend_from_slice(&data);
            let rest = take_messages(&self.unread, &mut each);
            self.unread.advance(rest);
        }
        Ok(true)
    }
}

/// Calls `each` with the complete messages at the beginning of `data`. Returns the position of the
/// rest.
fn take_messages(data: &[u8], each: &mut impl FnMut(&[u8])) -> usize {
    let mut at = 0;
    while let Some(prefix) = data.get(at..at + PREFIX) {
        let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
        let Some(message) = data.get(at + PREFIX..at + PREFIX + length) else { break };
        each(message);
        at += PREFIX + length;
    }
    at
}

/// A message with its five-byte prefix.
fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("no message here is that long"));
    message.encode(&mut frame).expect("the frame has enough capacity");
    frame.freeze()
}

async fn read(response: http::Response<h2::RecvStream>) -> Result<Bytes, CallError> {
    // A call that fails immediately has its status in the headers.
    if let Some(status) = failed(response.headers()) {
        return Err(CallError::Status(status));
    }
    let mut body = response.into_body();
    let (mut whole, mut later_parts) = (Bytes::new(), Vec::new());
    while let Some(part) = body.data().await {
        let part = part?;
        body.flow_control().release_capacity(part.len())?;
        if whole.is_empty() {
            whole = part;
        } else {
            later_parts.push(part);
        }
    }
    // A large response has hundreds of frames, so they are joined only once.
    if !later_parts.is_empty() {
        later_parts.insert(0, whole);
        whole = later_parts.concat().into();
    }
    match body.trailers().await?.as_ref().and_then(failed) {
        Some(status) => Err(CallError::Status(status)),
        None => Ok(whole.slice(whole.len().min(PREFIX)..)),
    }
}

fn failed(headers: &http::HeaderMap) -> Option<String> {
    let status = headers.get("grpc-status")?;
    if status == "0" {
        return None;
    }
    let message = headers.get("grpc-message").and_then(|m| m.to_str().ok()).unwrap_or("");
    Some(format!("{} {message}", status.to_str().unwrap_or("?")))
}
