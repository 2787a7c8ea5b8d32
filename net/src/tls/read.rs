//! Reads certificates, keys and revocation lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::certificate::significant;
use super::trust::TrustStore;

/// The serial numbers of revoked certificates.
pub(super) type Serials = BTreeSet<Vec<u8>>;

/// Reads a certificate with its chain from the first file, and its key from the second.
pub(super) fn pair(files: &[Vec<u8>]) -> Result<Arc<CertifiedKey>, String> {
    let [certificate, key] = files else { return Err("two files belong together".to_owned()) };
    let chain = certificates(certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| {
        format!("there is no usable key, which has to be in PEM form without a password: {error}")
    })?;
    let provider: CryptoProvider = aws_lc_rs::default_provider();
    let pair = CertifiedKey::from_der(chain, key, &provider);
    pair.map(Arc::new).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            "the key does not belong to the certificate".to_owned()
        }
        other => other.to_string(),
    })
}

/// Reads a bundle of certificates.
pub(super) fn roots(files: &[Vec<u8>]) -> Result<Arc<TrustStore>, String> {
    let mut store = TrustStore::default();
    for (certificate, number) in certificates(&files.concat())?.into_iter().zip(1..) {
        let added = store.add(certificate);
        added.map_err(|error| format!("certificate {number} cannot be used: {error}"))?;
    }
    Ok(Arc::new(store))
}

/// The certificates that the system trusts.
pub(super) fn system_roots() -> Result<Arc<TrustStore>, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut store = TrustStore::default();
    // Systems have very old certificates, too, of which some are malformed.
    let usable = found.certs.into_iter().filter_map(|der| store.add(der).ok()).count();
    if usable > 0 {
        return Ok(Arc::new(store));
    }
    let why = found.errors.iter().map(|error| format!(": {error}")).collect::<String>();
    Err(format!("the system has no list of trusted certificates{why}"))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    match found {
        Ok(found) if found.is_empty() => Err("there is no certificate in PEM form".to_owned()),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("a certificate is malformed: {error}")),
    }
}

/// Reads revocation lists, in PEM form as openssl writes them, or one in DER form.
pub(super) fn revoked(files: &[Vec<u8>]) -> Result<Arc<Serials>, String> {
    let bytes = files.concat();
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let mut lists = lists.map_err(|error| format!("a list is malformed: {error}"))?;
    if lists.is_empty() {
        lists.push(CertificateRevocationListDer::from(bytes));
    }
    let mut serials = Serials::new();
    for list in &lists {
        let (_, list) = CertificateRevocationList::from_der(list)
            .map_err(|_| "it is no revocation list in PEM or DER form".to_owned())?;
        let revoked = list.iter_revoked_certificates();
        serials.extend(revoked.map(|entry| significant(entry.raw_serial()).to_vec()));
    }
    Ok(Arc::new(serials))
}
