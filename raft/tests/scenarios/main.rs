//! Fast tests of the public API, which `cargo quick` runs.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allocations;
mod contract;
mod deferral;
mod driver;
mod format;
mod leader_lost;
mod member;
mod models;
mod paper;
mod resignation;
mod scripts;
mod short_reads;
mod support;
mod suspicion;
