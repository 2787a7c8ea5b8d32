//! Loads certificates, keys, CA files and revocation lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

use super::pem::{self, Block};
use super::reload::File;
use super::x509::der::{Der, INTEGER, OCTET_STRING, OID, SEQUENCE, nested};
use super::x509::{Certificate, PublicKey, TrustStore, revoked_serials};

/// The serial numbers of revoked certificates.
pub(super) type Serials = BTreeSet<Vec<u8>>;

/// A certificate chain with its private key.
pub(super) struct Identity {
    pub(super) leaf: Certificate,
    key: Arc<CertifiedKey>,
}

impl Identity {
    /// Presents this chain regardless of the CAs that the remote side requests, as etcd does.
    pub(super) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.key)))
    }
}

/// Loads a chain from the first file, and its private key from the second.
pub(super) fn identity(files: &[File]) -> Result<Arc<Identity>, String> {
    let [chain_file, key_file] = files else {
        unreachable!("the caller passes exactly two files: a certificate and its key")
    };
    let mut chain = blocks(chain_file);
    let has_key = chain.iter().any(is_key);
    chain.retain(|block| block.label == "CERTIFICATE");
    let leaf = match chain.first() {
        Some(block) => certificate(block)?,
        None if has_key => {
            return Err(
                "the certificate file has only a private key; are the files swapped?".into()
            );
        }
        None => return Err(missing("certificate", chain_file)),
    };
    if let Some(defect) = leaf.key.defect() {
        return Err(format!("certificate {} has {defect}", leaf.label()));
    }
    let key = blocks(key_file).into_iter().find(is_key);
    let key = private_key(&key.ok_or_else(|| missing("private key", key_file))?)?;
    let public = key.public_key().and_then(|info| PublicKey::read(&mut Der(&info)).ok());
    if public.as_ref() != Some(&leaf.key) {
        return Err(format!(
            "the private key does not match {}, the first certificate in the certificate file; \
             the leaf certificate must come first, followed by its CA certificates",
            leaf.label()
        ));
    }
    if let Err(error) = leaf.check_validity(super::unix_time(UnixTime::now())) {
        let file = &chain_file.name;
        tracing::warn!(file, %error, "loaded a certificate that clients and peers will reject");
    }
    let chain = chain.into_iter().map(|block| CertificateDer::from(block.der.to_vec())).collect();
    Ok(Arc::new(Identity { leaf, key: Arc::new(CertifiedKey::new(chain, key)) }))
}

fn is_key(block: &Block) -> bool {
    block.label == "PRIVATE KEY" || block.label.ends_with(" PRIVATE KEY")
}

/// The content decides between PKCS #1, PKCS #8 and SEC 1, because tools mislabel keys.
fn private_key(block: &Block) -> Result<Arc<dyn SigningKey>, String> {
    let der =
        PrivateKeyDer::try_from(block.der.as_slice()).ok().filter(|der| !has_explicit_curve(der));
    der.and_then(|der| any_supported_type(&der).ok()).ok_or_else(|| {
        if block.has_headers || block.label.starts_with("ENCRYPTED") {
            "the private key is encrypted; decrypt it with `openssl pkey`".to_owned()
        } else {
            format!(
                "the private key at line {} is malformed or unsupported; use RSA with two primes \
                 and 2048 to 8192 bits, the named curve P-256, P-384 or P-521, Ed25519 or ML-DSA",
                block.line
            )
        }
    })
}

/// Whether an EC key has explicit curve parameters instead of a curve name. aws-lc accepts such
/// keys, and etcd does not.
fn has_explicit_curve(key: &PrivateKeyDer<'_>) -> bool {
    let check = || {
        let mut fields = Der(key.secret_der()).read(SEQUENCE)?;
        fields.read(INTEGER)?;
        if matches!(key, PrivateKeyDer::Pkcs8(_)) {
            return Some(Der(fields.algorithm()?.1).next_is(SEQUENCE));
        }
        fields.read(OCTET_STRING)?;
        Some(!fields.read(nested(0)).is_some_and(|curve| curve.next_is(OID)))
    };
    check().unwrap_or(false)
}

