//! Fault injection on a simulated disk: power loss, corruption and a full disk. `revd-btree` has
//! similar tests for the B-tree itself; the tests here cover the index, history, leases and table
//! rows.

mod compaction;
mod corruption;
mod crash;
mod full_disk;
mod image;
mod recording_disk;
mod workload;

/// Reads a number from an environment variable.
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}
