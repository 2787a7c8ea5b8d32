//! Builds and validates a path from a presented certificate to a trusted one.
//!
//! The constraints of a certificate (such as `CA:FALSE`) apply even if it is in the CA file.
//! Otherwise any client certificate that an operator adds to that file could issue a certificate
//! for the user `root`.

use std::collections::BTreeMap;

use super::certificate::{Certificate, shortened};
use super::key::SignatureType;
use super::{policies, time};

/// The maximum number of issuers that one search tries. It bounds the CPU time that an
/// unauthenticated client can consume.
const CANDIDATES_MAX: usize = 100;

/// The OID 2.5.29.37.0.
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 37, 0];

/// The role of the certificate's owner in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Client,
    Server,
}

/// Why no valid path exists. The variant selects the TLS alert, and the text begins as Go's does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PathError {
    #[error("certificate signed by unknown authority ({0})")]
    UnknownAuthority(String),
    #[error("certificate has expired or is not yet valid: {0}")]
    Expired(String),
    #[error("{0}")]
    Invalid(String),
}

/// The certificates of a CA file, or of the system.
#[derive(Debug)]
pub(crate) struct TrustStore {
    /// Names the store in errors, as in `--trusted-ca-file /etc/ca.pem`.
    pub(crate) source: String,
    pub(crate) certificates: Vec<Certificate>,
}

impl TrustStore {
    /// Whether both stores trust one key. A renewed CA certificate still counts as the same CA.
    pub(crate) fn shares_key_with(&self, other: &Self) -> bool {
        self.certificates.iter().any(|one| other.certificates.iter().any(|two| one.key == two.key))
    }

    /// The Unix time at which the first CA expires. Among certificates with the same key, the
    /// latest expiry counts, because a renewed certificate validates the same chains.
    pub(crate) fn first_expiry(&self) -> Option<i64> {
        let mut by_key = BTreeMap::new();
        for certificate in &self.certificates {
            let last = by_key.entry(certificate.key.bytes()).or_insert(i64::MIN);
            *last = certificate.valid.1.max(*last);
        }
        by_key.into_values().min()
    }

    /// Verifies everything about `leaf` except its host names, at the Unix time `now`.
    pub(crate) fn verify(
        &self,
        leaf: &Certificate,
        intermediates: &[Certificate],
        usage: Usage,
        now: i64,
    ) -> Result<(), PathError> {
        check_single(leaf, now)?;
        // A certificate in the CA file needs no issuer, whether or not it is a CA itself.
        if self.certificates.iter().any(|trusted| trusted.der == leaf.der) {
            return check_chain(&[leaf], usage);
        }
        let chain = vec![leaf];
        Search { store: self, intermediates, usage, now, chain, candidates: 0 }.extend(leaf)
    }
}

/// A depth-first search for a valid chain.
struct Search<'a> {
    store: &'a TrustStore,
    intermediates: &'a [Certificate],
    usage: Usage,
    now: i64,
    /// From the leaf upwards.
    chain: Vec<&'a Certificate>,
    candidates: usize,
}

