//! Tests unusual and invalid gRPC calls, and plain HTTP requests over HTTP/2.

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use revd_api::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use tokio::net::TcpStream;

use crate::client_port::frames::{DATA, GO_AWAY, connect, frame, read};
use crate::support::{Server, scratch};

/// A client for arbitrary HTTP/2 requests.
struct Client(SendRequest<Full<Bytes>>);

impl Client {
    async fn connect(server: &mut Server) -> Self {
        Self::with_window(server, 1 << 20).await
    }

    /// A client with an initial stream window of `bytes`.
    async fn with_window(server: &mut Server, bytes: u32) -> Self {
        drop(server.connect().await);
        let address = server.client_url.strip_prefix("http://").unwrap();
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let mut builder = Builder::new(TokioExecutor::new());
        let builder = builder.initial_stream_window_size(bytes);
        let (sender, connection) = builder.handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self(sender)
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> (Response<Bytes>, HeaderMap) {
        self.try_send(request).await.unwrap()
    }

    async fn try_send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<(Response<Bytes>, HeaderMap)> {
        self.0.ready().await?;
        let (head, body) = self.0.send_request(request).await?.into_parts();
        let body = body.collect().await?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        Ok((Response::from_parts(head, body.to_bytes()), trailers))
    }

    /// Calls a method with these headers. Returns the HTTP status, the gRPC code and message, and
    /// the body.
    async fn call(
        &mut self,
        path: &str,
        fields: &[(&str, &str)],
        message: Vec<u8>,
    ) -> (u16, i32, String, Bytes) {
        let mut request = Request::post(format!("http://a{path}"));
        for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")] {
            request = request.header(name, value);
        }
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        let (response, trailers) =
            self.send(request.body(Full::new(message.into())).unwrap()).await;
        // A trailers-only response has the status in its headers.
        let fields = if trailers.is_empty() { response.headers() } else { &trailers };
        let text = fields.get("grpc-message").map_or("", |text| text.to_str().unwrap()).to_owned();
        let code = fields["grpc-status"].to_str().unwrap().parse().unwrap();
        (response.status().as_u16(), code, text, response.into_body())
    }
}

/// A message with gRPC's 5-byte prefix.
fn framed(is_compressed: bool, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[u8::from(is_compressed)], &length[..], message].concat()
}

fn range() -> Vec<u8> {
    let range = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    framed(false, &range.encode_to_vec())
}

#[tokio::test]
async fn compressed_calls_and_large_metadata_are_accepted() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut client = Client::connect(&mut server).await;

    let put = PutRequest { key: "k".into(), value: vec![7; 10_000].into(), ..Default::default() };
    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::default());
    packed.write_all(&put.encode_to_vec()).unwrap();
    let packed = framed(true, &packed.finish().unwrap());
    let gzip = [("grpc-encoding", "gzip")];
    let put = client.call("/etcdserverpb.KV/Put", &gzip, packed).await;
    assert_eq!((put.0, put.1), (200, 0), "{put:?}");

    // As much metadata as Go's gRPC servers accept, in one field and in many.
    let long = "m".repeat(15 << 20);
    let fields: Vec<(String, &str)> = (0..10_000).map(|n| (format!("m-{n}"), "value")).collect();
    let many: Vec<_> = fields.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    for fields in [&[("m", long.as_str())][..], &many, &[("grpc-timeout", "5S")]] {
        let (_, code, text, body) = client.call("/etcdserverpb.KV/Range", fields, range()).await;
        assert_eq!((code, text.as_str()), (0, ""));
        let response = RangeResponse::decode(&body[5..]).unwrap();
        assert_eq!(response.kvs.decode().unwrap()[0].value, vec![7; 10_000]);
    }
}

#[tokio::test]
async fn invalid_calls_fail_with_a_specific_error() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut client = Client::connect(&mut server).await;
    let range_path = "/etcdserverpb.KV/Range";
    let snappy = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
    let timeout = "malformed grpc-timeout: transport: timeout unit is not recognized: \"5x\"";
    for (path, fields, expected) in [
        ("/etcdserverpb.KV/Nope", &[][..], (200, 12, "unknown method for service etcdserverpb.KV")),
        ("/nope.KV/Put", &[], (200, 12, "unknown service nope.KV")),
        (range_path, &[("grpc-timeout", "0S")], (200, 4, "context deadline exceeded")),
        (range_path, &[("grpc-timeout", "5x")], (400, 13, timeout)),
        (range_path, &[("grpc-encoding", "snappy")], (200, 12, snappy)),
    ] {
        let (http, code, text, _) = client.call(path, fields, range()).await;
        assert_eq!((http, code, text.as_str()), expected, "{path} {fields:?}");
    }
    let unfinished = range()[..4].to_vec();
    let (_, code, text, _) = client.call(range_path, &[], unfinished).await;
    assert_eq!((code, text.as_str()), (13, "unexpected EOF"));
    // A stream that is still open ends at its deadline, too.
    let watch = client.call("/etcdserverpb.Watch/Watch", &[("grpc-timeout", "50m")], vec![]).await;
    assert_eq!((watch.1, watch.2.as_str()), (4, "context deadline exceeded"));
}

#[tokio::test]
async fn a_call_whose_client_does_not_read_is_reset_at_the_deadline() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut client = Client::with_window(&mut server, 0).await;
    let request = Request::post("http://a/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc")
        .header("grpc-timeout", "100m")
        .body(Full::new(range().into()));
    let error = client.try_send(request.unwrap()).await.unwrap_err();
    assert!(format!("{error:?}").contains("CANCEL"), "{error:?}");
}

/// Closing a socket with unread input resets the connection, which discards the last output.
#[tokio::test]
async fn a_protocol_error_gets_a_goaway_even_if_the_client_keeps_sending() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    drop(server.connect().await);
    let mut connection = connect(&server, &[]);
    let data_without_a_call = frame(DATA, 0, 0, b"a");
    connection.write_all(&[data_without_a_call, vec![0; 300_000]].concat()).unwrap();
    let mut last = None;
    let end = loop {
        match read(&mut connection) {
            Ok(frame) => last = Some(frame.kind),
            Err(error) => break error.kind(),
        }
    };
    assert_eq!((last, end), (Some(GO_AWAY), std::io::ErrorKind::UnexpectedEof));
}

#[tokio::test]
async fn http_endpoints_are_served_over_http2() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let mut client = Client::connect(&mut server).await;
    let request = |method: Method, path: &str| {
        let request = Request::builder().method(method).uri(format!("http://a{path}"));
        request.body(Full::new(Bytes::new())).unwrap()
    };
    let (health, _) = client.send(request(Method::GET, "/health")).await;
    assert_eq!((health.status().as_u16(), &health.body()[..15]), (200, &b"{\"health\":\"true"[..]));
    let (metrics, _) = client.send(request(Method::GET, "/metrics")).await;
    let text = String::from_utf8_lossy(metrics.body()).into_owned();
    assert!(text.len() > 20_000 && text.contains("etcd_server_has_leader 1"), "{text}");
    let (head, _) = client.send(request(Method::HEAD, "/metrics")).await;
    assert!(head.body().is_empty() && head.headers().contains_key("content-length"));
    let (nowhere, _) = client.send(request(Method::GET, "/nowhere")).await;
    assert_eq!(nowhere.status(), 404);
    let (rejected, _) = client.send(request(Method::POST, "/etcdserverpb.KV/Put")).await;
    assert_eq!(rejected.status(), 415);
}
