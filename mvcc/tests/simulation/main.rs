//! Simulations with many seeds or faults. The standard tier runs a sample of the large ones.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod model;
mod snapshot;
mod storage;
mod stress;
mod support;
