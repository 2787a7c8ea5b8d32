//! Tests of an embedded server through its public API.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![allow(unreachable_pub, reason = "a test binary has no public interface")]

mod address_space;
mod calls;
mod cancellation;
mod errors;
mod fairness;
mod ids;
mod ports;
mod power_loss;
mod users;
mod wal_dir;
