//! Tests half-closed HTTP/1.1 connections, and the closing handshake of websockets.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use super::early_responses::server_and_proxy;
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::scratch;

fn send(address: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn post(path: &str, body: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn read_until(stream: &mut TcpStream, end: &str) {
    let (mut text, mut byte) = (Vec::new(), [0]);
    while !text.ends_with(end.as_bytes()) {
        stream.read_exact(&mut byte).unwrap();
        text.extend(byte);
    }
}

/// Closes the sending side, and reads until the server has closed its own.
fn half_close(mut stream: TcpStream) -> String {
    stream.shutdown(Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test]
async fn a_client_that_half_closes_gets_its_response() {
    let dir = scratch();
    let (_server, _proxy, [server, proxy]) = server_and_proxy(dir.path()).await;
    let put = post("/v3/kv/put", r#"{"key":"aw=="}"#);
    let health = "GET /health HTTP/1.0\r\n\r\n";
    for (address, request) in [(&server, &*put), (&server, health), (&proxy, health)].repeat(5) {
        let response = half_close(send(address, request));
        assert!(
            response.contains(" 200 OK\r\n") && response.contains('}'),
            "{request}: {response}"
        );
    }
    let truncated = half_close(send(&server, &put[..put.len() - 1]));
    assert!(truncated.starts_with("HTTP/1.1 400 "), "{truncated}");
}

#[tokio::test]
async fn a_watch_and_a_lock_wait_still_end_when_their_client_leaves() {
    let dir = scratch();
    let (_server, _proxy, [server, _]) = server_and_proxy(dir.path()).await;
    let mut watch = send(&server, &post("/v3/watch", r#"{"create_request":{"key":"aw=="}}"#));
    read_until(&mut watch, "created");
    half_close(watch);

    read_until(&mut send(&server, &post("/v3/lock/lock", r#"{"name":"bA=="}"#)), "\"key\"");
    let queue = r#"{"create_request":{"key":"bA==","range_end":"bQ=="}}"#;
    let mut queue = send(&server, &post("/v3/watch", queue));
    read_until(&mut queue, "created");
    let waiter = send(&server, &post("/v3/lock/lock", r#"{"name":"bA=="}"#));
    read_until(&mut queue, "events");
    assert_eq!(half_close(waiter), "");
    read_until(&mut queue, "DELETE");
}

#[tokio::test]
async fn a_websocket_ends_with_a_close_frame_that_has_a_code() {
    let dir = scratch();
    let (_server, _proxy, [server, _]) = server_and_proxy(dir.path()).await;
    // A mask of zeros leaves the payload as it is.
    let frame = |first: u8, payload: &[u8]| {
        [&[first, 0x80 | u8::try_from(payload.len()).unwrap(), 0, 0, 0, 0], payload].concat()
    };
    let too_long =
        [&[0x81, 0xff][..], &(1_u64 << 20).to_be_bytes(), &vec![0; 4 + (1 << 20)]].concat();
    for (path, sent, code) in [
        ("watch", frame(0x88, &4000_u16.to_be_bytes()), 4000),
        ("watch", frame(0x81, b"\xff"), 1007),
        ("watch", frame(0x83, b""), 1002),
        ("watch", too_long, 1009),
        ("lease/leases", frame(0x81, b"{}"), 1000),
    ] {
        let upgrade = "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\n\
                       sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==";
        let request = format!("GET /v3/{path} HTTP/1.1\r\nhost: a\r\n{upgrade}\r\n\r\n");
        let mut socket = send(&server, &request);
        read_until(&mut socket, "\r\n\r\n");
        socket.write_all(&sent).unwrap();
        if code == 1000 {
            read_until(&mut socket, "}}");
        }
        let mut close = [0; 4];
        socket.read_exact(&mut close).unwrap();
        assert_eq!((close[0], u16::from_be_bytes([close[2], close[3]])), (0x88, code));
        if code != 4000 {
            socket.write_all(&frame(0x88, &close[2..])).unwrap();
        }
        // This fails if the server resets the connection instead of closing it.
        socket.read_to_end(&mut Vec::new()).unwrap();
    }
}
