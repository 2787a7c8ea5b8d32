//! The framework for the deterministic simulation tests of several crates. Only tests use it.
//!
//! A simulated cluster runs on one thread, and one seed determines everything that happens:
//! - [`Chance`] is the random number generator;
//! - [`Queue`] orders the events by virtual time;
//! - [`Network`] drops, delays and duplicates messages;
//! - [`Choices`] are the inputs of a run: client calls, faults and operator actions. Each can be
//!   omitted without changing the others;
//! - [`Violation`] is a violated invariant;
//! - [`runs`] runs many seeds on all cores. When a run fails, it removes the inputs that are not
//!   needed for the failure, and prints the run's last events ([`Trace`]) and how to reproduce the
//!   failure;
//! - [`totals!`] defines event counters, so that a test can assert that each kind of event occurred
//!   a minimum number of times.
//!
//! Randomized tests that simulate no cluster use [`runs::each`] to run many seeds. Large tests call
//! [`sample`] to run only a fraction of their seeds, unless `REVD_LONG` is set.
//! [`disk::HookedDisk`] lets a test record, delay, block or fail the operations of any disk.

mod chance;
mod choices;
pub mod disk;
pub mod files;
mod network;
mod queue;
mod reduce;
pub mod runs;
mod sample;
mod totals;
mod trace;
mod violation;

pub use chance::{Chance, Replay};
pub use choices::{Choice, Choices};
pub use network::{Conditions, Cut, Network};
pub use queue::{Life, Queue, Time};
pub use sample::{is_full_tier, sample};
pub use totals::{Counts, check_minima};
pub use trace::Trace;
pub use violation::{Checked, Violation};
