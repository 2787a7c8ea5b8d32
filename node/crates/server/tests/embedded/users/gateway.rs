//! Tests of the JSON gateway over HTTP/1.1, HTTP/2 and websockets.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::SinkExt;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use revd_disk::Sim;
use revd_server::config::Urls;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::world::World;

/// How long a test waits for an expected event before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The headers of a request.
type Headers<'a> = &'a [(&'a str, &'a str)];

type Body = http_body_util::combinators::BoxBody<Bytes, std::convert::Infallible>;

async fn start_server(set: impl FnOnce(&mut revd_server::Config)) -> (World, SocketAddr) {
    let world = World::on(Sim::new(1), |config| {
        config.listen_client_urls = Urls::parse("http://127.0.0.1:0").unwrap();
        set(config);
    });
    let world = world.await;
    let address = world.server.client_addresses()[0];
    (world, address)
}

fn full_body(body: impl Into<Bytes>) -> Body {
    Full::new(body.into()).boxed()
}

/// A streaming request body, and the sender for its chunks.
fn open_body() -> (mpsc::Sender<&'static str>, Body) {
    let (sender, pieces) = mpsc::channel(1);
    let pieces = ReceiverStream::new(pieces).map(|piece: &str| Ok(Frame::data(piece.into())));
    (sender, BodyExt::boxed(StreamBody::new(pieces)))
}

