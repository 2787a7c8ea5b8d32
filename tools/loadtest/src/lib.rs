//! What the `loadtest` commands and the criterion benchmark of the server share: the [`generator`]
//! schedules the calls of [`workloads`], which the [`client`] sends to [`servers`].
//!
//! Client and server share the machine's CPUs, so an expensive client would distort the results.
//! Therefore [`client`] sends gRPC directly over HTTP/2, on one thread. It uses about 12 µs of CPU
//! time per call, where a full gRPC client uses 30 µs.

pub mod client;
pub mod generator;
pub mod interrupt;
pub mod servers;
mod wire;
pub mod workloads;
