//! Tests of the TCP gateway: forwarding, failover and server certificate verification.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use revd_net::tls::{Protocol, Settings, TlsContext, TlsRole};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::gateway::Gateway;

fn options(endpoints: &[&str]) -> Config {
    let endpoints = endpoints.iter().map(|text| (*text).to_owned()).collect();
    Config {
        listen_addr: "127.0.0.1:0".to_owned(),
        servers: Endpoints { endpoints, discovery: None },
        ..Config::default()
    }
}

/// An address on which nothing listens.
async fn closed_port() -> String {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string()
}

#[tokio::test]
async fn a_half_closed_connection_still_receives() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let gateway = Gateway::bind(options(&[&closed_port().await, &address])).await.unwrap();
    let server = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = String::new();
            stream.read_to_string(&mut received).await.unwrap();
            // Skip the gateway's startup probe, which sends nothing.
            if !received.is_empty() {
                stream.write_all(format!("{received} to you").as_bytes()).await.unwrap();
                return;
            }
        }
    });
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    client.write_all(b"hello").await.unwrap();
    client.shutdown().await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "hello to you");
    server.await.unwrap();
}

#[tokio::test]
async fn a_client_is_disconnected_if_no_server_is_reachable() {
    let gateway =
        Gateway::bind(options(&[&closed_port().await, &closed_port().await])).await.unwrap();
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    let read = tokio::time::timeout(TIMEOUT, client.read(&mut [0])).await.unwrap();
    assert!(matches!(read, Ok(0) | Err(_)));
}

#[tokio::test]
async fn calls_are_forwarded_before_and_after_a_server_restart() {
    let mut cluster = Cluster::start().await;
    let gateway = Gateway::bind(options(&[&cluster.address])).await.unwrap();
    put(&connect(gateway.address()).await, "k", "1").await;
    cluster.stop().await;
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    let _ = client.read(&mut [0]).await;
    cluster.restart().await;
    // The server failed recently, but is still tried because it is the only one.
    put(&connect(gateway.address()).await, "k", "2").await;
}

#[tokio::test]
async fn cve_2020_15114_a_gateway_is_not_its_own_endpoint() {
    let address = closed_port().await;
    let own = Config { listen_addr: address.clone(), ..options(&[&address]) };
    let error = Gateway::bind(own).await.unwrap_err().to_string();
    assert!(error.contains("own address"), "{error}");
}

/// Writes a new CA certificate, and a certificate and key for 127.0.0.1 that it has signed.
fn certificate(dir: &Path, name: &str) -> Settings {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let pem = params.signed_by(&key, &issuer).unwrap().pem();
    let write = |end: &str, text: String| {
        let path = dir.join(format!("{name}.{end}"));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    Settings {
        cert_file: write("crt", pem),
        key_file: write("key", key.serialize_pem()),
        trusted_ca_file: write("ca", issuer.pem()),
        ..Settings::default()
    }
}

/// Starts a server that replies "hello", with or without TLS. The returned sender replaces its
/// certificate.
async fn start_hello_server(settings: Settings) -> (String, tokio::sync::watch::Sender<Settings>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (change, current) = tokio::sync::watch::channel(settings);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Settings { cert_file, key_file, .. } = current.borrow().clone();
            let settings = Settings { cert_file, key_file, ..Settings::default() };
            let tls = TlsContext::open(TlsRole::Clients, settings, &Protocol::default()).unwrap();
            tokio::spawn(async move {
                let Some(mut stream) = tls.acceptor(true).accept(stream.into_std().unwrap()).await
                else {
                    return;
                };
                let mut received = [0; 2];
                if stream.read_exact(&mut received).await.is_ok() {
                    stream.write_all(b"hello").await.unwrap();
                }
            });
        }
    });
    (address, change)
}

async fn gets_hello(gateway: &Gateway) -> bool {
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    let mut response = Vec::new();
    let _ = client.write_all(b"hi").await;
    let _ = client.read_to_end(&mut response).await;
    response == b"hello"
}

/// Also covers TOB-1, TOB-4 and TOB-5 of etcd's security audit: accepting a TCP connection does not
/// authenticate a server, however it was discovered, and the certificate is verified for each
/// connection.
#[tokio::test]
async fn cve_2020_15136_a_server_with_a_foreign_certificate_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let [own, foreign] = ["own", "foreign"].map(|name| certificate(dir.path(), name));
    let (address, change) = start_hello_server(own.clone()).await;
    let trusted_ca_file = own.trusted_ca_file.clone();
    let mut options = options(&[&address]);
    options.server_tls.trusted_ca_file = trusted_ca_file;
    let gateway = Gateway::bind(options).await.unwrap();
    assert!(gets_hello(&gateway).await);
    change.send(foreign).unwrap();
    assert!(!gets_hello(&gateway).await, "the certificate has changed");
    change.send(own).unwrap();
    assert!(gets_hello(&gateway).await);
}
