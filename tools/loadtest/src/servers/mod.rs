//! Starts, disturbs and observes the servers under test.

mod cgroup;
pub mod cluster;
pub mod degraded;
#[cfg(target_os = "linux")]
pub mod memory;
pub mod metrics;
pub mod process;
mod tls;
pub mod usage;