/// Sends a request on a new connection, which stays open until the response is dropped.
async fn send(
    address: SocketAddr,
    is_http2: bool,
    method: &str,
    path: &str,
    headers: Headers<'_>,
    body: Body,
) -> Response<Incoming> {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let mut request = Request::builder().method(method).uri(format!("http://localhost{path}"));
    if !is_http2 {
        request = request.uri(path).header("host", "localhost");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(body).unwrap();
    if is_http2 {
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        return sender.send_request(request).await.unwrap();
    }
    let (mut sender, connection) = http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    sender.send_request(request).await.unwrap()
}

async fn text(response: Response<Incoming>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

/// Posts JSON, and returns the status and the response body.
async fn post(address: SocketAddr, path: &str, headers: Headers<'_>, body: &str) -> (u16, Value) {
    let body = full_body(body.to_owned());
    let response = send(address, false, "POST", path, headers, body).await;
    let status = response.status().as_u16();
    let text = text(response).await;
    (status, serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

/// The next chunk of a stream, which is a line of JSON.
async fn line(response: &mut Response<Incoming>) -> Value {
    let chunk = tokio::time::timeout(TIMEOUT, response.body_mut().frame()).await;
    let chunk = chunk.expect("no timeout").expect("the stream is open").unwrap();
    let line = chunk.into_data().unwrap();
    assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1, "{line:?}");
    serde_json::from_slice(line.strip_suffix(b"\n").expect("a line ends the chunk")).unwrap()
}

fn error_json(code: i32, message: &str) -> Value {
    json!({ "code": code, "message": message })
}

#[tokio::test]
async fn responses_and_errors_match_etcd() {
    let (world, address) = start_server(|_| {}).await;
    let put = r#"{"key":"YQ==","value":"Yg=="}"#;
    for path in ["/v3/kv/put", "/v3beta/kv/put"] {
        let (status, response) = post(address, path, &[("content-type", "text/plain")], put).await;
        assert!(status == 200 && response["header"]["revision"].is_string(), "{response}");
    }
    let (_, response) = post(address, "/v3/kv/range?a=b", &[], r#"{"key":"YQ"}"#).await;
    assert_eq!((&response["count"], &response["kvs"][0]["value"]), (&json!("1"), &json!("Yg==")));
    for (method, path, body, status, expected) in [
        ("POST", "/v3/kv/put", "", 400, error_json(3, "etcdserver: key is not provided")),
        ("GET", "/v3/kv/put", "", 501, error_json(12, "Method Not Allowed")),
        ("POST", "/v3/kv/put/", put, 404, error_json(5, "Not Found")),
        ("POST", "/v3/KV/put", put, 404, error_json(5, "Not Found")),
    ] {
        let response = send(address, false, method, path, &[], full_body(body)).await;
        assert_eq!(response.status().as_u16(), status);
        assert_eq!(response.headers()["content-type"], "application/json");
        assert_eq!(serde_json::from_str::<Value>(&text(response).await).unwrap(), expected);
    }
    let (status, response) = post(address, "/v3/kv/put", &[], r#"{"key":5}"#).await;
    assert_eq!((status, &response["code"]), (400, &json!(3)), "{response}");
    for is_http2 in [false, true] {
        let (at_once, body) = ([("grpc-timeout", "0m")], full_body(r#"{"key":"YQ"}"#));
        let late = send(address, is_http2, "POST", "/v3/kv/range", &at_once, body).await;
        assert_eq!(late.status().as_u16(), 504);
        assert!(text(late).await.contains("context deadline exceeded"));
    }
    let wrong = post(address, "/v3/kv/range", &[("grpc-timeout", "5x")], "").await;
    assert_eq!(wrong, (400, error_json(3, "invalid grpc-timeout: 5x")));
    let options = send(address, false, "OPTIONS", "/v3/nope", &[], full_body("")).await;
    assert_eq!((options.status().as_u16(), text(options).await), (200, String::new()));
    // The gateway also serves HTTP/2 requests that are not gRPC.
    let response =
        send(address, true, "POST", "/v3/kv/range", &[], full_body(r#"{"key":"YQ"}"#)).await;
    assert!(text(response).await.contains(r#""value":"Yg==""#));
    world.server.stop().await;
}

#[tokio::test]
async fn oversized_requests_are_rejected() {
    let (world, address) = start_server(|config| config.member.max_request_bytes = 100_000).await;
    let value =
        |length: usize| format!(r#"{{"key":"YQ==","value":"{}"}}"#, "YWFh".repeat(length / 3));
    let (status, response) = post(address, "/v3/kv/put", &[], &value(90_000)).await;
    assert_eq!(status, 200, "{response}");
    let too_large = error_json(3, "etcdserver: request is too large");
    assert_eq!(post(address, "/v3/kv/put", &[], &value(110_000)).await, (400, too_large));
    for (is_http2, length) in [(false, 700_000), (false, 6_000_000), (true, 6_000_000)] {
        let body = full_body(value(length));
        let response = send(address, is_http2, "POST", "/v3/kv/put", &[], body).await;
        assert_eq!(response.status().as_u16(), 429);
        assert!(text(response).await.starts_with("{\"code\":8,"));
    }
    world.server.stop().await;
}

#[tokio::test]
async fn a_range_larger_than_one_chunk_is_valid_json() {
    let (world, address) = start_server(|_| {}).await;
    let value = "YWFh".repeat(100_000);
    for key in ["YQ==", "Yg==", "Yw==", "ZA==", "ZQ=="] {
        let put = json!({ "key": key, "value": value }).to_string();
        assert_eq!(post(address, "/v3/kv/put", &[], &put).await.0, 200);
    }
    let all = r#"{"key":"AA==","range_end":"AA=="}"#;
    for is_http2 in [false, true] {
        let response = send(address, is_http2, "POST", "/v3/kv/range", &[], full_body(all)).await;
        let response: Value = serde_json::from_str(&text(response).await).unwrap();
        let kvs = response["kvs"].as_array().unwrap();
        assert_eq!((&response["count"], kvs.len()), (&json!("5"), 5));
        assert!(kvs.iter().all(|kv| kv["value"] == value));
    }
    world.server.stop().await;
}

#[tokio::test]
async fn a_watch_sends_one_chunk_per_message_until_disconnect() {
    let (world, address) = start_server(|_| {}).await;
    let watchers = async || {
        let metrics = send(address, false, "GET", "/metrics", &[], full_body("")).await;
        let metrics = text(metrics).await;
        let line =
            metrics.lines().find(|line| line.starts_with("etcd_debugging_mvcc_watcher_total"));
        line.unwrap().rsplit(' ').next().unwrap().parse::<u32>().unwrap()
    };
    for is_http2 in [false, true] {
        // The second request arrives later, split across two chunks.
        let (pieces, body) = open_body();
        pieces.send(r#"{"create_request":{"key":"YQ=="}}"#).await.unwrap();
        let mut watch = send(address, is_http2, "POST", "/v3/watch", &[], body).await;
        assert_eq!(line(&mut watch).await["result"]["created"], true);
        pieces.send(r#" {"create_request":{"ke"#).await.unwrap();
        pieces.send(r#"y":"Yg==","watch_id":"7"}}"#).await.unwrap();
        assert_eq!(line(&mut watch).await["result"]["watch_id"], "7");
        for key in ["YQ==", "Yg=="] {
            post(address, "/v3/kv/put", &[], &json!({ "key": key }).to_string()).await;
            assert_eq!(line(&mut watch).await["result"]["events"][0]["kv"]["key"], key);
        }
        // Neither invalid input nor the end of the request body ends a watch.
        pieces.send("garbage").await.unwrap();
        drop(pieces);
        post(address, "/v3/kv/put", &[], r#"{"key":"YQ=="}"#).await;
        assert!(line(&mut watch).await["result"]["events"].is_array());
        assert_eq!(watchers().await, 2);
        drop(watch);
        let gone = async {
            while watchers().await > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, gone).await.expect("the watchers end with their client");
    }
    world.server.stop().await;
}

#[tokio::test]
async fn the_last_request_ends_a_stream_of_renewals() {
    let (world, address) = start_server(|_| {}).await;
    let (_, granted) = post(address, "/v3/lease/grant", &[], r#"{"TTL":60}"#).await;
    let id = granted["ID"].as_str().unwrap();
    let body = format!("{{\"ID\":\"{id}\"}}{{\"ID\":{id}}}\n{{\"ID\":5}}");
    for is_http2 in [false, true] {
        let (path, body) = ("/v3/lease/keepalive", full_body(body.clone()));
        let mut response = send(address, is_http2, "POST", path, &[], body).await;
        assert_eq!(line(&mut response).await["result"]["TTL"], "60");
        assert_eq!(line(&mut response).await["result"]["TTL"], "60");
        assert_eq!(
            line(&mut response).await["result"]["TTL"],
            Value::Null,
            "there is no such lease"
        );
        assert_eq!(text(response).await, "", "the stream has ended");
    }
    // Invalid input is rejected if it is the first request of the stream.
    for path in ["/v3/lease/keepalive", "/v3/watch"] {
        let (status, response) = post(address, path, &[], "garbage").await;
        assert_eq!((status, &response["code"]), (400, &json!(3)), "{response}");
    }
    world.server.stop().await;
}

#[tokio::test]
async fn a_stop_does_not_wait_for_watches() {
    let (world, address) = start_server(|_| {}).await;
    let mut streams = Vec::new();
    for is_http2 in [false, true] {
        let (pieces, body) = open_body();
        pieces.send(r#"{"create_request":{"key":"YQ=="}}"#).await.unwrap();
        let mut watch = send(address, is_http2, "POST", "/v3/watch", &[], body).await;
        line(&mut watch).await;
        streams.push((pieces, watch));
    }
    // A watch call that has not sent its request yet.
    let (_pieces, body) = open_body();
    let waits = tokio::spawn(send(address, false, "POST", "/v3/watch", &[], body));
    let limit = revd_server::Config::default().member.request_timeout();
    let stopped = tokio::time::timeout(limit / 2, world.server.stop()).await;
    assert!(stopped.is_ok(), "the server waits for a watch");
    waits.abort();
}

#[cfg_attr(not(feature = "websockets"), ignore = "needs the websockets feature")]
#[tokio::test]
async fn tokens_come_by_header_sub_protocol_or_cookie() {
    let (world, address) = start_server(|_| {}).await;
    world.enable_auth(&[]).await;
    let login = r#"{"name":"root","password":"root's password"}"#;
    let (_, response) = post(address, "/v3/auth/authenticate", &[], login).await;
    let token = response["token"].as_str().unwrap();
    let bearer = format!("Bearer {token}");
    let list = async |headers: Headers<'_>| post(address, "/v3/auth/user/list", headers, "").await;
    for headers in [
        &[("authorization", token)][..],
        &[("authorization", &bearer)],
        &[("grpc-metadata-token", token), ("authorization", "x")],
    ] {
        assert_eq!(list(headers).await.1["users"], json!(["ada", "root"]));
    }
    let invalid = error_json(16, "etcdserver: invalid auth token");
    assert_eq!(list(&[("authorization", "x")]).await, (401, invalid.clone()));
    let response = send(
        address,
        false,
        "POST",
        "/v3/auth/user/list",
        &[("authorization", "x")],
        full_body(""),
    )
    .await;
    assert_eq!(response.headers()["www-authenticate"], "etcdserver: invalid auth token");
    assert_eq!(list(&[]).await, (400, error_json(3, "etcdserver: user name is empty")));

    let (protocol, cookie) = (format!("Bearer, {token}"), format!("a=b; token={token}"));
    for headers in [
        &[("sec-websocket-protocol", &*protocol)][..],
        &[("cookie", &cookie), ("sec-websocket-protocol", "Bearer, x")],
    ] {
        let mut socket = websocket(address, "/v3/auth/user/list", headers).await.unwrap();
        socket.send(Message::text("{}")).await.unwrap();
        assert_eq!(next_message(&mut socket).await["users"], json!(["ada", "root"]));
        assert!(matches!(socket.next().await, Some(Ok(Message::Close(_))) | None));
    }
    let mut socket = websocket(address, "/v3/auth/user/list", &[]).await.unwrap();
    socket.send(Message::text("{}")).await.unwrap();
    assert_eq!(next_message(&mut socket).await, error_json(3, "etcdserver: user name is empty"));
    world.server.stop().await;
}

/// Opens a websocket. The error is the HTTP status if the server does not upgrade.
async fn websocket(
    address: SocketAddr,
    path: &str,
    headers: Headers<'_>,
) -> Result<WebSocketStream<TcpStream>, u16> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let headers: String =
        headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    // The key and the accept value are the example from RFC 6455.
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\nupgrade: WebSocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await.unwrap()));
    }
    let status = head[9..12].parse().unwrap();
    if status != 101 {
        return Err(status);
    }
    assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    assert_eq!(head.contains("Bearer"), headers.contains("Bearer"), "{head}");
    Ok(WebSocketStream::from_raw_socket(stream, Role::Client, None).await)
}

/// Reads the next websocket message as JSON.
async fn next_message(socket: &mut WebSocketStream<TcpStream>) -> Value {
    let message = tokio::time::timeout(TIMEOUT, socket.next()).await.expect("no timeout");
    let text = message.unwrap().unwrap().into_text().unwrap();
    assert!(!text.ends_with('\n'));
    serde_json::from_str(&text).unwrap()
}

#[cfg_attr(not(feature = "websockets"), ignore = "needs the websockets feature")]
#[tokio::test]
async fn a_websocket_is_a_stream_in_both_directions() {
    let (world, address) =
        start_server(|config| config.cors = vec!["http://a.example".into()]).await;
    let mut socket =
        websocket(address, "/v3/watch", &[("origin", "http://a.example")]).await.unwrap();
    for key in ["YQ==", "Yg=="] {
        let request = json!({ "create_request": { "key": key } }).to_string();
        socket.send(Message::binary(request)).await.unwrap();
        assert_eq!(next_message(&mut socket).await["result"]["created"], true);
    }
    post(address, "/v3/kv/put", &[], r#"{"key":"Yg=="}"#).await;
    assert_eq!(next_message(&mut socket).await["result"]["events"][0]["kv"]["key"], "Yg==");
    for (path, headers, status) in [
        ("/v3/nope", &[][..], 404),
        ("/v3/watch", &[("origin", "http://b.example")], 403),
        ("/health", &[], 200),
    ] {
        assert_eq!(websocket(address, path, headers).await.err(), Some(status), "{path}");
    }
    socket.send(Message::text(" ".repeat(70_000))).await.unwrap();
    let Some(Ok(Message::Close(Some(why)))) = socket.next().await else { panic!("it is too long") };
    assert!(why.reason.contains("65536 bytes"), "{why}");
    // An upgrade to any other protocol is ignored, and the request is served normally.
    let upgrade = [("connection", "Upgrade"), ("upgrade", "h2c")];
    assert_eq!(post(address, "/v3/kv/range", &upgrade, r#"{"key":"YQ"}"#).await.0, 200);
    world.server.stop().await;
}

#[tokio::test]
async fn cve_2018_1098_cross_origin_writes_are_rejected() {
    let (world, address) =
        start_server(|config| config.cors = vec!["http://a.example".into()]).await;
    let put = async |site| {
        let headers = [("content-type", "text/plain"), ("origin", site)];
        post(address, "/v3/kv/put", &headers, r#"{"key":"YQ=="}"#).await
    };
    assert_eq!(put("http://a.example").await.0, 200);
    let (status, response) = put("http://b.example").await;
    assert_eq!((status, &response["code"]), (403, &json!(7)), "{response}");
    let (status, _) = post(address, "/v3/kv/put", &[], r#"{"key":"YQ=="}"#).await;
    assert_eq!(status, 200, "a request without an origin is allowed");
    world.server.stop().await;
}

#[cfg_attr(not(feature = "websockets"), ignore = "needs the websockets feature")]
#[tokio::test]
async fn cve_2018_1099_a_request_under_another_host_name_reaches_no_service() {
    let (world, address) =
        start_server(|config| config.host_whitelist = vec!["there".into()]).await;
    assert_eq!(post(address, "/v3/kv/range", &[], r#"{"key":"YQ=="}"#).await.0, 421);
    assert_eq!(websocket(address, "/v3/watch", &[]).await.err(), Some(421));
    world.server.stop().await;
}

#[tokio::test]
async fn the_gateway_can_be_switched_off() {
    let (world, address) = start_server(|config| config.json_gateway = false).await;
    let (status, response) = post(address, "/v3/kv/range", &[], r#"{"key":"YQ=="}"#).await;
    assert_eq!((status, response), (404, json!("404 page not found\n")));
    world.server.stop().await;
}
