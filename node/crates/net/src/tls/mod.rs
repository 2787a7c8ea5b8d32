//! TLS and mutual TLS for incoming and outgoing connections.
//!
//! A server has one [`TlsContext`] for clients and monitoring, and one for its peers, each with its
//! own [`Settings`]. Every [`Acceptor`] and [`Dialler`] with TLS comes from a context, so all
//! listeners apply the same checks.
//!
//! | subject | modules |
//! |---|---|
//! | settings, versions and cipher suites | `settings`, `protocol`, `p521` |
//! | files and certificate reload | `context`, `reload`, `files`, `pem`, [`keys`] |
//! | certificate verification | `verifier`, `x509`, `address` (checks the remote IP address) |
//! | handshakes | `accept`, `hello`, `sni`, `dial`, `rejection` (explains handshake errors) |
//! | automatic TLS | [`self_signed`] |
//!
//! # Certificate reload
//!
//! A new connection checks the files for changes, at most once a second. Changes apply to new
//! connections; open ones are not affected.
//!
//! | invalid file | at startup | on reload |
//! |---|---|---|
//! | certificate, key, CA file | startup fails | the previous version stays in use, with a warning |
//! | revocation list | all certificates are rejected, with a warning | the same as at startup |
//!
//! The two are treated differently because an old certificate is still valid, whereas an old
//! revocation list could admit a client that was just revoked. TLS sessions are never resumed,
//! because resumption skips certificate verification.

mod accept;
mod address;
mod context;
mod dial;
mod files;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hello;
pub mod keys;
mod p521;
mod pem;
mod protocol;
mod rejection;
mod reload;
mod revocation;
pub mod self_signed;
mod settings;
mod sni;
mod verifier;
mod x509;

use std::io;
use std::time::Duration;

pub use accept::{Acceptor, TLS_FIRST};
pub use context::{End, TlsContext, TlsError};
pub use dial::Dialler;
pub use protocol::{Protocol, ProtocolError};
pub(crate) use rejection::explained;
pub(crate) use revocation::RevocationCheck;
pub use settings::{Settings, SettingsError, TlsRole};

/// The timeout for a new connection's first bytes, handshake and DNS lookups together, as in etcd.
pub const HANDSHAKE: Duration = Duration::from_secs(10);

/// The last second in which a certificate is valid, in Unix time. `None` if it is malformed.
pub(crate) fn expiry_of(der: &[u8]) -> Option<i64> {
    Some(x509::Certificate::parse(der).ok()?.valid.1)
}

fn timed_out() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("the TLS handshake timed out after {HANDSHAKE:?}"),
    )
}

fn unix_time(time: rustls::pki_types::UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_handshake_does_not_wait_for_cpu_jitter() {
        let uses_jitter = aws_lc_rs::try_fips_cpu_jitter_entropy().is_ok();
        assert!(!uses_jitter, "build with the variables of .cargo/config.toml");
    }
}
