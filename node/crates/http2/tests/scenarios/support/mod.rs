//! A minimal test client that builds and parses raw frames.

#![allow(unreachable_pub, reason = "test modules are never exported")]

use revd_http2::{Connection, Event, Fatal, Fields, Head, Limits, PREFACE};

/// The path of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path(pub String);

impl Head for Path {
    fn read(fields: &Fields) -> Self {
        Self(String::from_utf8_lossy(fields.get(":path").unwrap_or_default()).into_owned())
    }
}

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    let mut bytes = vec![length[1], length[2], length[3], kind, flags];
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// The header block for `POST /`, with no other fields.
pub const POST: &[u8] = b"\x83\x86\x84";

pub fn call(stream: u32, ends: bool) -> Vec<u8> {
    frame(1, if ends { 5 } else { 4 }, stream, POST)
}

/// A connection whose client has sent its settings.
pub fn open(limits: Limits) -> Connection<Path> {
    let mut connection = Connection::new(limits);
    connection.receive(PREFACE);
    connection.receive(&frame(4, 0, 0, &[]));
    assert_eq!(connection.next_event(), Ok(None));
    drain(&mut connection);
    connection
}

/// Collects all pending events.
pub fn events(connection: &mut Connection<Path>) -> Result<Vec<Event<Path>>, Fatal> {
    std::iter::from_fn(|| connection.next_event().transpose()).collect()
}

/// Takes the output as frames: type, flags, stream ID and payload.
pub fn drain(connection: &mut Connection<Path>) -> Vec<(u8, u8, u32, Vec<u8>)> {
    let bytes: Vec<u8> = connection.output().flatten().copied().collect();
    assert_eq!(bytes.len(), connection.unsent());
    connection.sent(bytes.len());
    let (mut rest, mut frames) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        let length = u32::from_be_bytes([0, rest[0], rest[1], rest[2]]) as usize;
        let stream = u32::from_be_bytes([rest[5], rest[6], rest[7], rest[8]]);
        frames.push((rest[3], rest[4], stream, rest[9..9 + length].to_vec()));
        rest = &rest[9 + length..];
    }
    frames
}
