//! `revctl`: a command line for revd and etcd that is compatible with `etcdctl` and `etcdutl`.
//!
//! `cli` parses the arguments and runs one of the `commands`. A command gets a `Context`, through
//! which it reaches the cluster (`connect`) and standard output (`output`), and ends with success
//! or a `Failure`, which has etcdctl's exit code.

mod cli;
mod command_line;
mod commands;
mod connect;
mod context;
mod globals;
mod output;
mod stdin;
mod syntax;

use revd_admin::failure;

pub use cli::{has_command, run};
pub use context::{RestoreOptions, ServerCommands};
