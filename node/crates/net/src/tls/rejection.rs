//! Logs rejected connections, and explains TLS errors.
//!
//! Each text starts with etcd's wording, because operators search for it. The rustls error stays
//! available as the source, so that callers can classify it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use rustls::{
    AlertDescription as Alert, CertificateError, Error, InvalidMessage, PeerIncompatible,
};

use super::settings::TlsRole;
use super::x509::Certificate;
use crate::fields::list;

/// The maximum number of DNS names, and of IP addresses, logged from an unverified certificate.
const NAMES_MAX: usize = 16;

/// What is known about an incoming connection when it is rejected.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    pub(super) from: Option<SocketAddr>,
    /// The name in the SNI extension.
    pub(super) server_name: String,
    pub(super) certificate: Option<Certificate>,
}

/// Whether the remote side closed the connection or stayed silent, as port probes do.
pub(super) fn is_disconnect(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe | TimedOut)
}

impl Attempt {
    pub(super) fn log(&self, role: TlsRole, error: &io::Error) {
        let from = self.from.map(|address| address.to_string()).unwrap_or_default();
        let message = format!("rejected connection on {} endpoint", role.endpoint());
        let (server_name, is_disconnect, error) =
            (&self.server_name, is_disconnect(error), explain(error));
        if is_disconnect {
            tracing::debug!("remote-addr" = from, "server-name" = server_name, error, "{message}");
            return;
        }
        let Some(Certificate { names, addresses, .. }) = &self.certificate else {
            tracing::warn!("remote-addr" = from, "server-name" = server_name, error, "{message}");
            return;
        };
        let names = names.iter().take(NAMES_MAX).map(|name| &name[..name.len().min(255)]);
        tracing::warn!(
            "remote-addr" = from,
            "server-name" = server_name,
            "ip-addresses" = list(addresses.iter().take(NAMES_MAX)).as_slice(),
            "dns-names" = list(names).as_slice(),
            error,
            "{message}"
        );
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Explained {
    text: String,
    source: Option<Error>,
}

/// Replaces the text of an error, and keeps its kind and its rustls error.
pub(super) fn with_text(error: &io::Error, text: String) -> io::Error {
    let source = error.get_ref().and_then(|inner| inner.downcast_ref()).cloned();
    io::Error::new(error.kind(), Explained { text, source })
}

/// Replaces a rustls error with its explanation. Reads need this, because with TLS 1.3 a client
/// learns only at its first read that the server rejected its certificate.
pub(crate) fn explained(error: io::Error) -> io::Error {
    match error.get_ref() {
        Some(inner) if inner.is::<Error>() => with_text(&error, explain(&error)),
        // The text of rustls is a link to its manual.
        Some(_) if error.kind() == ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "the other side closed the connection")
        }
        _ => error,
    }
}

/// The cause of an error on a TLS connection and, if there is one, the remedy.
pub(super) fn explain(error: &io::Error) -> String {
    let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        let is_eof = error.kind() == ErrorKind::UnexpectedEof;
        return if is_eof { "EOF".to_owned() } else { error.to_string() };
    };
    let text = match cause {
        Error::AlertReceived(alert) => return format!("remote error: tls: {}", alert_text(*alert)),
        Error::NoCertificatesPresented => "client didn't provide a certificate",
        Error::NoApplicationProtocol => "client requested unsupported application protocols (ALPN)",
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "invalid handshake signature: the other side lacks the key of its certificate"
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "first record does not look like a TLS handshake; does that port use http://?"
        }
        Error::InvalidMessage(
            InvalidMessage::HandshakePayloadTooLarge | InvalidMessage::CertificatePayloadTooLarge,
        ) => "a handshake message is larger than 64 KiB; shorten the certificate chain",
        Error::InvalidMessage(why) => return format!("tls: malformed message: {}", words(why)),
        Error::PeerMisbehaved(why) => return format!("tls: protocol violation: {}", words(why)),
        Error::PeerIncompatible(why) => return format!("tls: {}", incompatibility(why)),
        other => return format!("tls: {other}"),
    };
    format!("tls: {text}")
}

