//! Which clients can connect to a listener.

use super::{TlsSettings, Url};

/// Whether only processes on this machine can reach a listen URL.
pub(crate) fn is_local(url: &Url) -> bool {
    url.socket().is_some() || url.listen_address().is_some_and(|at| at.ip().is_loopback())
}

/// Whether a TLS listener with these settings accepts only clients with a verified certificate.
pub(crate) const fn requires_certificates(tls: &TlsSettings) -> bool {
    !tls.trusted_ca_file.is_empty()
}
