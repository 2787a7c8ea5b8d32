//! Minimal HTTP/2, HTTP/1.1 and websocket clients that send a lot and read little.
//!
//! They allocate almost nothing while they run, because they share the allocator with the server.
//! The server may close a connection at any time, so a failed write does not fail the test.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// How long the test waits for an expected event before it fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A write that blocks for this long has met backpressure, and the client stops sending.
const BLOCKED: Duration = Duration::from_millis(300);

/// A client that has waited for this long asks whether calls wait for memory.
const POLL: Duration = Duration::from_millis(50);

/// Whether they have in this case. Clients then no longer wait for the server: it has reached its
/// limit, and would take a second for each few calls, until it has closed their connections.
static IS_MEMORY_SHORT: AtomicBool = AtomicBool::new(false);
static IS_IN_CASE: AtomicBool = AtomicBool::new(false);

/// Runs the clients of a case. Others always wait for their responses.
pub fn case(act: impl FnOnce()) {
    IS_IN_CASE.store(true, Relaxed);
    act();
    [&IS_IN_CASE, &IS_MEMORY_SHORT].iter().for_each(|flag| flag.store(false, Relaxed));
}

/// Repeats `step`, which takes a timeout, until it has a result or memory is short.
fn unless_short<T>(path: &Path, mut step: impl FnMut(Duration) -> Option<T>) -> Option<T> {
    let end = Instant::now() + TIMEOUT;
    while !IS_MEMORY_SHORT.load(Relaxed) {
        if let Some(done) = step(POLL) {
            return Some(done);
        }
        assert!(Instant::now() < end, "the server neither responds nor waits for memory");
        IS_MEMORY_SHORT.store(IS_IN_CASE.load(Relaxed) && has_waiting_calls(path), Relaxed);
    }
    step(Duration::from_millis(1))
}

fn has_waiting_calls(path: &Path) -> bool {
    let mut socket = UnixStream::connect(path.with_extension("c")).unwrap();
    let _ =
        socket.write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
    lines.any(|it| it.strip_prefix("revd_client_memory_waiting_calls ").is_some_and(|n| n != "0"))
}

const CANCELLED_TOGETHER: u32 = 4;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_BYTES: usize = 16_384;

/// A request as it is sent, over either version of HTTP.
#[derive(Debug)]
pub struct Request {
    pub method: &'static str,
    pub path: String,
    pub headers: Vec<(&'static str, &'static str)>,
    pub body: Vec<u8>,
    /// How often the body is sent on one stream.
    pub bodies: usize,
    /// The number of extra 3 KB header fields over HTTP/2. HPACK encodes each in one byte.
    pub repeated_headers: usize,
}

/// How an HTTP/2 client treats responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Grants each stream this many bytes, and never more.
    Window(u32),
    /// Grants any amount, but does not read from the socket until it has sent everything.
    Late,
    /// Cancels its calls right after their requests.
    Cancels,
}

enum Event {
    Responded,
    Pong,
}

pub struct Http2 {
    path: PathBuf,
    socket: UnixStream,
    reading: Reading,
    events: Option<Receiver<Event>>,
    streams: u32,
    is_broken: bool,
}

impl Http2 {
    pub fn connect(path: &Path, reading: Reading) -> Self {
        let socket = UnixStream::connect(path).unwrap();
        let mut client = Self {
            path: path.to_owned(),
            socket,
            reading,
            events: None,
            streams: 0,
            is_broken: false,
        };
        let window: u32 = if let Reading::Window(bytes) = reading { bytes } else { 1 << 30 };
        client.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        client.frame(SETTINGS, 0, 0, &[&[0, 4], &window.to_be_bytes()[..]].concat());
        client.frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        match reading {
            Reading::Late => client.socket.set_write_timeout(Some(BLOCKED)).unwrap(),
            _ => client.start_reading(),
        }
        client
    }

    fn start_reading(&mut self) {
        let (socket, (sender, events)) = (self.socket.try_clone().unwrap(), channel());
        std::thread::spawn(move || read_frames(socket, &sender));
        self.events = Some(events);
    }

    fn write(&mut self, bytes: &[u8]) {
        self.is_broken = self.is_broken || self.socket.write_all(bytes).is_err();
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        self.write(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat());
    }

    pub fn send(&mut self, request: &Request) {
        let stream = 2 * self.streams + 1;
        self.streams += 1;
        let block = header_block(request);
        for (at, part) in block.chunks(FRAME_BYTES).enumerate() {
            let flags = if (at + 1) * FRAME_BYTES >= block.len() { END_HEADERS } else { 0 };
            self.frame(if at == 0 { HEADERS } else { 9 }, flags, stream, part);
        }
        for _ in 0..request.bodies {
            request.body.chunks(FRAME_BYTES).for_each(|part| self.frame(DATA, 0, stream, part));
        }
        self.frame(DATA, END_STREAM, stream, &[]);
        if self.reading == Reading::Cancels && self.streams.is_multiple_of(CANCELLED_TOGETHER) {
            // The server has to start the calls before it reads the cancellations.
            self.wait(false);
            for earlier in 0..CANCELLED_TOGETHER {
                self.frame(RST_STREAM, 0, stream - 2 * earlier, &8_u32.to_be_bytes());
            }
        }
    }

