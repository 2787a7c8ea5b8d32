//! The server side of TLS: performs the handshake on an accepted socket, and logs rejections.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{HandshakeKind, ProtocolVersion, ServerConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::context::{HTTP2, TlsContext};
use super::hello::{ClientHello, HANDSHAKE_RECORD};
use super::rejection::{Attempt, is_disconnect};
use super::{HANDSHAKE, address, sni, timed_out};
use crate::connection::{Accepted, Connection};
use crate::socket::Socket;
use crate::task::BoxFuture;

/// The limits for discarding a client's input after sending it a fatal alert.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_BYTES_MAX: u64 = 256 << 10;

/// The first byte of a TLS connection. No HTTP request starts with it.
pub const TLS_FIRST: u8 = HANDSHAKE_RECORD;

/// Turns accepted sockets into connections. [`Acceptor::default`] is for a port without TLS. Cheap
/// to clone.
#[derive(Clone, Default)]
pub struct Acceptor(Option<TlsPort>);

/// The settings of a port with TLS.
#[derive(Clone)]
struct TlsPort {
    context: TlsContext,
    also_plain: bool,
    checks_address: bool,
    offers_http2: bool,
    prefers_http1: Option<Arc<AtomicBool>>,
}

impl std::fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "with TLS" } else { "without TLS" })
    }
}

impl Acceptor {
    /// Whether connections may use TLS.
    #[must_use]
    pub const fn is_secure(&self) -> bool {
        self.0.is_some()
    }

    pub(super) const fn new(context: TlsContext, also_plain: bool, checks_address: bool) -> Self {
        let (offers_http2, prefers_http1) = (true, None);
        Self(Some(TlsPort { context, also_plain, checks_address, offers_http2, prefers_http1 }))
    }

    /// Also requires that a client certificate is valid for the client's IP address.
    #[must_use]
    pub fn checking_address(self) -> Self {
        Self(self.0.map(|port| TlsPort { checks_address: true, ..port }))
    }

    /// Does not negotiate HTTP/2, for a port that serves only HTTP/1.1.
    #[must_use]
    pub fn without_http2(self) -> Self {
        Self(self.0.map(|port| TlsPort { offers_http2: false, ..port }))
    }

    /// While `flag` is set, negotiates HTTP/1.1 with a client that offers both protocols.
    #[must_use]
    pub fn preferring_http1(self, flag: Arc<AtomicBool>) -> Self {
        Self(self.0.map(|port| TlsPort { prefers_http1: Some(flag), ..port }))
    }

    /// Registers an accepted socket with the current runtime, and performs the TLS handshake if the
    /// port has TLS. The socket must be in non-blocking mode. Returns `None`, and logs the reason,
    /// if the connection is rejected.
    pub async fn accept(&self, accepted: impl Into<Accepted>) -> Option<Connection> {
        let socket = match Socket::accepted(accepted.into()) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::warn!(error = %error, "cannot set up an accepted connection");
                return None;
            }
        };
        let Some(port) = &self.0 else { return Some(socket.into()) };
        port.boxed_accept(socket).await
    }
}

/// Why a handshake failed, and the socket if an alert was sent on it.
struct Failure(io::Error, Option<Socket>);

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self(error, None)
    }
}

