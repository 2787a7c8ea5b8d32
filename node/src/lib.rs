//! The library behind the `revd` binary: subcommands, configuration and log output.
//!
//! To embed a server in another application, use `revd_server`; it does not need this crate.
//!
//! - [`commands`]: the command tree, and the code that runs the server and each subcommand.
//! - [`config`]: turns flags, environment variables or a configuration file into a validated
//!   [`config::Config`].
//! - [`log`]: log output in etcd's JSON and console formats.
//! - [`readiness`]: notifies systemd that the process is ready.

pub mod commands;
mod compat;
pub mod config;
pub mod log;
pub mod readiness;

#[doc(no_inline)]
pub use revd_server::ETCD_VERSION;

// Paths of earlier releases.
#[doc(hidden)]
pub use commands::{proxies, restore};
#[doc(hidden)]
pub use compat::{asking, http, peer, rpc};
#[doc(hidden)]
pub use revd_server::member::{comparing, driver};
#[doc(hidden)]
pub use revd_server::{bootstrap, limits, server};
