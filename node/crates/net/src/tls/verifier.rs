//! Certificate verification: checks server certificates, and client certificates for mutual TLS,
//! against the trusted CAs, the revocation list and the allowed names.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::context::TlsContext;
use super::files::{Serials, system_trust_store};
use super::sni;
use super::x509::{Certificate, Hash, KeyType, MlDsa, PathError, SignatureType, TrustStore, Usage};

/// The handshake signatures that are offered, in order of preference.
const SCHEMES: [(SignatureScheme, SignatureType); 13] = [
    (SignatureScheme::ECDSA_NISTP384_SHA384, SignatureType::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP256_SHA256, SignatureType::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, SignatureType::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, SignatureType::Ed25519),
    (SignatureScheme::RSA_PSS_SHA512, SignatureType::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PSS_SHA384, SignatureType::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA256, SignatureType::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA512, SignatureType::RsaPkcs1(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA384, SignatureType::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA256, SignatureType::RsaPkcs1(Hash::Sha256)),
    (SignatureScheme::ML_DSA_44, SignatureType::MlDsa(MlDsa::Set44)),
    (SignatureScheme::ML_DSA_65, SignatureType::MlDsa(MlDsa::Set65)),
    (SignatureScheme::ML_DSA_87, SignatureType::MlDsa(MlDsa::Set87)),
];

/// The CA names in a `CertificateRequest` share a 16-bit length with other fields.
const HINT_BYTES_MAX: usize = 60_000;

/// Which issuers are trusted.
#[derive(Clone, Debug)]
pub(super) enum Trust {
    File(Arc<TrustStore>),
    System,
    /// With automatic TLS, connections are encrypted but not authenticated.
    Any,
}

/// Which certificates are revoked.
#[derive(Clone, Debug)]
pub(super) enum Revocation {
    None,
    /// Those with these serial numbers, of any issuer.
    Listed(Arc<Serials>),
    /// The list cannot be read, so any certificate may be revoked.
    Unreadable,
}

/// The rules for the certificates that one [`TlsContext`] accepts.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) trust: Trust,
    /// The result of [`Trust::hints`].
    pub(super) hints: Vec<DistinguishedName>,
    pub(super) revocation: Revocation,
    /// The allowed common names; any if empty.
    pub(super) common_names: Vec<String>,
    /// A certificate must be valid for one of these host names, unless there are none.
    pub(super) host_names: Vec<String>,
}

/// Applies the rules in one handshake. It keeps the details of a rejection, because the error that
/// it returns to rustls can only select the alert.
#[derive(Debug)]
pub(super) struct Verifier {
    rules: Arc<Rules>,
    /// The dialled host; empty for an incoming connection.
    host: String,
    outcome: Mutex<Outcome>,
}

/// What the verifier saw in a handshake.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) leaf: Option<Certificate>,
    pub(super) error: Option<String>,
}

/// An error that selects an alert, and its explanation.
type Failure = (CertificateError, String);

/// rustls sends the alert `bad_certificate` for this error.
const BAD: CertificateError = CertificateError::BadEncoding;

impl Trust {
    /// The CA names that help a client choose its certificate. If there are none, it may send any.
    pub(super) fn hints(&self) -> Vec<DistinguishedName> {
        let Self::File(store) = self else { return Vec::new() };
        let subjects = store.certificates.iter().map(|certificate| &certificate.subject);
        if subjects.clone().map(|subject| 2 + subject.len()).sum::<usize>() > HINT_BYTES_MAX {
            return Vec::new();
        }
        subjects.cloned().map(DistinguishedName::from).collect()
    }

    /// `None` if any issuer is accepted. The system's store is read when it is first needed.
    fn store(&self) -> Result<Option<&TrustStore>, String> {
        static SYSTEM: OnceLock<Result<Arc<TrustStore>, String>> = OnceLock::new();
        match self {
            Self::File(store) => Ok(Some(store)),
            Self::System => {
                SYSTEM.get_or_init(system_trust_store).as_deref().map(Some).map_err(Clone::clone)
            }
            Self::Any => Ok(None),
        }
    }
}

impl Verifier {
    pub(super) fn new(rules: Arc<Rules>, host: &str) -> Arc<Self> {
        Arc::new(Self { rules, host: host.to_owned(), outcome: Mutex::default() })
    }

    pub(super) fn take_outcome(&self) -> Outcome {
        std::mem::take(&mut self.outcome.lock())
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let chain = std::iter::once(leaf).chain(others).map(|der| Certificate::parse(der));
        let mut outcome = self.outcome.lock();
        let result = match chain.collect::<Result<Vec<_>, _>>() {
            Ok(chain) => {
                let result = self.check(&chain, usage, now);
                outcome.leaf = chain.into_iter().next();
                result
            }
            Err(why) => Err((BAD, format!("tls: failed to parse certificate: {why}"))),
        };
        result.map_err(|(alert, why)| {
            outcome.error = Some(why);
            alert.into()
        })
    }

