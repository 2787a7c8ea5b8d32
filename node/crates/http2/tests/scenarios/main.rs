//! Short tests of the public API. `cargo quick` runs them.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allocations;
mod client;
mod flow;
mod hostile;
mod rules;
mod support;
