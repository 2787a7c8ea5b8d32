//! The test tiers beyond `cargo test --workspace`. docs/internals/testing.md describes them.

pub(crate) mod catalog;
mod failures;
pub(crate) mod full;
pub(crate) mod long;
mod requirements;
