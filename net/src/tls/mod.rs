//! TLS for all connections: those that a server accepts, and those that it dials.
//!
//! A server has two sides: towards clients, with the ports for monitoring, and towards the other
//! members. Each has options of its own ([`Settings`]), and one [`Side`] is made of them. It makes
//! every [`Acceptor`] and the [`Dialler`], so no port can lack a check that another one has.
//!
//! | about | where |
//! |---|---|
//! | the options of a side | `settings` |
//! | versions and cipher suites | `protocol` |
//! | files, and what is made of them anew when they change | `side`, `kept`, `read` |
//! | whether a certificate is accepted | `judge`, `certificate`; its names against an address: `address` |
//! | chains, and the constraints of CA certificates | `trust` |
//! | handshakes | `accept`, `dial`; their errors in etcd's words: `refusal` |
//! | certificates that a server makes for itself | [`self_made`] |
//!
//! # Files that change
//!
//! The files are looked at when a connection comes or is dialled, at most once a second. What has
//! changed holds for new connections; those that are open go on.
//!
//! | a file that cannot be used | at the start | later |
//! |---|---|---|
//! | certificate, key, CA bundle | refuses the start | the old one stays in use, with a warning |
//! | revocation list | as later | whoever shows a certificate is refused, with a warning |
//!
//! The old certificate is as good as it was, so nobody need be refused for the new one. An old
//! revocation list may let in somebody who was just locked out.
//!
//! No session is ever resumed: that would spare a client the look at its certificate.

mod accept;
mod address;
mod certificate;
mod dial;
mod judge;
mod kept;
mod protocol;
mod read;
mod refusal;
pub mod self_made;
mod settings;
mod side;
mod trust;

use std::time::Duration;

pub use accept::{Acceptor, TLS_FIRST};
pub use dial::Dialler;
pub use protocol::{Protocol, ProtocolError};
pub use settings::{Settings, SettingsError, Towards};
pub use side::{End, Side, TlsError};

/// How long a new connection may take until it is ready for use: for its first bytes, the
/// handshake, and questions to a name server (etcd's figure).
pub const HANDSHAKE: Duration = Duration::from_secs(10);
