//! WAL simulation tests that use many seeds or injected faults. The full tier runs only
//! a fraction of the cases of the large tests.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod corruption;
mod crash;
mod faults;
mod full;
mod hostile;
mod model;
mod threads;
