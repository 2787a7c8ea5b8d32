//! A certificate authority for tests, and TLS clients (tonic and `openssl s_client`) that present
//! its certificates.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use hyper_util::rt::TokioIo;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    SerialNumber,
};
use revd_net::connection::Connection;
use revd_net::tls::{Dialler, Protocol, Settings, TlsContext, TlsRole};
use tonic::transport::{Channel, Endpoint};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A CA that issues certificates as files in a directory.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
    /// The path of the CA certificate.
    pub file: String,
    next_serial: AtomicU64,
}

/// The files of a certificate and its key.
#[derive(Clone)]
pub struct Pair {
    pub cert: String,
    pub key: String,
    pub serial: u64,
}

impl Authority {
    pub fn new(dir: &Path, name: &str) -> Self {
        let mut about = CertificateParams::default();
        about.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        about.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        about.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(about, key).expect("a certificate");
        let file = dir.join(format!("{name}.pem"));
        std::fs::write(&file, issuer.pem()).expect("the directory can be written");
        let next_serial = AtomicU64::new(0x1000);
        Self { issuer, dir: dir.to_owned(), file: file.display().to_string(), next_serial }
    }

    /// Issues a server and client certificate for 127.0.0.1 and localhost, with this common name.
    pub fn issue(&self, name: &str) -> Pair {
        self.issue_with(name, |_| {})
    }

    /// Like [`Authority::issue`], but lets `change` edit the parameters. The files are named after
    /// `name`.
    pub fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Pair {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        let mut about = CertificateParams::new(hosts).expect("good names");
        about.distinguished_name.push(DnType::CommonName, name);
        about.serial_number = Some(serial.into());
        let now = SystemTime::now();
        (about.not_before, about.not_after) = ((now - DAY).into(), (now + 90 * DAY).into());
        about.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut about);
        let key = KeyPair::generate().expect("a key");
        let certificate = about.signed_by(&key, &self.issuer).expect("a certificate");
        let path = |end: &str| self.dir.join(format!("{name}{end}")).display().to_string();
        let (cert, key_file) = (path(".crt"), path(".key"));
        std::fs::write(&cert, certificate.pem()).expect("the directory can be written");
        std::fs::write(&key_file, key.serialize_pem()).expect("the directory can be written");
        Pair { cert, key: key_file, serial }
    }

    /// Writes a certificate revocation list, as PEM or DER.
    pub fn revoke(&self, file: &str, revoked: &[&Pair], is_pem: bool) -> String {
        let now = SystemTime::now();
        let entry = |pair: &&Pair| RevokedCertParams {
            serial_number: SerialNumber::from(pair.serial),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        };
        let about = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = about.signed_by(&self.issuer).expect("a list");
        let bytes = match is_pem {
            true => list.pem().expect("a text").into_bytes(),
            false => list.der().to_vec(),
        };
        let path = self.dir.join(file);
        std::fs::write(&path, bytes).expect("the directory can be written");
        path.display().to_string()
    }
}

impl Pair {
    /// A dialler that presents this certificate, as a peer does.
    pub fn dialler(&self, authority: &str) -> Dialler {
        let settings = Settings {
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            trusted_ca_file: authority.to_owned(),
            ..Settings::default()
        };
        let side = TlsContext::open(TlsRole::Members, settings, &Protocol::default());
        side.expect("the files are good").dialler()
    }
}

/// Opens a gRPC channel through `dialler`.
pub async fn channel(dialler: &Dialler, url: &str) -> Result<Channel, tonic::transport::Error> {
    // The connector ignores this URL.
    let endpoint = Endpoint::from_static("http://localhost");
    let connector = Connector { dialler: dialler.clone(), url: url.to_owned() };
    endpoint.timeout(Duration::from_secs(5)).connect_with_connector(connector).await
}

struct Connector {
    dialler: Dialler,
    url: String,
}

impl tower_service::Service<http::Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = std::io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let (dialler, url) = (self.dialler.clone(), self.url.clone());
        Box::pin(async move { dialler.dial(&url).await.map(TokioIo::new) })
    }
}

/// Sets a validity period in the past. Pass it to [`Authority::issue_with`].
pub fn expired(about: &mut CertificateParams) {
    let now = SystemTime::now();
    (about.not_before, about.not_after) = ((now - 9 * DAY).into(), (now - DAY).into());
}

/// Requests a path with `openssl s_client`. Returns all its output, including the response.
pub fn openssl(port: u16, more: &[&str], path: &str) -> String {
    use std::io::Write;
    let child = Command::new("timeout")
        .args(["20", "openssl", "s_client", "-ign_eof", "-connect", &format!("127.0.0.1:{port}")])
        .args(more)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.expect("openssl runs");
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    // The server may reject the client before it reads the request.
    let _ = child.stdin.take().expect("it is ours").write_all(request.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

/// The `openssl s_client` arguments that present a client certificate.
pub fn presenting(pair: &Pair) -> [&str; 4] {
    ["-cert", &pair.cert, "-key", &pair.key]
}
