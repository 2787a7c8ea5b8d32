//! Startup and disaster recovery: the ways in which a member gets a usable data directory.
//!
//! - [`recover`] bootstraps a new member, or reopens an existing one after a stop or a crash.
//! - [`import`] creates a member from an etcd snapshot or data directory.
//! - [`force_new_cluster`] restarts one member as a single-member cluster after quorum loss.
//! - [`stopped`] reads a copy of a stopped member, for offline tools.

pub mod force_new_cluster;
pub mod import;
pub mod recover;
pub(crate) mod salvage;
pub mod stopped;
