//! Tests TLS on the client port: negotiation, mutual TLS, revocation and certificate reload.

use std::process::Stdio;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_net::connection::Connection;
use revd_requires::requires;

use crate::support::certificates::{Authority, Pair, channel, expired, openssl, presenting};
use crate::support::cluster::{WAIT_TIMEOUT, eventually, put};
use crate::support::{self, Server, free_port, scratch};

/// A server with TLS on its client port, and the CA of its certificate.
pub struct Secure {
    pub server: Server,
    pub port: u16,
    pub dir: tempfile::TempDir,
    pub authority: Authority,
}

/// Starts a server with these extra flags, in which `DIR` and `PORT` stand for its directory and
/// port.
pub async fn start(more: &[&str]) -> Secure {
    let (dir, port) = (scratch(), free_port());
    let authority = Authority::new(dir.path(), "ca");
    authority.issue("server");
    let listen = format!("--listen-client-urls=https://127.0.0.1:{port}");
    let flags = ["--cert-file=DIR/server.crt", "--key-file=DIR/server.key", &listen];
    let path = dir.path().display().to_string();
    let flags = flags.iter().chain(more).map(|flag| flag.replace("DIR", &path));
    let flags: Vec<String> = flags.map(|flag| flag.replace("PORT", &port.to_string())).collect();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let command = support::revd();
    let mut server = Server::start_with(command, dir.path(), &flags);
    server.logs("serving client traffic").await;
    Secure { server, port, dir, authority }
}

impl Secure {
    fn request_health(&self, more: &[&str]) -> String {
        openssl(self.port, more, "/health")
    }

    pub fn responds(&self, more: &[&str]) -> bool {
        self.request_health(more).contains("{\"health\":\"true\"")
    }

