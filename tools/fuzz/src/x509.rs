//! The fuzz target for certificates, which a server parses before it has authenticated the client.
//! The first byte selects the form of the rest:
//!
//! | byte | input |
//! | --- | --- |
//! | `c` | a chain in DER, one certificate per part, from the leaf to the trusted CA |
//! | `r` | a revocation list in DER |
//! | `p` | a PEM file |
//!
//! The signature of the trusted CA is not checked, so its mutated constraints take effect.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CidrSubnet, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyIdMethod, KeyPair, NameConstraints, RevokedCertParams, SanType, SignatureAlgorithm,
};
use revd_net::tls::fuzzing::{is_certificate, is_revocation_list, is_valid_chain, pem_blocks};
use revd_net::tls::keys::public_key;

use crate::input::{join, parts, tagged};

const HOST: &str = "a.example";

/// A Unix time in 2027.
const NOW: i64 = 1_800_000_000;

pub(crate) fn run(input: &[u8]) -> bool {
    match input {
        [b'c', rest @ ..] => {
            let chain: Vec<_> = parts(rest).filter(|der| check_certificate(der)).collect();
            is_valid_chain(&chain, HOST, NOW)
        }
        [b'r', der @ ..] => is_revocation_list(der),
        [b'p', file @ ..] => {
            public_key(file).is_some() & pem_blocks(file).iter().all(|der| check_certificate(der))
        }
        _ => false,
    }
}

fn check_certificate(der: &[u8]) -> bool {
    let text = BASE64_STANDARD.encode(der);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    assert_eq!(pem_blocks(pem.as_bytes()), [der]);
    let is_accepted = is_certificate(der);
    if is_accepted {
        assert!(public_key(pem.as_bytes()).is_some(), "a certificate has no key");
        assert!(!is_certificate(&der[..der.len() - 1]), "a truncated certificate is accepted");
        assert!(!is_certificate(&[der, &[0]].concat()), "trailing data is accepted");
    }
    is_accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let algorithms =
        [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519, &rcgen::PKCS_RSA_SHA256];
    algorithms.map(|algorithm| seeds_with(algorithm).expect("the parameters are valid")).concat()
}

fn seeds_with(algorithm: &'static SignatureAlgorithm) -> Result<Vec<Vec<u8>>, rcgen::Error> {
    let key = || KeyPair::generate_for(algorithm);
    let root = CertifiedIssuer::self_signed(authority("root"), key()?)?;
    let issuer = CertifiedIssuer::signed_by(authority("intermediate"), key()?, &root)?;
    let mut leaf = CertificateParams::new([HOST, "*.b.example", "10.0.0.1"].map(str::to_owned))?;
    leaf.subject_alt_names.push(SanType::Rfc822Name("user@a.example".try_into()?));
    leaf.subject_alt_names.push(SanType::URI("spiffe://a.example/db".try_into()?));
    leaf.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    leaf.use_authority_key_identifier_extension = true;
    let revoked = RevokedCertParams {
        serial_number: 7.into(),
        revocation_time: leaf.not_before,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: leaf.not_before,
        next_update: leaf.not_after,
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let leaf = leaf.signed_by(&key()?, &issuer)?;
    Ok(vec![
        tagged(b'c', leaf.der()),
        tagged(b'c', join([leaf.der(), issuer.der(), root.der()])),
        tagged(b'r', list.signed_by(&issuer)?.der()),
        tagged(b'p', leaf.pem() + &issuer.pem()),
    ])
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName("example".into()),
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8)),
        ],
        excluded_subtrees: vec![GeneralSubtree::Rfc822Name("other@c.example".into())],
    });
    // `certificatePolicies`, with `anyPolicy`.
    let policies = vec![0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 32, 0];
    params.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 32], policies));
    params
}
