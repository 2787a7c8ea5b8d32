//! Builds and reads raw HTTP/2 frames (RFC 9113), for requests that no client library sends.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::Server;

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GO_AWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;

/// The identifiers of two settings.
pub const MAX_CONCURRENT_STREAMS: u16 = 3;
pub const INITIAL_WINDOW_SIZE: u16 = 4;

/// A received frame.
#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    pub fn is_end(&self) -> bool {
        matches!(self.kind, DATA | HEADERS) && self.flags & END_STREAM != 0
    }
}

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

pub fn setting(name: u16, value: u32) -> Vec<u8> {
    [&name.to_be_bytes()[..], &value.to_be_bytes()].concat()
}

/// The next frame; an error once the server has closed the connection.
pub fn read(connection: &mut impl Read) -> std::io::Result<Frame> {
    let mut header = [0; 9];
    connection.read_exact(&mut header)?;
    let [high, middle, low, kind, flags, a, b, c, d] = header;
    let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
    connection.read_exact(&mut payload)?;
    Ok(Frame { kind, flags, stream: u32::from_be_bytes([a, b, c, d]), payload })
}

/// A connection on which the client has sent its settings.
pub fn connect(server: &Server, settings: &[u8]) -> TcpStream {
    connect_to(&server.client_url, settings)
}

/// As [`connect`], to the URL of a server.
pub fn connect_to(url: &str, settings: &[u8]) -> TcpStream {
    let address = url.strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(address).unwrap();
    connection.set_nodelay(true).unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    connection.set_write_timeout(Some(Duration::from_secs(60))).unwrap();
    let opening = [PREFACE, &frame(SETTINGS, 0, 0, settings)].concat();
    connection.write_all(&opening).unwrap();
    connection
}

/// Encodes calls to one method. The first call sends its headers as literals; later calls refer to
/// HPACK's dynamic table.
pub struct Calls {
    first: Vec<u8>,
    next: u32,
}

impl Calls {
    pub fn of(path: &str) -> Self {
        Self::with_authority(path, "localhost")
    }

    pub fn with_authority(path: &str, authority: &str) -> Self {
        let string = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
        let first = [
            // POST and http; then path, authority and content type, which enter the table.
            &[0x83, 0x86, 0x44][..],
            &string(path),
            &[0x41],
            &string(authority),
            &[0x5f],
            &string("application/grpc"),
        ];
        Self { first: first.concat(), next: 1 }
    }

    /// The stream and the headers of the next call.
    pub fn begin(&mut self) -> (u32, Vec<u8>) {
        let stream = self.next;
        self.next += 2;
        let later: &[u8] = &[0x83, 0x86, 0xc0, 0xbf, 0xbe];
        let headers = if stream == 1 { &self.first } else { later };
        (stream, frame(HEADERS, END_HEADERS, stream, headers))
    }

    /// The stream id of the latest call.
    pub fn last(&self) -> u32 {
        self.next.saturating_sub(2)
    }

    /// Encodes the next call with one message. `is_end` sets `END_STREAM`.
    pub fn encode(&mut self, message: &[u8], is_end: bool) -> Vec<u8> {
        let (stream, headers) = self.begin();
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let message = [&[0], &length[..], message].concat();
        [headers, frame(DATA, u8::from(is_end) * END_STREAM, stream, &message)].concat()
    }
}
