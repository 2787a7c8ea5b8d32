//! One test for each rule of the key space that this crate implements, named after the rule.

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
