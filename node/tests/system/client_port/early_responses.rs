//! Tests that the client receives a response that the server or the gRPC proxy sends before it has
//! read the whole request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_requires::requires;

use super::frames::{Calls, RST_STREAM, connect_to, read};
use crate::support::certificates::Authority;
use crate::support::cluster::put_with_retry;
use crate::support::proxies::Proxy;
use crate::support::reverse_proxy::ReverseProxy;
use crate::support::{self, Server, free_port, scratch};

/// A server and a gRPC proxy in front of it, with both their addresses.
pub async fn server_and_proxy(dir: &Path) -> (Server, Proxy, [String; 2]) {
    let mut server = Server::start(dir);
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    let proxy = Proxy::start("grpc-proxy", dir, &["--endpoints", &server.client_url]);
    let addresses = [server.client_url.replace("http://", ""), proxy.address.clone()];
    (server, proxy, addresses)
}

/// Posts small and large bodies to an unknown path and to an unknown gRPC method.
fn check_with_curl(dir: &Path, url: &str, options: &[&str]) {
    let unknown_path = ("/v3alpha/kv/range", "application/json", "404 ");
    let unknown_method = ("/etcdserverpb.KV/Unknown", "application/grpc", "200 12");
    for (bytes, times) in [(30, 4), (200_000, 2), (3_000_000, 1)] {
        let body = dir.join("body");
        std::fs::write(&body, vec![0; bytes]).unwrap();
        for (path, kind, expected) in [unknown_path, unknown_method].repeat(times) {
            let mut curl = Command::new("curl");
            curl.args(["-sS", "--noproxy", "*", "--max-time", "60", "-o", "/dev/null"])
                .args(options);
            curl.args(["-w", "%{http_code} %header{grpc-status}", "-H", "Expect:"]);
            curl.args(["-H", &format!("content-type: {kind}"), "--data-binary"]);
            let output =
                curl.arg(format!("@{}", body.display())).arg(format!("{url}{path}")).output();
            let output = output.unwrap();
            let is_received = output.status.success() && output.stdout == expected.as_bytes();
            assert!(is_received, "{bytes} bytes to {url}{path} with {options:?}: {output:?}");
        }
    }
}

#[requires(curl)]
#[tokio::test]
async fn curl_gets_early_responses_over_http2() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let pair = authority.issue("server");
    let tls = ["--cert-file", &pair.cert, "--key-file", &pair.key];
    let secure = format!("https://127.0.0.1:{}", free_port());
    let ports = (free_port(), free_port());
    let listen = format!("--listen-client-urls={secure},http://127.0.0.1:{}", ports.0);
    let command = support::revd();
    let mut server = Server::start_on(ports, command, dir.path(), &[&tls[..], &[&listen]].concat());
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    let flags = [&tls[..], &["--endpoints", &server.client_url]].concat();
    let proxy = Proxy::start("grpc-proxy", dir.path(), &flags);
    for url in [secure, format!("https://{}", proxy.address)] {
        check_with_curl(dir.path(), &url, &["--http2", "--cacert", &authority.file]);
    }
}

#[requires(curl, haproxy)]
#[tokio::test]
async fn haproxy_passes_early_responses_on() {
    let dir = scratch();
    let (_server, _proxy, addresses) = server_and_proxy(dir.path()).await;
    for address in addresses {
        let port = free_port();
        let _haproxy = ReverseProxy::haproxy(dir.path(), port, &address);
        check_with_curl(dir.path(), &format!("http://127.0.0.1:{port}"), &["--http1.1"]);
    }
}

#[tokio::test]
async fn an_http1_client_can_send_its_whole_body_before_it_reads() {
    let dir = scratch();
    let (_server, _proxy, addresses) = server_and_proxy(dir.path()).await;
    for address in addresses {
        // More than the socket buffers hold.
        let body = vec![0; 12 << 20];
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "POST /none HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len())
            .unwrap();
        stream.write_all(&body).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 404 "), "{response}");
    }
}

#[tokio::test]
async fn a_rejected_stream_that_its_client_never_ends_is_reset() {
    let dir = scratch();
    let (_server, _proxy, addresses) = server_and_proxy(dir.path()).await;
    let connections = addresses.map(|address| {
        let mut connection = connect_to(&format!("http://{address}"), &[]);
        connection.write_all(&Calls::of("/etcdserverpb.KV/Unknown").encode(b"", false)).unwrap();
        connection
    });
    for mut connection in connections {
        while !read(&mut connection).unwrap().is_end() {}
        let reset = read(&mut connection).unwrap();
        assert_eq!((reset.kind, reset.stream, reset.payload), (RST_STREAM, 1, vec![0; 4]));
    }
}
