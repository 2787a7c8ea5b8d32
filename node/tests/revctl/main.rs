//! Tests of the `revctl` binary against real revd and etcd servers.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![allow(unreachable_pub, reason = "a test binary has no public interface")]

#[allow(dead_code, reason = "shared with the system tests")]
#[path = "../system/support/mod.rs"]
mod support;

mod compare;
mod deployment;
mod terminal;

mod cluster;
mod concurrency;
mod connection;
mod doctor;
mod du;
mod failover;
mod ignored_input;
mod kubernetes;
mod kv;
mod load;
mod migration;
mod offline;
mod paths;
mod remedies;
mod tenancy;
mod transfer;
mod undo;
mod v2;
mod without_cluster;
