//! Simulations with many seeds or faults. The standard tier runs a sample of the large ones.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod concurrent;
mod crash;
mod crash_faults;
mod create;
mod damage;
mod dropped;
mod full;
mod hostile;
mod model;
mod scrub;
mod support;
