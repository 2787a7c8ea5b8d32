//! Tests TLS on the HTTP and metrics ports and on Unix sockets, self-signed certificates, and
//! warnings about weak settings.

use std::io::Read;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::PutRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_net::connection::Connection;
use revd_requires::requires;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::clients::{Secure, start};
use crate::support::certificates::{Authority, channel, openssl, presenting};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;
use crate::support::{self, Server, free_port, scratch};

/// curl's output for a URL, followed by the HTTP version.
fn curl(url: &str, ca: &str, more: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["-sS", "--max-time", "20", "-w", "HTTP/%{http_version}", "--cacert", ca])
        .args(more)
        .arg(url)
        .output()
        .expect("curl runs");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[requires(curl)]
#[tokio::test]
async fn browsers_get_pages_by_http2_on_every_port() {
    let (http, metrics) = (free_port(), free_port());
    let more = [
        format!("--listen-client-http-urls=https://127.0.0.1:{http}"),
        format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"),
    ];
    let secure = start(&more.each_ref().map(String::as_str)).await;
    for (port, path, expected) in [
        (http, "version", "etcdserver"),
        (http, "health", "\"true\""),
        (metrics, "health", "\"true\""),
        (metrics, "metrics", "revd_certificate_days_left{file="),
        (metrics, "version", "404"),
        (secure.port, "health", "serves only gRPC"),
    ] {
        let url = format!("https://127.0.0.1:{port}/{path}");
        let printed = curl(&url, &secure.authority.file, &[]);
        assert!(printed.contains(expected) && printed.ends_with("HTTP/2"), "{url}: {printed}");
        let printed = curl(&url, &secure.authority.file, &["--http1.1"]);
        assert!(printed.contains(expected) && printed.ends_with("HTTP/1.1"), "{url}: {printed}");
    }
}

#[requires(openssl)]
#[tokio::test]
async fn only_the_metrics_port_checks_the_client_address() {
    let metrics = free_port();
    let listen = format!("--listen-metrics-urls=https://127.0.0.1:{metrics}");
    let mut secure = start(&["--trusted-ca-file=DIR/ca.pem", &listen]).await;
    let elsewhere = secure.authority.issue_with("elsewhere", |about| {
        let address = std::net::IpAddr::from([10, 9, 9, 9]);
        about.subject_alt_names = vec![rcgen::SanType::IpAddress(address)];
    });
    assert!(secure.responds(&presenting(&elsewhere)));
    let printed = openssl(metrics, &presenting(&elsewhere), "/health");
    assert!(!printed.contains("\"true\""), "{printed}");
    secure.server.logs("certificate is valid for 10.9.9.9, not 127.0.0.1").await;
    let here = secure.authority.issue("here");
    assert!(openssl(metrics, &presenting(&here), "/health").contains("\"true\""));
}

#[requires(curl)]
#[tokio::test]
async fn rules_19_1_and_24_4_some_limits_apply_only_without_tls() {
    let both = "--listen-client-urls=http://127.0.0.1:PORT,https://127.0.0.1:PORT";
    let secure = start(&[both, "--host-whitelist=a.example"]).await;
    let url = |scheme| format!("{scheme}://127.0.0.1:{}/health", secure.port);
    let [plain, with_tls] =
        ["http", "https"].map(|scheme| curl(&url(scheme), &secure.authority.file, &[]));
    assert!(plain.contains("--host-whitelist") && with_tls.contains("\"true\""), "{plain}");
    let dialler = secure.authority.issue("client").dialler(&secure.authority.file);
    for (scheme, is_closed) in [("http", true), ("https", false)] {
        let url = format!("{scheme}://127.0.0.1:{}", secure.port);
        assert_eq!(closes_for_pings(dialler.dial(&url).await.unwrap()).await, is_closed, "{url}");
    }
}

