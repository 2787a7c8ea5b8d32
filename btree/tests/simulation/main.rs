//! Simulation tests, which repeat workloads with many random seeds or injected faults. To save
//! time, the full tier covers only a subset of the cases of the large simulations.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod concurrent;
mod corruption;
mod crash;
mod crash_faults;
mod create;
mod dropped;
mod full;
mod hostile;
mod model;
mod scrub;
mod support;
