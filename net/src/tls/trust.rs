//! Verifies certificate chains against a CA file, with the rules of Go's `crypto/x509`.
//!
//! webpki builds the chain and checks its signatures, but it reduces a trust anchor to a name and
//! a key, and ignores the key usage of intermediates. Go, and so etcd, applies the constraints of
//! those certificates too. Without that, any client certificate that an operator adds to the CA
//! file could issue certificates for `root`.

use std::cell::Cell;
use std::collections::BTreeMap;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::refusal::path_error;

/// The extensions that Go accepts as critical, by the last number of their OID `2.5.29.n`.
const CRITICAL_EXTENSIONS: [u8; 10] = [15, 17, 19, 30, 31, 32, 33, 36, 37, 54];

const MALFORMED: &str = "malformed certificate";

/// The role of the certificate's owner in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    Client,
    Server,
}

/// The certificates of a CA file, or of the system.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    /// The three lists have one item per certificate, in the same order.
    certificates: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    subjects: Vec<DistinguishedName>,
}

impl TrustStore {
    pub(super) fn add(&mut self, der: CertificateDer<'static>) -> Result<(), webpki::Error> {
        let anchor = webpki::anchor_from_trusted_cert(&der)?.to_owned();
        self.subjects.push(DistinguishedName::in_sequence(&anchor.subject));
        self.anchors.push(anchor);
        self.certificates.push(der);
        Ok(())
    }

    /// The names from which a client chooses its certificate.
    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// Whether both stores trust one key. A renewed CA certificate still counts as the same CA.
    pub(super) fn shares_key_with(&self, other: &Self) -> bool {
        self.anchors.iter().any(|one| {
            let key = &one.subject_public_key_info;
            other.anchors.iter().any(|other| other.subject_public_key_info == *key)
        })
    }

    /// The Unix time at which the first CA expires. Of the certificates with one key, the last
    /// counts, because a renewed certificate validates the same chains.
    pub(super) fn first_expiry(&self) -> Option<i64> {
        let mut by_key = BTreeMap::new();
        for (anchor, certificate) in self.anchors.iter().zip(&self.certificates) {
            let Ok(certificate) = parse(certificate) else { continue };
            let last = by_key.entry(&anchor.subject_public_key_info[..]).or_insert(i64::MIN);
            *last = certificate.validity().not_after.timestamp().max(*last);
        }
        by_key.into_values().min()
    }

    /// Verifies everything about `leaf` except its names. Errors have Go's texts.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), String> {
        let failed = |why: &str| format!("tls: failed to verify certificate: x509: {why}");
        // A certificate in the CA file needs no issuer, whether or not it is a CA itself.
        if self.certificates.iter().any(|listed| listed == leaf) {
            return parse(leaf).and_then(|leaf| check_usable(&leaf, usage, now)).map_err(failed);
        }
        // webpki tries further chains after a rejected one, and has no error for our reasons.
        let reason = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_path(path, usage, now).map_err(|why| {
                reason.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let purpose = match usage {
            Usage::Client => KeyUsage::client_auth(),
            Usage::Server => KeyUsage::server_auth(),
        };
        let leaf = EndEntityCert::try_from(leaf).map_err(path_error)?;
        let (anchors, check) = (&self.anchors, Some(&check_path as _));
        match leaf.verify_for_usage(algorithms, anchors, intermediates, now, purpose, None, check) {
            Ok(_) => Ok(()),
            Err(error) => Err(match reason.get() {
                Some(why) => failed(&format!(
                    "certificate signed by unknown authority (a CA certificate was rejected: {why})"
                )),
                None => path_error(error),
            }),
        }
    }

    /// Applies the checks that webpki leaves out to a chain with valid signatures.
    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), &'static str> {
        let mut below = 0;
        for intermediate in path.intermediate_certificates() {
            check_issuer(&parse(&intermediate.der())?, below)?;
            below += 1;
        }
        // By address, because a renewed certificate has an equal anchor.
        let index = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
        let root = parse(&self.certificates[index.ok_or("it is not in the CA file")?])?;
        check_issuer(&root, below)?;
        check_usable(&root, usage, now)
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, &'static str> {
    X509Certificate::from_der(der).map(|(_, parsed)| parsed).map_err(|_| MALFORMED)
}