    fn check(&self, chain: &[Certificate], usage: Usage, now: UnixTime) -> Result<(), Failure> {
        let (leaf, others) =
            chain.split_first().expect("rustls always passes at least the leaf certificate");
        let Rules { trust, revocation, common_names, host_names, .. } = &*self.rules;
        let failed = |alert, why: &dyn ToString| {
            (alert, format!("tls: failed to verify certificate: x509: {}", why.to_string()))
        };
        // The keys of the other certificates matter only if the path uses them.
        for certificate in others.iter().filter(|other| other.key.is_too_large()).chain([leaf]) {
            if let Some(defect) = certificate.key.defect() {
                return Err(failed(
                    BAD,
                    &format!("certificate {} has {defect}", certificate.label()),
                ));
            }
        }
        if let Some(store) = trust.store().map_err(|why| (CertificateError::UnknownIssuer, why))? {
            store.verify(leaf, others, usage, super::unix_time(now)).map_err(
                |error| match error {
                    PathError::UnknownAuthority(_) => {
                        failed(CertificateError::UnknownIssuer, &error)
                    }
                    PathError::Expired(_) => failed(CertificateError::Expired, &error),
                    PathError::Invalid(_) => failed(BAD, &error),
                },
            )?;
            if usage == Usage::Server {
                leaf.verify_host(&self.host).map_err(|why| failed(BAD, &why))?;
            }
        }
        revocation.check(chain).map_err(|why| (CertificateError::Revoked, why))?;
        let name = leaf.common_name.clone().unwrap_or_default();
        let why = if !common_names.is_empty() && !common_names.contains(&name) {
            format!("has none of the allowed common names {common_names:?}")
        } else if !host_names.is_empty()
            && host_names.iter().all(|one| leaf.verify_host(one).is_err())
        {
            format!("has none of the allowed host names {host_names:?}")
        } else {
            return Ok(());
        };
        let label = leaf.label();
        Err((BAD, format!("client certificate authentication failed: certificate {label} {why}")))
    }

    /// Verifies that the remote side has the private key of the certificate that it presented.
    fn verify_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        is_allowed: fn(KeyType, SignatureType) -> bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let outcome = self.outcome.lock();
        let leaf = outcome.leaf.as_ref().ok_or(Error::NoCertificatesPresented)?;
        verify_signature(leaf, message, signed, is_allowed)
    }
}

fn verify_signature(
    Certificate { key, .. }: &Certificate,
    message: &[u8],
    signed: &DigitallySignedStruct,
    is_allowed: fn(KeyType, SignatureType) -> bool,
) -> Result<HandshakeSignatureValid, Error> {
    let is_valid = SCHEMES.iter().any(|&(scheme, kind)| {
        scheme == signed.scheme
            && is_allowed(key.kind, kind)
            && key.verifies(kind, message, signed.signature())
    });
    is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
}

/// TLS 1.3 ties each curve to one hash and drops PKCS #1 v1.5 (RFC 8446, section 4.2.3).
const fn is_allowed_in_tls13(key: KeyType, signature: SignatureType) -> bool {
    matches!(
        (key, signature),
        (KeyType::P256, SignatureType::Ecdsa(Hash::Sha256))
            | (KeyType::P384, SignatureType::Ecdsa(Hash::Sha384))
            | (KeyType::P521, SignatureType::Ecdsa(Hash::Sha512))
            | (_, SignatureType::RsaPss(_) | SignatureType::Ed25519 | SignatureType::MlDsa(_))
    )
}

const fn is_allowed_in_tls12(_: KeyType, signature: SignatureType) -> bool {
    !matches!(signature, SignatureType::MlDsa(_))
}

impl Revocation {
    fn check(&self, chain: &[Certificate]) -> Result<(), String> {
        match self {
            Self::None => Ok(()),
            Self::Unreadable => {
                Err("the list of revoked certificates cannot be read, so all certificates are \
                     rejected"
                    .into())
            }
            Self::Listed(serials) => match chain.iter().find(|one| serials.contains(&one.serial)) {
                Some(one) => {
                    Err(format!("transport: certificate serial {} revoked", one.serial_hex()))
                }
                None => Ok(()),
            },
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.rules.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, others, Usage::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        transcript: &[u8],
        _leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let transcript = sni::unmask(transcript);
        self.verify_signature(&transcript, signed, is_allowed_in_tls12)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, signed, is_allowed_in_tls13)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, _)| scheme).to_vec()
    }
}

impl ServerCertVerifier for Verifier {
    /// Verifies `self.host`, because a [`ServerName`] cannot hold every host name.
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, others, Usage::Server, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        _leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, signed, is_allowed_in_tls12)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, signed, is_allowed_in_tls13)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, _)| scheme).to_vec()
    }
}

/// Verifies servers in any number of concurrent handshakes, so it keeps nothing about them.
pub(super) struct SharedVerifier(pub(super) TlsContext);

impl std::fmt::Debug for SharedVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedVerifier")
    }
}

impl ServerCertVerifier for SharedVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verifier = Verifier::new(self.0.rules(), &name.to_str());
        let result = verifier.verify_server_cert(leaf, others, name, ocsp_response, now);
        result.map_err(|alert| verifier.take_outcome().error.map_or(alert, Error::General))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(leaf).map_err(Error::General)?;
        verify_signature(&leaf, message, signed, is_allowed_in_tls12)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = Certificate::parse(leaf).map_err(Error::General)?;
        verify_signature(&leaf, message, signed, is_allowed_in_tls13)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, _)| scheme).to_vec()
    }
}
