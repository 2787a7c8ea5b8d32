//! Tests that the validity and constraints of certificates in the CA file are enforced as in etcd.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose as Eku,
    IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use revd_launcher::OwnedChild;
use revd_net::connection::Connection;
use revd_net::tls::{Protocol, Settings, TlsContext, TlsRole};
use revd_requires::requires;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::certificates::{Authority, Pair, expired};
use crate::support::etcds::Release;
use crate::support::{self, Server, free_port, scratch};

type Change = fn(&mut CertificateParams);

/// A chain, and whether Go accepts it from a client and from a server.
struct Case {
    name: &'static str,
    /// From the certificate in the CA file down to the presented one.
    chain: &'static [Change],
    accepted: (bool, bool),
}

const BOTH: (bool, bool) = (true, true);
const NEVER: (bool, bool) = (false, false);

const fn case(name: &'static str, chain: &'static [Change], accepted: (bool, bool)) -> Case {
    Case { name, chain, accepted }
}

/// Every certificate but the last of a chain starts out as an unconstrained CA.
const CASES: &[Case] = &[
    case("plain", &[keep, keep], BOTH),
    case("intermediate", &[keep, keep, keep], BOTH),
    case("expired", &[expired, keep], NEVER),
    case("future", &[future, keep], NEVER),
    case("no-ca", &[no_ca, keep], NEVER),
    case("no-constraints", &[|about| about.is_ca = IsCa::NoCa, keep], NEVER),
    case("cert-sign", &[|about| about.key_usages = vec![KeyUsagePurpose::KeyCertSign], keep], BOTH),
    case("no-cert-sign", &[no_cert_sign, keep], NEVER),
    case("no-cert-sign-intermediate", &[keep, no_cert_sign, keep], NEVER),
    case("for-clients", &[for_clients, keep], (true, false)),
    case("for-servers", &[for_servers, keep], (false, true)),
    case("for-any", &[|about| about.extended_key_usages = vec![Eku::Any], keep], BOTH),
    case("path-0", &[path_length::<0>, keep], BOTH),
    case("path-0-exceeded", &[path_length::<0>, keep, keep], NEVER),
    case("path-1", &[path_length::<1>, keep, keep], BOTH),
    case("path-1-exceeded", &[path_length::<1>, keep, keep, keep], NEVER),
    case("critical", &[critical, keep], NEVER),
    case("listed", &[no_ca], BOTH),
    case("listed-ca", &[path_length::<0>], BOTH),
    case("listed-expired", &[expired], NEVER),
    case("listed-for-servers", &[for_servers], (false, true)),
];

fn keep(_: &mut CertificateParams) {}

fn future(about: &mut CertificateParams) {
    about.not_before = (SystemTime::now() + Duration::from_secs(86_400)).into();
}

fn no_ca(about: &mut CertificateParams) {
    about.is_ca = IsCa::ExplicitNoCa;
}

fn no_cert_sign(about: &mut CertificateParams) {
    about.key_usages = vec![KeyUsagePurpose::DigitalSignature];
}

fn for_clients(about: &mut CertificateParams) {
    about.extended_key_usages = vec![Eku::ClientAuth];
}

fn for_servers(about: &mut CertificateParams) {
    about.extended_key_usages = vec![Eku::ServerAuth];
}

fn path_length<const MAX: u8>(about: &mut CertificateParams) {
    about.is_ca = IsCa::Ca(BasicConstraints::Constrained(MAX));
}

fn critical(about: &mut CertificateParams) {
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(true);
    about.custom_extensions.push(extension);
}

