//! Tests calls with an invalid `:authority`, which real etcd and gRPC clients send.

use std::io::Write;
use std::net::TcpStream;

use prost::Message;
use revd_api::etcdserverpb::RangeRequest;

use crate::client_port::frames::{
    Calls, DATA, END_HEADERS, END_STREAM, GO_AWAY, HEADERS, PREFACE, RST_STREAM, SETTINGS, connect,
    frame, read,
};
use crate::support::{Server, scratch};

/// The headers that `etcdctl --endpoints=http://127.0.0.1:42993 endpoint status` of version 3.4.23
/// sends: POST, http, and seven headers that enter the header table. The authority is the second of
/// them.
const FIRST_CALL: &str = "8386459760a924882d9dcb6571afa066a925a87510ac6e48d36a3f\
    41909d29aee30c044eae05c0b86e3427df675f8b1d75d0620d263d4c4d65647a8b9acac8b4c7602bb2caecff\
    40027465864d833505b11f40899acac8b24d494f6a7f8669f7d96da66d408d25062d495875996ee5b1063d5f\
    03332e34";

/// The headers of its next call. All seven come from the table.
const LATER_CALL: &str = "8386c4c3c2c1c0bfbe";

/// An empty message in gRPC's framing.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

fn call(stream: u32, headers: &str) -> Vec<u8> {
    let headers = frame(HEADERS, END_HEADERS, stream, &unhex(headers));
    [headers, frame(DATA, END_STREAM, stream, EMPTY_MESSAGE)].concat()
}

/// Reads the response message of a call, and its trailers.
fn response(connection: &mut TcpStream, stream: u32) -> Vec<u8> {
    let mut message = Vec::new();
    loop {
        let frame = read(connection).unwrap();
        assert!(!matches!(frame.kind, RST_STREAM | GO_AWAY), "rejected by {frame:?}");
        let is_end = frame.stream == stream && frame.is_end();
        if frame.kind == DATA {
            message.extend(frame.payload);
        }
        if is_end {
            return message;
        }
    }
}

#[tokio::test]
async fn endpoint_status_with_a_url_as_authority_is_served() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    drop(server.connect().await);
    let address = server.client_url.strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(address).unwrap();
    connection.set_nodelay(true).unwrap();
    let opening = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &call(1, FIRST_CALL)].concat();
    for byte in opening {
        connection.write_all(&[byte]).unwrap();
    }
    assert!(has_version(&response(&mut connection, 1)));

    connection.write_all(&call(3, LATER_CALL)).unwrap();
    assert!(has_version(&response(&mut connection, 3)));
}

#[tokio::test]
async fn calls_are_served_whatever_their_authority_is() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    drop(server.connect().await);
    let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    for authority in [
        "127.0.0.1:2379",
        "#initially=[http://127.0.0.1:2379]",
        "127.0.0.1:2379,127.0.0.1:22379",
        "%2Ftmp%2Fetcd.sock",
        "",
    ] {
        let mut calls = Calls::with_authority("/etcdserverpb.KV/Range", authority);
        let mut connection = connect(&server, &[]);
        for stream in [1, 3] {
            let call = calls.encode(&range.encode_to_vec(), true);
            connection.write_all(&call).unwrap();
            assert!(!response(&mut connection, stream).is_empty(), "{authority:?}");
        }
    }
}

fn has_version(message: &[u8]) -> bool {
    let version = revd_server::ETCD_VERSION.as_bytes();
    message.windows(version.len()).any(|text| text == version)
}
