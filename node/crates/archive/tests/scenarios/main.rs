//! Tests of the files and the archiver with one member. `replica/tests/simulation/archive` covers
//! clusters.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod files;
mod location;
mod member;
mod merging;
mod months;
#[cfg(feature = "s3")]
mod servers;
#[path = "../../../replica/tests/support/mod.rs"]
mod support;
mod writing;
