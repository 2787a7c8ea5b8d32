//! Short tests of revd-disk's public API. They run in the quick test tier, the fastest set of
//! tests.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

#[cfg(not(miri))]
mod cache;
mod conformance;
mod faults;
mod loss;
