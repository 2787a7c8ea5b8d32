//! Mutual TLS for clients and peers, as kubeadm sets it up.

use std::error::Error;
use std::sync::OnceLock;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use revd_launcher::Member;
use rustls::pki_types::PrivatePkcs8KeyDer;

/// The PEM files of the authority, and of the one certificate that all members and clients use.
struct Files {
    authority: String,
    certificate: String,
    key: String,
}

/// Generates the certificates, and gives them to the client.
fn generate() -> Result<Files, Box<dyn Error>> {
    let mut about = CertificateParams::default();
    about.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    about.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(about, KeyPair::generate()?)?;
    let mut about = CertificateParams::new(["localhost", "127.0.0.1"].map(String::from))?;
    about.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    let certificate = about.signed_by(&key, &authority)?;
    let identity =
        (certificate.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into());
    crate::client::trust(authority.der().clone(), Some(identity))?;
    Ok(Files {
        authority: authority.pem(),
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Makes both ports of a member require a certificate.
pub(super) fn configure(member: &mut Member) -> Result<(), String> {
    static FILES: OnceLock<Result<Files, String>> = OnceLock::new();
    let files = FILES.get_or_init(|| generate().map_err(|e| format!("cannot set up TLS: {e}")));
    let Files { authority, certificate, key } = files.as_ref()?;
    for (flag, text) in
        [("trusted-ca-file", authority), ("cert-file", certificate), ("key-file", key)]
    {
        let path = member.dir.join(flag);
        std::fs::write(&path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))?;
        member.flags.extend(["", "peer-"].map(|port| format!("--{port}{flag}={}", path.display())));
    }
    member.flags.extend(["--client-cert-auth", "--peer-client-cert-auth"].map(String::from));
    (member.client_scheme, member.peer_scheme) = ("https", "https");
    Ok(())
}
