//! The port for clients.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use revd_requires::requires;
use revd_server::member::connection::Connection;

use crate::support::certificates::{Authority, Pair, expired, openssl, showing};
use crate::support::cluster::PATIENCE;
use crate::support::{Server, free_port, scratch};

/// A server with TLS for clients, and the authority of its certificate.
pub struct Secure {
    pub server: Server,
    pub port: u16,
    pub dir: tempfile::TempDir,
    pub authority: Authority,
}

/// Starts a server that also has these flags, in which `DIR` is its directory.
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
    let command = Command::new(env!("CARGO_BIN_EXE_revd"));
    let mut server = Server::start_with(command, dir.path(), &flags);
    server.logs("serving client traffic").await;
    Secure { server, port, dir, authority }
}

impl Secure {
    fn ask(&self, more: &[&str]) -> String {
        openssl(self.port, more, "/health")
    }

    pub fn answers(&self, more: &[&str]) -> bool {
        self.ask(more).contains("{\"health\":\"true\"")
    }

    /// Asks again until the answer is as expected. Files are looked at once a second.
    async fn comes_to(&self, expected: bool, more: &[&str]) {
        let start = Instant::now();
        while self.answers(more) != expected {
            assert!(start.elapsed() < PATIENCE, "{more:?} stay as they were: {}", self.ask(more));
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

#[requires(openssl)]
#[tokio::test]
async fn rule_19_9_versions_suites_and_protocols_are_agreed_on() {
    let secure = start(&["--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]).await;
    let said = secure.ask(&["-tls1_3", "-alpn", "h2"]);
    assert!(said.contains("TLSv1.3") && said.contains("ALPN protocol: h2"), "{said}");
    for (alpn, chosen) in [("h2,http/1.1", "h2"), ("http/1.1", "http/1.1")] {
        let said = secure.ask(&["-alpn", alpn]);
        assert!(said.contains(&format!("ALPN protocol: {chosen}")), "{said}");
    }
    assert!(secure.answers(&["-alpn", "http/1.1"]));
    assert!(secure.answers(&["-tls1_2"]), "no protocol named: the first bytes tell");
    let said = secure.ask(&["-alpn", "spdy"]);
    assert!(said.contains("alert number 120"), "{said}");
    assert!(secure.answers(&["-tls1_2", "-cipher", "ECDHE-ECDSA-AES128-GCM-SHA256"]));
    assert!(!secure.answers(&["-tls1_2", "-cipher", "ECDHE-ECDSA-AES256-GCM-SHA384"]));
    let old = secure.ask(&["-tls1_1", "-cipher", "DEFAULT@SECLEVEL=0"]);
    assert!(old.contains("SSL alert number"), "{old}");
}

#[requires(openssl)]
#[tokio::test]
async fn rule_19_18_the_versions_can_be_bounded() {
    let secure = start(&["--tls-min-version=TLS1.3"]).await;
    assert!(secure.answers(&["-tls1_3"]) && !secure.answers(&["-tls1_2"]));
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
    assert!(secure.answers(&showing(&secure.authority.issue("good"))));
    assert!(secure.answers(&showing(&any_use)));
    for (shown, why) in [
        (None, "tls: client didn't provide a certificate"),
        (Some(&stranger), "x509: certificate signed by unknown authority"),
        (Some(&old), "x509: certificate has expired or is not yet valid"),
        (Some(&only_server), "x509: certificate specifies an incompatible key usage"),
    ] {
        let shown = shown.map_or(Vec::new(), |pair| showing(pair).to_vec());
        assert!(!secure.answers(&shown), "{why}");
        let line = secure.server.logs(why).await;
        assert!(line.contains("rejected connection on client endpoint"), "{line}");
        assert!(line.contains("\"level\":\"warn\"") && line.contains("remote-addr"), "{line}");
        assert_eq!(line.contains("\"dns-names\":[\"localhost\"]"), !shown.is_empty(), "{line}");
    }
}

/// A directory of its own for another authority.
fn scratch_in(secure: &Secure) -> std::path::PathBuf {
    let dir = secure.dir.path().join("other");
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

#[requires(openssl)]
#[tokio::test]
async fn ghsa_3wh4_j44w_pg92_revoked_certificates_are_refused_on_every_port() {
    let (http, metrics) = (free_port(), free_port());
    let more = [
        "--trusted-ca-file=DIR/ca.pem",
        "--client-crl-file=DIR/crl",
        &format!("--listen-client-http-urls=https://127.0.0.1:{http}"),
        &format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"),
    ];
    let mut secure = start(&more).await;
    let [good, bad] = ["good", "bad"].map(|name| secure.authority.issue(name));
    let health = |port, pair: &Pair| openssl(port, &showing(pair), "/health").contains("\"true\"");
    // There is no list yet, so nobody can be sure of any certificate.
    assert!(!health(http, &good));
    secure.server.logs("the list of revoked certificates cannot be read").await;
    for is_pem in [true, false] {
        secure.authority.revoke("crl", &[], is_pem);
        let start = Instant::now();
        while !health(http, &bad) {
            assert!(start.elapsed() < PATIENCE, "a list in PEM form: {is_pem}");
        }
        secure.authority.revoke("crl", &[&bad], is_pem);
        let start = Instant::now();
        while health(http, &bad) {
            assert!(start.elapsed() < PATIENCE, "a list in PEM form: {is_pem}");
        }
        assert!(health(http, &good) && health(metrics, &good));
        assert!(!health(metrics, &bad));
        let grpc = openssl(secure.port, &showing(&bad), "/health");
        assert!(grpc.contains("alert certificate revoked"), "{grpc}");
    }
    let why = format!("transport: certificate serial {:x} revoked", bad.serial);
    secure.server.logs(&why).await;
}

#[requires(openssl)]
#[tokio::test]
async fn rule_19_11_plain_and_secure_clients_share_a_port() {
    let both = "--listen-client-urls=http://127.0.0.1:PORT,https://127.0.0.1:PORT";
    let secure = start(&[both, "--trusted-ca-file=DIR/ca.pem"]).await;
    let plain = || plain(secure.port);
    assert!(plain().contains("{\"health\":\"true\""), "{}", plain());
    assert!(!secure.answers(&[]), "a certificate is needed with TLS alone");
    assert!(secure.answers(&showing(&secure.authority.issue("client"))));
    let secure = start(&[]).await;
    assert_eq!(self::plain(secure.port), "", "a plain client is closed without an answer");
}

/// The answer to a client without TLS.
fn plain(port: u16) -> String {
    use std::io::{Read, Write};
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET /health HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    // What was not read may end the connection with an error.
    let _ = stream.read_to_string(&mut answer);
    answer
}

#[requires(openssl)]
#[tokio::test]
async fn changed_files_are_used_at_once_and_broken_ones_never() {
    let mut secure = start(&["--trusted-ca-file=DIR/ca.pem"]).await;
    let client = secure.authority.issue("client");
    let shown = showing(&client);
    assert!(secure.answers(&shown));
    // A client that stays connected all the while.
    let url = format!("https://127.0.0.1:{}", secure.port);
    let mut open = client.dialler(&secure.authority.file).dial(&url).await.unwrap();
    let dir = secure.dir.path().to_owned();
    std::fs::write(dir.join("server.crt"), "nothing").unwrap();
    let start = Instant::now();
    while !std::fs::read_to_string(&secure.server.log).unwrap().contains("the old one stays in use")
    {
        assert!(secure.answers(&shown), "the old certificate goes on");
        assert!(start.elapsed() < PATIENCE, "nobody has looked at the file");
    }
    let line = secure.server.logs("the old one stays in use").await;
    assert!(line.contains("--cert-file") && line.contains("server.crt"), "{line}");
    secure.authority.issue_with("server", |about| {
        about.distinguished_name.push(rcgen::DnType::OrganizationName, "renewed");
    });
    let start = Instant::now();
    while !secure.ask(&shown).contains("O = renewed") {
        assert!(start.elapsed() < PATIENCE, "the new certificate is not shown");
    }
    // Another authority takes over.
    let next = Authority::new(&scratch_in(&secure), "ca");
    let other = next.issue("client");
    assert!(!secure.answers(&showing(&other)));
    std::fs::copy(&next.file, dir.join("ca.pem")).unwrap();
    secure.comes_to(true, &showing(&other)).await;
    assert!(!secure.answers(&shown));
    assert!(health(&mut open).await.contains("\"true\""), "an open connection goes on");
}

/// Asks on a connection that stays open.
async fn health(open: &mut Connection) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    open.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    open.flush().await.unwrap();
    let mut answer = String::new();
    while !answer.ends_with('}') && !answer.ends_with("}\n") {
        let mut bytes = [0; 4096];
        let length = open.read(&mut bytes).await.unwrap();
        assert!(length > 0, "the connection has ended after {answer:?}");
        answer += std::str::from_utf8(&bytes[..length]).unwrap();
    }
    answer
}

#[requires(etcd)]
#[tokio::test]
async fn etcdctl_works_with_a_certificate() {
    let secure = start(&["--client-cert-auth", "--trusted-ca-file=DIR/ca.pem"]).await;
    let client = secure.authority.issue("client");
    let etcdctl = |input: Stdio, more: &[&str]| {
        let output = Command::new("etcdctl")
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
    // More than a socket takes at once, in both directions.
    let (large, path) = ("x".repeat(1 << 20), secure.dir.path().join("large"));
    std::fs::write(&path, &large).unwrap();
    let file = std::fs::File::open(path).unwrap();
    assert_eq!(as_client(file.into(), &["put", "large"]), "OK\n");
    let found = as_client(Stdio::null(), &["get", "large", "--print-value-only"]);
    assert!(found.trim_end() == large, "{} bytes", found.len());
    let refused = etcdctl(Stdio::null(), &["--command-timeout", "1s", "get", "a"]);
    assert_eq!(refused, "", "without a certificate");
}
