//! Proxies before a cluster of revd or etcd.
//!
//! - [`gateway`]: forwards connections of TCP as they are;
//! - [`grpc`]: answers etcd's gRPC API, and joins what many clients ask for into one question to
//!   the servers.
//!
//! Both know nothing of members, storage and consensus: they are clients of the cluster, and stand
//! before etcd as well as before revd. They run in the caller's tokio runtime, and tell what they
//! do as events of `tracing`.

mod extra;
pub mod gateway;
pub mod grpc;
mod listener;
mod places;

pub use extra::{ExtraOptions, ProfileHandler};
pub use listener::ListenError;
pub use places::{Discovery, PlaceError, Places};

#[cfg(test)]
mod tests;