impl TlsPort {
    /// The task of a connection would otherwise keep this future's size for its lifetime.
    fn boxed_accept(&self, socket: Socket) -> BoxFuture<'_, Option<Connection>> {
        Box::pin(self.accept(socket))
    }

    async fn accept(&self, socket: Socket) -> Option<Connection> {
        let mut attempt = Attempt { from: socket.peer_address().ok(), ..Attempt::default() };
        let result = timeout(HANDSHAKE, self.establish(socket, &mut attempt)).await;
        let Failure(error, socket) = match result {
            Ok(Ok(connection)) => return Some(connection),
            Ok(Err(failure)) => failure,
            Err(_) => timed_out().into(),
        };
        attempt.log(self.context.role(), &error);
        // Closing a socket with unread data resets the connection, and the client loses the alert.
        if let Some(mut socket) = socket.filter(|_| !is_disconnect(&error)) {
            let drain = async {
                socket.shutdown().await?;
                tokio::io::copy(&mut socket.take(DRAIN_BYTES_MAX), &mut tokio::io::sink()).await
            };
            // The connection is closed either way.
            let _ = timeout(DRAIN_TIMEOUT, drain).await;
        }
        None
    }

    async fn establish(
        &self,
        socket: Socket,
        attempt: &mut Attempt,
    ) -> Result<Connection, Failure> {
        let mut first = [0];
        match socket.peek(&mut first).await? {
            0 => return Err(io::Error::from(ErrorKind::UnexpectedEof).into()),
            _ if first[0] == TLS_FIRST => {}
            _ if self.also_plain => return Ok(socket.into()),
            _ => {
                let why = "tls: first record does not look like a TLS handshake";
                return Err(io::Error::other(why).into());
            }
        }
        let stream = self.handshake(socket, attempt).await?;
        if let (Some(leaf), Some(from), true) =
            (&attempt.certificate, attempt.from, self.checks_address)
        {
            address::check(leaf, from.ip()).await.map_err(io::Error::other)?;
        }
        let name = attempt.certificate.take().map(|leaf| leaf.common_name.unwrap_or_default());
        let revocation = super::RevocationCheck::new(&self.context, stream.get_ref().1);
        Ok(Connection::secure(stream.into(), name, revocation))
    }

    async fn handshake(
        &self,
        mut socket: Socket,
        attempt: &mut Attempt,
    ) -> Result<TlsStream<Socket>, Failure> {
        let mut hello = ClientHello::read(&mut socket).await?;
        let mut is_masked = false;
        if let Some((name, is_only_entry)) = hello.server_name()? {
            attempt.server_name =
                String::from_utf8_lossy(&name[..name.len().min(255)]).into_owned();
            is_masked = !is_only_entry || ServerName::try_from(name).is_err();
        }
        let (mut config, verifier) = self.context.server_config(is_masked)?;
        config.alpn_protocols.retain(|name| self.offers_http2 || name != HTTP2);
        if self.prefers_http1.as_ref().is_some_and(|flag| flag.load(Relaxed)) {
            config.alpn_protocols.sort_by_key(|name| name == HTTP2);
        }
        let config = Arc::new(config);
        let mut tls = ServerConnection::new(Arc::clone(&config)).map_err(io::Error::other)?;
        let is_fallback = hello.is_fallback();
        if is_masked {
            sni::mask(&mut hello);
        }
        respond(&mut tls, &hello, &mut socket).await?;
        if is_masked && tls.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest) {
            hello = ClientHello::read(&mut socket).await?;
            sni::mask(&mut hello);
            respond(&mut tls, &hello, &mut socket).await?;
        }
        if is_fallback
            && self.context.offers_tls13()
            && tls.protocol_version() == Some(ProtocolVersion::TLSv1_2)
        {
            return Err(
                io::Error::other("tls: client using inappropriate protocol fallback").into()
            );
        }
        let rest = TlsAcceptor::from(config).accept_with(socket, |fresh| *fresh = tls);
        let result = rest.into_fallible().await;
        let outcome = verifier.take_outcome();
        attempt.certificate = outcome.leaf;
        result.map_err(|(error, socket)| {
            Failure(outcome.error.map_or(error, io::Error::other), Some(socket))
        })
    }
}

