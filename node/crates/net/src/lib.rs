//! Incoming and outgoing connections over TCP or Unix sockets, with optional TLS or mutual TLS.
//!
//! - [`connection`]: the byte stream;
//! - [`closing`]: closing a connection without losing the last response;
//! - [`backoff`]: exponential backoff between retries;
//! - [`dns`]: host name lookups, and retries at startup;
//! - [`tls`]: TLS settings, handshakes, certificate verification and certificate reload;
//! - [`secret`]: password files;
//! - [`system`]: what differs between operating systems;
//! - [`task`]: type erasure for tasks;
//! - [`url`]: the URLs of listeners and servers;
//! - `srv`: DNS SRV lookups, with the feature `srv`;
//! - [`fields`]: log field values in etcd's formats.
//!
//! This crate implements no application protocol.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub mod backoff;
pub mod closing;
mod connect;
pub mod connection;
mod detached;
pub mod dns;
pub mod fields;
pub mod secret;
mod sender;
mod socket;
#[cfg(feature = "srv")]
pub mod srv;
mod static_libc;
pub mod system;
pub mod task;
pub mod tls;
pub mod url;

pub use static_libc::use_builtin_name_lookup;