/// Checks that a certificate may sign a chain with `below` intermediates under it.
fn check_issuer(issuer: &X509Certificate<'_>, below: u32) -> Result<(), &'static str> {
    let constraints = issuer.basic_constraints().map_err(|_| MALFORMED)?.map(|found| found.value);
    // Only version 3 has extensions. Older roots cannot say that they are CAs.
    let is_ca = constraints.map_or(issuer.version() != X509Version::V3, |found| found.ca);
    let key_usage = issuer.key_usage().map_err(|_| MALFORMED)?.map(|found| found.value);
    if !is_ca || key_usage.is_some_and(|usage| usage.flags != 0 && !usage.key_cert_sign()) {
        return Err("parent certificate cannot sign this kind of certificate");
    }
    match constraints.and_then(|found| found.path_len_constraint) {
        Some(max) if below > max => Err("too many intermediates for path length constraint"),
        _ => Ok(()),
    }
}

/// Checks what Go requires of every certificate in a chain.
fn check_usable(
    certificate: &X509Certificate<'_>,
    usage: Usage,
    now: UnixTime,
) -> Result<(), &'static str> {
    let is_known = |oid: &[u8]| matches!(oid, [0x55, 0x1d, n] if CRITICAL_EXTENSIONS.contains(n));
    if certificate.extensions().iter().any(|one| one.critical && !is_known(one.oid.as_bytes())) {
        return Err("unhandled critical extension");
    }
    let validity = certificate.validity();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if !(validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now) {
        return Err("certificate has expired or is not yet valid");
    }
    let allowed = certificate.extended_key_usage().map_err(|_| MALFORMED)?;
    let is_allowed = allowed.is_none_or(|allowed| match usage {
        Usage::Client => allowed.value.any || allowed.value.client_auth,
        Usage::Server => allowed.value.any || allowed.value.server_auth,
    });
    if is_allowed { Ok(()) } else { Err("certificate specifies an incompatible key usage") }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    #[test]
    fn a_certificate_without_extended_key_usage_serves_clients_and_servers() {
        let made = CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap();
        for usage in [Usage::Client, Usage::Server] {
            assert_eq!(check_usable(&parse(made.der()).unwrap(), usage, UnixTime::now()), Ok(()));
        }
    }

    #[test]
    fn the_first_expiry_ignores_a_certificate_that_was_renewed() {
        let keys = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut store = TrustStore::default();
        assert_eq!(store.first_expiry(), None);
        for (key, year, first) in [(0, 2030, 2030), (1, 2035, 2030), (0, 2040, 2035)] {
            let mut about = CertificateParams::default();
            about.not_after = rcgen::date_time_ymd(year, 1, 1);
            store.add(about.self_signed(&keys[key]).unwrap().der().clone()).unwrap();
            let expected = rcgen::date_time_ymd(first, 1, 1).unix_timestamp();
            assert_eq!(store.first_expiry(), Some(expected));
        }
    }

    #[test]
    fn a_ca_expires_while_it_is_loaded() {
        let mut about = CertificateParams::default();
        about.distinguished_name.push(DnType::CommonName, "ca");
        about.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        about.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let last_second = about.not_after.unix_timestamp().unsigned_abs();
        let ca = CertifiedIssuer::self_signed(about, KeyPair::generate().unwrap()).unwrap();
        let leaf = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &ca);
        let (leaf, mut store) = (leaf.unwrap(), TrustStore::default());
        store.add(ca.der().clone()).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let verify = |second| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(second));
            let algorithms = provider.signature_verification_algorithms.all;
            store.verify(leaf.der(), &[], Usage::Client, now, algorithms)
        };
        assert_eq!(verify(last_second), Ok(()));
        assert!(verify(last_second + 1).unwrap_err().contains("has expired"));
    }
}
