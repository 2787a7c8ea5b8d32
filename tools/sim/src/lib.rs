//! The common parts of the simulations in several crates. Only tests use this crate.
//!
//! A simulated cluster runs in one thread and follows from one seed:
//! - [`Chance`] draws all random numbers;
//! - [`Queue`] orders the events by virtual time;
//! - [`Network`] loses, delays and repeats messages;
//! - [`Choices`] are the events that can be left out without changing the others;
//! - [`Violation`] is a broken rule;
//! - [`runs`] runs many seeds on all processors; it reduces a failed run to the choices that it
//!   needs to fail, and prints its last events ([`Trace`]) and how to repeat it;
//! - [`totals!`] counts events, to show that the runs have tested enough.
//!
//! Tests with seeds but without a cluster use [`runs::each`]. Large tests run a [`sample`].

mod chance;
mod choices;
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
pub use sample::sample;
pub use totals::{Counts, check_minima};
pub use trace::Trace;
pub use violation::{Checked, Violation};
