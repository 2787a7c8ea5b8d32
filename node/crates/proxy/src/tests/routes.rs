//! Tests that the gRPC proxy forwards gRPC calls and no other HTTP requests.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::*;

#[tokio::test]
async fn only_grpc_calls_are_forwarded() {
    let cluster = Cluster::start().await;
    let proxy = cluster.proxy().await;
    let url = format!("http://{}", proxy.address());
    let stream = TokioIo::new(connection::Connection::dial(&url).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let status = "/etcdserverpb.Maintenance/Status";
    for (method, path, kind, is_forwarded) in [
        ("POST", status, "application/grpc", true),
        ("POST", status, "application/grpc+proto", true),
        ("POST", status, "application/grpcx", false),
        ("GET", status, "application/grpc", false),
        ("POST", "/v3/maintenance/status", "application/grpcx", false),
        ("POST", "/v3/maintenance/status", "application/grpc", false),
        ("GET", "/debug/vars", "application/grpc", false),
        ("POST", "/debug/vars", "application/grpc", false),
        ("POST", "/../version", "application/grpc", false),
        ("POST", "/a.B/C/../../version", "application/grpc", false),
        ("POST", "/etcdserverpb.Maintenance/Status?a", "application/grpc", false),
    ] {
        let request = http::Request::builder().method(method).uri(format!("{url}{path}"));
        let empty_message = Full::new(Bytes::from_static(&[0; 5]));
        let request = request.header("content-type", kind).body(empty_message).unwrap();
        let (head, body) = sender.send_request(request).await.unwrap().into_parts();
        assert_eq!(head.status, if is_forwarded { 200 } else { 404 }, "{method} {path} {kind}");
        if is_forwarded {
            assert_eq!(body.collect().await.unwrap().trailers().unwrap()["grpc-status"], "0");
        }
    }
}