/// Sends many HTTP/2 pings at once. Returns whether the server sends GOAWAY before it has
/// acknowledged all of them.
async fn closes_for_pings(mut stream: Connection) -> bool {
    const PINGS: usize = 20;
    let ping = b"\0\0\x08\x06\0\0\0\0\0revdrevd";
    let settings = b"\0\0\0\x04\0\0\0\0\0";
    let printed =
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &settings[..], &ping.repeat(PINGS)].concat();
    stream.write_all(&printed).await.unwrap();
    stream.flush().await.unwrap();
    let mut responses = 0;
    while responses < PINGS {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
        match head[3] {
            6 => responses += 1,
            7 => return true,
            _ => {}
        }
    }
    false
}

#[tokio::test]
async fn a_unix_socket_has_tls_and_a_certificate_near_expiry_is_logged() {
    let (dir, port) = (scratch(), free_port());
    let authority = Authority::new(dir.path(), "ca");
    let pair = authority.issue_with("server", |about| {
        let soon = std::time::SystemTime::now() + Duration::from_secs(9 * 24 * 60 * 60 + 60);
        about.not_after = soon.into();
    });
    let sockets = support::socket_dir();
    let url = format!("unixs://{}/socket", sockets.path().display());
    let listen = format!("--listen-client-urls=http://127.0.0.1:{port},{url}");
    let files = [format!("--cert-file={}", pair.cert), format!("--key-file={}", pair.key)];
    let flags = [&*listen, &*files[0], &*files[1]];
    let command = support::revd();
    let mut server = Server::start_with(command, dir.path(), &flags);
    server.logs("serving client traffic securely").await;
    let line = server.logs("a certificate expires soon").await;
    assert!(line.contains("server.crt") && line.contains("\"days-left\":9"), "{line}");
    server.logs("ignoring key and cert files").await;
    let channel = channel(&pair.dialler(&authority.file), &url).await.unwrap();
    let request = PutRequest { key: "a".into(), ..PutRequest::default() };
    KvClient::new(channel).put(request).await.unwrap();
}

/// Starts a server with `--auto-tls`.
async fn self_signed(dir: &Path) -> (Server, u16) {
    let port = free_port();
    let listen = format!("--listen-client-urls=https://127.0.0.1:{port}");
    let command = support::revd();
    let mut server = Server::start_with(command, dir, &["--auto-tls", &listen]);
    server.logs("serving client traffic securely").await;
    (server, port)
}

#[requires(curl)]
#[tokio::test]
async fn a_server_generates_a_self_signed_certificate() {
    let dir = scratch();
    let fixtures = dir.path().join("data/fixtures/client");
    let ca = fixtures.join("cert.pem").display().to_string();
    let (_server, port) = self_signed(dir.path()).await;
    let printed = curl(&format!("https://127.0.0.1:{port}/health"), &ca, &[]);
    assert!(printed.contains("\"true\""), "{printed}");
}

