//! TLS on the ports of a real server, with openssl's client, etcdctl, and members among each other.

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test program of several files")]

#[allow(dead_code, reason = "one release is enough here")]
mod etcds;
mod support;

#[path = "tls/clients.rs"]
mod clients;

#[path = "tls/members.rs"]
mod members;

#[path = "tls/migration.rs"]
mod migration;

#[path = "tls/peer_port.rs"]
mod peer_port;

#[path = "tls/ports.rs"]
mod ports;

#[path = "tls/proxies.rs"]
mod proxies;

#[path = "tls/trust.rs"]
mod trust;

#[path = "tls/users.rs"]
mod users;
