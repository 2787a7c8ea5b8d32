//! A running cluster member: drives a `revd_replica` replica with threads, a clock and a peer
//! transport.
//!
//! The crate has no gRPC, no command line and no listener. Use `revd_server` to serve the etcd API.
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

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

// Layering: each module imports only from the lines below its own.
//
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

pub mod audit;
mod driver;
pub mod memory;
pub mod names;
pub mod peer;
pub mod peer_rpc;
pub mod port;

mod background;
mod clock;
mod config;
mod damage;
mod error;
mod handle;
mod health;
mod outage;
mod poller;
mod progress;
mod throttle;
mod waiting;

pub use clock::moment;
pub use config::{DEFAULT_QUOTA, MemberConfig, Reloadable};
pub use driver::{Bootstrap, Driver, DriverError, Ended};
pub use error::{CallError, Interruption, WriteError};
pub use handle::{Handle, Leader, LongRead, Search, Sizes, Statistics, Status};
pub use port::Port;
pub use revd_replica::event_loop::MemberOptions;
pub use revd_replica::health::{Cause, Fault};
