//! Why a connection is refused, in the words that operators of etcd look for.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, CertificateError, Error, OtherError};

use super::certificate::Certificate;
use super::settings::Towards;
use crate::fields::list;

/// A certificate that is not accepted. The names in it help to find its owner.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(super) struct BadCertificate {
    why: String,
    shown: Certificate,
}

/// The error of a handshake in which a certificate was not accepted.
pub(super) fn bad_certificate(why: String, shown: &CertificateDer<'_>) -> Error {
    let shown = Certificate::read(shown).unwrap_or_default();
    let error = std::sync::Arc::new(BadCertificate { why, shown });
    CertificateError::Other(OtherError(error)).into()
}

/// Why a connection is refused, and who tried.
#[derive(Debug, Default)]
pub(super) struct Refusal {
    pub(super) error: String,
    /// The name under which the port was dialled.
    pub(super) server_name: String,
    /// The certificate, if one was shown.
    pub(super) shown: Option<Box<Certificate>>,
    /// The other side has just gone, as probes of a port do. That is no reason for a warning.
    pub(super) has_gone: bool,
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        let has_gone = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
        );
        let shown = bad(&error).map(|bad| Box::new(bad.shown.clone()));
        Self { error: words(&error), shown, has_gone, ..Self::default() }
    }
}

impl Refusal {
    pub(super) fn log(&self, towards: Towards, from: Option<SocketAddr>) {
        let from = from.map(|address| address.to_string()).unwrap_or_default();
        let message = format!("rejected connection on {} endpoint", towards.endpoint());
        let Self { error, server_name, shown, has_gone } = self;
        if *has_gone {
            tracing::debug!("remote-addr" = from, "server-name" = server_name, error, "{message}");
            return;
        }
        let Some(Certificate { names, addresses, .. }) = shown.as_deref() else {
            tracing::warn!("remote-addr" = from, "server-name" = server_name, error, "{message}");
            return;
        };
        tracing::warn!(
            "remote-addr" = from,
            "server-name" = server_name,
            "ip-addresses" = list(addresses).as_slice(),
            "dns-names" = list(names).as_slice(),
            error,
            "{message}"
        );
    }
}

fn bad(error: &io::Error) -> Option<&BadCertificate> {
    match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(CertificateError::Other(OtherError(inner))) => {
            inner.downcast_ref::<BadCertificate>()
        }
        _ => None,
    }
}

/// The error of a handshake in etcd's words.
pub(super) fn words(error: &io::Error) -> String {
    if let Some(bad) = bad(error) {
        return bad.why.clone();
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        None if error.kind() == ErrorKind::UnexpectedEof => "EOF".to_owned(),
        None => error.to_string(),
        Some(Error::NoCertificatesPresented) => {
            "tls: client didn't provide a certificate".to_owned()
        }
        Some(Error::AlertReceived(alert)) => format!("remote error: tls: {}", alert_words(*alert)),
        Some(other) => format!("tls: {other}"),
    }
}

/// An alert such as `BadCertificate` as "bad certificate".
fn alert_words(alert: AlertDescription) -> String {
    let mut words = String::new();
    for letter in format!("{alert:?}").chars() {
        if letter.is_uppercase() && !words.is_empty() && !words.ends_with(char::is_uppercase) {
            words.push(' ');
        }
        words.push(letter);
    }
    words.to_lowercase()
}

/// What is wrong with a chain of certificates, in the words of Go's library.
pub(super) fn chain_words(error: &Error) -> String {
    use CertificateError as Bad;
    let Error::InvalidCertificate(bad) = error else { return format!("tls: {error}") };
    let words = match bad {
        // A stranger may have the name of an authority, but not its key.
        Bad::UnknownIssuer | Bad::BadSignature => {
            "certificate signed by unknown authority".to_owned()
        }
        Bad::Expired
        | Bad::ExpiredContext { .. }
        | Bad::NotValidYet
        | Bad::NotValidYetContext { .. } => {
            format!("certificate has expired or is not yet valid: {bad}")
        }
        Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. } => {
            format!("certificate specifies an incompatible key usage: {bad}")
        }
        Bad::Other(OtherError(inner)) => inner.to_string(),
        other => other.to_string(),
    };
    format!("tls: failed to verify certificate: x509: {words}")
}

/// The same for an error of chain building. rustls keeps its own conversion private.
pub(super) fn path_error(error: webpki::Error) -> String {
    use {CertificateError as Bad, webpki::Error as Path};
    let bad = match error {
        Path::UnknownIssuer => Bad::UnknownIssuer,
        Path::InvalidSignatureForPublicKey => Bad::BadSignature,
        Path::InvalidCertValidity => Bad::Expired,
        Path::CertExpired { time, not_after } => Bad::ExpiredContext { time, not_after },
        Path::CertNotValidYet { time, not_before } => Bad::NotValidYetContext { time, not_before },
        Path::RequiredEkuNotFoundContext(_) => Bad::InvalidPurpose,
        other => Bad::Other(OtherError(std::sync::Arc::new(other))),
    };
    chain_words(&bad.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_that_operators_look_for_have_etcds_words() {
        let of = |error: Error| words(&io::Error::new(ErrorKind::InvalidData, error));
        let missing = of(Error::NoCertificatesPresented);
        assert_eq!(missing, "tls: client didn't provide a certificate");
        let alert = of(Error::AlertReceived(AlertDescription::BadCertificate));
        assert_eq!(alert, "remote error: tls: bad certificate");
        let alert = of(Error::AlertReceived(AlertDescription::UnknownCA));
        assert_eq!(alert, "remote error: tls: unknown ca");
        let stranger = chain_words(&CertificateError::UnknownIssuer.into());
        let expected = "tls: failed to verify certificate: x509: certificate signed by unknown";
        assert!(stranger.starts_with(expected), "{stranger}");
        let own = bad_certificate("why".to_owned(), &CertificateDer::from(vec![1]));
        assert_eq!(of(own), "why");
    }
}
