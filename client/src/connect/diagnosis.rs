//! Turns the errors of sockets and TLS into a cause and a remedy.

use std::error::Error;
use std::io::{self, ErrorKind};

use rustls::{AlertDescription as Alert, CertificateError};

use crate::failure::FailureKind as Kind;

/// A cause, and its description.
pub(super) type Diagnosis = (Kind, String);

/// For connectors that report TLS errors as text, in the words of Go or of rustls.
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

/// An error with all its sources, each once.
pub(super) fn causes(error: &(dyn Error + 'static)) -> String {
    let all = std::iter::successors(Some(error), |error| (**error).source());
    let mut texts: Vec<String> = all.map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}

fn with_remedy(kind: Kind, text: &str) -> Diagnosis {
    let remedy = match kind {
        Kind::UnknownAuthority => "configure the CA that issued the server certificate",
        Kind::ClientCertificateRequired => "configure a client certificate and its key",
        Kind::ClientCertificateRejected => "use a valid one from a CA that the server trusts",
        Kind::WrongScheme => "if the server does not use TLS, write http://",
        _ => return (kind, text.to_owned()),
    };
    // A connector that explains its errors, as revd's does, has better advice.
    if text.contains("tls: ") && text.contains([';', '(']) || text.contains("http://") {
        return (kind, text.to_owned());
    }
    (kind, format!("{text}; {remedy}"))
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// An error while connecting, which includes the TLS handshake.
pub(super) fn of_dial(error: &io::Error, has_tls: bool) -> Diagnosis {
    of_tls(error).unwrap_or_else(|| match error.kind() {
        _ if has_tls && is_closed(error) => {
            with_remedy(Kind::WrongScheme, "the connection was closed during the TLS handshake")
        }
        ErrorKind::TimedOut => (Kind::Timeout, causes(error)),
        _ => (Kind::Unreachable, causes(error)),
    })
}

/// An error in place of the server's first bytes. In TLS 1.3 this is where the client learns that
/// its certificate was rejected.
pub(super) fn of_preface_error(error: &io::Error, has_tls: bool) -> Diagnosis {
    of_tls(error).unwrap_or_else(|| {
        let (kind, text) = match (is_closed(error), has_tls) {
            (false, _) => return (Kind::ConnectionLost, causes(error)),
            (true, false) => (
                Kind::WrongScheme,
                "the connection was closed without a response; if the server uses TLS, write \
                 https://",
            ),
            (true, true) => (
                Kind::ConnectionLost,
                "the connection was closed after the TLS handshake; see the server's log output",
            ),
        };
        (kind, text.to_owned())
    })
}

/// Checks the server's first byte. In HTTP/2 it is the high byte of the length of a short frame.
pub(super) fn of_preface(first: u8) -> Result<(), Diagnosis> {
    const TLS_ALERT: u8 = 0x15;
    let text = match first {
        0 => return Ok(()),
        TLS_ALERT => "the server uses TLS; write https://",
        _ => "the response is not HTTP/2; check the scheme, and that this is a client port",
    };
    Err((Kind::WrongScheme, text.to_owned()))
}

fn of_tls(error: &io::Error) -> Option<Diagnosis> {
    let Some(tls) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        let text = causes(error);
        let lower = text.to_lowercase();
        let phrase = PHRASES.iter().find(|(phrase, _)| lower.contains(&phrase.to_lowercase()));
        let other = (error.kind() == ErrorKind::InvalidData).then_some(Kind::Tls);
        return phrase.map(|(_, kind)| *kind).or(other).map(|kind| with_remedy(kind, &text));
    };
    let (kind, text) = match tls {
        // A CA with the trusted one's name and another key fails at the signature.
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => (Kind::UnknownAuthority, "the server certificate is signed by an unknown authority"),
        rustls::Error::InvalidCertificate(why) => {
            let text = format!("the server certificate is invalid: {why}");
            return Some((Kind::InvalidServerCertificate, text));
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
        other => return Some((Kind::Tls, format!("the TLS handshake failed: {other}"))),
    };
    Some(with_remedy(kind, text))
}
