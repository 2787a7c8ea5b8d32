//! Short tests of the public API. They are part of the quick tier.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod alone;
mod apply_memory;
mod copies;
mod full_disk;
mod growth;
mod jobs;
mod leases;
mod membership;
mod read_again;
mod refill;
mod snapshot;
mod store_failures;
