//! Deterministic simulation, fault injection and stress tests of the store. By default, the
//! long-running tests use only a subset of their random seeds.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod ageing;
#[cfg(feature = "db")]
mod db;
#[cfg(feature = "db")]
mod db_ageing;
#[cfg(feature = "db")]
mod db_overlap;
#[cfg(feature = "db")]
mod db_threads;
mod growth;
mod index;
mod model;
mod snapshot;
mod storage;
mod stress;
mod support;