impl<'a> Search<'a> {
    /// Tries each possible issuer of `child`, the last certificate of the chain.
    fn extend(&mut self, child: &'a Certificate) -> Result<(), PathError> {
        let roots = self.store.certificates.iter().map(|root| (root, true));
        let all = roots.chain(self.intermediates.iter().map(|other| (other, false)));
        let mut issuers: Vec<_> = all.filter(|(one, _)| one.subject == child.issuer).collect();
        issuers.sort_by_key(|(one, is_root)| {
            (!is_root, one.extensions.subject_key_id != child.extensions.authority_key_id)
        });
        let mut errors = Vec::new();
        for (issuer, is_root) in issuers {
            self.candidates += 1;
            if self.candidates > CANDIDATES_MAX {
                let why =
                    format!("no valid chain among the first {CANDIDATES_MAX} possible issuers");
                return Err(PathError::Invalid(why));
            }
            if self.chain.iter().any(|used| is_same_entity(used, issuer)) {
                continue;
            }
            match self.try_issuer(child, issuer, is_root) {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        // Prefer the error of a CA that did sign the certificate to that of one with the same name.
        errors.sort_by_key(|error| matches!(error, PathError::UnknownAuthority(_)));
        Err(errors.into_iter().next().unwrap_or_else(|| {
            let issuer = shortened(child.issuer_common_name.as_deref().unwrap_or_default());
            PathError::UnknownAuthority(format!(
                "{issuer:?}, the issuer of certificate {}, is not in {}; add the CA there, or \
                 present the intermediate certificates too",
                child.label(),
                self.store.source
            ))
        }))
    }

    fn try_issuer(
        &mut self,
        child: &Certificate,
        issuer: &'a Certificate,
        is_root: bool,
    ) -> Result<(), PathError> {
        let origin = if is_root { &self.store.source } else { "the presented chain" };
        let describe = |why: &str| format!("CA certificate {} in {origin} {why}", issuer.label());
        check_signature(child, issuer, is_root)
            .map_err(|why| PathError::UnknownAuthority(describe(&why)))?;
        check_single(issuer, self.now)?;
        if issuer.extensions.path_length_max.is_some_and(|max| self.chain.len() - 1 > max) {
            let why = describe("allows fewer intermediates");
            let why = format!("too many intermediates for path length constraint ({why})");
            return Err(PathError::Invalid(why));
        }
        self.chain.push(issuer);
        let result =
            if is_root { check_chain(&self.chain, self.usage) } else { self.extend(issuer) };
        self.chain.pop();
        result
    }
}

/// Cross-signed CAs would otherwise make the search loop.
fn is_same_entity(one: &Certificate, other: &Certificate) -> bool {
    one.subject == other.subject
        && one.key == other.key
        && one.extensions.alternative_names == other.extensions.alternative_names
}

/// Checks that `issuer` may sign, and has signed `child`. The error completes "CA certificate X".
fn check_signature(child: &Certificate, issuer: &Certificate, is_root: bool) -> Result<(), String> {
    // Before version 3 there are no extensions, so an old root cannot say that it is a CA.
    let is_ca = issuer.extensions.is_ca.unwrap_or(is_root && issuer.version < 3);
    if !is_ca || issuer.extensions.forbids_signing {
        return Err("cannot sign certificates: it needs CA:TRUE and, if it has key usages, \
                    keyCertSign"
            .to_owned());
    }
    if let Some(defect) = issuer.key.defect() {
        return Err(format!("has {defect}"));
    }
    let label = child.label();
    let algorithm = match child.signature_type {
        SignatureType::Insecure(hash) => format!("{hash}, which is insecure"),
        SignatureType::Other => "an unsupported algorithm".to_owned(),
        kind if issuer.key.verifies(kind, &child.signed, &child.signature) => return Ok(()),
        _ => {
            return Err(format!(
                "has the same name as the issuer of certificate {label}, but did not sign it"
            ));
        }
    };
    Err(format!(
        "signed certificate {label} with {algorithm}; reissue that certificate with SHA-256"
    ))
}

/// The checks that need no other certificate.
fn check_single(certificate: &Certificate, now: i64) -> Result<(), PathError> {
    if let Some(oid) = &certificate.extensions.unhandled_critical {
        let why =
            format!("unhandled critical extension {oid} in certificate {}", certificate.label());
        return Err(PathError::Invalid(why));
    }
    certificate.check_validity(now)
}

impl Certificate {
    /// Checks the extended key usages.
    pub(crate) fn check_usage(&self, usage: Usage) -> Result<(), PathError> {
        let (name, oid) = match usage {
            Usage::Server => ("serverAuth", [0x2b, 6, 1, 5, 5, 7, 3, 1]),
            Usage::Client => ("clientAuth", [0x2b, 6, 1, 5, 5, 7, 3, 2]),
        };
        let allowed = &self.extensions.extended_key_usages;
        if allowed.is_empty() || allowed.iter().any(|one| *one == oid || one == ANY_USAGE) {
            return Ok(());
        }
        Err(PathError::Invalid(format!(
            "certificate specifies an incompatible key usage (certificate {} lacks {name})",
            self.label()
        )))
    }

    /// Checks the validity period at the Unix time `now`.
    pub(crate) fn check_validity(&self, now: i64) -> Result<(), PathError> {
        let (relation, bound) = match self.valid {
            (first, _) if now < first => ("before", first),
            (_, last) if now > last => ("after", last),
            _ => return Ok(()),
        };
        let (now, bound, label) = (time::display(now), time::display(bound), self.label());
        Err(PathError::Expired(format!(
            "current time {now} is {relation} {bound} (certificate {label})"
        )))
    }
}

/// The checks of a complete chain, from leaf to root.
fn check_chain(chain: &[&Certificate], usage: Usage) -> Result<(), PathError> {
    for (depth, certificate) in chain.iter().enumerate() {
        certificate.check_usage(usage)?;
        let Some(constraints) = &certificate.extensions.name_constraints else { continue };
        chain[..depth].iter().try_for_each(|below| constraints.check(below)).map_err(|why| {
            PathError::Invalid(format!(
                "a root or intermediate certificate is not authorized to sign for this name: {why} \
                 (CA certificate {})",
                certificate.label()
            ))
        })?;
    }
    if !policies::are_valid(chain) {
        let why = "no valid chains built: the certificate policies violate a policy constraint";
        return Err(PathError::Invalid(why.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    fn parse(certificate: &rcgen::Certificate) -> Certificate {
        Certificate::parse(certificate.der()).unwrap()
    }

    fn store(certificates: Vec<Certificate>) -> TrustStore {
        TrustStore { source: "ca.pem".to_owned(), certificates }
    }

    fn ca_params() -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    #[test]
    fn a_certificate_without_extended_key_usage_serves_clients_and_servers() {
        let made = CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap();
        for usage in [Usage::Client, Usage::Server] {
            assert_eq!(check_chain(&[&parse(&made)], usage), Ok(()));
        }
    }

    #[test]
    fn the_first_expiry_ignores_a_certificate_that_was_renewed() {
        let keys = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut store = store(Vec::new());
        assert_eq!(store.first_expiry(), None);
        for (key, year, first) in [(0, 2030, 2030), (1, 2035, 2030), (0, 2040, 2035)] {
            let mut params = CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            store.certificates.push(parse(&params.self_signed(&keys[key]).unwrap()));
            let expected = rcgen::date_time_ymd(first, 1, 1).unix_timestamp();
            assert_eq!(store.first_expiry(), Some(expected));
        }
    }

    #[test]
    fn a_ca_expires_while_it_is_loaded() {
        let mut params = ca_params();
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let last_second = params.not_after.unix_timestamp();
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let leaf = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &ca);
        let (leaf, store) = (parse(&leaf.unwrap()), store(vec![parse(ca.as_ref())]));
        assert_eq!(store.verify(&leaf, &[], Usage::Client, last_second), Ok(()));
        let error = store.verify(&leaf, &[], Usage::Client, last_second + 1).unwrap_err();
        let expected = "certificate has expired or is not yet valid: current time \
                        2030-01-01T00:00:01Z is after 2030-01-01T00:00:00Z (certificate \"ca\")";
        assert_eq!(error.to_string(), expected);
    }

    /// Twelve CAs that all certify each other allow 12! paths, none of which is trusted.
    #[test]
    fn the_search_for_a_path_is_bounded() {
        let keys: Vec<_> = (0..12).map(|_| KeyPair::generate().unwrap()).collect();
        let params = ca_params();
        let issuers: Vec<_> =
            keys.iter().map(|key| rcgen::Issuer::from_params(&params, key)).collect();
        let pairs = keys.iter().flat_map(|key| issuers.iter().map(move |issuer| (key, issuer)));
        let all: Vec<_> =
            pairs.map(|(key, by)| parse(&params.signed_by(key, by).unwrap())).collect();
        let error = store(Vec::new()).verify(&all[1], &all, Usage::Client, 1 << 30).unwrap_err();
        assert!(error.to_string().contains("first 100 possible issuers"), "{error}");
    }
}