/// Passes a `ClientHello` to rustls and sends its response, which is an alert on failure.
async fn respond(
    tls: &mut ServerConnection,
    hello: &ClientHello,
    socket: &mut Socket,
) -> io::Result<()> {
    let records = hello.records();
    let (mut unread, mut result) = (records.as_slice(), Ok(()));
    while !unread.is_empty() && result.is_ok() {
        tls.read_tls(&mut unread)?;
        result = tls.process_new_packets().map(drop);
    }
    let mut response = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut response)?;
    }
    let sent = socket.write_all(&response).await;
    result.map_err(|error| io::Error::new(ErrorKind::InvalidData, error)).and(sent)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair, PKCS_ECDSA_P521_SHA512,
    };
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::tls::{Protocol, Settings, TlsRole};

    const SERIAL: u64 = 7;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(dir: &Path) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(dir.join("ca"), issuer.pem()).unwrap();
        issuer
    }

    /// The settings of a member with a certificate for these names.
    fn member(dir: &Path, issuer: &Authority, common: &str, names: &[&str]) -> Settings {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        params.serial_number = Some(SERIAL.into());
        let key = KeyPair::generate().unwrap();
        let [cert_file, key_file] = ["crt", "key"].map(|end| dir.join(format!("{common}.{end}")));
        std::fs::write(&cert_file, params.signed_by(&key, issuer).unwrap().pem()).unwrap();
        std::fs::write(&key_file, key.serialize_pem()).unwrap();
        of_files(&cert_file, &key_file, &dir.join("ca"))
    }

    fn of_files(cert: &Path, key: &Path, ca: &Path) -> Settings {
        let text = |path: &Path| path.display().to_string();
        Settings {
            cert_file: text(cert),
            key_file: text(key),
            trusted_ca_file: text(ca),
            ..Settings::default()
        }
    }

    fn context(settings: &Settings) -> TlsContext {
        TlsContext::open(TlsRole::Members, settings.clone(), &Protocol::default()).unwrap()
    }

    /// Dials one member from another. Returns the result at each end.
    async fn dial(from: &Settings, to: &Settings) -> (io::Result<Connection>, Option<Connection>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let acceptor = context(to).acceptor(false);
        let accept = async {
            let (stream, _) = listener.accept().await.unwrap();
            acceptor.accept(stream.into_std().unwrap()).await
        };
        let dialler = context(from).dialler();
        tokio::join!(dialler.dial(&url), accept)
    }

    async fn is_accepted(from: &Settings, to: &Settings) -> bool {
        matches!(dial(from, to).await, (Ok(_), Some(_)))
    }

    #[tokio::test]
    async fn a_sender_keeps_what_a_full_socket_rejects_and_notices_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let one = member(dir.path(), &authority(dir.path()), "one", &["127.0.0.1"]);
        let (near, far) = dial(&one, &one).await;
        let (sender, mut far) = (near.unwrap().into_sender(), far.unwrap());
        let mut sent = Vec::new();
        while sender.is_flushed() {
            let bytes = [(sent.len() % 251) as u8; 10_000];
            sent.extend_from_slice(&bytes[..sender.try_write(&bytes).unwrap()]);
        }
        let flush = async {
            while !sender.is_flushed() {
                sender.write(&[]).await.unwrap();
            }
        };
        let mut found = vec![0; sent.len()];
        tokio::select! {
            _ = async { tokio::join!(flush, far.read_exact(&mut found)) } => {}
            error = sender.failure() => panic!("{error}"),
        }
        assert!(found == sent);
        drop(far);
        sender.failure().await;
    }

    fn revoke(path: &str, issuer: &Authority, serial: u64) {
        let time = rcgen::date_time_ymd(2020, 1, 1);
        let list = rcgen::CertificateRevocationListParams {
            this_update: time,
            next_update: rcgen::date_time_ymd(2100, 1, 1),
            crl_number: serial.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![rcgen::RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: time,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let new = format!("{path}.new");
        std::fs::write(&new, list.signed_by(issuer).unwrap().der()).unwrap();
        std::fs::rename(new, path).unwrap();
    }

    #[tokio::test]
    async fn a_revocation_is_read_by_a_task_and_not_by_direct_reads_and_writes() {
        let dir = tempfile::tempdir().unwrap();
        let issuer = authority(dir.path());
        let mut one = member(dir.path(), &issuer, "one", &["127.0.0.1"]);
        one.crl_file = dir.path().join("crl").display().to_string();
        revoke(&one.crl_file, &issuer, SERIAL + 1);
        let (near, far) = dial(&one, &one).await;
        let (sender, mut far) = (near.unwrap().into_sender(), far.unwrap().detach(&[]).unwrap());
        revoke(&one.crl_file, &issuer, SERIAL);
        tokio::time::sleep(crate::tls::context::REFRESH_INTERVAL).await;
        let read = std::io::Read::read(&mut far, &mut [0]);
        assert_eq!(read.unwrap_err().kind(), ErrorKind::WouldBlock);
        assert_eq!(sender.try_write(&[1]).unwrap(), 1);
        let written = sender.write(&[2]).await;
        for error in [written.unwrap_err(), sender.failure().await, far.revocation().await] {
            assert!(error.to_string().contains("revoked"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_detached_connection_is_drained_only_when_nothing_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let one = member(dir.path(), &authority(dir.path()), "one", &["127.0.0.1"]);
        let (near, far) = dial(&one, &one).await;
        let (sender, mut far) = (near.unwrap().into_sender(), far.unwrap().detach(&[]).unwrap());
        let mut read = |most: usize| loop {
            match std::io::Read::read(&mut far, &mut [0; 100][..most]) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                count => return (count.unwrap(), far.is_drained()),
            }
        };
        assert_eq!(sender.write(&[1; 15]).await.unwrap(), 15);
        assert_eq!(read(10), (10, false));
        assert_eq!(sender.write(&[2; 3]).await.unwrap(), 3);
        assert_eq!(read(100), (5, false), "the socket was not read again");
        assert_eq!(read(100), (3, true));
    }

    #[tokio::test]
    async fn a_connection_carries_bytes_in_both_directions_and_has_the_client_name() {
        let dir = tempfile::tempdir().unwrap();
        let issuer = authority(dir.path());
        let one = member(dir.path(), &issuer, "one", &["127.0.0.1"]);
        let (near, far) = dial(&one, &one).await;
        let (mut near, mut far) = (near.unwrap(), far.unwrap());
        assert_eq!((far.certificate_name(), near.certificate_name()), (Some("one"), None));
        let sent = vec![7; 300_000];
        let (written, mut found) = (
            async {
                near.write_all(&sent).await?;
                near.flush().await
            },
            vec![0; 300_000],
        );
        let (written, read) = tokio::join!(written, far.read_exact(&mut found));
        assert!(written.is_ok() && read.is_ok() && found == sent);
        far.unread(bytes::Bytes::from_static(b"again"));
        far.read_exact(&mut found[..5]).await.unwrap();
        assert_eq!(&found[..5], b"again");
        drop(near);
        let end = far.read(&mut found).await;
        assert!(end.is_err() || end.is_ok_and(|length| length == 0));
    }

    #[tokio::test]
    async fn names_are_checked_in_both_directions() {
        let dir = tempfile::tempdir().unwrap();
        let issuer = authority(dir.path());
        let one = member(dir.path(), &issuer, "one", &["127.0.0.1", "a.example"]);
        let two = member(dir.path(), &issuer, "two", &["127.0.0.1", "b.example"]);
        let allowing = |names: [&str; 1]| names.map(str::to_owned).to_vec();
        let only_one = Settings { allowed_cn: allowing(["one"]), ..two.clone() };
        assert!(is_accepted(&one, &only_one).await && is_accepted(&only_one, &one).await);
        assert!(!is_accepted(&two, &only_one).await && !is_accepted(&only_one, &two).await);
        let only_a = Settings { allowed_hostname: allowing(["a.example"]), ..two.clone() };
        assert!(is_accepted(&one, &only_a).await && !is_accepted(&two, &only_a).await);
    }

    #[tokio::test]
    async fn a_certificate_for_another_address_is_rejected_unless_the_check_is_off() {
        let dir = tempfile::tempdir().unwrap();
        let issuer = authority(dir.path());
        let here = member(dir.path(), &issuer, "here", &["127.0.0.1"]);
        let mut there = member(dir.path(), &issuer, "there", &["10.9.9.9"]);
        assert!(dial(&there, &here).await.1.is_none());
        let lenient = Settings { skip_client_san_verification: true, ..here.clone() };
        assert!(dial(&there, &lenient).await.1.is_some());
        assert!(dial(&here, &there).await.0.is_err(), "the server certificate must match");
        there.auto_tls = true;
        assert!(dial(&there, &here).await.0.is_ok(), "automatic TLS verifies no certificate");
    }

    #[tokio::test]
    async fn without_a_ca_file_the_system_cas_are_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let one = member(dir.path(), &authority(dir.path()), "one", &["127.0.0.1"]);
        let system =
            Settings { trusted_ca_file: String::new(), client_cert_auth: true, ..one.clone() };
        assert!(dial(&one, &system).await.1.is_none(), "the system does not trust the CA");
        assert!(dial(&system, &one).await.0.is_err());
    }

    #[tokio::test]
    async fn the_server_name_overrides_the_dialled_host() {
        let dir = tempfile::tempdir().unwrap();
        let issuer = authority(dir.path());
        let named = member(dir.path(), &issuer, "named", &["a.example"]);
        let here = member(dir.path(), &issuer, "here", &["127.0.0.1"]);
        let expecting = Settings { server_name: "a.example".to_owned(), ..here.clone() };
        assert!(dial(&here, &named).await.0.is_err() && dial(&expecting, &named).await.0.is_ok());
    }

    #[tokio::test]
    async fn a_self_signed_certificate_can_be_its_own_ca_with_or_without_the_ca_flag() {
        let dir = tempfile::tempdir().unwrap();
        for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::NoCa] {
            let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
            params.is_ca = is_ca;
            // The curve of the keys that etcd generates.
            let key = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).unwrap();
            let (cert, key_file) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
            std::fs::write(&cert, params.self_signed(&key).unwrap().pem()).unwrap();
            std::fs::write(&key_file, key.serialize_pem()).unwrap();
            let pair = of_files(&cert, &key_file, &cert);
            assert!(is_accepted(&pair, &pair).await, "{:?}", params.is_ca);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            std::fs::write(&cert, params.self_signed(&key).unwrap().pem()).unwrap();
            assert!(dial(&pair, &pair).await.1.is_none(), "the certificate lacks clientAuth");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn cve_2026_73500_a_client_that_never_begins_a_handshake_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let one = member(dir.path(), &authority(dir.path()), "one", &["127.0.0.1"]);
        for (also_plain, sent) in [(false, &b""[..]), (true, b""), (false, &[TLS_FIRST, 3, 1])] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(sent).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let start = tokio::time::Instant::now();
            let acceptor = context(&one).acceptor(also_plain);
            assert!(acceptor.accept(stream.into_std().unwrap()).await.is_none());
            assert!(start.elapsed() >= HANDSHAKE);
        }
    }
}
