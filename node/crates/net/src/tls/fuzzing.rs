//! Entry points to private parsers for the targets in `tools/fuzz`. They are not a stable API.

use super::pem;
use super::x509::{Certificate, TrustStore, Usage, revoked_serials};

/// The contents of the well-formed blocks of a PEM file.
#[must_use]
pub fn pem_blocks(file: &[u8]) -> Vec<Vec<u8>> {
    pem::parse(file).blocks.iter().map(|block| block.der.to_vec()).collect()
}

/// Whether this is a certificate in DER.
#[must_use]
pub fn is_certificate(der: &[u8]) -> bool {
    Certificate::parse(der).is_ok()
}

/// Whether this is a revocation list in DER.
#[must_use]
pub fn is_revocation_list(der: &[u8]) -> bool {
    revoked_serials(der).is_some()
}

/// Whether a chain is valid for a server at a Unix time. Its last certificate is the trusted one.
#[must_use]
pub fn is_valid_chain(chain: &[&[u8]], host: &str, now: i64) -> bool {
    let chain: Vec<_> = chain.iter().flat_map(|der| Certificate::parse(der)).collect();
    let (Some((leaf, others)), Some(root)) = (chain.split_first(), chain.last()) else {
        return false;
    };
    let store = TrustStore { source: root.label(), certificates: vec![root.clone()] };
    // Each check runs even if another fails.
    leaf.key.defect().is_none()
        & leaf.verify_host(host).is_ok()
        & store.verify(leaf, others, Usage::Server, now).is_ok()
}
