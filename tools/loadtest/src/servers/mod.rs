//! Starts, disturbs and observes the servers under test.

mod cgroup;
pub mod cluster;
pub mod degraded;
pub mod metrics;
pub mod process;
mod tls;
pub mod usage;
