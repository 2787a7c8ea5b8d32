//! Starts revd or etcd processes on this machine, for the tests and development tools.
//!
//! A [`Cluster`] has [`Member`]s, and a running member has a [`Process`]. Dropping any of them
//! kills its processes. Errors are messages for the developer.

mod cluster;
mod member;
mod ports;
mod process;

pub use cluster::{Cluster, initial_cluster};
pub use member::{Member, ServerHandle};
pub use ports::free_port;
pub use process::{OwnedChild, Process, command, log_tail};
