//! Short tests of revd-wal's public API. They run in the quick test tier, the fastest set of tests.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod failed_sync;
mod footprint;
mod golden;
mod log;
mod push;
mod state;