#[requires(etcd, openssl)]
#[tokio::test]
async fn a_server_continues_with_the_certificate_that_etcd_made() {
    let dir = scratch();
    let fixtures = dir.path().join("data/fixtures/client");
    let [client, peer] = [(); 2].map(|()| format!("https://127.0.0.1:{}", free_port()));
    let mut etcd = support::command(Release::Debian.program("etcd"))
        .args(["--auto-tls", "--peer-auto-tls", "--data-dir"])
        .arg(dir.path().join("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let start = Instant::now();
    while !std::fs::read(fixtures.join("key.pem")).is_ok_and(|key| key.ends_with(b"-----\n")) {
        assert!(start.elapsed() < WAIT_TIMEOUT, "etcd has made no certificate");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    etcd.kill().unwrap();
    etcd.wait().unwrap();
    // Keep only the generated certificates: etcd was killed during its first start.
    std::fs::remove_dir_all(dir.path().join("data/member")).ok();
    let made = std::fs::read_to_string(fixtures.join("cert.pem")).unwrap();
    let (_server, port) = self_signed(dir.path()).await;
    let shown = openssl(port, &[], "/health");
    assert!(shown.contains(made.trim()) && shown.contains("\"true\""), "{shown}");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn cve_2026_73500_silent_connections_are_closed_on_every_port() {
    let (plain, both, metrics, peers) = (free_port(), free_port(), free_port(), free_port());
    let more = [
        format!(
            "--listen-client-urls=https://127.0.0.1:PORT,http://127.0.0.1:{plain},\
             http://127.0.0.1:{both},https://127.0.0.1:{both}"
        ),
        format!("--listen-metrics-urls=http://127.0.0.1:{metrics}"),
        format!("--listen-peer-urls=http://127.0.0.1:{peers}"),
    ];
    let Secure { port, server: _server, .. } = start(&more.each_ref().map(String::as_str)).await;
    let ports = [port, plain, both, metrics, peers];
    let silent = ports.into_iter().flat_map(|port| (0..20).map(move |_| port));
    let silent: Vec<TcpStream> =
        silent.map(|port| TcpStream::connect(("127.0.0.1", port)).unwrap()).collect();
    for mut stream in silent {
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0, "{:?} says something", stream.peer_addr());
    }
}

#[tokio::test]
async fn cve_2020_15113_directories_that_others_can_read_are_named() {
    use std::os::unix::fs::PermissionsExt;
    let dir = scratch();
    let fixtures = dir.path().join("data/fixtures/client");
    std::fs::create_dir_all(&fixtures).unwrap();
    let open = [dir.path().join("data"), fixtures];
    for path in &open {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let (mut server, _) = self_signed(dir.path()).await;
    for path in open {
        let line = server.logs(&format!("{}\",\"permission\":\"755\"", path.display())).await;
        assert!(line.contains("set its mode to 700"), "{line}");
    }
}

/// Collects the files in a directory tree that contain `text`.
fn having(text: &str, directory: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() {
            having(text, &path, found);
        } else if std::fs::read_to_string(&path).is_ok_and(|source| source.contains(text)) {
            found.push(path.file_name().unwrap().to_string_lossy().into_owned());
        }
    }
}

#[test]
fn tob_17_one_place_decides_about_certificates() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    for text in ["ClientCertVerifier for", "ServerCertVerifier for", ".dangerous()"] {
        let mut found = Vec::new();
        for package in ["net", "client", "member", "server", "proxy", ".."] {
            having(text, &root.join(package).join("src"), &mut found);
        }
        let expected = if text == ".dangerous()" { "context.rs" } else { "verifier.rs" };
        assert_eq!(found, [expected], "{text}");
    }
}

#[tokio::test]
async fn discovery_works_over_mutual_tls() {
    let secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let (client, url) =
        (secure.authority.issue("client"), format!("https://127.0.0.1:{}", secure.port));
    let channel = channel(&client.dialler(&secure.authority.file), &url).await.unwrap();
    let (key, value) = ("/_etcd/registry/t/_config/size".into(), "1".into());
    let size = PutRequest { key, value, ..PutRequest::default() };
    KvClient::new(channel).put(size).await.unwrap();
    let dir = scratch();
    let flags = [
        "--initial-cluster=".to_owned(),
        "--discovery-token=t".to_owned(),
        format!("--discovery-endpoints=127.0.0.1:{}", secure.port),
        format!("--discovery-cacert={}", secure.authority.file),
        format!("--discovery-cert={}", client.cert),
        format!("--discovery-key={}", client.key),
    ];
    let command = support::revd();
    let mut member = Server::start_with(command, dir.path(), &flags.each_ref().map(String::as_str));
    member.logs("discovered the members of the cluster").await;
    member.connect().await;
}

#[tokio::test]
async fn settings_that_protect_nothing_are_warned_about() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let pair = authority.issue_with("server", crate::support::certificates::expired);
    let flags = [
        format!("--listen-client-urls=https://127.0.0.1:{}", free_port()),
        format!("--cert-file={}", pair.cert),
        format!("--key-file={}", pair.key),
        format!("--peer-trusted-ca-file={}", authority.file),
    ];
    let command = support::revd();
    let mut server = Server::start_with(command, dir.path(), &flags.each_ref().map(String::as_str));
    for text in [
        "a certificate has expired",
        "clients and peers will reject",
        "ignoring the trusted CA file",
    ] {
        assert!(server.logs(text).await.contains("\"warn\""));
    }
}
