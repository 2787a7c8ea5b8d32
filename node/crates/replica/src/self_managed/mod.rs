//! Self-managed membership: the decisions with which members found a cluster, join it, replace a
//! member that has lost its data, and change the cluster's size.
//!
//! Each process has an *ordinal*, the number at the end of its name, and a configured size. It
//! repeatedly asks the configured peer URLs, including its own, for a [`Report`], and passes the
//! responses to one of four functions. None of them performs I/O.
//!
//! | the process has | function | decides whether to |
//! |---|---|---|
//! | no data | [`Candidate::step`] | found a cluster, or join one that lists its id |
//! | data that must wait | [`before_opening`] | open the member |
//! | a member | [`Planner::step`] | change the membership (only the leader), or give up its data |
//! | the data of a removed member | [`after_removal`] | set the data aside and start over |
//!
//! With a limit on the number of voters, the members with higher ordinals are read replicas.
//!
//! A process never asks to join. The leader finds it at its URL, and adds it. All changes are
//! ordinary membership changes that name an id, so they need a quorum and are safe to repeat.
//!
//! # Safety conditions
//!
//! 1. **An id belongs to one data directory.** A process without data draws a random id, so it
//!    cannot have forgotten a vote or an acknowledgement.
//! 2. **Silence never founds a cluster.** Every ordinal below the size must respond, and no
//!    response may come from a process with data.
//! 3. **An id founds at most one cluster.** Every founder first accepts the list of founders, and
//!    draws a new id before it accepts another list. So two processes with one name cannot found
//!    two clusters with the same peers.
//! 4. **Silence alone removes no member**, and one that the leader hears from is not replaced.
//! 5. **Processes that disagree change nothing.**
//! 6. **A member sets its data aside only if it is redundant**: a cluster with a leader has removed
//!    the member, or no leader has ever written to its log.
//! 7. **Data from elsewhere serves only with a majority**, or if no other process has other data.
//!    Of two clusters that meet, at most one continues.

mod candidate;
mod planner;
mod removed;
mod report;
mod standing;
mod survey;
mod wire;

pub use candidate::{Candidate, CandidateStep};
pub use planner::{Action, Planner};
pub use removed::{RemovedStep, after_removal};
pub use report::{MemberView, Process, Report, Standing, ordinal};
pub use standing::before_opening;
pub use survey::Reason;

/// The largest size. Each further voter makes writes slower, and adds little fault tolerance.
pub const SIZE_MAX: u32 = 9;
