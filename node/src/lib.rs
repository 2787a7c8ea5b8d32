//! The process around a server: flags, environment variables, configuration file, log.
//!
//! The server itself is `revd_server`, which other programs embed without this crate.
//!
//! - [`config`]: turns flags and environment variables into one checked [`config::Config`];
//! - [`asking`]: the commands that ask a running cluster;
//! - [`log`]: writes lines of JSON in the form that operators of etcd know;
//! - [`readiness`]: tells the init system that the member is up;
//! - [`proxies`]: the command lines of the proxies, which are `revd_proxy`;
//! - [`restore`]: the command that begins a new cluster with a snapshot.
//!
//! The other modules are older names for parts of `revd_server` and `revd_member`.

pub mod asking;
pub mod config;
mod first_release;
pub mod log;
pub mod proxies;
pub mod readiness;
pub mod restore;

pub use first_release::{http, peer, rpc};
#[doc(no_inline)]
pub use revd_server::member::{comparing, driver};
#[doc(no_inline)]
pub use revd_server::{ETCD_VERSION, bootstrap, limits, server};
