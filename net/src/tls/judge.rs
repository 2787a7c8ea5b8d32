//! Whether a certificate is accepted. This is the only such place, for ports and for what members
//! dial.

use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::Certificate;
use super::read::{Serials, system_roots};
use super::refusal::{bad_certificate, chain_words};
use super::trust::{TrustStore, Usage};

/// Where certificates have to come from.
#[derive(Clone, Debug)]
pub(super) enum Trust {
    /// From one of these.
    Bundle(Arc<TrustStore>),
    /// From one that the system trusts.
    System,
    /// From anywhere: the members have made their certificates themselves. The connection is
    /// encrypted, but keeps nobody out.
    Anybody,
}

/// Which certificates are revoked.
#[derive(Clone, Debug)]
pub(super) enum Revocation {
    /// There is no list.
    Unlisted,
    /// Those with these serial numbers, whoever has issued them.
    Listed(Arc<Serials>),
    /// The list cannot be read, so it could be any.
    Unreadable,
}

/// The rules for the certificates of one side.
#[derive(Clone, Debug)]
pub(super) struct Judge {
    pub(super) trust: Trust,
    pub(super) revocation: Revocation,
    /// The common names that are allowed; any if empty.
    pub(super) common_names: Vec<String>,
    /// Host names of which a certificate must have one; any will do if empty.
    pub(super) host_names: Vec<String>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Judge {
    /// `None` if any issuer is accepted. The system's store is read when it is first needed.
    fn trust_store(&self) -> Result<Option<&TrustStore>, Error> {
        static SYSTEM: OnceLock<Result<Arc<TrustStore>, String>> = OnceLock::new();
        match &self.trust {
            Trust::Bundle(store) => Ok(Some(store)),
            Trust::System => match SYSTEM.get_or_init(system_roots) {
                Ok(store) => Ok(Some(store)),
                Err(why) => Err(Error::General(why.clone())),
            },
            Trust::Anybody => Ok(None),
        }
    }

    /// Checks what is not about the issuer.
    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
    ) -> Result<(), String> {
        let all = std::iter::once(shown).chain(others).map(|der| Certificate::read(der));
        let all = all.collect::<Option<Vec<_>>>().ok_or("tls: malformed certificate")?;
        match &self.revocation {
            Revocation::Unlisted => {}
            Revocation::Unreadable => {
                let why = "the list of revoked certificates cannot be read, so none is accepted";
                return Err(why.to_owned());
            }
            Revocation::Listed(serials) => {
                if let Some(revoked) = all.iter().find(|one| serials.contains(&one.serial)) {
                    let serial = hexadecimal(&revoked.serial);
                    return Err(format!("transport: certificate serial {serial} revoked"));
                }
            }
        }
        let name = all[0].common_name.as_ref();
        let is_named = self.common_names.is_empty()
            || name.is_some_and(|name| self.common_names.contains(name));
        let is_of_host = self.host_names.is_empty() || {
            let parsed = ParsedCertificate::try_from(shown).map_err(|error| error.to_string())?;
            let is = |name: ServerName<'_>| verify_server_name(&parsed, &name).is_ok();
            self.host_names.iter().any(|name| ServerName::try_from(name.as_str()).is_ok_and(is))
        };
        if is_named && is_of_host {
            Ok(())
        } else {
            Err("client certificate authentication failed".to_owned())
        }
    }
}

fn hexadecimal(serial: &[u8]) -> String {
    let mut text = String::new();
    for byte in serial {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text.strip_prefix('0').map(str::to_owned).unwrap_or(text)
}

impl ClientCertVerifier for Judge {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.trust {
            Trust::Bundle(store) => store.subjects(),
            // The system's are so many that a list of them would help no client.
            Trust::System | Trust::Anybody => &[],
        }
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let refused = |why| bad_certificate(why, shown);
        if let Some(store) = self.trust_store()? {
            let verified = store.verify(shown, others, Usage::Client, now, self.algorithms.all);
            verified.map_err(refused)?;
        }
        self.check(shown, others).map_err(refused)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, shown, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, shown, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Judge {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let refused = |why| bad_certificate(why, shown);
        if let Some(store) = self.trust_store()? {
            let verified = store.verify(shown, others, Usage::Server, now, self.algorithms.all);
            verified.map_err(refused)?;
            let named = verify_server_name(&ParsedCertificate::try_from(shown)?, name);
            named.map_err(|error| refused(chain_words(&error)))?;
        }
        self.check(shown, others).map_err(refused)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, shown, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, shown, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
