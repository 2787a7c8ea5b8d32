//! Code that the fuzz targets share with the tests of revd-btree (`tests/simulation`). It makes
//! files with arbitrary bytes and valid checksums, and runs all operations on them.
//!
//! To run a target, enter the crate's folder and call, for example, `cargo +nightly fuzz run leaf`.

#![allow(missing_docs, dead_code, clippy::unwrap_used, reason = "they are a test's modules")]

#[path = "../../tests/simulation/support/forge.rs"]
pub mod forge;
#[path = "../../tests/simulation/support/layout.rs"]
mod layout;
