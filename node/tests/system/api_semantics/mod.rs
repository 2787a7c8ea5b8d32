//! Tests the semantics of the etcd API on a single member with authentication disabled.
//!
//! Most tests call a server process over gRPC. Those that depend on timing (a member before its
//! election, a write that waits for the disk, a slow client) use an in-process member, with a
//! simulated disk and no network. These tests can keep the member in such a state for as long as
//! they need, without relying on sleeps.
//!
//! A `rule_N_M_` prefix in a test name refers to rule N.M in `tools/xtask/rules.txt`, the numbered
//! list of etcd's observable behaviour. `cargo xtask rules` lists the tests of each rule.

mod alarms;
mod cold_reads;
mod compaction;
mod gated_disk;
mod headers;
mod leases;
mod limits;
mod member;
mod raft_log;
mod range_stream;
mod requests;
mod stalled;
mod watches;
