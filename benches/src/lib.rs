//! Shared code of the benchmarks: a lightweight gRPC client, load generators, server processes and
//! statistics.
//!
//! Client and server share the machine's CPUs, so an expensive client would distort the results.
//! Therefore [`client`] sends gRPC directly over HTTP/2, on one thread. It uses about 12 µs of CPU
//! time per call, where a full gRPC client uses 30 µs.

mod cgroup;
pub mod client;
pub mod cluster;
pub mod comparison;
pub mod degraded;
pub mod fill;
pub mod interrupt;
pub mod json;
pub mod kube;
pub mod last_run;
pub mod leasing;
pub mod light_load;
pub mod load;
pub mod metrics;
pub mod open_loop;
pub mod process;
pub mod sides;
pub mod statistics;
pub mod timed;
pub mod usage;
pub mod watching;
mod wire;

#[doc(hidden)]
pub use degraded as hard_times;
