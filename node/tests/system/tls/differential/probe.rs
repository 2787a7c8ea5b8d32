//! A TLS client and a TLS server that present any chain with any key, and verify nothing.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use revd_launcher::OwnedChild;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureAlgorithm, SignatureScheme,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::generate::{Issued, Key};
use crate::support;
use crate::support::cluster::WAIT_TIMEOUT;

#[derive(Clone, Debug)]
struct AnyKey(Arc<Key>);

impl AnyKey {
    fn method(&self) -> (SignatureScheme, &'static str, Option<u8>) {
        match self.0.kind {
            "ED25519" => (SignatureScheme::ED25519, "", None),
            "ED448" => (SignatureScheme::ED448, "", None),
            kind if kind.starts_with("RSA") => {
                (SignatureScheme::RSA_PSS_SHA256, "sha256", Some(32))
            }
            kind if kind.contains("P-384") => {
                (SignatureScheme::ECDSA_NISTP384_SHA384, "sha384", None)
            }
            kind if kind.contains("P-521") => {
                (SignatureScheme::ECDSA_NISTP521_SHA512, "sha512", None)
            }
            _ => (SignatureScheme::ECDSA_NISTP256_SHA256, "sha256", None),
        }
    }
}

impl SigningKey for AnyKey {
    fn choose_scheme(&self, _offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        Some(Box::new(self.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        if self.0.kind.starts_with("RSA") {
            SignatureAlgorithm::RSA
        } else {
            SignatureAlgorithm::ECDSA
        }
    }
}

impl Signer for AnyKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let (_, hash, pss_salt) = self.method();
        Ok(self.0.sign(hash, pss_salt, message))
    }

    fn scheme(&self) -> SignatureScheme {
        self.method().0
    }
}

fn resolver(issued: &Issued) -> Arc<SingleCertAndKey> {
    let chain = issued.presented.iter().cloned().map(CertificateDer::from).collect();
    Arc::new(CertifiedKey::new(chain, Arc::new(AnyKey(Arc::clone(&issued.key)))).into())
}

#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Whether a port responds to a request from a client with this chain. TLS 1.2 and 1.3 must have
/// the same result, except for curves that TLS 1.3 does not have.
pub(super) async fn accepts_client(port: u16, issued: &Issued) -> bool {
    let new = responds(port, issued, aws_lc_rs::default_provider(), &TLS13).await;
    let old = responds(port, issued, aws_lc_rs::default_provider(), &TLS12).await;
    assert!(
        new == old || issued.key.kind.contains("P-224"),
        "TLS 1.3: {new}\n{}",
        issued.presented_pem()
    );
    old
}

/// With TLS 1.3 a client learns of a rejection only after its handshake, so this sends a request.
pub(super) async fn responds(
    port: u16,
    issued: &Issued,
    provider: CryptoProvider,
    version: &'static rustls::SupportedProtocolVersion,
) -> bool {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_protocol_versions(&[version]).unwrap().dangerous();
    let builder = builder.with_custom_certificate_verifier(Arc::new(AnyServer));
    let connector =
        TlsConnector::from(Arc::new(builder.with_client_cert_resolver(resolver(issued))));
    let mut response = [0; 5];
    let exchange = async {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.set_nodelay(true)?;
        let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), socket).await?;
        stream.write_all(b"GET /version HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").await?;
        stream.flush().await?;
        stream.read_exact(&mut response).await
    };
    timeout(WAIT_TIMEOUT, exchange).await.expect("a response or an error").is_ok()
        && response == *b"HTTP/"
}

/// Whether a command with etcdctl's flags completes a handshake with a server that has this chain.
pub(super) async fn accepts_server(program: &Path, command: &[&str], issued: &Issued) -> bool {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("ca.pem"), issued.roots_pem()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("--endpoints=https://{}", listener.local_addr().unwrap());
    let mut process = support::command(program);
    process.args(command).args(["--cacert=ca.pem", &endpoint]);
    let process = process.current_dir(dir.path()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut process = OwnedChild(process.spawn().unwrap());
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config = builder.with_cert_resolver(resolver(issued));
    config.alpn_protocols = vec![b"h2".to_vec()];
    let outcome = async {
        let socket = loop {
            // A command that rejects its CA file exits without connecting.
            let has_exited = process.0.try_wait().unwrap().is_some();
            match timeout(std::time::Duration::from_millis(20), listener.accept()).await {
                Ok(accepted) => break accepted.unwrap().0,
                Err(_) if has_exited => return false,
                Err(_) => {}
            }
        };
        TlsAcceptor::from(Arc::new(config)).accept(socket).await.is_ok()
    };
    timeout(WAIT_TIMEOUT, outcome).await.expect("a handshake or an exit")
}