fn incompatibility(why: &PeerIncompatible) -> String {
    use PeerIncompatible as Why;
    let text = match why {
        Why::NoCipherSuitesInCommon => {
            "no cipher suite supported by both client and server; CBC, RC4, 3DES and RSA key \
             exchange are too weak, so enable ECDHE with AES-GCM or ChaCha20 in the client, and \
             check --cipher-suites"
        }
        Why::NoKxGroupsInCommon | Why::NamedGroupsExtensionRequired => {
            "no key exchange supported by both client and server; enable X25519, P-256, P-384 or \
             P-521 in the client"
        }
        Why::SignatureAlgorithmsExtensionRequired => {
            "the client supports only TLS 1.1 or older, or only SHA-1 signatures; upgrade it"
        }
        Why::NoSignatureSchemesInCommon => {
            "the client supports no signature algorithm for the key of the server's certificate; \
             enable one with SHA-256 or better in the client"
        }
        Why::ServerDoesNotSupportTls12Or13
        | Why::ServerTlsVersionIsDisabledByOurConfig
        | Why::SupportedVersionsExtensionRequired
        | Why::Tls12NotOffered
        | Why::Tls12NotOfferedOrEnabled => {
            "no protocol version supported by both sides; TLS 1.2 is the oldest, so upgrade the \
             other side or check --tls-min-version and --tls-max-version"
        }
        other => return format!("incompatible handshake: {}", words(other)),
    };
    text.to_owned()
}

fn alert_text(alert: Alert) -> String {
    let (name, hint) = match alert {
        Alert::UnknownCA => (
            "unknown certificate authority",
            "the other side does not trust the issuer of our certificate",
        ),
        Alert::CertificateRequired => {
            ("certificate required", "the server needs a client certificate")
        }
        Alert::CertificateExpired => {
            ("expired certificate", "renew our certificate and its CAs, or correct the clocks")
        }
        Alert::CertificateRevoked => (
            "revoked certificate",
            "our certificate is revoked, or the other side cannot read its revocation list",
        ),
        Alert::BadCertificate | Alert::CertificateUnknown => (
            "bad certificate",
            "the other side rejected our certificate, or received no certificate; see the other \
             side's log output",
        ),
        Alert::HandshakeFailure => {
            ("handshake failure", "a client certificate is missing, or no cipher suite is shared")
        }
        Alert::ProtocolVersion => {
            ("protocol version not supported", "check --tls-min-version and --tls-max-version")
        }
        other => return words(&other),
    };
    format!("{name} ({hint})")
}

/// Turns a variant name such as `BadRecordMac` into "bad record mac".
fn words(variant: &impl std::fmt::Debug) -> String {
    let mut words = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_uppercase() && !words.is_empty() && !words.ends_with(char::is_uppercase) {
            words.push(' ');
        }
        words.push(letter);
    }
    words.to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_that_operators_look_for_have_etcds_words() {
        for (error, start) in [
            (Error::NoCertificatesPresented, "tls: client didn't provide a certificate"),
            (Error::AlertReceived(Alert::BadCertificate), "remote error: tls: bad certificate"),
            (Error::AlertReceived(Alert::UnknownCA), "remote error: tls: unknown certificate auth"),
            (Error::AlertReceived(Alert::BadRecordMac), "remote error: tls: bad record mac"),
            (PeerIncompatible::NoCipherSuitesInCommon.into(), "tls: no cipher suite supported"),
        ] {
            let error = explained(io::Error::new(ErrorKind::InvalidData, error));
            assert!(std::error::Error::source(&error).unwrap().is::<Error>());
            let text = error.to_string();
            assert_eq!(crate::fields::causes(&error), text);
            assert!(text.starts_with(start), "{text}");
        }
    }
}