/// Loads a CA file. As in etcd, every block must be a certificate, whatever its label.
pub(super) fn trust_store(files: &[File]) -> Result<Arc<TrustStore>, String> {
    let [file] = files else { unreachable!("the caller passes exactly one CA file") };
    let certificates = blocks(file).iter().map(certificate).collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() {
        return Err(missing("certificate", file));
    }
    for certificate in &certificates {
        if let Some(defect) = certificate.key.defect() {
            let error = format!("CA certificate {} has {defect}", certificate.label());
            tracing::warn!(
                file = file.name,
                error,
                "certificates issued by this CA will be rejected"
            );
        }
    }
    Ok(Arc::new(TrustStore { source: file.name.clone(), certificates }))
}

/// Loads the certificates that the system trusts.
pub(super) fn system_trust_store() -> Result<Arc<TrustStore>, String> {
    let found = rustls_native_certs::load_native_certs();
    // System stores include very old certificates, some of them malformed, which are skipped.
    let certificates: Vec<_> = found.certs.iter().flat_map(|der| Certificate::parse(der)).collect();
    if certificates.is_empty() {
        let why = found.errors.iter().map(|error| format!(": {error}")).collect::<String>();
        return Err(format!("no CA file is set, and the system has no trusted certificates{why}"));
    }
    let source = "the system's CA store (used because no CA file is set)".to_owned();
    Ok(Arc::new(TrustStore { source, certificates }))
}

/// Loads revocation lists in PEM format, or one in DER format.
pub(super) fn revoked(files: &[File]) -> Result<Arc<Serials>, String> {
    let [file] = files else { unreachable!("the caller passes exactly one revocation list file") };
    let pem = pem::parse(&file.bytes);
    // Skipping a block would admit the certificates that it revokes.
    if let Some(line) = pem.malformed.first() {
        return Err(format!("the PEM block at line {line} is truncated or malformed"));
    }
    let lists = pem.blocks.iter().filter(|block| block.label == "X509 CRL");
    let mut lists: Vec<&[u8]> = lists.map(|block| block.der.as_slice()).collect();
    if lists.is_empty() {
        lists.push(&file.bytes);
    }
    let mut serials = Serials::new();
    for list in lists {
        let list =
            revoked_serials(list).ok_or("it is not a revocation list in PEM or DER format")?;
        serials.extend(list.into_iter().map(<[u8]>::to_vec));
    }
    Ok(Arc::new(serials))
}

fn blocks(file: &File) -> Vec<Block> {
    let pem = pem::parse(&file.bytes);
    if let (Some(line), false) = (pem.malformed.first(), pem.blocks.is_empty()) {
        tracing::warn!(file = file.name, line, "skipped a truncated or malformed PEM block");
    }
    pem.blocks
}

fn certificate(block: &Block) -> Result<Certificate, String> {
    let Block { label, line, der, .. } = block;
    Certificate::parse(der).map_err(|why| match label.as_str() {
        "CERTIFICATE" => format!("the certificate at line {line} is invalid: {why}; reissue it"),
        _ => format!("the {label:?} block at line {line} is not a plain certificate; remove it"),
    })
}

/// The error for a file without the expected block.
fn missing(what: &str, file: &File) -> String {
    let hint = match (file.bytes.as_slice(), pem::parse(&file.bytes).malformed.first()) {
        ([], _) => "the file is empty".to_owned(),
        ([SEQUENCE, 0x81..=0x84, ..], _) => {
            "the file seems to be DER; convert it to PEM".to_owned()
        }
        (_, Some(line)) => format!("the block at line {line} is truncated, indented or malformed"),
        _ => "check the path".to_owned(),
    };
    format!("found no {what} in PEM format: {hint}")
}
