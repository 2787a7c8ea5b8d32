//! Self-signed certificates for automatic TLS (`--auto-tls`, `--peer-auto-tls`).
//!
//! The files have the same paths as etcd's, so a migrated server keeps the certificates that etcd
//! generated. Existing files are reused until the certificate has expired, even if the server
//! now listens on other hosts.
//!
//! etcd marks its certificates as CAs. revd does not, because strict clients reject a CA
//! certificate as a server certificate.

use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::TlsError;
use super::settings::{Settings, TlsRole};

/// A year of 365 days, as in etcd.
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// If `auto_tls` is set, returns settings that use the self-signed certificate in `dir`. A missing
/// certificate is generated, valid for `hosts` and for `years`. A configured certificate takes
/// precedence.
///
/// # Errors
/// [`TlsError`] if the certificate cannot be generated or written.
pub fn complete(
    settings: Settings,
    role: TlsRole,
    dir: &Path,
    hosts: Vec<String>,
    years: u32,
) -> Result<Settings, TlsError> {
    if !settings.auto_tls {
        return Ok(settings);
    }
    if !settings.cert_file.is_empty() {
        tracing::warn!("ignoring {} auto TLS since certs given", role.endpoint());
        return Ok(Settings { auto_tls: false, ..settings });
    }
    let (certificate, key) = (dir.join("cert.pem"), dir.join("key.pem"));
    if !(certificate.exists() && key.exists()) || has_expired(&certificate) {
        let unusable = |error: &dyn std::error::Error| {
            let generated = [(role.flag("auto-tls"), dir.display().to_string())];
            TlsError::for_files(&generated, crate::fields::causes(error))
        };
        let (pem, key_pem) = generate(hosts, years).map_err(|error| unusable(&error))?;
        let written = std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .and_then(|()| write(&key, &key_pem, 0o600))
            .and_then(|()| write(&certificate, &pem, 0o644));
        written.map_err(|error| unusable(&error))?;
        tracing::info!(path = %certificate.display(), "created cert file");
    }
    Ok(Settings {
        cert_file: certificate.display().to_string(),
        key_file: key.display().to_string(),
        // With a CA file, the generated certificate is used as a configured one would be.
        auto_tls: settings.trusted_ca_file.is_empty(),
        ..settings
    })
}

fn has_expired(path: &Path) -> bool {
    let expiry = CertificateDer::from_pem_file(path).ok().and_then(|der| super::expiry_of(&der));
    expiry.is_some_and(|at| at <= jiff::Timestamp::now().as_second())
}

/// Generates a certificate and its key, in PEM format.
fn generate(hosts: Vec<String>, years: u32) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    let now = SystemTime::now();
    params.not_before = now.into();
    params.not_after = (now + YEAR * years).into();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Creates a file with this mode, so that it never has wider permissions.
fn write(path: &Path, text: &str, mode: u32) -> std::io::Result<()> {
    // A file left by an interrupted start may have a different mode.
    if path.exists() {
        std::fs::remove_file(path)?;
    }
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::tls::{Protocol, TlsContext};

    #[test]
    fn a_self_signed_certificate_uses_etcds_file_names_and_is_reused() {
        let dir = tempfile::tempdir().unwrap();
        let cert_dir = dir.path().join("fixtures/client");
        let wanted = Settings { auto_tls: true, client_cert_auth: true, ..Settings::default() };
        let generate = |hosts: &[&str]| {
            let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
            complete(wanted.clone(), TlsRole::Clients, &cert_dir, hosts, 1).unwrap()
        };
        // An expired certificate is replaced.
        complete(wanted.clone(), TlsRole::Clients, &cert_dir, Vec::new(), 0).unwrap();
        let generated = generate(&["127.0.0.1", "a.example"]);
        assert!(generated.has_certificate() && !generated.asks_for_certificate());
        let mode =
            |name: &str| cert_dir.join(name).metadata().unwrap().permissions().mode() & 0o777;
        // The umask may remove the permissions of other users.
        assert_eq!((mode("cert.pem") | 0o044, mode("key.pem")), (0o644, 0o600));
        let pem = std::fs::read(cert_dir.join("cert.pem")).unwrap();
        assert_eq!(generate(&["other"]), generated);
        assert_eq!(std::fs::read(cert_dir.join("cert.pem")).unwrap(), pem);
        let context = TlsContext::open(TlsRole::Clients, generated, &Protocol::default()).unwrap();
        let days = |end: i64| {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
            (end - now.as_secs() as i64 + 60) / 86_400
        };
        assert_eq!(context.ends().iter().map(|end| days(end.at)).collect::<Vec<_>>(), [365]);
        let given = Settings { cert_file: "a".to_owned(), ..wanted.clone() };
        let given = complete(given, TlsRole::Clients, &cert_dir, Vec::new(), 1).unwrap();
        assert!(!given.auto_tls && given.client_cert_auth, "a given certificate wins");
    }
}
