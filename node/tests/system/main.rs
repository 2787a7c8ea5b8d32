//! Tests of the `revd` binary: real processes, disks and clients, and etcd for comparison.
//!
//! All tests share one process and run concurrently, so none may change the state of the process
//! (working directory, environment, limits) or use a fixed port.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![allow(unreachable_pub, reason = "a test binary has no public interface")]

mod addresses;
mod authorization;
mod catch_up;
mod clients;
mod cluster;
mod differential;
mod discovery;
mod door;
mod etcdctl;
mod faults;
mod file_systems;
mod flags;
mod full_disk;
mod kill;
mod life;
mod live_migration;
mod membership;
mod migration;
mod monitoring;
mod old_names;
mod progress;
mod rot;
mod rules;
mod service;
mod small_quota;
mod srv;
mod starters;
mod support;
mod syncs;
mod tls;