    /// Waits until the server has read everything, and with `for_responses` until it has begun to
    /// respond to each call. Returns early if the server closes the connection, or memory is short.
    pub fn wait(&mut self, for_responses: bool) {
        if self.events.is_none() {
            self.start_reading();
        }
        self.frame(PING, 0, 0, &[0; 8]);
        let expects = for_responses && self.reading != Reading::Cancels;
        let (mut missing, mut has_pong) = (if expects { self.streams } else { 0 }, false);
        while !self.is_broken && (missing > 0 || !has_pong) {
            let next = |timeout| match self.events.as_ref().unwrap().recv_timeout(timeout) {
                Err(RecvTimeoutError::Timeout) => None,
                event => Some(event.ok()),
            };
            match unless_short(&self.path, next) {
                Some(Some(Event::Responded)) => missing = missing.saturating_sub(1),
                Some(Some(Event::Pong)) => has_pong = true,
                Some(None) => self.is_broken = true,
                None => return,
            }
        }
    }
}

impl Drop for Http2 {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

/// Discards frames, and reports the first one of each stream.
fn read_frames(socket: UnixStream, events: &Sender<Event>) -> Option<()> {
    let (mut socket, mut payload) = (BufReader::new(socket), [0; FRAME_BYTES]);
    let mut responded = std::collections::BTreeSet::new();
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).ok()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        socket.read_exact(&mut payload[..length]).ok()?;
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        match head[3] {
            HEADERS | RST_STREAM if responded.insert(stream) => {
                events.send(Event::Responded).ok()?
            }
            PING => events.send(Event::Pong).ok()?,
            _ => {}
        }
    }
}

/// Encodes the request headers with HPACK (RFC 7541).
fn header_block(request: &Request) -> Vec<u8> {
    let string = |text: &str| {
        let mut length = vec![text.len().min(127) as u8];
        if text.len() >= 127 {
            prost::encoding::encode_varint(text.len() as u64 - 127, &mut length);
        }
        [&length, text.as_bytes()].concat()
    };
    let line = [(":method", request.method), (":scheme", "http"), (":path", &request.path)];
    let mut block = Vec::new();
    for (name, value) in line.iter().chain(&request.headers) {
        block.extend([vec![0], string(name), string(value)].concat());
    }
    if request.repeated_headers > 0 {
        // This field is added to the dynamic table, at index 62.
        block.extend([vec![0x40], string("grpc-metadata-a"), string(&"v".repeat(3_000))].concat());
        block.extend(vec![0x80 | 62; request.repeated_headers]);
    }
    block
}

/// An HTTP/1.1 connection with one request.
pub struct Http1(UnixStream, PathBuf);

impl Http1 {
    pub fn send(path: &Path, request: &Request) -> Self {
        let Request { method, path: target, headers, body, bodies, .. } = request;
        let mut socket = UnixStream::connect(path).unwrap();
        let length = body.len() * bodies;
        let mut head = format!("{method} {target} HTTP/1.1\r\nhost: localhost\r\n");
        headers.iter().for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
        let head = format!("{head}content-length: {length}\r\n\r\n");
        let mut parts = std::iter::once(head.as_bytes()).chain(vec![&body[..]; *bodies]);
        parts.try_for_each(|mut part| {
            unless_short(path, |timeout| {
                socket.set_write_timeout(Some(timeout)).unwrap();
                match socket.write(part) {
                    Ok(written) => part = &part[written..],
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(_) => return Some(None),
                }
                part.is_empty().then_some(Some(()))
            })?
        });
        Self(socket, path.to_owned())
    }

    /// Opens a websocket, and sends `frames` this many times.
    pub fn websocket(path: &Path, target: &str, frames: &[u8], times: usize) -> Self {
        let headers = vec![
            ("connection", "upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
        ];
        let (target, body) = (target.to_owned(), Vec::new());
        let upgrade =
            Request { method: "GET", path: target, headers, body, bodies: 0, repeated_headers: 0 };
        let mut client = Self::send(path, &upgrade);
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let Some(byte) = client.read_byte() else { return client };
            head.push(byte);
        }
        client.0.set_write_timeout(Some(BLOCKED)).unwrap();
        let _ = (0..times).try_for_each(|_| client.0.write_all(frames));
        client
    }

    /// Waits for the next byte from the server; `None` if it has closed the connection, or memory
    /// is short.
    pub fn read_byte(&mut self) -> Option<u8> {
        unless_short(&self.1, |timeout| {
            self.0.set_read_timeout(Some(timeout)).unwrap();
            let mut byte = [0];
            match self.0.read_exact(&mut byte) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => None,
                read => Some(read.ok().map(|()| byte[0])),
            }
        })?
    }
}

/// A frame of a websocket client, with a mask of zeros.
pub fn websocket_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let length = match u8::try_from(payload.len()) {
        Ok(short @ ..126) => vec![0x80 | short],
        _ => [&[0x80 | 126], &u16::try_from(payload.len()).unwrap().to_be_bytes()[..]].concat(),
    };
    [&[0x80 | opcode], &length[..], &[0; 4], payload].concat()
}
