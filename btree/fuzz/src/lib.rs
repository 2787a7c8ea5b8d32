//! Code that the fuzz targets share with the tests of revd-btree (`tests/simulation`). It builds
//! B+tree files that have arbitrary contents but valid checksums, and runs all operations on these
//! files.
//!
//! To run a target, call for example `cargo +nightly fuzz run leaf` in the crate's directory.

#![allow(missing_docs, dead_code, clippy::unwrap_used, reason = "they are a test's modules")]

#[path = "../../tests/simulation/support/forge.rs"]
pub mod forge;
#[path = "../../tests/simulation/support/layout.rs"]
mod layout;
