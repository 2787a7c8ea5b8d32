//! Returns keys to earlier versions with ordinary transactions.
//!
//! `plan` decides what to do with each key, after `source_check` has compared the source with the
//! cluster. `apply` divides the steps into rounds of concurrent transactions, which `write` sends.

mod apply;
mod plan;
mod revisions;
mod source_check;
mod step;
mod summary;
mod write;

use bytes::Bytes;

pub use self::apply::apply;
pub use self::plan::Plan;
pub use self::revisions::Revisions;
pub use self::summary::{Action, Summary};
pub use self::write::{KeySample, Report};

/// What to take back.
pub enum Goal {
    /// All changes after `revision`. A key that has changed after `unchanged_since`, which is a
    /// revision of the cluster, is a conflict.
    State {
        /// The revision to return to.
        revision: i64,
        /// `None` means the revision on which the plan is based.
        unchanged_since: Option<i64>,
    },
    /// The changes of these revisions. A key that has changed again is a conflict.
    Without(Revisions),
}

/// What to plan.
pub struct Request {
    prefix: Bytes,
    goal: Goal,
    /// Whether to change only the key that equals the prefix.
    pub is_one_key: bool,
    /// Whether to delete the keys that did not exist in the earlier state.
    pub deletes_created: bool,
    /// Whether to change keys that had or have a lease. Looking up a lease needs a leader.
    pub includes_leased: bool,
    /// Whether to change the keys that Kubernetes maintains itself.
    pub includes_ephemeral: bool,
    /// Whether to reject a source that contradicts the cluster.
    pub checks_source: bool,
}

impl Request {
    /// A request for the keys of a prefix, with all options off.
    pub const fn new(prefix: Bytes, goal: Goal) -> Self {
        Self {
            prefix,
            goal,
            is_one_key: false,
            deletes_created: false,
            includes_leased: false,
            includes_ephemeral: false,
            checks_source: false,
        }
    }
}
