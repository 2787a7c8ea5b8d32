//! A low-level HTTP/1.1 and websocket client that preserves the server's chunk and message
//! boundaries.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Names and values, in the order in which they are sent.
pub type Headers = Vec<(String, String)>;

/// The status and headers of a response.
#[derive(Clone, Debug)]
pub struct Head {
    pub status: u16,
    /// Whether the connection stays open after the response.
    pub stays_open: bool,
    /// Keyed by lower-case name.
    pub headers: BTreeMap<String, String>,
}

impl Head {
    /// Whether the response uses chunked encoding.
    pub fn has_chunks(&self) -> bool {
        self.header("transfer-encoding") == "chunked"
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub headers: Headers,
    pub body: Option<Vec<u8>>,
}

impl Request {
    pub fn post(path: &str, body: impl Into<Vec<u8>>) -> Self {
        let (method, path) = ("POST".to_owned(), path.to_owned());
        Self { method, path, headers: Headers::new(), body: Some(body.into()) }
    }
}

/// A byte stream, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// An HTTP/1.1 connection, without pipelining.
pub struct Connection {
    stream: BufReader<Box<dyn Stream>>,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream))
    }

    /// Uses a stream that is already connected.
    pub fn over(stream: impl Stream + 'static) -> Self {
        Self { stream: BufReader::new(Box::new(stream)) }
    }

    /// Sends a whole request.
    pub async fn send(&mut self, request: &Request) -> Result<()> {
        let mut text = format!("{} {} HTTP/1.1\r\n", request.method, request.path);
        if !request.headers.iter().any(|(name, _)| name == "Host") {
            text.push_str("Host: localhost\r\n");
        }
        for (name, value) in &request.headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        if let Some(body) = &request.body {
            text.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        let mut bytes = (text + "\r\n").into_bytes();
        bytes.extend(request.body.iter().flatten());
        self.stream.write_all(&bytes).await
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        let line = line.strip_suffix("\r\n").map(str::to_owned);
        line.ok_or_else(|| Error::from(ErrorKind::UnexpectedEof))
    }

    /// Reads the status line and the headers.
    pub async fn head(&mut self) -> Result<Head> {
        let first = self.line().await?;
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| malformed(&first))?;
        let mut head = Head { status, stays_open: false, headers: BTreeMap::new() };
        loop {
            let line = self.line().await?;
            if line.is_empty() {
                head.stays_open =
                    first.starts_with("HTTP/1.1") && head.header("connection") != "close";
                return Ok(head);
            }
            let (name, value) = line.split_once(':').ok_or_else(|| malformed(&line))?;
            head.headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
    }

    async fn exactly(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    /// Reads the next chunk of a chunked response. Returns `None` after the last one.
    pub async fn chunk(&mut self) -> Result<Option<Vec<u8>>> {
        let line = self.line().await?;
        let length = usize::from_str_radix(&line, 16).map_err(|_| malformed(&line))?;
        let chunk = self.exactly(length).await?;
        let end = self.line().await?;
        if end.is_empty() { Ok((length > 0).then_some(chunk)) } else { Err(malformed(&end)) }
    }

    /// Reads the rest of the body.
    pub async fn body(&mut self, head: &Head) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        if !head.has_chunks() {
            let length = head.header("content-length");
            if length.is_empty() && !head.stays_open {
                self.stream.read_to_end(&mut body).await?;
                return Ok(body);
            }
            return self.exactly(length.parse().map_err(|_| malformed(length))?).await;
        }
        while let Some(chunk) = self.chunk().await? {
            body.extend(chunk);
        }
        Ok(body)
    }
}

fn malformed(what: &str) -> Error {
    Error::new(ErrorKind::InvalidData, format!("`{what}` is not HTTP/1.1"))
}

/// A client with a connection pool.
#[derive(Clone)]
pub struct Client {
    pub address: String,
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl Client {
    /// A client of the server at `http://ADDRESS`.
    pub fn new(url: &str) -> Self {
        Self { address: url.trim_start_matches("http://").to_owned(), idle: Arc::default() }
    }

    /// Sends a request and receives the whole response.
    pub async fn send(&self, request: &Request) -> Result<(Head, Vec<u8>)> {
        let idle = self.idle.lock().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.address).await?,
        };
        connection.send(request).await?;
        let head = connection.head().await?;
        let has_body = request.method != "HEAD";
        let body = if has_body { connection.body(&head).await? } else { Vec::new() };
        if head.stays_open {
            self.idle.lock().push(connection);
        }
        Ok((head, body))
    }
}