fn params(name: &str, is_ca: bool) -> CertificateParams {
    let mut about = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    about.distinguished_name = rcgen::DistinguishedName::new();
    about.distinguished_name.push(DnType::CommonName, name);
    if is_ca {
        about.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    about
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

/// The files of a case.
struct Chain {
    name: &'static str,
    /// What the CA file contains for it.
    roots: String,
    pair: Pair,
    accepted: (bool, bool),
}

impl Case {
    fn issue(&self, dir: &Path) -> Chain {
        let (mut pems, mut issuer, mut key_pem) = (Vec::new(), None, String::new());
        for (depth, change) in self.chain.iter().enumerate() {
            let mut about = params(&format!("{}-{depth}", self.name), depth + 1 < self.chain.len());
            change(&mut about);
            let key = KeyPair::generate().unwrap();
            let made = match &issuer {
                Some(issuer) => about.signed_by(&key, issuer),
                None => about.self_signed(&key),
            };
            pems.push(made.unwrap().pem());
            key_pem = key.serialize_pem();
            issuer = Some(Issuer::new(about, key));
        }
        let presented: String =
            pems.iter().skip(usize::from(pems.len() > 1)).rev().cloned().collect();
        let cert = write(dir, &format!("{}.crt", self.name), &presented);
        let pair =
            Pair { cert, key: write(dir, &format!("{}.key", self.name), &key_pem), serial: 0 };
        Chain { name: self.name, roots: pems.swap_remove(0), pair, accepted: self.accepted }
    }
}

/// A leaf certificate. `roots` builds the content of the CA file from the CA's parameters and key.
fn special(
    dir: &Path,
    name: &'static str,
    roots: impl Fn(&CertificateParams, &KeyPair) -> String,
) -> Chain {
    let (about, ca_key) = (params(name, true), KeyPair::generate().unwrap());
    let (roots, key) = (roots(&about, &ca_key), KeyPair::generate().unwrap());
    let leaf = params("leaf", false).signed_by(&key, &Issuer::new(about, ca_key)).unwrap();
    let cert = write(dir, &format!("{name}.crt"), &leaf.pem());
    let pair =
        Pair { cert, key: write(dir, &format!("{name}.key"), &key.serialize_pem()), serial: 0 };
    Chain { name, roots, pair, accepted: BOTH }
}

/// A root of version 1. rcgen writes only version 3, and so do recent releases of openssl, so this
/// removes the version field. That breaks the root's own signature, which verifiers do not check.
fn version_1(about: &CertificateParams, key: &KeyPair) -> String {
    let mut without_extensions = CertificateParams::default();
    without_extensions.distinguished_name = about.distinguished_name.clone();
    let mut der = without_extensions.self_signed(key).unwrap().der().to_vec();
    // Two SEQUENCE headers, whose lengths end at bytes 3 and 6, and then the field.
    assert!(matches!(der[..], [0x30, 0x82, 1, (5..), 0x30, 0x81, (133..), 0xa0, 3, 2, 1, 2, ..]));
    der.drain(7..12);
    (der[3], der[6]) = (der[3] - 5, der[6] - 5);
    let body = BASE64_STANDARD.encode(der);
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

fn chains(dir: &Path) -> Vec<Chain> {
    let renewed = special(dir, "renewed", |about, key| {
        let mut old = about.clone();
        expired(&mut old);
        old.self_signed(key).unwrap().pem() + &about.self_signed(key).unwrap().pem()
    });
    let version_1 = special(dir, "version-1", version_1);
    CASES.iter().map(|case| case.issue(dir)).chain([renewed, version_1]).collect()
}

/// Whether a port responds to an HTTP request. With TLS 1.3 a client learns of a rejected
/// certificate only after its handshake.
async fn responds(pair: &Pair, server_ca: &str, port: u16) -> bool {
    let (dialler, url) = (pair.dialler(server_ca), format!("https://127.0.0.1:{port}"));
    let mut response = [0; 5];
    let exchange = async {
        let mut stream: Connection = dialler.dial(&url).await?;
        stream.write_all(b"GET /version HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").await?;
        stream.flush().await?;
        stream.read_exact(&mut response).await
    };
    exchange.await.is_ok() && response == *b"HTTP/"
}

/// Presents every chain at the client, peer and metrics ports of a server.
async fn check_ports(program: Command, ready: &str) {
    let dir = scratch();
    let (chains, ca) = (chains(dir.path()), Authority::new(dir.path(), "ca"));
    let own = ca.issue("server");
    let roots: String = chains.iter().map(|chain| &*chain.roots).collect();
    let trusted = write(dir.path(), "trusted.pem", &roots);
    let ports = [free_port(), free_port(), free_port()];
    let [client, peer, metrics] = ports.map(|port| format!("https://127.0.0.1:{port}"));
    let mut flags = vec![
        format!("--listen-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--listen-metrics-urls={metrics}"),
    ];
    for prefix in ["", "peer-"] {
        flags.push(format!("--{prefix}cert-file={}", own.cert));
        flags.push(format!("--{prefix}key-file={}", own.key));
        flags.push(format!("--{prefix}trusted-ca-file={trusted}"));
        flags.push(format!("--{prefix}client-cert-auth"));
    }
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut server = Server::start_with(program, dir.path(), &flags);
    server.logs(ready).await;
    for Chain { name, pair, accepted, .. } in &chains {
        for port in ports {
            assert_eq!(
                responds(pair, &ca.file, port).await,
                accepted.0,
                "{name}: {port} {ports:?}"
            );
        }
    }
}

#[tokio::test]
async fn every_port_applies_the_constraints_of_the_ca_file() {
    check_ports(support::revd(), "serving client traffic").await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn etcd_accepts_the_same_client_certificates() {
    check_ports(support::command(Release::Newest.program("etcd")), "serving client traffic").await;
}

/// Whether a handshake succeeds when `client` dials a port that presents `pair`.
async fn handshake(pair: &Pair, client: impl AsyncFnOnce(String)) -> bool {
    let (cert_file, key_file) = (pair.cert.clone(), pair.key.clone());
    let settings = Settings { cert_file, key_file, ..Settings::default() };
    let side = TlsContext::open(TlsRole::Clients, settings, &Protocol::default()).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let server = async {
        let (stream, _) = listener.accept().await.unwrap();
        side.acceptor(false).accept(stream.into_std().unwrap()).await.is_some()
    };
    let client = async {
        client(url).await;
        std::future::pending().await
    };
    let outcome = async {
        tokio::select! { accepted = server => accepted, never = client => never }
    };
    tokio::time::timeout(crate::support::cluster::WAIT_TIMEOUT, outcome).await.unwrap()
}

/// Runs a command with etcdctl's flags against a port that presents each chain in turn.
async fn check_command(program: &Path, command: &[&str]) {
    let dir = scratch();
    for Chain { name, roots, pair, accepted } in chains(dir.path()) {
        let ca_file = write(dir.path(), "trusted.pem", &roots);
        let client = async |url: String| {
            let mut process = support::command(program);
            process.args(command).args(["--cacert", &ca_file, "--endpoints", &url]);
            let process = process.current_dir(dir.path()).stderr(std::process::Stdio::null());
            let _running = OwnedChild(process.spawn().unwrap());
            std::future::pending().await
        };
        assert_eq!(handshake(&pair, client).await, accepted.1, "{name}");
    }
}

/// `revctl` uses the dialler of members and proxies.
#[tokio::test]
async fn dialling_applies_the_constraints_of_the_ca_file() {
    check_command(Path::new(env!("CARGO_BIN_EXE_revctl")), &["get", "key"]).await;
}

#[tokio::test]
async fn a_snapshot_is_saved_over_mutual_tls() {
    let secure = super::clients::start(&["--trusted-ca-file=DIR/ca.pem"]).await;
    let Pair { cert, key, .. } = secure.authority.issue("operator");
    let output = support::revctl()
        .args([
            "snapshot",
            "save",
            "saved.db",
            "--endpoints",
            &format!("127.0.0.1:{}", secure.port),
        ])
        .args(["--cacert", &secure.authority.file, "--cert", &cert, "--key", &key])
        .current_dir(secure.dir.path())
        .output()
        .unwrap();
    assert!(output.status.success() && secure.dir.path().join("saved.db").exists(), "{output:?}");
}

#[requires(newest_etcd)]
#[tokio::test]
async fn etcdctl_accepts_the_same_server_certificates() {
    check_command(&Release::Newest.program("etcdctl"), &["get", "key"]).await;
}

#[tokio::test]
async fn one_ca_for_clients_and_peers_is_warned_about_unless_peer_names_are_restricted() {
    let dir = scratch();
    let [clients, peers] = ["clients", "peers"].map(|name| Authority::new(dir.path(), name));
    let read = |ca: &Authority| std::fs::read_to_string(&ca.file).unwrap();
    let bundle = write(dir.path(), "bundle.pem", &(read(&peers) + &read(&clients)));
    let own = peers.issue("member");
    for (peer_ca, names, is_warned) in
        [(&bundle, "", true), (&bundle, "member", false), (&peers.file, "", false)]
    {
        let flags = [
            &format!("--listen-peer-urls=https://127.0.0.1:{}", free_port()),
            &format!("--peer-cert-file={}", own.cert),
            &format!("--peer-key-file={}", own.key),
            &format!("--peer-trusted-ca-file={peer_ca}"),
            &format!("--peer-cert-allowed-cn={names}"),
            &*format!("--trusted-ca-file={}", clients.file),
            &format!("--listen-client-urls=https://127.0.0.1:{}", free_port()),
            "--auto-tls",
        ];
        let (data, program) = (scratch(), support::revd());
        let mut server = Server::start_with(program, data.path(), &flags);
        server.logs("starting an etcd server").await;
        let log = std::fs::read_to_string(&server.log).unwrap();
        assert_eq!(log.contains("one CA is trusted for both"), is_warned, "{log}");
    }
}

#[tokio::test]
async fn a_command_names_the_tls_mistake() {
    let secure = super::clients::start(&["--trusted-ca-file=DIR/ca.pem"]).await;
    let (ca, other) = (&secure.authority, Authority::new(secure.dir.path(), "other"));
    let (good, old, stranger) =
        (ca.issue("good"), ca.issue_with("old", expired), other.issue("stranger"));
    let plain_dir = scratch();
    let mut plain = Server::start(plain_dir.path());
    plain.connect().await;
    let (url, plain_url) = (format!("https://127.0.0.1:{}", secure.port), &plain.client_url);
    for (endpoint, ca_file, pair, expected) in [
        (&url, &ca.file, None, "requires a client certificate"),
        (&url, &ca.file, Some(&stranger), "rejected the client certificate"),
        (&url, &ca.file, Some(&old), "rejected the client certificate"),
        (&url, &other.file, Some(&good), "is from an unknown CA"),
        (&url.replace("https", "http"), &ca.file, Some(&good), "use https://"),
        (&plain_url.replace("http", "https"), &ca.file, Some(&good), "use http://"),
    ] {
        let mut command = support::command(env!("CARGO_BIN_EXE_revctl"));
        command.args([
            "snapshot",
            "save",
            "unused.db",
            "--endpoints",
            endpoint,
            "--cacert",
            ca_file,
        ]);
        command.args(pair.into_iter().flat_map(|pair| ["--cert", &pair.cert, "--key", &pair.key]));
        let output = command.current_dir(secure.dir.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        println!("{error}");
        assert!(!output.status.success() && error.matches(expected).count() == 1, "{error}");
    }
}
