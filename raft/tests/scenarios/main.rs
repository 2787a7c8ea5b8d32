//! Fast tests of the public API, which `cargo quick` runs.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod allocations;
mod appends;
mod contract;
mod counters;
mod deferral;
mod driver;
mod format;
mod leader_lost;
mod limits;
mod member;
mod membership;
mod models;
mod paper;
mod reads;
mod recovery;
mod resignation;
mod scripts;
mod short_reads;
mod snapshots;
mod support;
mod suspicion;
