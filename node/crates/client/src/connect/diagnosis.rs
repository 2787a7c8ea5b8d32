//! Classifies socket and TLS errors as a [`FailureKind`](crate::FailureKind), and suggests a
//! remedy.

use std::error::Error;
use std::io::{self, ErrorKind};

use rustls::InvalidMessage::InvalidContentType;
use rustls::{AlertDescription as Alert, CertificateError};

use crate::failure::FailureKind as Kind;

/// A cause, and its description.
pub(super) type Diagnosis = (Kind, String);

/// Phrases that identify TLS errors which a custom connector reports only as text. They are the
/// wording of Go and of rustls.
const PHRASES: [(&str, Kind); 11] = [
    ("unknown authority", Kind::UnknownAuthority),
    ("UnknownIssuer", Kind::UnknownAuthority),
    ("tls: certificate required", Kind::ClientCertificateRequired),
    ("tls: bad certificate", Kind::ClientCertificateRejected),
    ("tls: unknown certificate", Kind::ClientCertificateRejected),
    ("tls: expired certificate", Kind::ClientCertificateRejected),
    ("tls: revoked certificate", Kind::ClientCertificateRejected),
    ("x509:", Kind::InvalidServerCertificate),
    ("invalid peer certificate", Kind::InvalidServerCertificate),
    ("InvalidContentType", Kind::WrongScheme),
    ("does not look like a TLS handshake", Kind::WrongScheme),
];

/// Formats an error and its source chain, without consecutive duplicates.
pub(super) fn causes(error: &(dyn Error + 'static)) -> String {
    let all = std::iter::successors(Some(error), |error| (**error).source());
    // An error with a rustls error as its source is an explanation of that error.
    let all = all.take_while(|error| !error.is::<rustls::Error>());
    let mut texts: Vec<String> = all.map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}

fn with_remedy(kind: Kind, text: &str) -> Diagnosis {
    let remedy = match kind {
        Kind::UnknownAuthority => "configure the CA that issued the server certificate",
        Kind::ClientCertificateRequired => "configure a client certificate and its key",
        Kind::ClientCertificateRejected => {
            "use a valid certificate from a CA that the server trusts"
        }
        Kind::WrongScheme => "if the server does not use TLS, use http:// in the endpoint URL",
        _ => return (kind, text.to_owned()),
    };
    // Add nothing if the connector has already suggested a remedy.
    if text.contains("tls: ") && text.contains([';', '(']) || text.contains("http://") {
        return (kind, text.to_owned());
    }
    (kind, format!("{text}; {remedy}"))
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// Diagnoses an error while connecting, including the TLS handshake.
pub(super) fn of_dial(error: &io::Error, has_tls: bool) -> Diagnosis {
    of_tls(error).unwrap_or_else(|| match error.kind() {
        _ if has_tls && is_closed(error) => {
            with_remedy(Kind::WrongScheme, "the connection was closed during the TLS handshake")
        }
        ErrorKind::TimedOut => (Kind::Timeout, causes(error)),
        _ => (Kind::Unreachable, causes(error)),
    })
}

/// Diagnoses an error while waiting for the server's HTTP/2 preface. With TLS 1.3, this is when the
/// client learns that its certificate was rejected.
pub(super) fn of_preface_error(error: &io::Error, has_tls: bool) -> Diagnosis {
    of_tls(error).unwrap_or_else(|| {
        let (kind, text) = match (is_closed(error), has_tls) {
            (false, _) => return (Kind::ConnectionLost, causes(error)),
            (true, false) => (
                Kind::WrongScheme,
                "the connection was closed without a response; if the server uses TLS, use \
                 https:// in the endpoint URL; if it is a read replica, check its /livez?verbose",
            ),
            (true, true) => (
                Kind::ConnectionLost,
                "the connection was closed after the TLS handshake; see the server's log output",
            ),
        };
        (kind, text.to_owned())
    })
}

/// Checks the server's first byte. In HTTP/2 it is 0, the high byte of the SETTINGS frame's length.
pub(super) fn of_preface(first: u8) -> Result<(), Diagnosis> {
    const TLS_ALERT: u8 = 0x15;
    let text = match first {
        0 => return Ok(()),
        TLS_ALERT => "the server uses TLS; use https:// in the endpoint URL",
        _ => "the response is not HTTP/2; check the scheme, and that this is a client port",
    };
    Err((Kind::WrongScheme, text.to_owned()))
}

fn of_tls(error: &io::Error) -> Option<Diagnosis> {
    // The connector has explained the error in its own words, as revd-net does.
    if let Some(tls) = error.source().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        let kind = match tls {
            // These have several causes, which only the explanation tells apart.
            rustls::Error::InvalidCertificate(CertificateError::BadSignature) => Kind::Tls,
            rustls::Error::InvalidMessage(why) if *why != InvalidContentType => Kind::Tls,
            _ => of_rustls(tls).0,
        };
        return Some((kind, error.to_string()));
    }
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        let text = causes(error);
        let lower = text.to_lowercase();
        let phrase = PHRASES.iter().find(|(phrase, _)| lower.contains(&phrase.to_lowercase()));
        let other = (error.kind() == ErrorKind::InvalidData).then_some(Kind::Tls);
        return phrase.map(|(_, kind)| *kind).or(other).map(|kind| with_remedy(kind, &text));
    };
    Some(of_rustls(tls))
}

fn of_rustls(tls: &rustls::Error) -> Diagnosis {
    let (kind, text) = match tls {
        // If the issuer has the name of a trusted CA but a different key, the signature check
        // fails.
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => (Kind::UnknownAuthority, "the server certificate is signed by an unknown authority"),
        rustls::Error::InvalidCertificate(why) => {
            let text = format!("the server certificate is invalid: {why}");
            return (Kind::InvalidServerCertificate, text);
        }
        rustls::Error::AlertReceived(Alert::CertificateRequired) => {
            (Kind::ClientCertificateRequired, "the server requires a client certificate")
        }
        rustls::Error::AlertReceived(
            Alert::AccessDenied
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::DecryptError
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => (Kind::ClientCertificateRejected, "the client certificate is rejected or missing"),
        rustls::Error::InvalidMessage(_) => (Kind::WrongScheme, "the response is not TLS"),
        other => return (Kind::Tls, format!("the TLS handshake failed: {other}")),
    };
    with_remedy(kind, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explained_error_has_the_kind_of_its_source_and_keeps_its_text() {
        #[derive(Debug, thiserror::Error)]
        #[error("any words")]
        struct Explained(#[source] rustls::Error);
        let error = io::Error::other(Explained(CertificateError::UnknownIssuer.into()));
        assert_eq!(of_dial(&error, true), (Kind::UnknownAuthority, "any words".to_owned()));
        assert_eq!(causes(&error), "any words");
    }
}
