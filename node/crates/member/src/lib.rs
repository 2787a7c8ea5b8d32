//! A running cluster member: drives a `revd_replica` replica with threads, a clock and a peer
//! transport.
//!
//! The crate has no gRPC, no command line and no listener. Use `revd_server` to serve the etcd API.
//!
//! # Supported API
//!
//! | to | use |
//! |---|---|
//! | start and stop a member | [`Driver::start`], [`MemberConfig`], [`Bootstrap`], [`Ended`] |
//! | write | [`Handle::write`], [`WriteError`] |
//! | read and watch | [`Handle::ensure_linearizable`], [`Handle::view`], [`Handle::hub`] |
//! | renew leases | [`Handle::keep_alive`], [`Handle::time_to_live`] |
//! | serve peers | [`Port::handle_request`], called from your HTTP/1.1 listener |
//! | change the cluster | [`Handle::publish`], [`membership::apply`], [`Handle::transfer`] |
//! | maintain the data | [`auto_compaction`], [`backup`], [`consistency`] |
//! | monitor | [`Handle::status`], [`Handle::fault`], [`Handle::metrics`], [`trace`] |
//!
//! Modules that are hidden from this documentation are public only for other revd crates and for
//! compatibility with earlier releases.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

// Layering: each module imports only from the lines below its own.
//
// - `compat`
// - `driver`, `consistency`
// - `port`
// - `peer_rpc`
// - `membership`, `backup`
// - `handle`
// - `peer`
// - `metric`, `config`, `health`
// - all others

pub mod auto_compaction;
pub mod backup;
pub mod consistency;
pub mod membership;
pub mod metric;
pub mod trace;

#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod driver;
#[doc(hidden)]
pub mod memory;
#[doc(hidden)]
pub mod names;
#[doc(hidden)]
pub mod peer;
#[doc(hidden)]
pub mod peer_rpc;
#[doc(hidden)]
pub mod port;

mod background;
mod clock;
#[doc(hidden)]
mod compat;
mod config;
mod damage;
mod error;
mod handle;
mod health;
mod outage;
mod poller;
mod progress;
mod waiting;

pub use config::{DEFAULT_QUOTA, MemberConfig};
#[doc(inline)]
pub use driver::{Bootstrap, Driver, DriverError, Ended};
#[doc(inline)]
pub use error::{CallError, Interruption, WriteError};
pub use handle::{Handle, Leader, LongRead, Sizes, Status};
#[doc(inline)]
pub use port::Port;
pub use revd_replica::health::{Cause, Fault};

#[doc(hidden)]
pub use compat::*;
#[doc(hidden)]
pub use revd_net::{connection, fields, tls, url};
