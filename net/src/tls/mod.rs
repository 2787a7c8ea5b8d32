//! TLS and mutual TLS for incoming and outgoing connections.
//!
//! A server has one [`Side`] for clients and monitoring, and one for its peers, each with its own
//! [`Settings`]. A side creates every [`Acceptor`] and [`Dialler`], so all listeners apply the same
//! checks.
//!
//! | subject | modules |
//! |---|---|
//! | options, versions and cipher suites | `settings`, `protocol`, `p521` |
//! | files and certificate reload | `side`, `reload`, `files`, `pem` |
//! | certificate verification | `verifier`, `x509`; against the remote address: `address` |
//! | handshakes | `accept`, `hello`, `sni`, `dial`; their errors: `rejection` |
//! | automatic TLS | [`self_made`] |
//!
//! # Certificate reload
//!
//! A new connection checks the files for changes, at most once a second. Changes apply to new
//! connections; open ones continue.
//!
//! | invalid file | at startup | later |
//! |---|---|---|
//! | certificate, key, CA file | startup fails | the old one stays in use, with a warning |
//! | revocation list | as later | all certificates are rejected, with a warning |
//!
//! The old certificate is still valid, but an old revocation list could admit a client that was
//! just revoked. Sessions are never resumed, because resumption skips certificate verification.

mod accept;
mod address;
mod dial;
mod files;
mod hello;
mod p521;
mod pem;
mod protocol;
mod rejection;
mod reload;
pub mod self_made;
mod settings;
mod side;
mod sni;
mod verifier;
mod x509;

use std::io;
use std::time::Duration;

pub use accept::{Acceptor, TLS_FIRST};
pub use dial::Dialler;
pub use protocol::{Protocol, ProtocolError};
pub(crate) use rejection::explained;
pub use settings::{Settings, SettingsError, Towards};
pub use side::{End, Side, TlsError};

/// The timeout for a new connection's first bytes, handshake and DNS lookups together, as in etcd.
pub const HANDSHAKE: Duration = Duration::from_secs(10);

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no handshake within {HANDSHAKE:?}"))
}

fn unix_time(time: rustls::pki_types::UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
