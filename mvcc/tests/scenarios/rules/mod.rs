//! Conformance tests for etcd's key-value semantics. The `rule_N_M_` prefix of a test name refers
//! to the list in `tools/xtask/rules.txt`; `cargo xtask rules` reports the coverage.

mod compaction;
mod deferred;
mod key_space;
mod lease;
mod put_delete;
mod range;
mod revisions;
mod txn;
mod txn_check;
mod wire;
