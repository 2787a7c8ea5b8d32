//! Short tests of the public API. They are fast enough to run after every change.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod apply_memory;
mod event_loop;
mod events;
mod full_disk;
mod growth;
mod jobs;
mod leases;
mod maintenance;
mod membership;
mod membership_calls;
mod peer_recovery;
mod postponed_sweeps;
mod read_index;
mod removal;
mod single_member;
mod snapshot;
mod space;
mod stalls;
mod store_failures;
#[path = "../support/mod.rs"]
mod support;
mod zero_copy;
