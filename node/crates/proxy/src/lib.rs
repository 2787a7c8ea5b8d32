//! A TCP gateway and a gRPC proxy that run in front of a revd or etcd cluster.
//!
//! - [`gateway`] forwards TCP connections unchanged.
//! - [`grpc`] serves the etcd gRPC API, and coalesces the watches and lease renewals of many
//!   clients.
//!
//! Both are ordinary clients of the cluster and contain no storage or consensus code. They run on
//! the caller's tokio runtime and log through `tracing`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod config;
mod endpoints;
pub mod gateway;
pub mod grpc;
mod listener;

pub use config::{Config, ProfileHandler};
pub use endpoints::{Discovery, EndpointError, Endpoints};
pub use listener::ListenError;

#[cfg(test)]
mod tests;