    /// Retries until the client is accepted or rejected as expected. The server checks its files
    /// once per second.
    async fn comes_to(&self, expected: bool, more: &[&str]) {
        let start = Instant::now();
        while self.responds(more) != expected {
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "{more:?} stay as they were: {}",
                self.request_health(more)
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

#[requires(openssl)]
#[tokio::test]
async fn versions_cipher_suites_and_alpn_are_negotiated() {
    let secure = start(&["--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]).await;
    let printed = secure.request_health(&["-tls1_3", "-alpn", "h2"]);
    assert!(printed.contains("TLSv1.3") && printed.contains("ALPN protocol: h2"), "{printed}");
    for (alpn, chosen) in [("h2,http/1.1", "h2"), ("http/1.1", "http/1.1")] {
        let printed = secure.request_health(&["-alpn", alpn]);
        assert!(printed.contains(&format!("ALPN protocol: {chosen}")), "{printed}");
    }
    assert!(secure.responds(&["-alpn", "http/1.1"]));
    assert!(secure.responds(&["-tls1_2"]), "no protocol named: the first bytes tell");
    let printed = secure.request_health(&["-alpn", "spdy"]);
    assert!(printed.contains("alert number 120"), "{printed}");
    assert!(secure.responds(&["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"]));
    assert!(!secure.responds(&["-tls1_2", "-cipher", "ECDHE-ECDSA-AES256-GCM-SHA384"]));
    let old = secure.request_health(&["-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0"]);
    assert!(old.contains("SSL alert number"), "{old}");
}

#[requires(openssl)]
#[tokio::test]
async fn the_versions_can_be_bounded() {
    let secure = start(&["--tls-min-version=TLS1.3"]).await;
    assert!(secure.responds(&["-tls1_3"]) && !secure.responds(&["-tls1_2"]));
}

#[requires(openssl)]
#[tokio::test]
async fn only_good_certificates_are_accepted_and_the_log_says_why() {
    let mut secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let stranger = Authority::new(&scratch_in(&secure), "ca").issue("stranger");
    let old = secure.authority.issue_with("old", expired);
    let only_server = secure.authority.issue_with("one-way", |about| {
        about
            .extended_key_usages
            .retain(|usage| *usage == rcgen::ExtendedKeyUsagePurpose::ServerAuth);
    });
    let any_use = secure.authority.issue_with("any", |about| about.extended_key_usages.clear());
    assert!(secure.responds(&presenting(&secure.authority.issue("good"))));
    assert!(secure.responds(&presenting(&any_use)));
    for (shown, why) in [
        (None, "tls: client didn't provide a certificate"),
        (Some(&stranger), "x509: certificate signed by unknown authority"),
        (Some(&old), "x509: certificate has expired or is not yet valid"),
        (Some(&only_server), "x509: certificate specifies an incompatible key usage"),
    ] {
        let shown = shown.map_or(Vec::new(), |pair| presenting(pair).to_vec());
        assert!(!secure.responds(&shown), "{why}");
        let line = secure.server.logs(why).await;
        assert!(line.contains("rejected connection on client endpoint"), "{line}");
        assert!(line.contains("\"level\":\"warn\"") && line.contains("remote-addr"), "{line}");
        assert_eq!(line.contains("\"dns-names\":[\"localhost\"]"), !shown.is_empty(), "{line}");
    }
}

/// A separate directory for another CA.
fn scratch_in(secure: &Secure) -> std::path::PathBuf {
    let dir = secure.dir.path().join("other");
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

#[requires(openssl)]
#[tokio::test]
async fn ghsa_3wh4_j44w_pg92_revoked_certificates_are_rejected_on_every_port() {
    let (http, metrics) = (free_port(), free_port());
    let more = [
        "--trusted-ca-file=DIR/ca.pem",
        "--client-crl-file=DIR/crl",
        &format!("--listen-client-http-urls=https://127.0.0.1:{http}"),
        &format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"),
    ];
    let mut secure = start(&more).await;
    let [good, bad] = ["good", "bad"].map(|name| secure.authority.issue(name));
    let health =
        |port, pair: &Pair| openssl(port, &presenting(pair), "/health").contains("\"true\"");
    // The revocation list does not exist yet, so all certificates are rejected.
    assert!(!health(http, &good));
    secure.server.logs("the list of revoked certificates cannot be read").await;
    for is_pem in [true, false] {
        secure.authority.revoke("crl", &[], is_pem);
        let start = Instant::now();
        while !health(http, &bad) {
            assert!(start.elapsed() < WAIT_TIMEOUT, "a list in PEM form: {is_pem}");
        }
        secure.authority.revoke("crl", &[&bad], is_pem);
        let start = Instant::now();
        while health(http, &bad) {
            assert!(start.elapsed() < WAIT_TIMEOUT, "a list in PEM form: {is_pem}");
        }
        assert!(health(http, &good) && health(metrics, &good));
        assert!(!health(metrics, &bad));
        let grpc = openssl(secure.port, &presenting(&bad), "/health");
        assert!(grpc.contains("alert certificate revoked"), "{grpc}");
    }
    let why = format!("transport: certificate serial {:x} revoked", bad.serial);
    secure.server.logs(&why).await;
}

#[requires(openssl)]
#[tokio::test]
async fn plain_and_secure_clients_share_a_port() {
    let both = "--listen-client-urls=http://127.0.0.1:PORT,https://127.0.0.1:PORT";
    let secure = start(&[both, "--trusted-ca-file=DIR/ca.pem"]).await;
    let plain = || plain(secure.port);
    assert!(plain().contains("{\"health\":\"true\""), "{}", plain());
    assert!(!secure.responds(&[]), "only TLS clients need a certificate");
    assert!(secure.responds(&presenting(&secure.authority.issue("client"))));
    let secure = start(&[]).await;
    assert_eq!(self::plain(secure.port), "", "a plain client is closed without a response");
}

/// The response to a client without TLS.
fn plain(port: u16) -> String {
    use std::io::{Read, Write};
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    write!(stream, "GET /health HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    // Closing with unread input may reset the connection.
    let _ = stream.read_to_string(&mut response);
    response
}

#[requires(openssl)]
#[tokio::test]
async fn certificate_reload_uses_changed_files_and_ignores_broken_ones() {
    let mut secure = start(&["--trusted-ca-file=DIR/ca.pem"]).await;
    let client = secure.authority.issue("client");
    let shown = presenting(&client);
    assert!(secure.responds(&shown));
    // A client that stays connected throughout.
    let url = format!("https://127.0.0.1:{}", secure.port);
    let mut open = client.dialler(&secure.authority.file).dial(&url).await.unwrap();
    let dir = secure.dir.path().to_owned();
    std::fs::write(dir.join("server.crt"), "nothing").unwrap();
    let start = Instant::now();
    while !std::fs::read_to_string(&secure.server.log).unwrap().contains("the old one stays in use")
    {
        assert!(secure.responds(&shown), "the old certificate stays in use");
        assert!(start.elapsed() < WAIT_TIMEOUT, "the file is not reloaded");
    }
    let line = secure.server.logs("the old one stays in use").await;
    assert!(line.contains("--cert-file") && line.contains("server.crt"), "{line}");
    secure.authority.issue_with("server", |about| {
        about.distinguished_name.push(rcgen::DnType::OrganizationName, "renewed");
    });
    let start = Instant::now();
    while !secure.request_health(&shown).contains("O = renewed") {
        assert!(start.elapsed() < WAIT_TIMEOUT, "the new certificate is not shown");
    }
    // Replace the trusted CA.
    let next = Authority::new(&scratch_in(&secure), "ca");
    let other = next.issue("client");
    assert!(!secure.responds(&presenting(&other)));
    std::fs::copy(&next.file, dir.join("ca.pem")).unwrap();
    secure.comes_to(true, &presenting(&other)).await;
    assert!(!secure.responds(&shown));
    assert!(health(&mut open).await.contains("\"true\""), "an open connection keeps working");
}

/// Requests `/health` on a connection that stays open.
async fn health(open: &mut Connection) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    open.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    open.flush().await.unwrap();
    let mut response = String::new();
    while !response.ends_with('}') && !response.ends_with("}\n") {
        let mut bytes = [0; 4096];
        let length = open.read(&mut bytes).await.unwrap();
        assert!(length > 0, "the connection has ended after {response:?}");
        response += std::str::from_utf8(&bytes[..length]).unwrap();
    }
    response
}

#[requires(etcd)]
#[tokio::test]
async fn etcdctl_works_with_a_certificate() {
    let secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let client = secure.authority.issue("client");
    let etcdctl = |input: Stdio, more: &[&str]| {
        let output = support::command("etcdctl")
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &format!("https://127.0.0.1:{}", secure.port)])
            .args(["--cacert", &secure.authority.file])
            .args(more)
            .stdin(input)
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let shown = ["--cert", &client.cert, "--key", &client.key];
    let as_client = |input, more: &[&str]| etcdctl(input, &[&shown[..], more].concat());
    assert_eq!(as_client(Stdio::null(), &["put", "a", "b"]), "OK\n");
    assert_eq!(as_client(Stdio::null(), &["get", "a"]), "a\nb\n");
    // More than the socket buffer holds, in both directions.
    let (large, path) = ("x".repeat(1 << 20), secure.dir.path().join("large"));
    std::fs::write(&path, &large).unwrap();
    let file = std::fs::File::open(path).unwrap();
    assert_eq!(as_client(file.into(), &["put", "large"]), "OK\n");
    let found = as_client(Stdio::null(), &["get", "large", "--print-value-only"]);
    assert!(found.trim_end() == large, "{} bytes", found.len());
    let rejected = etcdctl(Stdio::null(), &["--command-timeout", "1s", "get", "a"]);
    assert_eq!(rejected, "", "without a certificate");
}

#[tokio::test]
async fn a_generated_certificate_does_not_turn_off_the_check_of_clients() {
    let (dir, url) = (scratch(), format!("https://127.0.0.1:{}", free_port()));
    let authority = Authority::new(dir.path(), "ca");
    let flags = ["--auto-tls", "--listen-client-urls", &url, "--trusted-ca-file", &authority.file];
    let mut server = Server::start_with(support::revd(), dir.path(), &flags);
    server.logs("serving client traffic").await;
    let generated = dir.path().join("data/fixtures/client/cert.pem");
    for (issuer, is_accepted) in [(&authority, true), (&Authority::new(dir.path(), "other"), false)]
    {
        let dialler = issuer.issue("client").dialler(generated.to_str().unwrap());
        let written = match channel(&dialler, &url).await {
            Ok(channel) => put(&mut KvClient::new(channel), "k", "v").await.is_ok(),
            Err(_) => false,
        };
        assert_eq!(written, is_accepted);
    }
}

#[tokio::test]
async fn a_revocation_ends_the_open_connections_of_that_certificate() {
    let secure = start(&["--trusted-ca-file=DIR/ca.pem", "--client-crl-file=DIR/crl"]).await;
    let [good, bad] = ["good", "bad"].map(|name| secure.authority.issue(name));
    secure.authority.revoke("crl", &[], true);
    let url = format!("https://127.0.0.1:{}", secure.port);
    let connect = async |pair: &Pair| {
        let channel = channel(&pair.dialler(&secure.authority.file), &url).await;
        let channel = channel.map_err(|error| error.to_string())?;
        put(&mut KvClient::new(channel.clone()), "k", "v").await.map_err(|it| it.to_string())?;
        Ok::<_, String>(channel)
    };
    let mut kv = KvClient::new(eventually(async || connect(&good).await).await);
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let watch =
        WatchClient::new(connect(&bad).await.unwrap()).watch(tokio_stream::iter([create])).await;
    let mut watch = watch.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    secure.authority.revoke("crl", &[&bad], true);
    eventually(async || {
        put(&mut kv, "k", "v").await.unwrap();
        watch.message().await.err().ok_or("the watcher still gets events")
    })
    .await;
    put(&mut kv, "k", "v").await.unwrap();
}
