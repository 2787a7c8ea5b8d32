//! Tests of the `revd` binary: real processes, disks and clients, and etcd for comparison.
//!
//! All tests share one process and run concurrently, so none may change the state of the process
//! (working directory, environment, limits) or use a fixed port.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![allow(unreachable_pub, reason = "a test binary has no public interface")]

mod addresses;
mod advice;
mod api_semantics;
mod archive;
mod authorization;
mod catch_up;
mod client_port;
mod clients;
mod cluster;
mod console;
mod corruption;
mod damage;
mod debian_service;
mod descriptors;
mod differential;
mod disasters;
mod discovery;
mod distributions;
mod etcdctl;
mod faults;
mod file_systems;
mod flags;
mod fsync;
mod full_disk;
mod growth;
mod kill;
mod lifecycle;
mod live_migration;
mod manual;
mod membership;
mod migration;
mod monitoring;
mod operations;
mod purge;
mod reload;
mod robustness;
mod self_managed;
mod small_quota;
mod space;
mod srv;
mod support;
mod system_calls;
mod tls;
mod watch_progress;
