//! Connections: those that a server accepts and those that it dials, with TLS or without.
//!
//! - [`connection`]: a stream of bytes, over TCP or within this machine;
//! - [`closing`]: half-close and lingering close;
//! - [`dns`]: host name lookups, and retries at startup;
//! - [`tls`]: the options, files and checks of one side, from which all its connections are made;
//! - [`url`]: the URLs that name listeners and servers;
//! - `srv`: addresses from SRV records, behind the feature `srv`;
//! - [`fields`]: values with a special form in etcd's log.
//!
//! Nothing here knows what the bytes mean.

pub mod closing;
mod connect;
pub mod connection;
pub mod dns;
pub mod fields;
mod socket;
#[cfg(feature = "srv")]
pub mod srv;
pub mod tls;
pub mod url;
