//! A minimal blocking HTTP/1.1 client for the v2 API.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The timeout for a response.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until a newly started server serves the v2 API.
pub fn wait_for_v2(url: &str) {
    let begun = Instant::now();
    while send(url, "GET /v2/keys?quorum=true").status != 200 {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "the v2 API at {url} does not respond");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A response whose body has not been read yet.
pub struct Response {
    pub status: u16,
    head: Vec<(String, String)>,
    body: BufReader<TcpStream>,
    is_head: bool,
}

/// Sends a request on a new connection. `line` has a method, a path and an optional form body. For
/// another content type, prefix the body with `[type]`.
pub fn send(url: &str, line: &str) -> Response {
    let mut words = line.splitn(3, ' ');
    let (method, path) = (words.next().unwrap(), words.next().unwrap());
    let body = words.next().unwrap_or_default();
    let (kind, body) = match body.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((kind, body)) => (kind, body),
        None => ("application/x-www-form-urlencoded", body),
    };
    let address = url.strip_prefix("http://").unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut request =
        format!("{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n");
    if !body.is_empty() {
        write!(request, "content-type: {kind}\r\ncontent-length: {}\r\n", body.len()).unwrap();
    }
    stream.write_all(format!("{request}\r\n{body}").as_bytes()).unwrap();
    let mut body = BufReader::new(stream);
    let mut next = || {
        let mut line = String::new();
        body.read_line(&mut line).unwrap();
        line.trim().to_owned()
    };
    let status = next().split(' ').nth(1).unwrap_or_default().parse().unwrap_or_default();
    let fields = std::iter::from_fn(|| Some(next()).filter(|line| !line.is_empty()));
    let field = |line: String| {
        let (name, value) = line.split_once(':').unwrap();
        (name.to_lowercase(), value.trim().to_owned())
    };
    let head = fields.map(field).collect();
    Response { status, head, body, is_head: method == "HEAD" }
}

impl Response {
    pub fn field(&self, name: &str) -> Option<&str> {
        self.head.iter().find(|(known, _)| known == name).map(|(_, value)| &**value)
    }

    /// The next chunk of a stream; `None` at its end.
    pub fn chunk(&mut self) -> Option<String> {
        let mut length = String::new();
        self.body.read_line(&mut length).unwrap();
        let mut chunk = vec![0; usize::from_str_radix(length.trim(), 16).unwrap() + 2];
        self.body.read_exact(&mut chunk).unwrap();
        chunk.truncate(chunk.len() - 2);
        (!chunk.is_empty()).then(|| String::from_utf8(chunk).unwrap())
    }

    /// The rest of the body.
    pub fn rest(&mut self) -> String {
        if !self.is_head && self.field("transfer-encoding") == Some("chunked") {
            return std::iter::from_fn(|| self.chunk()).collect();
        }
        let mut rest = String::new();
        self.body.read_to_string(&mut rest).unwrap();
        rest
    }
}
