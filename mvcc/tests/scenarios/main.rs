//! Fast tests of the public API, which `cargo quick` runs.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cold_reads;
mod damaged_leaves;
#[cfg(feature = "db")]
mod db;
mod full_disk;
#[cfg(feature = "db")]
mod releases;
mod repack;
mod replay;
mod resilience;
mod rules;
mod skipped_revisions;
mod typed_api;
mod watch;
mod watch_wait;
mod wire;
