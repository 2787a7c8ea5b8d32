//! Says what is wrong with a cluster, and what to do.
//!
//! The caller queries the members and fills a [`Cluster`]. The checks are pure functions of it.

pub mod address;
mod checks;
mod invocation;
mod metrics;
mod observation;
mod report;

pub use self::checks::{Finding, Grade, Skip, Verdict, run, run_without_hashes};
pub use self::invocation::Invocation;
pub use self::metrics::{Metrics, Sample};
pub use self::observation::{ClockOffset, Cluster, Contact, Member, Observed, Progress, Space};
pub use self::report::{findings, json, overall};
