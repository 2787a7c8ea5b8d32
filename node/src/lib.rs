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
pub mod config;
pub mod log;
pub mod readiness;