/// A websocket that carries text messages.
pub struct Socket(Connection);

const FINAL: u8 = 0x80;
const CONTINUATION: u8 = 0x80;
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;

impl Socket {
    /// Opens a websocket. If the server rejects the upgrade, returns only the response head.
    pub async fn open(address: &str, path: &str, more: &Headers) -> Result<(Head, Option<Self>)> {
        Self::upgrade(Connection::open(address).await?, path, more).await
    }

    /// As [`Socket::open`], on an existing connection.
    pub async fn upgrade(
        mut connection: Connection,
        path: &str,
        more: &Headers,
    ) -> Result<(Head, Option<Self>)> {
        // The key and its accept value are the example from RFC 6455.
        let key = "dGhlIHNhbXBsZSBub25jZQ==";
        let own = [
            ("Upgrade", "websocket"),
            ("Connection", "Upgrade"),
            ("Sec-WebSocket-Version", "13"),
            ("Sec-WebSocket-Key", key),
        ];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let headers = own.into_iter().chain(more.iter().cloned()).collect();
        let (method, path) = ("GET".to_owned(), path.to_owned());
        connection.send(&Request { method, path, headers, body: None }).await?;
        let head = connection.head().await?;
        let is_open = head.status == 101
            && head.header("sec-websocket-accept") == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
        Ok((head, is_open.then_some(Self(connection))))
    }

    pub async fn send(&mut self, text: &str) -> Result<()> {
        self.frame(TEXT, text.as_bytes()).await
    }

    async fn frame(&mut self, kind: u8, payload: &[u8]) -> Result<()> {
        const MASKED: u8 = 0x80;
        let mut bytes = vec![kind];
        match u16::try_from(payload.len()) {
            Ok(length) if length < 126 => bytes.push(MASKED | length as u8),
            Ok(length) => {
                bytes.push(MASKED | 126);
                bytes.extend(length.to_be_bytes());
            }
            Err(_) => {
                bytes.push(MASKED | 127);
                bytes.extend((payload.len() as u64).to_be_bytes());
            }
        }
        // A mask of zeros leaves the payload as it is.
        bytes.extend([0; 4]);
        bytes.extend(payload);
        self.0.stream.write_all(&bytes).await
    }

    /// Waits for data or the end of the stream. Cancellation safe.
    pub async fn ready(&mut self) -> Result<()> {
        self.0.stream.fill_buf().await.map(drop)
    }

    /// Reads the next message. Returns `None` once the server has closed the websocket.
    pub async fn next(&mut self) -> Result<Option<String>> {
        let (mut text, mut expected) = (Vec::new(), TEXT);
        loop {
            match self.read_frame().await? {
                None | Some((CLOSE, _)) => return Ok(None),
                Some((kind, payload)) if kind | FINAL == expected => {
                    text.extend(payload);
                    if kind & FINAL != 0 {
                        return String::from_utf8(text)
                            .map(Some)
                            .map_err(|_| malformed("not UTF-8"));
                    }
                    expected = CONTINUATION;
                }
                Some((kind, _)) => {
                    return Err(malformed(&format!("a frame with the first byte {kind:#x}")));
                }
            }
        }
    }

    /// Reads the first byte and the payload of a frame.
    async fn read_frame(&mut self) -> Result<Option<(u8, Vec<u8>)>> {
        let [kind, length] = match self.0.exactly(2).await {
            Ok(bytes) => [bytes[0], bytes[1]],
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(error),
        };
        let length = match length {
            126 => u64::from(self.0.stream.read_u16().await?),
            127 => self.0.stream.read_u64().await?,
            length => u64::from(length),
        };
        let payload = self.0.exactly(usize::try_from(length).expect("a length of 64 bits")).await?;
        Ok(Some((kind, payload)))
    }
}
