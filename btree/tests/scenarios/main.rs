//! Short tests of the public API. They run in the quick test tier, the fastest subset of the test
//! suite.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod durability;
mod golden;
mod locking;
mod pins;
mod readahead;
mod space;
mod surplus;
